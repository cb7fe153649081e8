//! Finds two rows with one key and different values, such as a tenant with two currencies.
//!
//! Invariant: such a pair is found if there is one, in bounded memory: at once while there are few
//! keys, and otherwise at the end.

use std::hash::{BuildHasher, Hash};
use std::io;

use hashbrown::{HashMap, HashSet};
use headcount_import::{StringSorter, sorter};

use super::sorting::{RowPlace, SortedFields};

/// The memory of the keys that are compared at once.
const RECENT_BYTES_MAX: usize = 16 << 20;
/// The memory of a key beside its texts.
const ENTRY_BYTES: usize = 128;

pub(super) struct Agreement {
    /// Whether two values mean the same. This must be an equivalence.
    agree: fn(&str, &str) -> bool,
    /// The first value of each key, and its row.
    recent: HashMap<String, (Box<str>, RowPlace)>,
    /// The hashes of the added rows, which spare most rows their key and two cache misses.
    known: HashSet<u64>,
    recent_bytes: usize,
    /// Records of the key, the place and the value, once there were too many keys.
    earlier: Option<StringSorter>,
}

/// Two rows that differ: the later, and the earlier one.
pub(super) struct Disagreement {
    pub key: String,
    pub values: [String; 2],
    pub places: [RowPlace; 2],
}

/// A key, a row and its value.
type Entry<'e> = (&'e str, RowPlace, &'e str);

impl Agreement {
    pub(super) fn new(agree: fn(&str, &str) -> bool) -> Self {
        Self {
            agree,
            recent: HashMap::new(),
            known: HashSet::new(),
            recent_bytes: 0,
            earlier: None,
        }
    }

    /// Adds a row. Its `cells` must determine its key and its value.
    #[inline]
    pub(super) fn add(
        &mut self,
        cells: impl Hash,
        (key, value): (impl FnOnce() -> String, &str),
        place: RowPlace,
    ) -> io::Result<Option<Disagreement>> {
        if !self.known.insert(self.known.hasher().hash_one(cells)) {
            return Ok(None);
        }
        let key = key();
        self.recent_bytes += ENTRY_BYTES + key.len() + value.len();
        let mut found = None;
        if let Some((other, first)) = self.recent.get(&key) {
            found = self.compare((&key, place, value), (&key, *first, other));
        } else {
            self.recent.insert(key, (value.into(), place));
        }
        if self.recent_bytes > RECENT_BYTES_MAX {
            self.spill()?;
        }
        Ok(found)
    }

    fn compare(&self, later: Entry<'_>, earlier: Entry<'_>) -> Option<Disagreement> {
        (!(self.agree)(later.2, earlier.2)).then(|| Disagreement {
            key: later.0.to_owned(),
            values: [later.2, earlier.2].map(str::to_owned),
            places: [later.1, earlier.1],
        })
    }

    fn spill(&mut self) -> io::Result<()> {
        let earlier = self.earlier.get_or_insert_with(sorter);
        self.recent_bytes = 0;
        self.known.clear();
        self.recent.drain().try_for_each(|(key, (value, place))| {
            earlier.push(&[key.as_bytes(), b"\0", &place.to_bytes(), value.as_bytes()])
        })
    }

    /// Compares the keys that were not in memory together.
    pub(super) fn check(&mut self) -> io::Result<Option<Disagreement>> {
        fn read(record: &[u8]) -> io::Result<Entry<'_>> {
            let mut fields = SortedFields(record);
            Ok((fields.text()?, fields.place()?, fields.text()?))
        }
        if self.earlier.is_some() {
            self.spill()?;
        }
        let Some(earlier) = self.earlier.take() else {
            return Ok(None);
        };
        let mut first: Option<Vec<u8>> = None;
        for record in earlier.finish()? {
            let record = record?;
            let entry = read(&record)?;
            let other = first.as_deref().map(read).transpose()?;
            match other.filter(|other| other.0 == entry.0) {
                None => first = Some(record),
                Some(other) if let Some(found) = self.compare(entry, other) => {
                    return Ok(Some(found));
                }
                Some(_) => {}
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_keys_leave_memory_and_are_still_compared() {
        let mut agreement = Agreement::new(str::eq_ignore_ascii_case);
        let mut add = |line, number: u64, value| {
            let place = RowPlace {
                line,
                ..RowPlace::default()
            };
            let key = || format!("{number:0400}");
            agreement.add((number, value), (key, value), place).unwrap()
        };
        assert!((0..40_000).all(|line| add(line, line, "a").is_none()));
        assert!(add(40_000, 5, "A").is_none() && add(40_001, 7, "b").is_none());
        assert!(agreement.recent.len() < 10_000);
        let found = agreement.check().unwrap().expect("a disagreement");
        assert_eq!(found.places.map(|place| place.line), [40_001, 7]);
        assert_eq!(found.values, ["b", "a"]);
    }
}
