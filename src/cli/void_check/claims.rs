//! Groups the rows of a void by id, however many they are.
//!
//! Invariant: memory is bounded: rows are sorted in runs in a temporary file, and merged. Ids come
//! in the order of their tenants and hashes, in which the service finds them fastest.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use headcount_import::Shown;
use headcount_model::ItemHash;
use serde::{Deserialize, Serialize};

/// The memory of the rows that are sorted at once.
const RUN_BYTES_MAX: usize = 32 << 20;
/// The most different rows that are kept of one id: the earliest. Ignoring the others can only
/// refuse a void.
const SHOWN_ROWS_MAX: usize = 100_000;

/// Where a row is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Place {
    /// The row's number among all rows of the void, from 0.
    pub row: u64,
    /// The number of its file.
    pub file: usize,
    pub line: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Row {
    tenant: String,
    hash: ItemHash,
    place: Place,
    id: String,
    shown: Shown,
}

/// All that the input says about one id.
#[derive(Debug, Default)]
pub(crate) struct Claim {
    pub tenant: String,
    pub id: String,
    /// The id's first row.
    pub place: Place,
    pub rows: u64,
    /// The numbers of all its rows, if they were asked for.
    pub numbers: Vec<u64>,
    pub shown: BTreeSet<Shown>,
}

/// The rows of a void.
#[derive(Default)]
pub(crate) struct Rows {
    pending: Vec<Row>,
    pending_bytes: usize,
    /// Created for the first run, so that a small void needs no disk.
    file: Option<File>,
    runs: Vec<Range<u64>>,
}

impl Rows {
    pub(crate) fn add(
        &mut self,
        [tenant, id]: [&str; 2],
        place: Place,
        shown: Shown,
    ) -> io::Result<()> {
        let amounts = shown.amounts.iter();
        let amounts = amounts.map(|amount| size_of_val(amount) + amount.0.len());
        self.pending_bytes += size_of::<Row>() + tenant.len() + id.len() + amounts.sum::<usize>();
        self.pending.push(Row {
            tenant: tenant.to_owned(),
            hash: ItemHash::of_id(id),
            place,
            id: id.to_owned(),
            shown,
        });
        if self.pending_bytes >= RUN_BYTES_MAX {
            self.write_run()?;
        }
        Ok(())
    }

    fn write_run(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(tempfile::tempfile()?),
        };
        let (start, mut out) = (file.stream_position()?, BufWriter::new(file));
        self.pending.sort_unstable();
        for row in self.pending.drain(..) {
            serde_json::to_writer(&mut out, &row)?;
            out.write_all(b"\n")?;
        }
        // Asking for the position flushes the buffer.
        self.runs.push(start..out.stream_position()?);
        self.pending_bytes = 0;
        Ok(())
    }

    /// Returns the ids. With `numbered`, each has the numbers of its rows.
    pub(crate) fn into_claims(mut self, numbered: bool) -> io::Result<Claims> {
        self.pending.sort_unstable();
        let mut sources: Vec<Source> = vec![Box::new(self.pending.into_iter().map(Ok))];
        if let Some(file) = self.file.map(Arc::new) {
            sources.extend(self.runs.into_iter().map(|left| {
                let file = Arc::clone(&file);
                let lines = BufReader::new(Run { file, left }).lines();
                Box::new(lines.map(|line| Ok(serde_json::from_str::<Row>(&line?)?))) as Source
            }));
        }
        let mut claims = Claims {
            sources,
            heads: BinaryHeap::new(),
            numbered,
        };
        (0..claims.sources.len()).try_for_each(|source| claims.advance(source))?;
        Ok(claims)
    }
}

/// The unread part of one run.
struct Run {
    file: Arc<File>,
    left: Range<u64>,
}

impl Read for Run {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let bytes = (self.left.end - self.left.start).min(into.len() as u64) as usize;
        self.file
            .read_exact_at(&mut into[..bytes], self.left.start)?;
        self.left.start += bytes as u64;
        Ok(bytes)
    }
}

type Source = Box<dyn Iterator<Item = io::Result<Row>> + Send>;

/// The ids of a void, each once.
pub(crate) struct Claims {
    sources: Vec<Source>,
    /// The next row of each source, with the source's index.
    heads: BinaryHeap<Reverse<(Row, usize)>>,
    numbered: bool,
}

impl Claims {
    fn advance(&mut self, source: usize) -> io::Result<()> {
        let next = self.sources[source].next().transpose()?;
        self.heads.extend(next.map(|row| Reverse((row, source))));
        Ok(())
    }

    /// The tenant of the next id; `None` at the end.
    pub(super) fn next_tenant(&self) -> Option<&str> {
        self.heads.peek().map(|Reverse((row, _))| &*row.tenant)
    }

    pub(super) fn next_claim(&mut self) -> io::Result<Option<Claim>> {
        let mut found: Option<Claim> = None;
        while let Some(Reverse((row, source))) = self.heads.pop() {
            self.advance(source)?;
            let is_last = (self.heads.peek()).is_none_or(|Reverse((next, _))| {
                next.hash != row.hash || next.tenant != row.tenant
            });
            let claim = found.get_or_insert_with(|| Claim {
                tenant: row.tenant,
                id: row.id,
                place: row.place,
                ..Claim::default()
            });
            claim.rows += 1;
            claim.numbers.extend(self.numbered.then_some(row.place.row));
            claim.shown.insert(row.shown);
            if claim.shown.len() > SHOWN_ROWS_MAX {
                claim.shown.pop_last();
            }
            if is_last {
                break;
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use headcount_import::ShownTime;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_id_comes_once_with_all_its_rows_wherever_the_runs_end(
            input in prop::collection::vec((0_u8..3, 0_u8..9, 0_i64..4, any::<bool>()), 0..60),
        ) {
            let mut rows = Rows::default();
            let mut expected = BTreeMap::<_, (Vec<_>, BTreeSet<_>)>::new();
            for (row, (tenant, id, ms, ends_run)) in (0..).zip(input) {
                let (tenant, id) = (format!("t\"{tenant}"), id.to_string());
                let shown = Shown { time: ShownTime::At(ms), ..Shown::default() };
                let place = Place { row, ..Place::default() };
                rows.add([&tenant, &id], place, shown.clone()).expect("added");
                let of_id = expected.entry((tenant, ItemHash::of_id(&id))).or_default();
                of_id.0.push(row);
                of_id.1.insert(shown);
                if ends_run {
                    rows.write_run().expect("written");
                }
            }
            let (mut claims, mut found) = (rows.into_claims(true).expect("read"), Vec::new());
            while let Some(claim) = claims.next_claim().expect("read") {
                let key = (claim.tenant, ItemHash::of_id(&claim.id));
                found.push((key, (claim.numbers, claim.shown)));
            }
            prop_assert_eq!(found, Vec::from_iter(expected));
        }
    }
}
