//! Finds the end of a JSON value whose bytes arrive in pieces.
//!
//! Invariant: the end of a valid value is exact, and any value has at least one byte. Validation is
//! left to the parser.

#[derive(Default)]
pub(super) struct JsonScanner {
    /// Brackets that are open.
    pub depth: usize,
    in_string: bool,
    is_escaped: bool,
    before: Option<u8>,
    /// Line ends within the value.
    pub line_ends: u64,
}

impl JsonScanner {
    /// The offset after the value, if it ends within these next bytes.
    pub(super) fn end(&mut self, bytes: &[u8]) -> Option<usize> {
        for (at, &byte) in bytes.iter().enumerate() {
            let before = self.before.replace(byte);
            let is_scalar = self.depth == 0 && before.is_some();
            match byte {
                b'\n' | b'\r' if is_scalar => return Some(at),
                b'\n' | b'\r' => {
                    self.line_ends += u64::from((before, byte) != (Some(b'\r'), b'\n'));
                    // JSON strings can't span lines, so a stray quote affects only its own line.
                    (self.in_string, self.is_escaped) = (false, false);
                }
                _ if self.is_escaped => self.is_escaped = false,
                b'"' => self.in_string = !self.in_string,
                _ if self.in_string => self.is_escaped = byte == b'\\',
                b',' | b']' if is_scalar => return Some(at),
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' if self.depth <= 1 => return Some(at + 1),
                b'}' | b']' => self.depth -= 1,
                _ => {}
            }
        }
        None
    }
}
