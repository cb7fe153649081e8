//! One tenant's part of a closing, until it is known to be kept.
//!
//! Invariant: its totals are the sums of its lines.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Seek, Write};
use std::mem;
use std::path::Path;

use headcount_model::{Decimal, Labels};
use tempfile::SpooledTempFile;

use crate::accounts::Checksums;
use crate::entries::{BLOCK_BYTES, Header, Line};
use crate::manifest::{Period, instant};
use crate::totals::Total;

/// Larger drafts wait on disk.
const MEMORY_BYTES_MAX: usize = 256 << 10;
/// Joins a meter and its dimensions to a key. None of them has this character.
const JOINT: char = '\0';

/// Takes lines in the order of their times.
pub(crate) struct Drafter<'a> {
    periods: &'a [Period],
    /// The end of each, in Unix milliseconds.
    ends_ms: Vec<u64>,
    /// Of the open block.
    header: Header<'a>,
    lines: Vec<u8>,
    /// The sums and counts of the open block's period.
    sums: BTreeMap<String, (Decimal, i64)>,
    key: String,
    draft: Draft,
}

pub(crate) struct Draft {
    pub blocks: SpooledTempFile,
    /// As NDJSON.
    pub totals: SpooledTempFile,
    /// Those that the books will have with it.
    pub checksums: Checksums,
}

impl<'a> Drafter<'a> {
    /// The last of the `periods` is the new one.
    pub(crate) fn new(
        tenant: &'a str,
        periods: &'a [Period],
        booked: &Checksums,
        scratch: &Path,
    ) -> Self {
        let end_ms = |it: &Period| instant(&it.to).as_millisecond().max(0).cast_unsigned();
        Self {
            periods,
            ends_ms: periods.iter().map(end_ms).collect(),
            header: Header {
                tenant,
                ..Header::default()
            },
            lines: Vec::new(),
            sums: BTreeMap::new(),
            key: String::new(),
            draft: Draft {
                blocks: SpooledTempFile::new_in(MEMORY_BYTES_MAX, scratch),
                totals: SpooledTempFile::new_in(MEMORY_BYTES_MAX, scratch),
                checksums: booked.clone(),
            },
        }
    }

    pub(crate) fn add(&mut self, line: &Line) -> io::Result<()> {
        let parts = line.version.parts();
        let period = self.ends_ms.partition_point(|end| *end <= parts.time_ms);
        let Some(Period { by, .. }) = self.periods.get(period) else {
            return Err(io::Error::other("a listed reading is after the period"));
        };
        if period != self.header.period {
            self.end_period()?;
            self.header.period = period;
        } else if self.lines.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        line.encode(self.header.tenant, &mut self.lines);
        self.header.has_voids |= line.voided;
        let labels = Labels::of(parts.labels);
        for (meter, value) in parts.values() {
            meter.clone_into(&mut self.key);
            for name in by {
                self.key.push(JOINT);
                self.key += labels.dimension(name);
            }
            let (sum, count) = match self.sums.get_mut(&self.key) {
                Some(known) => known,
                None => self.sums.entry(self.key.clone()).or_default(),
            };
            *sum = *sum + if line.sign < 0 { -value } else { value };
            *count += i64::from(line.sign);
        }
        Ok(())
    }

    fn end_block(&mut self) -> io::Result<()> {
        if !self.lines.is_empty() {
            (self.draft.blocks).write_all(&self.header.block(&self.lines)?)?;
        }
        self.lines.clear();
        self.header.has_voids = false;
        Ok(())
    }

    fn end_period(&mut self) -> io::Result<()> {
        let (number, period) = (self.header.period, &self.periods[self.header.period]);
        let sums = mem::take(&mut self.sums).into_iter();
        let mut totals = BufWriter::new(&mut self.draft.totals);
        for (key, (value, count)) in sums.filter(|(_, sums)| *sums != (Decimal::ZERO, 0)) {
            let mut texts = key.split(JOINT).map(str::to_owned);
            let total = Total {
                tenant: self.header.tenant.to_owned(),
                meter: texts.next().unwrap_or_default(),
                dimensions: (period.by.iter().cloned())
                    .zip(texts.map(|it| Some(it).filter(|it| !it.is_empty())))
                    .collect(),
                from: period.from.clone(),
                to: period.to.clone(),
                value,
                count,
                adjustment: number + 1 < self.periods.len(),
            };
            self.draft.checksums.add(number, &total);
            serde_json::to_writer(&mut totals, &total)?;
            totals.write_all(b"\n")?;
        }
        totals.into_inner()?;
        self.end_block()
    }

    pub(crate) fn finish(mut self) -> io::Result<Draft> {
        self.end_period()?;
        self.draft.blocks.rewind()?;
        self.draft.totals.rewind()?;
        Ok(self.draft)
    }
}
