//! An external merge sort.
//!
//! Invariant: its memory is its limit, and a read buffer for each run. All runs share one temporary
//! file, which has no name and so does not outlive the process.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The read buffer of a run. A terabyte of records has 500 MiB of them.
const BUFFER_BYTES: usize = 4 << 10;

pub(crate) trait Record: Ord + Serialize + DeserializeOwned + 'static {
    /// Its memory outside of itself.
    fn heap_bytes(&self) -> usize;
}

pub(crate) type Sorted<R> = Box<dyn Iterator<Item = io::Result<R>>>;

pub(crate) struct Sorter<'a, R> {
    scratch: &'a Path,
    bytes_max: usize,
    bytes: usize,
    records: Vec<R>,
    file: Option<File>,
    runs: Vec<Range<u64>>,
}

impl<'a, R: Record> Sorter<'a, R> {
    /// Records beyond `bytes_max` spill into the folder `scratch`.
    pub(crate) fn new(scratch: &'a Path, bytes_max: usize) -> Self {
        Self {
            scratch,
            bytes_max,
            bytes: 0,
            records: Vec::new(),
            file: None,
            runs: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, record: R) -> io::Result<()> {
        self.bytes += size_of::<R>() + record.heap_bytes();
        self.records.push(record);
        match self.bytes > self.bytes_max {
            true => self.spill(),
            false => Ok(()),
        }
    }

    fn spill(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(tempfile::tempfile_in(self.scratch)?),
        };
        let mut run = BufWriter::new(file);
        let start = run.stream_position()?;
        self.records.sort_unstable();
        for record in self.records.drain(..) {
            serde_json::to_writer(&mut run, &record)?;
            run.write_all(b"\n")?;
        }
        self.runs.push(start..run.stream_position()?);
        self.bytes = 0;
        Ok(())
    }

    /// All records, ascending.
    pub(crate) fn finish(mut self) -> io::Result<Sorted<R>> {
        if self.file.is_some() {
            self.spill()?;
        }
        let Some(file) = self.file.map(Rc::new) else {
            self.records.sort_unstable();
            return Ok(Box::new(self.records.into_iter().map(Ok)));
        };
        let run = |range| BufReader::with_capacity(BUFFER_BYTES, Run(Rc::clone(&file), range));
        let mut merge = Merge {
            runs: self.runs.into_iter().map(run).collect(),
            heads: BinaryHeap::new(),
            line: String::new(),
        };
        (0..merge.runs.len()).try_for_each(|run| merge.advance(run))?;
        Ok(Box::new(std::iter::from_fn(move || {
            let Reverse((record, run)) = merge.heads.pop()?;
            Some(merge.advance(run).map(|()| record))
        })))
    }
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

struct Merge<R> {
    runs: Vec<BufReader<Run>>,
    /// The next record of each run that has one.
    heads: BinaryHeap<Reverse<(R, usize)>>,
    line: String,
}

impl<R: Record> Merge<R> {
    fn advance(&mut self, run: usize) -> io::Result<()> {
        self.line.clear();
        if self.runs[run].read_line(&mut self.line)? > 0 {
            let record = serde_json::from_str(&self.line)?;
            self.heads.push(Reverse((record, run)));
        }
        Ok(())
    }
}
