//! Decompresses gzip and zstd, including concatenated streams.
//!
//! Invariant: a stream that is truncated, or fails its checksum or size check, ends with an error,
//! never with a clean EOF.

use std::io::{self, Read};

use flate2::bufread::MultiGzDecoder;

use crate::FileReadError;
use crate::buffer::Buffer;

/// What libzstd says about a window of more than 128 MiB. Its binding passes on only the text.
const WINDOW_TOO_LARGE: &str = "Frame requires too much memory for decoding";

/// Returns the content, and the name of its compression.
pub(crate) fn open(mut bytes: Buffer<'_>) -> io::Result<(Buffer<'_>, Option<&'static str>)> {
    let (name, decoder): (_, Box<dyn Read>) = match bytes.head()? {
        [0x1f, 0x8b, ..] => ("gzip", Box::new(MultiGzDecoder::new(bytes))),
        // The second pattern is a skippable frame, which pzstd writes first.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            ("zstd", Box::new(zstd::Decoder::with_buffer(bytes)?))
        }
        _ => return Ok((bytes, None)),
    };
    Ok((
        Buffer::new(Box::new(Explained { name, decoder })),
        Some(name),
    ))
}

/// A decoder whose errors name the compression.
struct Explained<'a> {
    name: &'static str,
    decoder: Box<dyn Read + 'a>,
}

impl Read for Explained<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.decoder.read(into).map_err(|error| {
            let name = self.name;
            io::Error::other(match FileReadError::from(error) {
                FileReadError::Io(error) if error.to_string() == WINDOW_TOO_LARGE => {
                    FileReadError::File(
                        "its zstd window needs too much memory; pipe it through zstd -dc --long=31"
                            .to_owned(),
                    )
                }
                FileReadError::Io(error) => FileReadError::File(format!(
                    "the {name} data is cut off or damaged ({error}); check the file with {name} -t"
                )),
                ours => ours,
            })
        })
    }
}
