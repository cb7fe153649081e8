//! Limits the XML that the xlsx library unpacks, because the library has no limits of its own.
//!
//! The library sees the workbook only through [`Metered`], which unpacks the same bytes a second
//! time to measure them. In a sheet it does so only for a cell that is long even when packed.
//!
//! Invariant: a read that exceeds a limit fails before the library has its bytes.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

use flate2::{Decompress, FlushDecompress};
use memchr::{memchr_iter, memmem};

use crate::seekable::ReadAt;

/// The most packed bytes that one read returns. They unpack to at most 4 MiB.
const READ_BYTES: usize = 4096;
/// Unpacked bytes that are measured at once.
const BLOCK_BYTES: usize = 32 * 1024;
/// Maximum XML of a cell, of a shared text, and of a part such as the styles.
const XML_BYTES_MAX: usize = 32 << 20;
/// Maximum number of tags in the same. Excel has at most 65,490 styles, of a few tags each.
const TAGS_MAX: usize = 1_000_000;
/// Maximum bytes that styles and sheets may copy from the formats and paths that they refer to.
const COPIED_BYTES_MAX: usize = 256 << 20;
/// Maximum size of the shared texts: their XML, plus `TEXT_BYTES` for each.
const TEXTS_BYTES_MAX: usize = 768 << 20;
/// The memory that a shared text takes in addition to its characters.
const TEXT_BYTES: usize = 40;
/// Excel's maximum number of rows. All of them may be formatted but empty, between two cells.
const ROWS_MAX: usize = 1 << 20;
/// The XML that is allowed for each empty row. LibreOffice writes about 130 bytes.
const EMPTY_ROW_BYTES: usize = 160;

const HUGE_CELL: &str = "a cell unpacks to more than 32 MiB; shorten it";

/// What the library is reading. The caller of the library keeps it up to date.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum XlsxStep {
    /// The parts that stay in memory: texts, styles, and the list of sheets.
    Opening,
    /// A cell of which nothing has been read yet.
    NextCell,
    /// A cell that began at this position of the file.
    Cell(u64),
    /// Cells that have passed the limits before.
    Measured,
    /// Nothing more, because of this limit.
    Refused(&'static str),
}

pub(super) struct Metered<'f> {
    file: &'f File,
    position: u64,
    step: &'f Cell<XlsxStep>,
    /// Where the packed bytes of the shared texts begin.
    texts: Vec<u64>,
    /// Where the packed bytes of the current part begin. The library seeks there to open a part.
    start: u64,
    unpacker: Option<Decompress>,
    size: Size,
}

/// Measures of some XML. A tag that straddles two blocks is missed, which the limits can afford.
#[derive(Default)]
struct Size {
    bytes: usize,
    rows: usize,
    tags: usize,
    /// The number of styles and sheets.
    copies: usize,
    /// The bytes since the last tag began, and the most that there have been.
    run: usize,
    longest_run: usize,
    /// The size of the shared texts so far.
    texts_bytes: usize,
}

fn count(block: &[u8], words: &[&str]) -> usize {
    let counts = words.iter().map(|word| memmem::find_iter(block, word));
    counts.map(Iterator::count).sum()
}

