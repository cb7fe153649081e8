//! Converts text to UTF-8.
//!
//! Invariant: what is not valid in its encoding stays invalid in UTF-8. A replacement character
//! would make different ids equal.

use std::io::{self, BufRead, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8, UTF_16BE, UTF_16LE};

use crate::buffer::Buffer;
use crate::{Encoding, ReadError};

/// A byte that never occurs in UTF-8.
const INVALID: u8 = 0xff;

/// Returns the text without its byte order mark (BOM), and its encoding. A BOM overrides `named`,
/// so that a flag meant for some files of a load does not garble the others.
pub(crate) fn open(
    mut bytes: Buffer<'_>,
    named: Option<Encoding>,
) -> Result<(Buffer<'_>, Encoding), ReadError> {
    let head = bytes.head()?;
    let guessed = match head {
        [0xff, 0xfe, 0, 0, ..]
        | [0, 0, 0xfe, 0xff, ..]
        | [1..=0xff, 0, 0, 0, 1..=0xff, 0, 0, 0, ..] => {
            let why = "the file is UTF-32; pipe it through iconv -f UTF-32 -t UTF-8";
            return Err(ReadError::File(why.to_owned()));
        }
        [1..=0xff, 0, _, 0, ..] => UTF_16LE,
        [0, 1..=0xff, 0, _, ..] => UTF_16BE,
        _ => UTF_8,
    };
    let marked = encoding_rs::Encoding::for_bom(head);
    let (encoding, mark_bytes) = marked.unwrap_or((named.unwrap_or(guessed), 0));
    bytes.consume(mark_bytes);
    if encoding == UTF_8 {
        return Ok((bytes, encoding));
    }
    let decoder = Some(encoding.new_decoder_without_bom_handling());
    Ok((Buffer::new(Box::new(Decoded { bytes, decoder })), encoding))
}

/// Transcodes to UTF-8. Only a [`Buffer`] calls `read`, always with room for a character.
struct Decoded<'a> {
    bytes: Buffer<'a>,
    /// `None` after the end.
    decoder: Option<Decoder>,
}

impl Read for Decoded<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.decoder {
            let from = self.bytes.fill_buf()?;
            let (is_last, room) = (from.is_empty(), into.len() - 1);
            let (result, read, mut written) =
                decoder.decode_to_utf8_without_replacement(from, &mut into[..room], is_last);
            self.bytes.consume(read);
            match result {
                DecoderResult::Malformed(..) => {
                    into[written] = INVALID;
                    written += 1;
                }
                DecoderResult::InputEmpty if is_last => self.decoder = None,
                _ => {}
            }
            if written > 0 {
                return Ok(written);
            }
        }
        Ok(0)
    }
}
