//! Makes the words of a message agree with a count.
//!
//! Invariant: only a count of one takes the singular.

use std::fmt::Display;

use indicatif::HumanCount;

/// Chooses the wording for `count`.
pub(crate) fn agree<'w>(count: u64, singular: &'w str, plural: &'w str) -> &'w str {
    if count == 1 { singular } else { plural }
}

/// Formats a count with a regular noun, as in "1 row" and "1,200 rows".
pub(crate) fn counted(count: u64, noun: &str) -> String {
    counted_plainly(HumanCount(count), noun)
}

/// Like [`counted`], but adds no separators: scripts parse the summaries of `verify` and `backup`.
pub(crate) fn counted_plainly(count: impl Display, noun: &str) -> String {
    counted_as(count, noun, &format!("{noun}s"))
}

/// Formats a count as it is given, with the phrase that agrees with it.
pub(crate) fn counted_as(count: impl Display, singular: &str, plural: &str) -> String {
    let count = count.to_string();
    let phrase = if count == "1" { singular } else { plural };
    format!("{count} {phrase}")
}

#[cfg(test)]
mod tests {
    use super::counted;

    #[test]
    fn only_one_is_singular() {
        let texts = [0, 1, 2, 1_001].map(|count| counted(count, "row"));
        assert_eq!(texts, ["0 rows", "1 row", "2 rows", "1,001 rows"]);
    }
}
