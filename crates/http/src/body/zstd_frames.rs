//! Reads the content of a zstd body (RFC 8878): the data of all its frames, one after the other.
//!
//! Invariant: data whose frame is missing, damaged or incomplete, or needs a larger window than
//! allowed, ends in an error, never in a shorter content.

use std::io::{self, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// The first bytes of a frame with content.
const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// The bit of the next byte that is reserved for later versions of the format. A frame that has it
/// must be refused, which `ruzstd` 0.9 does not do.
const RESERVED_BIT: u8 = 1 << 3;

/// The bits of the same byte of which at least one is set if the frame states the size of its
/// content.
const SIZE_BITS: u8 = 0b1110_0000;

/// A reader of the frames in a body.
pub(crate) struct ZstdFrames<'a> {
    rest: &'a [u8],
    decoder: FrameDecoder,
    /// Whether the body has begun with a frame.
    has_frame: bool,
    /// Whether a frame was begun whose content is not read to its end.
    in_frame: bool,
    /// Whether that frame states the size of its content. For one that does not, `ruzstd` has 0.
    states_size: bool,
    /// Bytes of that content that were read.
    content_bytes: u64,
}

impl<'a> ZstdFrames<'a> {
    /// Reads `body`. A frame may need at most `window_bytes_max` of memory for its window.
    pub(crate) fn new(body: &'a [u8], window_bytes_max: u64) -> Self {
        let mut decoder = FrameDecoder::new();
        decoder.set_max_window_size(window_bytes_max);
        Self {
            rest: body,
            decoder,
            has_frame: false,
            in_frame: false,
            states_size: false,
            content_bytes: 0,
        }
    }

    /// Begins the next frame, or skips it if it has no content.
    fn begin(&mut self) -> io::Result<()> {
        if let Some([descriptor, ..]) = self.rest.strip_prefix(&MAGIC) {
            if descriptor & RESERVED_BIT != 0 {
                return Err(io::Error::other("a frame is of a later version"));
            }
            self.states_size = descriptor & SIZE_BITS != 0;
        }
        match self.decoder.init(&mut self.rest) {
            Ok(()) => (self.in_frame, self.content_bytes) = (true, 0),
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                let rest = self.rest.get(length as usize..);
                self.rest = rest.ok_or(io::ErrorKind::UnexpectedEof)?;
            }
            Err(error) => return Err(io::Error::other(error)),
        }
        self.has_frame = true;
        Ok(())
    }

    /// Ends a frame whose content was read.
    fn end(&mut self) -> io::Result<()> {
        self.in_frame = false;
        // Many frames have no checksum, but state the size of their content.
        if self.states_size && self.decoder.content_size() != self.content_bytes {
            return Err(io::Error::other("the size of a frame does not match"));
        }
        let stated = self.decoder.get_checksum_from_data();
        if stated.is_some() && stated != self.decoder.get_calculated_checksum() {
            return Err(io::Error::other("the checksum of a frame does not match"));
        }
        Ok(())
    }
}

impl Read for ZstdFrames<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.in_frame {
                if self.rest.is_empty() && self.has_frame {
                    return Ok(0);
                }
                self.begin()?;
            } else if self.decoder.can_collect() > 0 {
                let read = self.decoder.read(buffer)?;
                self.content_bytes += read as u64;
                return Ok(read);
            } else if self.decoder.is_finished() {
                self.end()?;
            } else {
                let one = BlockDecodingStrategy::UptoBlocks(1);
                let decoded = self.decoder.decode_blocks(&mut self.rest, one);
                decoded.map_err(io::Error::other)?;
            }
        }
    }
}
