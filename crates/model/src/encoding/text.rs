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
pub fn is_unambiguous(address: &str) -> bool {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let authority_bytes = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, behind) = rest.split_at(authority_bytes);
    let has_at_most_one_at = authority.matches('@').count() <= 1;
    has_at_most_one_at && !behind.contains(['@', '#']) && is_percent_encoded(rest)
}

/// Escapes a user's text as a single-line CSV field that no spreadsheet evaluates as a formula.
/// `csvField` in the dashboard's `csv.js` has the same rules.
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
    // Importers drop a byte order mark outside quotes.
    if !is_like_formula(text) && !text.contains([',', ';', '"', '\u{feff}']) && text.trim() == text
    {
        return text.into();
    }
    let marked = cells(text).map(|(cell, is_formula)| {
        let mark = if is_formula { "'" } else { "" };
        format!("{mark}{}", cell.replace('"', "\"\""))
    });
    format!("\"{}\"", String::from_iter(marked)).into()
}

/// The text of a `field` without the apostrophes that [`csv_field`] adds; `None` if it has none.
#[inline]
pub fn csv_unescaped(field: &str) -> Option<String> {
    let is_marked = |(cell, is_formula): (&str, bool)| is_formula && cell.starts_with('\'');
    (field.contains('\'') && cells(field).any(is_marked))
        .then(|| String::from_iter(cells(field).map(|cell| &cell.0[is_marked(cell).into()..])))
}

/// The cells that `text` becomes in a spreadsheet which splits at semicolons, as in many locales,
/// each with whether it is like a formula. The quotes around a field protect nothing there, unless
/// the field is the first of its row.
fn cells(text: &str) -> impl Iterator<Item = (&str, bool)> {
    text.split_inclusive(';').enumerate().map(|(at, cell)| {
        // After a semicolon, a doubled quote reads as an empty quoted text.
        let is_skipped = |character| at > 0 && (character == '"' || is_padding(character));
        (cell, is_like_formula(cell.trim_start_matches(is_skipped)))
    })
}

/// Importers trim spaces. Apostrophes are skipped so that `=a` and `'=a` stay different.
fn is_padding(character: char) -> bool {
    character == '\'' || character.is_whitespace()
}

fn is_like_formula(text: &str) -> bool {
    text.trim_start_matches(is_padding)
        .starts_with(FORMULA_SIGNS)
}

/// Quotes `text` as one word of a POSIX shell, for a message. Control characters become `?`.
pub fn shell_word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-./:,".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        let quoted = text.replace('\'', "'\\''").replace(char::is_control, "?");
        format!("'{quoted}'")
    }
}

/// A flag with its value, which a message suggests and a user may paste into a shell.
pub fn shell_flag(flag: &str, value: &str) -> String {
    // A separate word that begins with a dash would be taken for the next flag.
    let joint = if value.starts_with('-') { '=' } else { ' ' };
    format!("{flag}{joint}{}", shell_word(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cell_is_a_formula_even_between_semicolons() {
        let pieces = ["", "a", ";", "=", "'", "\"", " ", ",", "＠"];
        for number in 0..pieces.len().pow(5) {
            let piece = |place| pieces[number / pieces.len().pow(place) % pieces.len()];
            let text = String::from_iter((0..5).map(piece));
            let field = csv_field(&text);
            for cell in format!("first,{field}").split(';') {
                let start = cell.trim_start_matches([' ', '"']);
                assert!(!start.starts_with(FORMULA_SIGNS), "{field}");
            }
            let quoted = field.strip_circumfix('"', '"');
            let read = quoted.map_or_else(|| field.to_string(), |text| text.replace("\"\"", "\""));
            assert!(!read.trim_start().starts_with(FORMULA_SIGNS), "{field}");
            assert_eq!(csv_unescaped(&read).unwrap_or(read), text);
        }
        assert_eq!(csv_field("a;=1+1;b"), "\"a;'=1+1;b\"");
    }

    #[test]
    fn a_shell_reads_a_suggested_flag_as_it_was_given() {
        for value in [
            "a:b,c",
            "",
            "$(id)",
            "`id`",
            "it's",
            "\"$HOME\"",
            "a b;c",
            "*",
            "~",
            "!!",
        ] {
            let script = format!("printf '[%s]' {}", shell_flag("--meter", value));
            let shell = std::process::Command::new("sh")
                .args(["-c", &script])
                .output();
            let words = String::from_utf8(shell.expect("a shell").stdout).expect("text");
            assert_eq!(words, format!("[--meter][{value}]"));
        }
        assert_eq!(shell_flag("--by", "-\u{1b}"), "--by='-?'");
    }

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
