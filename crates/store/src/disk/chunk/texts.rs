//! A column of texts: a dictionary, or the ids of a chunk.
//!
//! Invariant: no input causes a panic, and the caller's limits bound what is allocated.
//!
//! Layout: the common prefix of all texts (a length and the bytes), the lengths of their suffixes
//! (a column of [numbers]), then the suffixes without separators: the length of their zstd frame
//! and the frame, or 0 and the plain bytes. So `user-04711` costs little more than its digits'
//! entropy. The reader knows the number of texts.

use std::borrow::Cow;
use std::cell::RefCell;

use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::CParameter;

use super::numbers::{self, Short, length, put_bytes, take_bytes};
use crate::util::bytes::ByteCursor;

/// Fewer bytes are not worth a call of zstd, which takes microseconds to build its tables.
const COMPRESSED_BYTES_MIN: usize = 256;
/// The fastest level that has entropy coding, which is all that random ids gain from.
const ZSTD_LEVEL: i32 = 1;
/// Shorter matches occur by chance among digits, and cost more than their literals.
const MATCH_BYTES_MIN: u32 = 7;

thread_local! {
    /// Reused, because creating a decompressor takes longer than decompressing a chunk.
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// A list of texts in one allocation.
#[derive(Debug, Default)]
pub(crate) struct Texts {
    joined: String,
    ends: Short<usize>,
}

impl Texts {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> &str {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.joined[start..self.ends[index]]
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &str> + Clone {
        (0..self.len()).map(|index| self.get(index))
    }

    #[inline]
    pub(crate) fn push(&mut self, text: &str) {
        self.joined.push_str(text);
        self.ends.push(self.joined.len());
    }

    pub(crate) fn bytes(&self) -> usize {
        self.joined.len()
    }

    /// Decodes `count` texts of at most `bytes_max` each; `None` if the bytes are malformed.
    pub(super) fn take(
        cursor: &mut ByteCursor<'_>,
        count: usize,
        bytes_max: usize,
    ) -> Option<Self> {
        let prefix = take_bytes(cursor)?;
        let suffix_max = bytes_max.checked_sub(prefix.len())?;
        let lengths = numbers::take_below(cursor, count, suffix_max + 1)?;
        let suffixes = take_compressed(cursor, lengths.iter().sum())?;
        let joined = if prefix.is_empty() {
            suffixes.into_owned()
        } else {
            let mut joined = Vec::with_capacity(count * prefix.len() + suffixes.len());
            let mut suffixes = ByteCursor::new(&suffixes);
            for bytes in &lengths {
                joined.extend_from_slice(prefix);
                joined.extend_from_slice(suffixes.take(*bytes)?);
            }
            joined
        };
        let mut ends = lengths;
        let mut passed = 0;
        for end in &mut ends {
            passed += prefix.len() + *end;
            *end = passed;
        }
        let joined = String::from_utf8(joined).ok()?;
        (ends.iter().all(|end| joined.is_char_boundary(*end))).then_some(Self { joined, ends })
    }
}

/// Takes a zstd frame with its length, or a 0 and plain bytes. The result has exactly `bytes`.
pub(super) fn take_compressed<'b>(
    cursor: &mut ByteCursor<'b>,
    bytes: usize,
) -> Option<Cow<'b, [u8]>> {
    match length(cursor)? {
        0 => cursor.take(bytes).map(Cow::Borrowed),
        frame_bytes => {
            let frame = cursor.take(frame_bytes)?;
            let plain = DECOMPRESSOR.with_borrow_mut(|zstd| zstd.decompress(frame, bytes).ok())?;
            (plain.len() == bytes).then_some(Cow::Owned(plain))
        }
    }
}

/// Encodes columns of texts, and keeps its buffers between them.
#[derive(Default)]
pub(super) struct TextEncoder {
    compressor: Option<Compressor<'static>>,
    lengths: Vec<u64>,
    plain: Vec<u8>,
    frame: Vec<u8>,
}

impl TextEncoder {
    pub(super) fn put<'t>(
        &mut self,
        out: &mut Vec<u8>,
        texts: impl Iterator<Item = &'t str> + Clone,
    ) {
        let prefix = common_prefix(texts.clone());
        self.lengths.clear();
        self.plain.clear();
        for text in texts {
            self.lengths.push((text.len() - prefix.len()) as u64);
            self.plain
                .extend_from_slice(&text.as_bytes()[prefix.len()..]);
        }
        put_bytes(out, prefix);
        numbers::put(out, &self.lengths);
        if self
            .compress()
            .is_some_and(|bytes| bytes < self.plain.len())
        {
            put_bytes(out, &self.frame);
        } else {
            out.push(0);
            out.extend_from_slice(&self.plain);
        }
    }

    /// Compresses `plain` into `frame`, and returns the frame's length. `None` if the input is
    /// short or zstd fails (out of memory, say): the caller then stores the plain bytes.
    fn compress(&mut self) -> Option<usize> {
        (self.plain.len() >= COMPRESSED_BYTES_MIN).then_some(())?;
        if self.compressor.is_none() {
            self.compressor = Compressor::new(ZSTD_LEVEL).ok();
            self.compressor
                .as_mut()?
                .set_parameter(CParameter::MinMatch(MATCH_BYTES_MIN))
                .ok()?;
        }
        self.frame.clear();
        (self.frame).reserve(zstd::zstd_safe::compress_bound(self.plain.len()));
        let compressor = self.compressor.as_mut()?;
        compressor
            .compress_to_buffer(&self.plain, &mut self.frame)
            .ok()
    }
}

/// The bytes with which all texts begin. A single text has no prefix, so that zstd can compress it.
fn common_prefix<'t>(mut texts: impl Iterator<Item = &'t str> + Clone) -> &'t [u8] {
    let mut prefix = texts.clone().nth(1).unwrap_or_default().as_bytes();
    while !prefix.is_empty()
        && let Some(text) = texts.next()
    {
        let equal = prefix
            .iter()
            .zip(text.as_bytes())
            .take_while(|(one, other)| one == other);
        prefix = &prefix[..equal.count()];
    }
    prefix
}
