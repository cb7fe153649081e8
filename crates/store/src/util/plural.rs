//! Counts with their nouns, for messages.
//!
//! Invariant: only a count of 1 takes the singular.

/// Formats `count` with the matching form of a noun.
pub(crate) fn counted(count: impl ToString + Copy, singular: &str, plural: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { singular } else { plural })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let texts = [0, 1, 11].map(|count| counted(count, "item", "items"));
        assert_eq!(texts, ["0 items", "1 item", "11 items"]);
    }
}
