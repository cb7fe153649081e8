//! Escapes user-supplied text for display on a terminal.
//!
//! Invariant: no character that sets the direction of text reaches a terminal, where it could
//! reverse a count or a name. Files and pipes get the text as it is. Escapes are those of JSON, so
//! JSON keeps its meaning.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};

/// Whether a character sets the direction of the text that follows it.
pub(crate) fn turns_text(character: char) -> bool {
    matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes the characters for which `is_escaped` holds, which must be below U+10000.
pub(crate) fn escaped(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return text.into();
    }
    let shown = text.chars().map(|character| {
        if is_escaped(character) {
            format!("\\u{:04x}", u32::from(character))
        } else {
            character.to_string()
        }
    });
    shown.collect()
}

/// Matches all of Unicode's `Bidi_Control`, including the marks that can reorder adjacent digits.
fn is_directed(character: char) -> bool {
    turns_text(character) || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}')
}

/// Escapes control characters other than newlines and tabs, if `stream` is a terminal.
pub(crate) fn shown_on<'t>(stream: &impl IsTerminal, text: &'t str) -> Cow<'t, str> {
    let is_obeyed = |character: char| {
        is_directed(character) || character.is_control() && !matches!(character, '\n' | '\t')
    };
    if stream.is_terminal() {
        escaped(text, is_obeyed)
    } else {
        text.into()
    }
}

/// The log's standard error stream. Each write is a whole line, and colour codes are preserved.
pub(super) struct LogStream {
    pub is_terminal: bool,
}

impl Write for LogStream {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.is_terminal {
            let text = String::from_utf8_lossy(line);
            io::stderr().write_all(escaped(&text, is_directed).as_bytes())?;
        } else {
            io::stderr().write_all(line)?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
