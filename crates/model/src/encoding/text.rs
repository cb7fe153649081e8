//! Text conventions for settings and for exchanging data: URLs, CSV, shells and byte order marks.
//!
//! Invariant: each rule applies to the whole text, independent of its source. An ambiguous address
//! is rejected, because misparsing it could display part of the password as the host.

use std::borrow::Cow;

/// Characters that start a spreadsheet formula. East Asian locales also accept the full-width
/// forms.
const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// The mark that some editors and programs write before UTF-8 text. It is not part of the text.
/// JSON parsers may ignore it (RFC 8259, section 8.1).
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Whether each `%` begins the percent-encoding of a byte. A text with another `%` is not a URI
/// (RFC 3986, section 2.1), and its meaning is unknown.
#[must_use]
pub fn is_percent_encoded(text: &str) -> bool {
    let mut parts = text.split('%');
    // The part before the first `%` has no encoding to check.
    parts.next();
    parts.all(|after| {
        let code = after.as_bytes().get(..2);
        code.is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit))
    })
}

/// Whether `address`, `scheme://user:password@host:port/path`, is unambiguous: all delimiters in
/// the user and the password are percent-encoded, and every `%` begins a percent-encoding.
#[must_use]
pub fn is_unambiguous(address: &str) -> bool {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let authority_bytes = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, behind) = rest.split_at(authority_bytes);
    let has_at_most_one_at = authority.matches('@').count() <= 1;
    has_at_most_one_at && !behind.contains(['@', '#']) && is_percent_encoded(rest)
}

/// Escapes a user's text as a single-line CSV field that no spreadsheet evaluates as a formula.
/// `csvField` in the dashboard's `csv.js` has the same rules.
#[must_use]
pub fn csv_field(text: &str) -> Cow<'_, str> {
    if text.contains(char::is_control) {
        let escaped = text.chars().map(|character| {
            if character.is_control() {
                format!("\\u{:04x}", u32::from(character))
            } else {
                character.to_string()
            }
        });
        return csv_field(&String::from_iter(escaped)).into_owned().into();
    }
    let is_formula = is_like_formula(text);
    // Spreadsheets in many locales split at semicolons, and a formula could follow one. Importers
    // drop a byte order mark outside quotes.
    if !is_formula && !text.contains([',', ';', '"', '\u{feff}']) && text.trim() == text {
        return text.into();
    }
    let mark = if is_formula { "'" } else { "" };
    format!("\"{mark}{}\"", text.replace('"', "\"\"")).into()
}

/// Whether [`csv_field`] may have added the apostrophe with which `cell` begins.
#[inline]
#[must_use]
pub fn is_csv_escaped(cell: &str) -> bool {
    cell.starts_with('\'') && is_like_formula(cell)
}

fn is_like_formula(text: &str) -> bool {
    // Importers trim spaces. Apostrophes are skipped so that `=a` and `'=a` stay different.
    let start =
        text.trim_start_matches(|character: char| character == '\'' || character.is_whitespace());
    start.starts_with(FORMULA_SIGNS)
}

/// Quotes `text` as one word of a POSIX shell.
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-./:".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delimiters_in_a_user_or_password_must_be_encoded() {
        for right in [
            "amqp://broker",
            "amqp://me:a%40b%2Fc%23d%3fe%25f%2cg@broker:5672/%2f",
            "amqp://me:a:b!c$d&e@[::1]:5672/v?x=1",
            "http://me@host:15672/path/",
        ] {
            assert!(is_unambiguous(right), "{right}");
        }
        for wrong in [
            "amqp://me:12@3@broker",
            "amqp://me:12/3@broker",
            "amqp://me:12#3@broker",
            "amqp://me:12#3",
            "amqp://me:12?3@broker",
            "amqp://me:100%@broker",
            "amqp://me:50%off@broker",
            "amqp://me:a%4",
        ] {
            assert!(!is_unambiguous(wrong), "{wrong}");
        }
    }
}
