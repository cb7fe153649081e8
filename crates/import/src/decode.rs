//! Converts text to UTF-8.
//!
//! Invariant: an encoding is named, by a byte order mark or else by `--encoding`, and never
//! guessed: a wrong guess would bill another tenant. UTF-8 passes unchanged, even if it is invalid.

use std::io;

use encoding_rs::UTF_8;
use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::Encoding;
use crate::buffer::Buffer;

/// Returns the text without its byte order mark, and its encoding.
pub(crate) fn open(
    mut bytes: Buffer<'_>,
    named: Option<Encoding>,
) -> io::Result<(Buffer<'_>, Encoding)> {
    let marked = encoding_rs::Encoding::for_bom(bytes.head()?).map(|(encoding, _)| encoding);
    let Some(encoding) = marked.or(named) else {
        return Ok((bytes, UTF_8));
    };
    let text = DecodeReaderBytesBuilder::new()
        .encoding(Some(encoding).filter(|encoding| *encoding != UTF_8))
        .utf8_passthru(true)
        .strip_bom(true)
        .build(bytes);
    Ok((Buffer::new(Box::new(text)), encoding))
}