impl Size {
    fn add_to_cell(&mut self, block: &[u8]) -> Result<(), &'static str> {
        self.bytes += block.len();
        self.rows += count(block, &["<row", ":row"]);
        if self.bytes > XML_BYTES_MAX + self.rows.min(ROWS_MAX) * EMPTY_ROW_BYTES {
            return Err(HUGE_CELL);
        }
        Ok(())
    }

    fn add_to_texts(&mut self, block: &[u8]) -> Result<(), &'static str> {
        let texts = count(block, &["<si", ":si"]);
        self.bytes = block.len() + if texts == 0 { self.bytes } else { 0 };
        self.texts_bytes += block.len() + texts * TEXT_BYTES;
        if self.bytes > XML_BYTES_MAX {
            Err(HUGE_CELL)
        } else if self.texts_bytes > TEXTS_BYTES_MAX {
            Err("its texts need more than 768 MiB of memory; save the sheet as CSV")
        } else {
            Ok(())
        }
    }

    fn add_to_part(&mut self, block: &[u8]) -> Result<(), &'static str> {
        let mut run_start = 0;
        for at in memchr_iter(b'<', block) {
            self.longest_run = self.longest_run.max(self.run + at - run_start);
            (self.run, run_start) = (0, at);
            self.tags += 1;
        }
        self.run += block.len() - run_start;
        self.bytes += block.len();
        self.copies += count(block, &["<xf", ":xf", "<sheet", ":sheet"]);
        let copied = self.copies.saturating_mul(self.longest_run);
        if self.bytes > XML_BYTES_MAX || self.tags > TAGS_MAX || copied > COPIED_BYTES_MAX {
            return Err(
                "its styles, names or list of sheets are too large; copy the values into a new \
                 workbook, or save the sheet as CSV",
            );
        }
        Ok(())
    }
}

type Measure = fn(&mut Size, &[u8]) -> Result<(), &'static str>;

impl<'f> Metered<'f> {
    pub(super) fn new(file: &'f File, step: &'f Cell<XlsxStep>, texts: Vec<u64>) -> Self {
        Self {
            file,
            position: 0,
            step,
            texts,
            start: 0,
            unpacker: None,
            size: Size::default(),
        }
    }

    /// Measures what the library will unpack if it reads up to the position `end`.
    fn check(&mut self, end: u64) -> io::Result<()> {
        match self.step.get() {
            // Measure the whole part at once, so that a refusal takes no memory.
            XlsxStep::Opening if self.position != self.start => Ok(()),
            XlsxStep::Opening if self.texts.contains(&self.start) => {
                self.unpack(u64::MAX, Size::add_to_texts)
            }
            XlsxStep::Opening => self.unpack(u64::MAX, Size::add_to_part),
            XlsxStep::NextCell => {
                self.step.set(XlsxStep::Cell(self.position));
                self.size = Size::default();
                Ok(())
            }
            XlsxStep::Cell(began) => {
                self.unpack(began, |_, _| Ok(()))?;
                self.unpack(end, Size::add_to_cell)
            }
            XlsxStep::Measured => Ok(()),
            XlsxStep::Refused(why) => Err(io::Error::other(why)),
        }
    }

    /// Unpacks and measures the current part up to the position `end`, or up to its own end.
    fn unpack(&mut self, end: u64, measure: Measure) -> io::Result<()> {
        let unpacker = self.unpacker.get_or_insert_with(|| Decompress::new(false));
        let mut packed = [0; READ_BYTES];
        let mut block = vec![0; BLOCK_BYTES];
        loop {
            let taken = unpacker.total_in();
            let given = unpacker.total_out();
            let at = self.start + taken;
            let length = end.saturating_sub(at).min(READ_BYTES as u64) as usize;
            let length = self.file.read_at(&mut packed[..length], at)?;
            let status = unpacker.decompress(&packed[..length], &mut block, FlushDecompress::None);
            let block = &block[..(unpacker.total_out() - given) as usize];
            // Bytes that are not deflated, such as zip headers and stored parts, don't expand.
            if status.is_err() || (block.is_empty() && unpacker.total_in() == taken) {
                return Ok(());
            }
            if let Err(why) = measure(&mut self.size, block) {
                self.step.set(XlsxStep::Refused(why));
                return Err(io::Error::other(why));
            }
        }
    }
}

impl Read for Metered<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = into.len().min(READ_BYTES);
        let length = self.file.read_at(&mut into[..length], self.position)?;
        self.check(self.position + length as u64)?;
        self.position += length as u64;
        Ok(length)
    }
}

impl Seek for Metered<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.position = ReadAt::new(self.file, self.position).seek(to)?;
        if to != SeekFrom::Current(0) {
            (self.start, self.unpacker, self.size) = (self.position, None, Size::default());
            if let XlsxStep::Cell(_) = self.step.get() {
                self.step.set(XlsxStep::NextCell);
            }
        }
        Ok(self.position)
    }
}
