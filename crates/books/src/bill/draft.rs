//! Buffers one tenant's part of a closing, which a retry may still discard.
//!
//! Invariant: each block of entries has a record for the index, and no block spans two periods.

use std::io::{self, Write};
use std::path::Path;

use headcount_model::ItemHash;

use super::accounts::Booked;
use super::diff::Doubt;
use super::reservations;
use super::tally::Tally;
use crate::format::entries::{BLOCK_BYTES, Header, Line};
use crate::format::index::Record;
use crate::spool::Spool;

pub(crate) struct Draft {
    pub blocks: Spool,
    /// The totals as NDJSON.
    pub totals: Spool,
    /// The index records. Their byte ranges are relative to `blocks`.
    pub records: Vec<Record>,
    /// The results of [`Tally::uncounted`] for all periods.
    pub uncounted: Vec<(String, i64)>,
    /// How many open reservations the draft bills.
    pub open_reservations: i64,
}

impl Draft {
    pub(crate) fn new(scratch: &Path) -> Self {
        Self {
            blocks: Spool::new(scratch),
            totals: Spool::new(scratch),
            records: Vec::new(),
            uncounted: Vec::new(),
            open_reservations: 0,
        }
    }

    /// Begins a period of the tenant in the closing with the number `closing`.
    pub(crate) fn period(
        &mut self,
        tenant: &str,
        closing: usize,
        period: usize,
    ) -> PeriodDraft<'_> {
        let blank = Record {
            tenant: tenant.to_owned(),
            closing,
            period,
            ..Record::default()
        };
        PeriodDraft {
            draft: self,
            record: blank.clone(),
            blank,
            lines: Vec::new(),
        }
    }
}

/// Writes the lines of one period into a draft.
pub(crate) struct PeriodDraft<'a> {
    draft: &'a mut Draft,
    blank: Record,
    /// The record and the lines of the open block.
    record: Record,
    lines: Vec<u8>,
}

impl PeriodDraft<'_> {
    /// Adds a line. `loss` is the data loss, if any, that the line accepts.
    pub(crate) fn add(&mut self, line: &Line, loss: Option<Doubt>) -> io::Result<()> {
        if self.lines.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        line.encode(&self.record.tenant, &mut self.lines);
        if line.sign > 0 && reservations::is_open(&line.version) {
            self.draft.open_reservations += 1;
        }
        let hash = || line.id.as_deref().map(ItemHash::of_id);
        if line.voided {
            self.record.voided.extend(hash());
        } else if loss == Some(Doubt::Unvoided) {
            self.record.unvoided.extend(hash());
        }
        Ok(())
    }

    fn end_block(&mut self) -> io::Result<()> {
        let mut record = std::mem::replace(&mut self.record, self.blank.clone());
        if !self.lines.is_empty() {
            let header = Header {
                tenant: &record.tenant,
                period: record.period,
                has_voids: !record.voided.is_empty(),
            };
            let (block, start) = (header.block(&self.lines)?, self.draft.blocks.bytes());
            self.draft.blocks.write_all(&block)?;
            record.block = start..start + block.len() as u64;
            self.lines.clear();
        }
        self.draft
            .records
            .extend((record != self.blank).then_some(record));
        Ok(())
    }

    pub(crate) fn finish(mut self, tally: Tally<'_>, booked: &Booked) -> io::Result<()> {
        self.draft.uncounted.extend(tally.uncounted());
        let totals = &mut self.draft.totals;
        for total in tally.finish(booked, &mut self.record) {
            serde_json::to_writer(&mut *totals, &total)?;
            totals.write_all(b"\n")?;
        }
        self.end_block()
    }
}
