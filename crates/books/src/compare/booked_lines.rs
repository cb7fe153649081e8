//! Reads a tenant's lines and rows from the books.
//!
//! Invariant: lines come in the order of their blocks, and only one block is open at a time.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use super::run::Tenant;
use crate::bill::diff::{Diff, Provenance};
use crate::bill::memos::{Billable, may_be_no_usage};
use crate::bill::stretch::Block;
use crate::error::{At, Error};
use crate::folder::{Closing, ENTRIES, TOTALS};
use crate::format::entries;
use crate::format::index::StretchRecord;
use crate::format::line::{Line, LineFields};
use crate::format::totals::{self, BilledTotal};

/// A line of the books that is not decoded yet.
pub(super) struct BookedLine {
    pub json: String,
    source: Rc<Source>,
}

/// The file that has a line.
struct Source {
    path: PathBuf,
    /// Version 1 does not say which of a tenant's refunds were losses.
    may_be_lost: bool,
}

impl BookedLine {
    pub(super) fn entry(&self) -> Result<LineFields<'_>, Error> {
        LineFields::decode(&self.json)
            .map_err(io::Error::other)
            .at(&self.source.path)
    }

    pub(super) fn line(&self) -> Result<Line, Error> {
        Line::decode(&self.json)
            .map_err(io::Error::other)
            .at(&self.source.path)
    }
}

impl Tenant<'_> {
    pub(super) fn lines_of(
        &self,
        blocks: &[Block],
    ) -> impl Iterator<Item = Result<BookedLine, Error>> {
        blocks.iter().flat_map(|block| {
            let Closing { dir, manifest, .. } = &self.run.closings[block.closing];
            let has_losses = manifest.missing.iter().any(|name| name == self.name);
            let source = Rc::new(Source {
                path: dir.join(ENTRIES),
                may_be_lost: has_losses && !manifest.has_index(),
            });
            entries::read_block(&source.path, &block.bytes).map(move |json| {
                let json = json.at(&source.path)?;
                let source = Rc::clone(&source);
                Ok(BookedLine { json, source })
            })
        })
    }

    /// Finds out what the period with these `records` bills. Reads only closings of formats 1 to 3.
    pub(super) fn billable(&self, records: &[StretchRecord]) -> Result<Billable, Error> {
        let old = records.iter().filter(|record| {
            !record.block.is_empty() && !self.run.closings[record.closing].manifest.has_memos()
        });
        let blocks = Vec::from_iter(old.map(|record| Block {
            closing: record.closing,
            bytes: record.block.clone(),
        }));
        let mut billable = Billable::default();
        for line in self.lines_of(&blocks) {
            let line = line?;
            if may_be_no_usage(&line.json) {
                billable.add_old_line(&line.entry()?);
            }
        }
        Ok(billable)
    }

    /// Visits the rows that earlier closings wrote for a period with several stretches.
    pub(super) fn each_total(
        &self,
        records: &[StretchRecord],
        mut each: impl FnMut(&BilledTotal),
    ) -> Result<(), Error> {
        for record in records.iter().filter(|record| !record.totals.is_empty()) {
            let path = &self.run.closings[record.closing].dir.join(TOTALS);
            for row in totals::read_range(path, &record.totals).at(path)? {
                each(&row.at(path)?);
            }
        }
        Ok(())
    }

    pub(super) fn add_booked(&self, booked: &BookedLine, diff: &mut Diff<'_>) -> Result<(), Error> {
        let line = booked.line()?;
        let provenance = match line.sign {
            1 => Provenance::Billed,
            _ if line.voided || line.missing || booked.source.may_be_lost => Provenance::Refunded,
            _ => Provenance::Corrected,
        };
        diff.add(&line, provenance).at(&self.run.scratch)
    }

    pub(super) fn add_blocks(&self, blocks: &[Block], diff: &mut Diff<'_>) -> Result<(), Error> {
        self.lines_of(blocks)
            .try_for_each(|line| self.add_booked(&line?, diff))
    }
}
