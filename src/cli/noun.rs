//! Makes nouns and verbs agree with a count, as in `1 tenant` and `2 tenants`.
//!
//! Invariant: a count is printed as given. Unlike `crate::plural`, this module adds no thousands
//! separators, because scripts parse the summaries of `verify`, `backup` and `salvage`.

use std::fmt::Display;

/// A count and a noun whose plural ends in `s`.
pub(super) fn counted(count: impl Display, noun: &str) -> String {
    counted_as(count, noun, &format!("{noun}s"))
}

/// A count and the phrase that agrees with it. The count may be formatted, as in `1,200`.
pub(super) fn counted_as(count: impl Display, singular: &str, plural: &str) -> String {
    let count = count.to_string();
    let phrase = if count == "1" { singular } else { plural };
    format!("{count} {phrase}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let texts = [0, 1, 2, 11].map(|count| counted(count, "id"));
        assert_eq!(texts, ["0 ids", "1 id", "2 ids", "11 ids"]);
    }
}
