//! A fast scanner for the plain JSON that clients usually write: flat objects of integers and
//! strings without escapes. A reading may also have decimals, and flat objects as field values.
//!
//! Invariant: the scanner accepts only valid JSON, and finds the same fields as [`crate::seeds`].
//! It reports no errors: any other input falls back to that module.

/// A position in a text.
pub(crate) struct Scanner<'a> {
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
    let mut scanner = Scanner::new(json);
    let read = scanner.members(Scanner::scalar, |name, json| {
        take(name, json);
        Some(())
    });
    read.is_some()
}

impl<'a> Scanner<'a> {
    #[inline]
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    /// Reads an object whose fields may be flat objects. Passes each name with its raw value
    /// to `take`, and gives up if that returns `None`.
    #[inline]
    pub(crate) fn nested_object(
        &mut self,
        take: impl FnMut(&'a str, &'a str) -> Option<()>,
    ) -> Option<()> {
        let value = |scanner: &mut Self| {
            if !scanner.skip(b'{') {
                return scanner.scalar();
            }
            scanner.at -= 1;
            let begin = scanner.at;
            scanner.members(Self::scalar, |_, _| Some(()))?;
            scanner.text.get(begin..scanner.at)
        };
        self.members(value, take)
    }

    #[inline]
    fn members(
        &mut self,
        value: impl Fn(&mut Self) -> Option<&'a str>,
        mut take: impl FnMut(&'a str, &'a str) -> Option<()>,
    ) -> Option<()> {
        self.skip(b'{').then_some(())?;
        if self.skip(b'}') {
            return Some(());
        }
        loop {
            let name = self.skip(b'"').then(|| self.rest_of_string())??;
            self.skip(b':').then_some(())?;
            let (json, has_more) = (value(self)?, self.skip(b','));
            // Only the following delimiter proves that a number was scanned to its end.
            (has_more || self.skip(b'}')).then_some(())?;
            take(name, json)?;
            if !has_more {
                return Some(());
            }
        }
    }

    /// Scans a string, or a number with neither sign nor exponent. Returns its source text.
    #[inline]
    fn scalar(&mut self) -> Option<&'a str> {
        let Plain { json, text } = self.value()?;
        let rest = self.text.as_bytes().get(self.at..)?;
        let Some(fraction) = rest.strip_prefix(b".").filter(|_| json.len() == text.len()) else {
            return Some(json);
        };
        let (begin, digits) = (
            self.at - json.len(),
            fraction
                .iter()
                .take_while(|byte| byte.is_ascii_digit())
                .count(),
        );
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
    #[inline]
    fn rest_of_string(&mut self) -> Option<&'a str> {
        let (begin, bytes) = (self.at, self.text.as_bytes());
        let end = begin + plain_bytes(bytes.get(begin..)?);
        (bytes.get(end) == Some(&b'"')).then_some(())?;
        self.at = end + 1;
        self.text.get(begin..end)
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

/// RFC 8259, section 2.
#[inline]
fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

/// The number of bytes before the first quote, backslash or control character.
#[inline]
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
