//! An external merge sort of byte strings.
//!
//! Invariant: memory is bounded by the limit plus a read buffer for each run. All runs share one
//! unnamed temporary file, which cannot outlive the process.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;

use crate::writeback::SyncingWriter;

/// The memory limit of a sort.
pub const SORT_BYTES_MAX: usize = 8 << 20;
/// The size of a run's read buffer. Sorting a terabyte takes 500 MiB of these buffers.
const READ_BYTES: usize = 4 << 10;
const WRITE_BYTES: usize = 128 << 10;

/// Records in ascending order.
pub type Sorted = Box<dyn Iterator<Item = io::Result<Vec<u8>>>>;

/// The first bytes of a record, which decide most comparisons, and its place in the arena.
type Slot = (u64, Range<usize>);

/// Collects records, and returns them sorted.
pub struct RecordSorter<'a> {
    scratch: &'a Path,
    bytes_max: usize,
    arena: Vec<u8>,
    slots: Vec<Slot>,
    /// The spilled runs, as length-prefixed records.
    file: Option<SyncingWriter>,
    runs: Vec<Range<u64>>,
}

impl<'a> RecordSorter<'a> {
    /// Records beyond `bytes_max` spill into the folder `scratch`.
    pub fn new(scratch: &'a Path, bytes_max: usize) -> Self {
        Self {
            scratch,
            bytes_max,
            arena: Vec::new(),
            slots: Vec::new(),
            file: None,
            runs: Vec::new(),
        }
    }

    /// Adds the concatenation of `fields` as one record.
    ///
    /// # Errors
    /// The temporary file can't be written.
    pub fn push(&mut self, fields: &[&[u8]]) -> io::Result<()> {
        let start = self.arena.len();
        fields
            .iter()
            .for_each(|field| self.arena.extend_from_slice(field));
        let head = std::array::from_fn(|at| self.arena.get(start + at).copied().unwrap_or(0));
        self.slots
            .push((u64::from_be_bytes(head), start..self.arena.len()));
        if self.arena.len() + size_of_val(&*self.slots) > self.bytes_max {
            self.spill()?;
        }
        Ok(())
    }

    fn sort(&mut self) {
        let record = |slot: &Slot| &self.arena[slot.1.clone()];
        self.slots.sort_unstable_by(|one, other| {
            (one.0.cmp(&other.0)).then_with(|| record(one).cmp(record(other)))
        });
    }

    fn spill(&mut self) -> io::Result<()> {
        self.sort();
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(SyncingWriter::new(tempfile::tempfile_in(self.scratch)?)),
        };
        let mut run = BufWriter::with_capacity(WRITE_BYTES, file);
        let start = self.runs.last().map_or(0, |last| last.end);
        let bytes = self.arena.len() + self.slots.len() * size_of::<usize>();
        for (_, bytes) in self.slots.drain(..) {
            run.write_all(&bytes.len().to_ne_bytes())?;
            run.write_all(&self.arena[bytes])?;
        }
        run.flush()?;
        self.runs.push(start..start + bytes as u64);
        self.arena.clear();
        Ok(())
    }

    /// All records, ascending.
    ///
    /// # Errors
    /// The temporary file can't be written or read.
    pub fn finish(mut self) -> io::Result<Sorted> {
        if self.file.is_some() {
            self.spill()?;
        }
        let Some(file) = self.file.take().map(|file| Rc::new(file.into_inner())) else {
            self.sort();
            let arena = self.arena;
            let slots = self.slots.into_iter();
            return Ok(Box::new(
                slots.map(move |(_, bytes)| Ok(arena[bytes].to_vec())),
            ));
        };
        let open = |range| BufReader::with_capacity(READ_BYTES, Run(Rc::clone(&file), range));
        let mut runs = Vec::from_iter(self.runs.into_iter().map(open));
        let mut heads = BinaryHeap::new();
        for (number, run) in runs.iter_mut().enumerate() {
            heads.extend(next_in(run)?.map(|record| Reverse((record, number))));
        }
        Ok(Box::new(std::iter::from_fn(move || {
            let mut least = heads.peek_mut()?;
            Some(next_in(&mut runs[least.0.1]).map(|next| match next {
                Some(next) => std::mem::replace(&mut least.0.0, next),
                None => PeekMut::pop(least).0.0,
            }))
        })))
    }
}

fn next_in(run: &mut BufReader<Run>) -> io::Result<Option<Vec<u8>>> {
    if run.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut length = [0; size_of::<usize>()];
    run.read_exact(&mut length)?;
    let mut record = vec![0; usize::from_ne_bytes(length)];
    run.read_exact(&mut record).map(|()| Some(record))
}

/// The unread part of a run.
struct Run(Rc<File>, Range<u64>);

impl Read for Run {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Self(file, range) = self;
        let most = (range.end - range.start).min(into.len() as u64) as usize;
        let read = file.read_at(&mut into[..most], range.start)?;
        range.start += read as u64;
        Ok(read)
    }
}
