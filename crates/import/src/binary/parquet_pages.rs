//! Decodes a Parquet column in batches, and limits the memory that its pages take.
//!
//! Invariant: a page is charged to the budget of its row group before the library allocates it, and
//! a batch holds values of one page only.

use std::fs::File;
use std::io::Seek;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parquet::basic::{Compression, Encoding, Type};
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader};
use parquet::data_type::{ByteArray, DataType};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;

/// Maximum memory for the current pages and dictionaries of all columns that are read. Most writers
/// keep a page near 1 MiB, but fastparquet writes one page for a whole row group.
const HELD_BYTES_MAX: usize = 768 << 20;
/// The memory of a column's zstd decoder.
const ZSTD_BYTES: usize = 128 << 10;
/// Maximum number of rows that are decoded at once.
const BATCH_ROWS_MAX: usize = 4096;
/// Maximum number of values in the batches of all columns.
const BATCH_VALUES_MAX: usize = 64 * BATCH_ROWS_MAX;
/// Maximum bytes in the batches of all columns whose values are copied out of their page.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// The error for pages that exceed [`HELD_BYTES_MAX`].
#[derive(Debug, thiserror::Error)]
#[error(
    "the pages of the columns that are read need more than {} MiB of memory; export it with \
     smaller row groups or fewer columns, or as CSV",
    HELD_BYTES_MAX >> 20
)]
pub(super) struct TooLarge;

/// The memory that the columns of a row group share.
#[derive(Clone)]
pub(super) struct Budget {
    held_bytes: Arc<AtomicUsize>,
    columns: usize,
}

impl Budget {
    pub(super) fn new(columns: usize) -> Self {
        Self {
            held_bytes: Arc::default(),
            columns: columns.max(1),
        }
    }

    fn charge(&self, bytes: usize) -> Result<()> {
        if self.held_bytes.fetch_add(bytes, Relaxed) + bytes > HELD_BYTES_MAX {
            return Err(ParquetError::External(Box::new(TooLarge)));
        }
        Ok(())
    }
}

/// How many rows of the current page are left, and how many of them may be decoded at once.
#[derive(Default)]
pub(super) struct Pace {
    rows_left: AtomicUsize,
    batch_rows: AtomicUsize,
}

struct Pages {
    pages: SerializedPageReader<File>,
    file: Arc<File>,
    /// The position of the next page header, and of the end of the column.
    next: u64,
    end: u64,
    budget: Budget,
    pace: Arc<Pace>,
    /// What the current data page is charged.
    page_bytes: usize,
    /// The memory for each byte of a page. The brotli decoder has a buffer of the page's size.
    copies: usize,
    /// The memory of a decoded dictionary entry.
    entry_bytes: usize,
}

pub(super) fn open(
    file: &Arc<File>,
    column: &ColumnChunkMetaData,
    budget: &Budget,
) -> Result<(ColumnReader, Arc<Pace>)> {
    if let Compression::ZSTD(_) = column.compression() {
        budget.charge(ZSTD_BYTES)?;
    }
    let (start, length) = column.byte_range();
    let pace = Arc::<Pace>::default();
    let pages = Pages {
        // The number of rows matters only with a page index.
        pages: SerializedPageReader::new(file.clone(), column, 0, None)?,
        file: file.clone(),
        next: start,
        end: start + length,
        budget: budget.clone(),
        pace: pace.clone(),
        page_bytes: 0,
        copies: 1 + usize::from(matches!(column.compression(), Compression::BROTLI(_))),
        entry_bytes: match column.column_type() {
            Type::BYTE_ARRAY | Type::FIXED_LEN_BYTE_ARRAY => size_of::<ByteArray>(),
            _ => size_of::<[u32; 3]>(),
        },
    };
    let reader = get_column_reader(column.column_descr_ptr(), Box::new(pages));
    Ok((reader, pace))
}

/// The larger of the two sizes in a page header. The library does not expose page headers.
fn declared_bytes(header: &[u8]) -> Option<usize> {
    /// In Thrift's compact protocol, the next field if it is a 32-bit integer.
    const NEXT_INTEGER: u8 = 0x15;
    let mut bytes = header.iter().copied();
    let mut field = || {
        bytes.next().filter(|kind| *kind == NEXT_INTEGER)?;
        let mut zigzag = 0;
        for (place, byte) in bytes.by_ref().take(5).enumerate() {
            zigzag |= usize::from(byte & 0x7f) << (7 * place);
            if byte < 0x80 {
                return Some(zigzag >> 1);
            }
        }
        None
    };
    let _kind = field()?;
    let unpacked = field()?;
    let packed = field()?;
    Some(unpacked.max(packed))
}

impl PageReader for Pages {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        if self.next >= self.end {
            return Ok(None);
        }
        let mut header = [0; 18];
        let length = self.file.read_at(&mut header, self.next)?;
        let bytes = declared_bytes(&header[..length]);
        let bytes = bytes.ok_or_else(|| ParquetError::General("invalid page header".into()))?;
        let mut bytes = bytes * self.copies;
        self.budget.charge(bytes)?;
        let Some(page) = self.pages.get_next_page()? else {
            return Ok(None);
        };
        // The library reads through a clone of the file, which shares its position.
        self.next = (&*self.file).stream_position()?;
        let values = page.num_values() as usize;
        if page.is_dictionary_page() {
            self.budget.charge(values * self.entry_bytes)?;
            return Ok(Some(page));
        }
        let mut batch_rows = BATCH_ROWS_MAX.min(BATCH_VALUES_MAX / self.budget.columns);
        if page.encoding() == Encoding::DELTA_BYTE_ARRAY {
            // Each value is a copy, and may be as long as the page.
            batch_rows = batch_rows.min(BATCH_BYTES_MAX / self.budget.columns / bytes.max(1));
        }
        if let Encoding::DELTA_BYTE_ARRAY | Encoding::DELTA_LENGTH_BYTE_ARRAY = page.encoding() {
            // The lengths of all prefixes and suffixes are decoded at once.
            let lengths = values * size_of::<[i32; 2]>();
            self.budget.charge(lengths)?;
            bytes += lengths;
        }
        let replaced = std::mem::replace(&mut self.page_bytes, bytes);
        self.budget.held_bytes.fetch_sub(replaced, Relaxed);
        self.pace.rows_left.store(values, Relaxed);
        self.pace.batch_rows.store(batch_rows, Relaxed);
        Ok(Some(page))
    }

    // Only lists and skipped rows need these two, and neither is read.
    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        Err(ParquetError::NYI("peeking at a page".into()))
    }

    fn skip_next_page(&mut self) -> Result<()> {
        Err(ParquetError::NYI("skipping a page".into()))
    }

    fn at_record_boundary(&mut self) -> Result<bool> {
        Ok(true)
    }
}

impl Iterator for Pages {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}

impl Pace {
    /// Replaces `levels` and `values` with the next batch, and returns its number of rows.
    pub(super) fn read<T: DataType>(
        &self,
        reader: &mut ColumnReaderImpl<T>,
        levels: &mut Vec<i16>,
        values: &mut Vec<T::T>,
    ) -> Result<usize> {
        levels.clear();
        values.clear();
        // After a page, a single row is read: the size of the next page is not yet known.
        let rows = (self.rows_left.load(Relaxed)).min(self.batch_rows.load(Relaxed));
        let (rows, ..) = reader.read_records(rows.max(1), Some(levels), None, values)?;
        let rows_left = self.rows_left.load(Relaxed).saturating_sub(rows);
        self.rows_left.store(rows_left, Relaxed);
        Ok(rows)
    }
}
