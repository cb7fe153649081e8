//! Decompresses gzip and zstd, also several streams that were joined.
//!
//! Invariant: a stream that is cut off or fails its checksum ends with an error, never as a file
//! ends.

use std::error::Error;
use std::io::{self, Read};

use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use crate::ReadError;
use crate::buffer::Buffer;

/// Returns the content, and the name of its compression.
pub(crate) fn open(mut bytes: Buffer<'_>) -> io::Result<(Buffer<'_>, Option<&'static str>)> {
    let (name, decoder): (_, Box<dyn Read>) = match bytes.head()? {
        [0x1f, 0x8b, ..] => ("gzip", Box::new(MultiGzDecoder::new(bytes))),
        // The second is a skippable frame, with which pzstd begins.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => (
            "zstd",
            Box::new(Zstd {
                bytes,
                frame: FrameDecoder::new(),
                in_frame: false,
            }),
        ),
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
            io::Error::other(match ReadError::from(error) {
                ReadError::Io(error) => ReadError::File(format!(
                    "the {name} data is cut off or damaged ({error}); check the file with {name} -t"
                )),
                ours => ours,
            })
        })
    }
}

/// All frames of a zstd stream; the library's reader ends with the first, and checks no checksum.
struct Zstd<'a> {
    bytes: Buffer<'a>,
    frame: FrameDecoder,
    in_frame: bool,
}

impl Zstd<'_> {
    /// Decodes the next header or block, or ends the frame.
    fn advance(&mut self) -> Result<(), Box<dyn Error + Send + Sync>> {
        if !self.in_frame {
            return self.begin_frame();
        }
        if !self.frame.is_finished() {
            self.frame
                .decode_blocks(&mut self.bytes, BlockDecodingStrategy::UptoBlocks(1))?;
            return Ok(());
        }
        self.in_frame = false;
        let stored = self.frame.get_checksum_from_data();
        match stored.is_none() || stored == self.frame.get_calculated_checksum() {
            true => Ok(()),
            false => Err("wrong checksum".into()),
        }
    }

    fn begin_frame(&mut self) -> Result<(), Box<dyn Error + Send + Sync>> {
        use FrameDecoderError::{ReadFrameHeaderError as Header, WindowSizeTooBig};
        match self.frame.reset(&mut self.bytes) {
            Ok(()) => self.in_frame = true,
            Err(Header(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                let mut skipped = self.bytes.by_ref().take(length.into());
                if io::copy(&mut skipped, &mut io::sink())? < length.into() {
                    return Err("unexpected end of file".into());
                }
            }
            Err(WindowSizeTooBig { .. }) => {
                let why =
                    "its zstd window needs too much memory; pipe it through zstd -dc --long=31";
                return Err(ReadError::File(why.to_owned()).into());
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

impl Read for Zstd<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            if !self.in_frame && !self.bytes.has_more()? {
                return Ok(0);
            }
            self.advance().map_err(io::Error::other)?;
        }
        self.frame.read(into)
    }
}
