//! What a terminal is shown of text that users gave.
//!
//! Invariant: no character that sets the direction of text reaches a terminal, where it could
//! reverse a count or a name. Files and pipes get the text as it is. Escapes are those of JSON, so
//! JSON keeps its meaning.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};

/// Whether a character sets the direction of the text that follows it.
pub(crate) fn turns_text(it: char) -> bool {
    matches!(it, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes the characters for which `is_escaped` holds, which must be below U+10000.
pub(crate) fn escaped(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return text.into();
    }
    let shown = text.chars().map(|it| {
        if is_escaped(it) {
            format!("\\u{:04x}", u32::from(it))
        } else {
            it.to_string()
        }
    });
    shown.collect()
}

/// The rest of Unicode's `Bidi_Control`: invisible letters, which move the digits beside them.
fn is_directed(it: char) -> bool {
    turns_text(it) || matches!(it, '\u{61c}' | '\u{200e}' | '\u{200f}')
}

/// Lines as `stream` gets them. A terminal gets no control characters but newlines and tabs.
pub(crate) fn shown_on<'t>(stream: &impl IsTerminal, text: &'t str) -> Cow<'t, str> {
    let is_obeyed = |it: char| is_directed(it) || it.is_control() && !matches!(it, '\n' | '\t');
    if stream.is_terminal() {
        escaped(text, is_obeyed)
    } else {
        text.into()
    }
}

/// Standard error for the log, which writes each line at once. Its colours stay.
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
