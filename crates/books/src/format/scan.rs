//! A fast path for decoding entries as the service and the books write them, without escapes.
//!
//! Invariant: a line that is accepted here is valid JSON, and `serde_json` decodes the same entry.
//! Other lines fall back to `serde_json`, which also reports all errors.

use headcount_model::{DIMENSIONS_MAX, Decimal, Version};
use smallvec::SmallVec;

use super::entries::{Line, time_ms};

/// Decodes a line, unless the line is unusual or invalid.
pub(crate) fn plain_line(json: &str) -> Option<Line> {
    // Without an early exit, the compiler checks many bytes at once.
    let is_special = |any, byte| any | (byte < b' ') | (byte == b'\\');
    if json.bytes().fold(false, is_special) {
        return None;
    }
    let mut rest = Rest(json.strip_prefix('{')?);
    if rest.skip(r#""tenant":"#).is_some() {
        rest.string()?;
        rest.skip(",")?;
    }
    let id = rest.skip(r#""id":"#)?.string()?;
    let time_ms = time_ms(rest.skip(r#","time":"#)?.string()?).ok()?;
    let revision = rest.skip(r#","revision":"#)?.number()?;
    let mut values = SmallVec::<[_; 8]>::new();
    rest.skip(r#","values":"#)?.object(|meter, text| {
        values.push((meter, Decimal::value(text).ok()?));
        Some(())
    })?;
    let mut dimensions = SmallVec::<[_; DIMENSIONS_MAX]>::new();
    rest.skip(r#","dimensions":"#)?.object(|name, text| {
        dimensions.push((name, text));
        Some(())
    })?;
    let sign = match rest.0 {
        "}" => 0,
        r#","sign":1}"# => 1,
        _ => return None,
    };
    Some(Line {
        id: Some(id.to_owned()),
        version: Version::new((revision, time_ms), &mut values, &mut dimensions).ok()?,
        sign,
        voided: false,
        missing: false,
    })
}

/// The unread part of a line.
struct Rest<'a>(&'a str);

impl<'a> Rest<'a> {
    #[inline]
    fn skip(&mut self, expected: &str) -> Option<&mut Self> {
        self.0 = self.0.strip_prefix(expected)?;
        Some(self)
    }

    #[inline]
    fn string(&mut self) -> Option<&'a str> {
        let rest = self.0.strip_prefix('"')?;
        let end = rest.bytes().position(|byte| byte == b'"')?;
        self.0 = rest.get(end + 1..)?;
        rest.get(..end)
    }

    fn number(&mut self) -> Option<u64> {
        let length = self.0.bytes().take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.0.split_at(length);
        self.0 = rest;
        let has_leading_zero = length > 1 && digits.starts_with('0');
        digits.parse().ok().filter(|_| !has_leading_zero)
    }

    /// Passes each member of an object of strings to `take`.
    fn object(&mut self, mut take: impl FnMut(&'a str, &'a str) -> Option<()>) -> Option<()> {
        if self.skip("{")?.skip("}").is_some() {
            return Some(());
        }
        loop {
            take(self.string()?, self.skip(":")?.string()?)?;
            if self.skip("}").is_some() {
                return Some(());
            }
            self.skip(",")?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: &str = concat!(
        r#"{"id":"é","time":"2025-05-01T09:30:00.007Z","revision":10,"#,
        r#""values":{"a":"-1.5","b":"2"},"dimensions":{"d":"x","e":"},"}}"#,
    );
    const BILLED: &str = concat!(
        r#"{"tenant":"t","id":"x","time":"2025-05-01T09:30:00Z","revision":0,"#,
        r#""values":{"a":"1"},"dimensions":{},"sign":1}"#,
    );

    #[test]
    fn the_fast_path_agrees_with_serde_after_any_single_edit() {
        for json in [LISTED, BILLED] {
            assert_eq!(plain_line(json), Some(Line::deserialize(json).unwrap()));
            for (at, old) in json.char_indices() {
                for new in [
                    "", "0", "a", "-", "+", " ", "\t", "\\", "\\n", "\"", ",", "}",
                ] {
                    for end in [at, at + old.len_utf8()] {
                        let edited = [&json[..at], new, &json[end..]].concat();
                        if let Some(line) = plain_line(&edited) {
                            assert_eq!(Line::deserialize(&edited), Ok(line), "{edited}");
                        }
                    }
                }
            }
        }
    }
}
