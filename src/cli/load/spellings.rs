//! Recognises a tenant or an id that is spelt in two ways: `acme` and `ACME`, or `1` and `1.0`.
//!
//! Invariant: no name is changed, because only the user knows which spelling is right.

use headcount_model::shell_flag;
use unicode_normalization::UnicodeNormalization;

use super::agreement::Disagreement;
use super::sorting::{Clash, RowPlace};

/// `name` without what people and programs vary: letter case, Unicode form, spaces and
/// invisible characters around it, a final period, and what exports add to `42`: `="42"`, `42.0`.
pub(super) fn folded(name: &str) -> String {
    let is_blank = |letter: char| {
        letter.is_whitespace() || matches!(letter, '\u{200b}'..='\u{200f}' | '\u{feff}')
    };
    let name = name.trim_matches(is_blank);
    let name = (name.strip_suffix('.'))
        .or_else(|| name.strip_suffix(".0").filter(|it| is_whole(it)))
        .or_else(|| name.strip_circumfix("=\"", '"'))
        .unwrap_or(name);
    if name.is_ascii() {
        name.to_ascii_lowercase()
    } else {
        // By way of capitals, `ß` equals `SS`.
        let capitals = name.nfkd().flat_map(char::to_uppercase);
        capitals.flat_map(char::to_lowercase).collect()
    }
}

fn is_whole(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether two tenants with the same [`folded`] name may stand side by side. Programs make names
/// like `0015000000Gv7qA` by counting in base 62, where `…qa` is another customer.
pub(super) fn may_coexist(name: &str, other: &str) -> bool {
    let is_opaque = |name: &str| {
        let kinds = [
            u8::is_ascii_digit,
            u8::is_ascii_uppercase,
            u8::is_ascii_lowercase,
        ];
        kinds.iter().all(|is| name.as_bytes().iter().any(is))
    };
    name == other || is_opaque(name) && is_opaque(other) && name.eq_ignore_ascii_case(other)
}

pub(super) fn clash(Disagreement { values, places, .. }: Disagreement) -> Clash {
    // Two forms of the same letters look alike, so they are escaped.
    let look_alike = values[0].nfc().eq(values[1].nfc());
    let [name, other] = values.map(|name| {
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
    Clash { places, words }
}

/// Finds an id such as `1.0` among whole numbers, as when a part of a column has become floats.
#[derive(Default)]
pub(super) struct NumericIds {
    whole: Option<RowPlace>,
    float: Option<(String, RowPlace)>,
    /// Whether there is any other id, so that the column is not one of whole numbers.
    has_other: bool,
}

impl NumericIds {
    #[inline]
    pub(super) fn add(&mut self, id: &str, place: RowPlace, literals: &[String]) {
        if self.has_other {
            return;
        }
        if is_whole(id) {
            self.whole.get_or_insert(place);
        } else if id.strip_suffix(".0").is_some_and(is_whole) && !literals.iter().any(|it| it == id)
        {
            self.float.get_or_insert_with(|| (id.to_owned(), place));
        } else {
            self.has_other = true;
        }
    }

    pub(super) fn clash(&self) -> Option<Clash> {
        let ((id, place), whole) = self.float.as_ref().zip(self.whole)?;
        let words = [
            format!("the id {id:?} has a decimal part, unlike the id"),
            format!(
                ", so one id could count twice. Export the column as text; if the ids are meant as \
                 written, add {}",
                shell_flag("--literal", id)
            ),
        ];
        let places = [*place, whole];
        (!self.has_other).then_some(Clash { places, words })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_spellings_clash_unless_both_are_opaque() {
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
            ("Studio54", "studio54", true),
            ("Studio54", "Studio54.", true),
            ("0015000000Gv7qA", "0015000000Gv7qa", false),
            ("v1", "v1.0", false),
            ("café", "cafe", false),
            ("acme", "acme2", false),
            ("a.b", "ab", false),
            ("a b", "ab", false),
        ] {
            let found = folded(one) == folded(other) && !may_coexist(one, other);
            assert_eq!(found, clashes, "{other}");
        }
    }

    #[test]
    fn names_that_look_alike_are_escaped() {
        let Clash { words, .. } = clash(Disagreement {
            key: String::new(),
            values: ["cafe\u{301}", "café"].map(str::to_owned),
            places: Default::default(),
        });
        assert_eq!(
            words[0],
            r#"the tenant "cafe\u{301}" differs from "caf\u{e9}""#
        );
    }
}
