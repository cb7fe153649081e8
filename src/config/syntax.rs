//! Parses the settings file, and locates syntax errors.
//!
//! Invariant: an error shows nothing of the file but the name of a known setting. Any other text
//! may be a password.

use toml::Table;

/// How many lines above an error to search for the start of the setting.
const SETTING_LINES_MAX: usize = 100;

/// Parses TOML. The error has the line and, if it is one of `known`, the setting.
pub(super) fn parse(text: &str, known: &[&str]) -> Result<Table, String> {
    text.parse().map_err(|error: toml::de::Error| {
        let what = match error.message() {
            // This message repeats the value.
            what if what.contains("integer `") => "the number is too large",
            what => what,
        };
        let before = error.span().and_then(|span| text.get(..span.start));
        let place = before.map(|before| place(text, before, known));
        format!(
            "{}{what}; the file is TOML, with each setting once, as name = \"value\"",
            place.unwrap_or_default()
        )
    })
}

/// Describes the place in `text` that follows `before`.
fn place(text: &str, before: &str, known: &[&str]) -> String {
    let line = before.split('\n').count();
    let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
    let name = name_at(text, before).filter(|name| known.contains(&&*name.replace('-', "_")));
    match name {
        Some(name) => format!("line {line}, column {column}, in {name}: "),
        None => format!("line {line}, column {column}: "),
    }
}

/// The first word of the setting in which `before` ends. A value may have several lines, so the
/// setting begins at the last line above which everything is valid.
fn name_at<'t>(text: &'t str, before: &str) -> Option<&'t str> {
    let starts = before.rmatch_indices('\n').map(|(at, _)| at + 1).chain([0]);
    let start = starts
        .take(SETTING_LINES_MAX)
        .find(|start| text[..*start].parse::<Table>().is_ok())?;
    let setting = text[start..].trim_start_matches([' ', '\t', '"', '\'']);
    let is_end = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '-');
    setting.split(is_end).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_reveal_only_the_position_and_setting_name() {
        for (text, line, is_named) in [
            ("a = 1\r\nurl = amqp://u:hunter@h\r\n", 2, true),
            ("url: hunter", 1, true),
            ("url = \"é\\hunter\"", 1, true),
            ("url = 1\n\n  url = 'hunter'", 3, true),
            ("a = 1\nurl = [\n'x',\nhunter\n]", 4, true),
            ("url = 77777777777777777777777", 1, true),
            ("url = 1\nhunter==\n", 2, false),
            ("hunter = 1\nhunter = 2", 2, false),
        ] {
            let error = parse(text, &["a", "url"]).expect_err(text);
            assert!(error.starts_with(&format!("line {line}, ")), "{error}");
            assert_eq!(error.contains(", in url: "), is_named, "{error}");
            for hidden in ["hunter", "777", "\n"] {
                assert!(!error.contains(hidden), "{error}");
            }
        }
    }
}
