//! Makes the words of a message agree with a count.
//!
//! Invariant: only a count that is printed as `1` takes the singular.

use std::fmt::Display;

/// Chooses the wording for `count`.
pub fn agree<'w>(count: impl Display, singular: &'w str, plural: &'w str) -> &'w str {
    match count.to_string().as_str() {
        "1" => singular,
        _ => plural,
    }
}

/// Formats a count with a regular noun, as in "1 row" and "2 rows".
pub fn counted(count: impl Display, noun: &str) -> String {
    counted_as(count, noun, &format!("{noun}s"))
}

/// Formats a count with the phrase that agrees with the count.
pub fn counted_as(count: impl Display, singular: &str, plural: &str) -> String {
    format!("{count} {}", agree(&count, singular, plural))
}

#[cfg(test)]
mod tests {
    use super::counted;

    #[test]
    fn only_one_is_singular() {
        let texts = ["0", "1", "11", "1,001"].map(|count| counted(count, "row"));
        assert_eq!(texts, ["0 rows", "1 row", "11 rows", "1,001 rows"]);
    }
}
