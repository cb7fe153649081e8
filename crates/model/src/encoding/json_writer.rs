//! Writes the rows of large JSON texts: lists of readings and of totals. This saves about a
//! quarter of their CPU time; the only caller, `metering/rows.rs` of the HTTP API, has the figures.
//!
//! Invariant: `serde_json` escapes every string that needs it. Unlike a derived `Serialize`, a
//! caller writes fixed keys and numbers without a scan for escapes.

use std::fmt::{self, Write};
use std::ops::Range;

use crate::{Decimal, VersionParts};

/// Appends JSON to a buffer.
#[derive(Debug)]
pub struct JsonWriter<'b>(&'b mut Vec<u8>);

#[inline]
fn needs_escape(byte: u8) -> bool {
    (byte < b' ') | (byte == b'"') | (byte == b'\\')
}

impl<'b> JsonWriter<'b> {
    /// Makes a writer that appends to `buffer`.
    #[inline]
    pub fn new(buffer: &'b mut Vec<u8>) -> Self {
        Self(buffer)
    }

    /// Appends text that is JSON already.
    #[inline]
    pub fn raw(&mut self, json: &str) -> &mut Self {
        self.0.extend_from_slice(json.as_bytes());
        self
    }

    /// Makes room for `bytes` more.
    pub fn reserve(&mut self, bytes: usize) -> &mut Self {
        self.0.reserve(bytes);
        self
    }

    /// Calls `write`, and returns the place of what it has appended.
    #[inline]
    pub fn place_of(&mut self, write: impl FnOnce(&mut Self) -> &mut Self) -> Range<usize> {
        self.0.len()..write(self).0.len()
    }

    /// Appends the text at an earlier [place](Self::place_of) again.
    #[inline]
    pub fn repeat(&mut self, place: Range<usize>) -> &mut Self {
        self.0.extend_from_within(place);
        self
    }

    /// Appends a string, quoted and escaped.
    pub fn string(&mut self, text: &str) -> &mut Self {
        // Without an early exit, the compiler checks many bytes at once.
        if text
            .bytes()
            .fold(false, |any, byte| any | needs_escape(byte))
        {
            // Writing a string to a `Vec` cannot fail.
            let _ = serde_json::to_writer(&mut *self.0, text);
            return self;
        }
        self.raw("\"").raw(text).raw("\"")
    }

    /// Appends a string, or null.
    #[inline]
    pub fn string_or_null(&mut self, text: Option<&str>) -> &mut Self {
        match text {
            Some(text) => self.string(text),
            None => self.raw("null"),
        }
    }

    /// Appends an amount as a string, or null.
    pub fn amount(&mut self, amount: Option<Decimal>) -> &mut Self {
        let Some(amount) = amount else {
            return self.raw("null");
        };
        let _ = amount.write_to(self.raw("\""));
        self.raw("\"")
    }

    /// Calls `write` for each item, with commas in between.
    #[inline]
    pub fn each<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T),
    ) -> &mut Self {
        for (index, item) in items.into_iter().enumerate() {
            if index > 0 {
                self.raw(",");
            }
            write(self, item);
        }
        self
    }

    /// Appends the fields of a listed reading, without braces. `time` must need no escapes.
    pub fn reading(
        &mut self,
        id: Option<&str>,
        time: &dyn fmt::Display,
        parts: &VersionParts<'_>,
    ) -> &mut Self {
        self.raw(r#""id":"#).string_or_null(id).raw(r#","time":""#);
        let _ = write!(self, "{time}");
        self.raw(r#"","revision":"#)
            .raw(itoa::Buffer::new().format(parts.revision))
            .raw(r#","values":{"#)
            .each(parts.value_texts(), Self::member)
            .raw(r#"},"dimensions":{"#)
            .each(parts.dimensions(), Self::member)
            .raw("}")
    }

    fn member(&mut self, (name, text): (&str, &str)) {
        self.string(name).raw(":").string(text);
    }
}

impl Write for JsonWriter<'_> {
    /// Like [`Self::raw`]; never fails.
    #[inline]
    fn write_str(&mut self, json: &str) -> fmt::Result {
        self.raw(json);
        Ok(())
    }
}
