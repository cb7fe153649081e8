//! Buffers one tenant's part of a closing, which a retry may still discard.
//!
//! Invariant: each block of entries has a record for the index, and no block spans two stretches.

use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;

use headcount_model::ItemHash;

use super::accounts::Booked;
use super::diff::SignOfLoss;
use super::stretch::{Divider, Stretch};
use super::tally::Tally;
use crate::format::entries::{BLOCK_BYTES, Header};
use crate::format::index::StretchRecord;
use crate::format::line::LineFields;
use crate::spool::Spool;

pub(crate) struct Draft {
    pub blocks: Spool,
    /// The totals as NDJSON.
    pub totals: Spool,
    /// The index records. Their byte ranges are relative to `blocks` and `totals`.
    pub records: Vec<StretchRecord>,
    /// The results of [`Tally::uncounted`] for all periods.
    pub uncounted: Vec<(String, i64)>,
    /// The result of [`Tally::reported`] for the new period.
    pub reported: Vec<String>,
}

impl Draft {
    pub(crate) fn new(scratch: &Path) -> Self {
        Self {
            blocks: Spool::new(scratch),
            totals: Spool::new(scratch),
            records: Vec::new(),
            uncounted: Vec::new(),
            reported: Vec::new(),
        }
    }

    /// Begins a period of the tenant. `blank` names the tenant, the closing and the period.
    pub(crate) fn period<'a>(
        &'a mut self,
        blank: StretchRecord,
        times_ms: &Range<u64>,
        booked: &'a Booked,
    ) -> PeriodDraft<'a> {
        PeriodDraft {
            draft: self,
            booked,
            divider: Divider::new(times_ms, &booked.records),
            records: Vec::new(),
            record: blank.clone(),
            blank,
            lines: Vec::new(),
        }
    }
}

/// Writes the lines of one period into a draft.
pub(crate) struct PeriodDraft<'a> {
    draft: &'a mut Draft,
    booked: &'a Booked,
    divider: Divider,
    blank: StretchRecord,
    /// The records of the blocks that have ended.
    records: Vec<StretchRecord>,
    /// The record and the lines of the open block.
    record: StretchRecord,
    lines: Vec<u8>,
}

impl PeriodDraft<'_> {
    /// Adds a line. `loss` is the data loss, if any, that the line accepts.
    pub(crate) fn add(
        &mut self,
        line: &LineFields<'_>,
        tally: &Tally<'_>,
        loss: Option<SignOfLoss>,
    ) -> io::Result<()> {
        let stretch = Some(self.divider.assign(line.time_ms));
        if self.lines.len() >= BLOCK_BYTES || stretch != self.record.stretch {
            self.end_block()?;
            self.record.stretch = stretch;
        }
        if tally.is_memo(line) {
            line.encode_as_memo(&self.record.tenant, &mut self.lines);
        } else {
            line.encode(&self.record.tenant, &mut self.lines);
        }
        let hash = || line.id.as_deref().map(ItemHash::of_id);
        if line.voided {
            self.record.voided.extend(hash());
        } else if loss == Some(SignOfLoss::Unvoided) {
            self.record.unvoided.extend(hash());
        }
        Ok(())
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.lines.is_empty() {
            return Ok(());
        }
        let mut record = std::mem::replace(&mut self.record, self.blank.clone());
        let header = Header {
            tenant: &record.tenant,
            period: record.period,
            has_voids: !record.voided.is_empty(),
        };
        let block = header.block(&self.lines)?;
        let start = self.draft.blocks.bytes();
        self.draft.blocks.write_all(&block)?;
        record.block = start..start + block.len() as u64;
        self.lines.clear();
        self.records.push(record);
        Ok(())
    }

    /// The last record of the stretch that begins at `start`. Adds one if the stretch has no block.
    fn record_of(&mut self, start: u64) -> &mut StretchRecord {
        let stretch = Some(start);
        let found = self
            .records
            .iter()
            .rposition(|record| record.stretch == stretch);
        let at = found.unwrap_or_else(|| {
            self.records.push(StretchRecord {
                stretch,
                ..self.blank.clone()
            });
            self.records.len() - 1
        });
        &mut self.records[at]
    }

    /// Records how the digests of a listed stretch have changed. If the period is new, the stretch
    /// may have been divided meanwhile.
    pub(crate) fn end_stretch(&mut self, listed: &Stretch, tally: &Tally<'_>) -> io::Result<()> {
        self.end_block()?;
        for times_ms in Vec::from_iter(self.divider.within(&listed.times_ms)) {
            let mut added = tally.digests(&times_ms);
            // Only a new period is divided, and it has no digests yet.
            if times_ms.start == listed.times_ms.start {
                added.subtract_all(&listed.digests);
            }
            if !added.is_empty() {
                self.record_of(times_ms.start).digests = added;
            }
        }
        Ok(())
    }

    /// Writes the totals. Each listed stretch must have ended.
    pub(crate) fn finish(mut self, tally: Tally<'_>) -> io::Result<()> {
        self.draft.uncounted.extend(tally.uncounted());
        if self.blank.period == self.blank.closing {
            self.draft.reported.extend(tally.reported());
        }
        let mut last = self.records.pop().unwrap_or_else(|| self.blank.clone());
        let totals = &mut self.draft.totals;
        let start = totals.bytes();
        for total in tally.finish(self.booked, &mut last) {
            serde_json::to_writer(&mut *totals, &total)?;
            totals.write_all(b"\n")?;
        }
        if self.divider.is_divided() && totals.bytes() > start {
            last.totals = start..totals.bytes();
        }
        self.records.extend((last != self.blank).then_some(last));
        for mut record in self.records {
            record.stretch.take_if(|_| !self.divider.is_divided());
            self.draft.records.push(record);
        }
        Ok(())
    }
}
