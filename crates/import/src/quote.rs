//! Quotes text from a file for messages.
//!
//! Invariant: the result has a bounded length, and no control character.

use std::fmt::Write;

/// Maximum number of characters of a value that a message shows.
const SHOWN_CHARS_MAX: usize = 60;

/// Maximum number of names that a message lists.
const LISTED_MAX: usize = 100;

/// Quotes, escapes and truncates text from a file for a message.
pub(crate) fn shown(text: impl AsRef<[u8]>) -> String {
    let text = String::from_utf8_lossy(text.as_ref());
    let mut quoted = String::from('"');
    for (count, letter) in text.chars().take(SHOWN_CHARS_MAX + 1).enumerate() {
        match letter {
            _ if count == SHOWN_CHARS_MAX => quoted.push('…'),
            // Don't escape backslashes: `\N` must appear as the user would type it.
            '\\' | '\'' => quoted.push(letter),
            _ => quoted.extend(letter.escape_debug()),
        }
    }
    quoted + "\""
}

pub(crate) fn listed(names: &[String]) -> String {
    let mut text = names
        .iter()
        .take(LISTED_MAX)
        .map(shown)
        .collect::<Vec<_>>()
        .join(" ");
    if names.len() > LISTED_MAX {
        let _ = write!(text, " and {} more", names.len() - LISTED_MAX);
    }
    text
}
