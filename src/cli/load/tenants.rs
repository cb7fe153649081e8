//! Finds tenants that are spelt in two ways, such as `acme` and `ACME`.
//!
//! Invariant: every pair is found, in bounded memory: at once while there are few tenants, and
//! otherwise at the end. No tenant is changed, because only the user knows which spelling is right.

use std::hash::BuildHasher;
use std::io;

use hashbrown::{HashMap, HashSet};
use headcount_import::{Sorter, sorter};
use unicode_normalization::UnicodeNormalization;

use super::sorting::{Clash, Fields, RowPlace};

/// The memory of the tenants that are compared at once.
const RECENT_BYTES_MAX: usize = 16 << 20;
/// The memory of a tenant beside its texts.
const ENTRY_BYTES: usize = 128;

pub(super) struct Tenants {
    /// The spelling and its first row, by the folded name.
    recent: HashMap<Box<str>, (Box<str>, RowPlace)>,
    /// The hashes of those spellings, which spare most rows the folding and two cache misses.
    known: HashSet<u64>,
    recent_bytes: usize,
    /// Records of the folded name, the place and the spelling, once there were too many tenants.
    earlier: Option<Sorter>,
    folded: String,
}

/// Writes `name` without what people and programs vary: letter case, Unicode form, spaces and
/// invisible characters around it, a final period, and what exports add to `42`: `="42"`, `42.0`.
fn fold(name: &str, folded: &mut String) {
    let is_blank = |letter: char| {
        letter.is_whitespace() || matches!(letter, '\u{200b}'..='\u{200f}' | '\u{feff}')
    };
    let name = name.trim_matches(is_blank);
    let is_number = |digits: &&str| digits.bytes().all(|byte| byte.is_ascii_digit());
    let name = (name.strip_suffix('.'))
        .or_else(|| name.strip_suffix(".0").filter(is_number))
        .or_else(|| name.strip_circumfix("=\"", '"'))
        .unwrap_or(name);
    folded.clear();
    if name.is_ascii() {
        folded.push_str(name);
        folded.make_ascii_lowercase();
    } else {
        // By way of capitals, `ß` equals `SS`.
        let capitals = name.nfkd().flat_map(char::to_uppercase);
        folded.extend(capitals.flat_map(char::to_lowercase));
    }
}

fn clash((name, place): (&str, RowPlace), (other, other_place): (&str, RowPlace)) -> Clash {
    // Two forms of the same letters look alike, so they are escaped.
    let look_alike = name.nfc().eq(other.nfc());
    let [name, other] = [name, other].map(|name| {
        if look_alike {
            format!("\"{}\"", name.escape_default())
        } else {
            format!("{name:?}")
        }
    });
    let words = [
        format!("the tenant {name} differs from {other}"),
        " only in letter case, Unicode form, outer spaces or notation. If they are one \
         customer, spell them alike; if not, add --distinct-tenants"
            .to_owned(),
    ];
    Clash {
        places: [place, other_place],
        words,
    }
}

impl Tenants {
    pub(super) fn new() -> Self {
        Self {
            recent: HashMap::new(),
            known: HashSet::new(),
            recent_bytes: 0,
            earlier: None,
            folded: String::new(),
        }
    }

    #[inline]
    pub(super) fn add(&mut self, name: &str, place: RowPlace) -> io::Result<Option<Clash>> {
        let hash = self.known.hasher().hash_one(name);
        if self.known.contains(&hash) {
            return Ok(None);
        }
        fold(name, &mut self.folded);
        if let Some((other, first)) = self.recent.get(self.folded.as_str()) {
            return Ok(Some(clash((name, place), (other, *first))));
        }
        self.known.insert(hash);
        self.recent
            .insert(self.folded.as_str().into(), (name.into(), place));
        self.recent_bytes += ENTRY_BYTES + self.folded.len() + name.len();
        if self.recent_bytes > RECENT_BYTES_MAX {
            self.spill()?;
        }
        Ok(None)
    }

    fn spill(&mut self) -> io::Result<()> {
        let earlier = self.earlier.get_or_insert_with(sorter);
        self.recent_bytes = 0;
        self.known.clear();
        self.recent.drain().try_for_each(|(folded, (name, place))| {
            earlier.push(&[folded.as_bytes(), b"\0", &place.to_bytes(), name.as_bytes()])
        })
    }

    /// Compares the tenants that were not in memory together.
    pub(super) fn check(&mut self) -> io::Result<Option<Clash>> {
        if self.earlier.is_some() {
            self.spill()?;
        }
        let Some(earlier) = self.earlier.take() else {
            return Ok(None);
        };
        fn read(record: &[u8]) -> io::Result<(&str, RowPlace, &str)> {
            let mut fields = Fields(record);
            Ok((fields.text()?, fields.place()?, fields.text()?))
        }
        let mut first: Option<Vec<u8>> = None;
        for record in earlier.finish()? {
            let record = record?;
            let (folded, place, name) = read(&record)?;
            match first.as_deref().map(read).transpose()? {
                Some((same, _, other)) if same == folded && other == name => {}
                Some((same, other_place, other)) if same == folded => {
                    return Ok(Some(clash((name, place), (other, other_place))));
                }
                _ => first = Some(record),
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(line: u64) -> RowPlace {
        RowPlace {
            line,
            ..RowPlace::default()
        }
    }

    /// The lines and the start of the message of the first clash.
    fn first_clash(names: &[&str], spills: bool) -> Option<([u64; 2], String)> {
        let mut tenants = Tenants::new();
        let early = (1..).zip(names).find_map(|(line, name)| {
            if spills {
                tenants.spill().unwrap();
            }
            tenants.add(name, place(line)).unwrap()
        });
        let Clash {
            places,
            words: [words, _],
        } = early.or_else(|| tenants.check().unwrap())?;
        Some((places.map(|place| place.line), words))
    }

    #[test]
    fn two_spellings_clash_whether_or_not_they_are_in_memory_together() {
        for (one, other, clashes) in [
            ("acme", "ACME", true),
            ("acme", "acme.", true),
            ("acme", " acme\u{a0}", true),
            ("acme", "\u{feff}acme\u{200b}", true),
            ("acme", "ａｃｍｅ", true),
            ("café", "cafe\u{301}", true),
            ("straße", "STRASSE", true),
            ("1001", "1001.0", true),
            ("0042", "=\"0042\"", true),
            ("v1", "v1.0", false),
            ("café", "cafe", false),
            ("acme", "acme2", false),
            ("a.b", "ab", false),
            ("a b", "ab", false),
        ] {
            let words = match other {
                "cafe\u{301}" => r#"the tenant "cafe\u{301}" differs from "caf\u{e9}""#.to_owned(),
                _ => format!("the tenant {other:?} differs from {one:?}"),
            };
            for spills in [false, true] {
                let found = first_clash(&["z", one, "0", one, other, "z"], spills);
                assert_eq!(found, clashes.then(|| ([5, 2], words.clone())), "{other}");
            }
        }
    }

    #[test]
    fn many_tenants_leave_memory_and_are_still_compared() {
        let (mut tenants, name) = (Tenants::new(), |number| format!("t{number:0200}"));
        for line in 0..40_000 {
            assert!(tenants.add(&name(line), place(line)).unwrap().is_none());
        }
        assert!(tenants.recent.len() < 10_000);
        let late = tenants.add(&name(7).to_uppercase(), place(40_000));
        assert!(late.unwrap().is_none());
        let clash = tenants.check().unwrap().expect("a clash");
        assert_eq!(clash.places.map(|place| place.line), [40_000, 7]);
    }
}
