//! A fast scanner for the plain JSON that clients usually write: flat objects of integers and
//! strings without escapes. A reading may also have decimals, and flat objects as field values.
//!
//! Invariant: the scanner accepts only valid JSON, and finds the same fields as [`crate::seeds`].
//! It reports no errors: any other input falls back to that module.

use std::ops::Range;

/// The name and the JSON of a field whose value is a number, or a string without escapes.
pub(crate) type PlainField<'a> = (&'a str, &'a str);

/// A position in a text.
pub(crate) struct PlainScanner<'a> {
    text: &'a str,
    at: usize,
}

/// A string without escapes, or an integer without a sign.
#[derive(Clone, Copy)]
pub(crate) struct Plain<'a> {
    /// The source text, including the quotes of a string.
    pub(crate) json: &'a str,
    pub(crate) text: &'a str,
}

/// Passes the name and the JSON of each field of a flat object to `take`, for as long as they are
/// plain. Returns whether all are.
#[inline]
pub(crate) fn each_member<'a>(json: &'a str, mut take: impl FnMut(&'a str, &'a str)) -> bool {
    let mut scanner = PlainScanner::new(json);
    let read = scanner.members(PlainScanner::scalar, |name, json| {
        take(name, json);
        Some(())
    });
    read.is_some()
}

impl<'a> PlainScanner<'a> {
    #[inline]
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    /// Reads an object whose fields may be flat objects, and appends the members of those to
    /// `nested`. Passes each name with its raw value and its range of `nested` to `take`. Gives up
    /// if that returns `None`, or if `nested` would have to grow.
    #[inline]
    pub(crate) fn nested_object(
        &mut self,
        nested: &mut Vec<PlainField<'a>>,
        mut take: impl FnMut(&'a str, &'a str, Range<usize>) -> Option<()>,
    ) -> Option<()> {
        let value = |scanner: &mut Self| {
            if !scanner.skip(b'{') {
                return Some((scanner.scalar()?, 0..0));
            }
            scanner.at -= 1;
            let begin = scanner.at;
            let first = nested.len();
            scanner.members(Self::scalar, |name, json| {
                (nested.len() < nested.capacity()).then(|| nested.push((name, json)))
            })?;
            Some((scanner.text.get(begin..scanner.at)?, first..nested.len()))
        };
        self.members(value, |name, (json, members)| take(name, json, members))
    }

    #[inline(always)]
    fn members<V>(
        &mut self,
        mut value: impl FnMut(&mut Self) -> Option<V>,
        mut take: impl FnMut(&'a str, V) -> Option<()>,
    ) -> Option<()> {
        self.skip(b'{').then_some(())?;
        if self.skip(b'}') {
            return Some(());
        }
        loop {
            let name = self.skip(b'"').then(|| self.rest_of_string())??;
            self.skip(b':').then_some(())?;
            let json = value(self)?;
            let has_more = self.skip(b',');
            // Only the following delimiter proves that a number was scanned to its end.
            (has_more || self.skip(b'}')).then_some(())?;
            take(name, json)?;
            if !has_more {
                return Some(());
            }
        }
    }

    /// Scans a string, or a number with neither sign nor exponent. Returns its source text.
    #[inline(always)]
    fn scalar(&mut self) -> Option<&'a str> {
        if self.skip(b'"') {
            let begin = self.at - 1;
            self.skip_string()?;
            return self.text.get(begin..self.at);
        }
        let json = self.value()?.json;
        let rest = self.text.as_bytes().get(self.at..)?;
        let Some(fraction) = rest.strip_prefix(b".") else {
            return Some(json);
        };
        let begin = self.at - json.len();
        let digits = fraction
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        self.at += 1 + digits;
        self.text.get(begin..self.at).filter(|_| digits > 0)
    }

    /// Reads an object, and passes each name with its value to `take`.
    #[inline]
    pub(crate) fn object(&mut self, mut take: impl FnMut(&'a str, Plain<'a>)) -> Option<()> {
        self.skip(b'{').then_some(())?;
        loop {
            let name = self.skip(b'"').then(|| self.rest_of_string())??;
            self.skip(b':').then_some(())?;
            take(name, self.value()?);
            if !self.skip(b',') {
                return self.skip(b'}').then_some(());
            }
        }
    }

    /// Scans a string or an integer. A fraction is left to the caller, whose check for `,` or `}`
    /// catches it.
    #[inline]
    fn value(&mut self) -> Option<Plain<'a>> {
        if self.skip(b'"') {
            let begin = self.at - 1;
            let text = self.rest_of_string()?;
            let json = self.text.get(begin..self.at)?;
            return Some(Plain { json, text });
        }
        let rest = self.text.get(self.at..)?;
        let text = &rest[..rest.bytes().take_while(u8::is_ascii_digit).count()];
        self.at += text.len();
        let is_number = matches!(text.as_bytes(), [b'0'] | [b'1'..=b'9', ..]);
        is_number.then_some(Plain { json: text, text })
    }

    /// Reads a string after its opening quote.
    #[inline(always)]
    fn rest_of_string(&mut self) -> Option<&'a str> {
        let begin = self.at;
        self.skip_string()?;
        self.text.get(begin..self.at - 1)
    }

    /// Skips a string after its opening quote.
    #[inline(always)]
    fn skip_string(&mut self) -> Option<()> {
        let bytes = self.text.as_bytes();
        let end = self.at + plain_bytes(bytes.get(self.at..)?);
        (bytes.get(end) == Some(&b'"')).then(|| self.at = end + 1)
    }

    /// Skips whitespace, and then `wanted` if it is next.
    #[inline]
    pub(crate) fn skip(&mut self, wanted: u8) -> bool {
        loop {
            match self.text.as_bytes().get(self.at) {
                Some(byte) if *byte == wanted => {
                    self.at += 1;
                    return true;
                }
                Some(byte) if is_whitespace(*byte) => self.at += 1,
                _ => return false,
            }
        }
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.text.bytes().skip(self.at).all(is_whitespace)
    }
}

/// The text of the valid JSON `json`, if that is a string without escapes.
#[inline]
pub(crate) fn plain_text(json: &str) -> Option<&str> {
    let rest = json.strip_prefix('"')?;
    let bytes = plain_bytes(rest.as_bytes());
    rest.get(..bytes).filter(|_| bytes + 1 == rest.len())
}

/// RFC 8259, section 2.
#[inline]
fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

/// The number of bytes before the first quote, backslash or control character.
#[inline(always)]
fn plain_bytes(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let (words, rest) = bytes.as_chunks();
    for (at, word) in words.iter().enumerate() {
        // Sets the high bit of the first byte that is less than `bound`, and of none before it.
        let less = |word: u64, bound: u8| word.wrapping_sub(ONES * u64::from(bound)) & !word;
        let word = u64::from_le_bytes(*word);
        let is = |byte: u8| less(word ^ (ONES * u64::from(byte)), 1);
        let found = (is(b'"') | is(b'\\') | less(word, b' ')) & (ONES << 7);
        if found != 0 {
            return 8 * at + found.trailing_zeros() as usize / 8;
        }
    }
    let is_plain = |byte: &&u8| !matches!(byte, b'"' | b'\\' | ..b' ');
    8 * words.len() + rest.iter().take_while(is_plain).count()
}
