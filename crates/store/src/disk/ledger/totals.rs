//! Answers `measure=new` from the ledger's totals: the number of new ids per quarter-hour.
//!
//! Invariant: totals are read as of one commit, and only for the requested quarter-hours.

use std::ops::Range;

use crate::StoreError;
use crate::disk::memtable::ledger::Ledger;
use crate::disk::run::Run;
use crate::disk::run::row::RunRow;
use crate::disk::run::row_reader::RowReader;
use crate::usage::UsageOf;
use headcount_model::{Quarter, Usage};

/// Sums of totals, by tenant and bucket. A sum may be negative until all memtables and runs are
/// added.
pub(crate) struct NewIds {
    asked: UsageOf,
    range: Range<Quarter>,
    sums: Vec<i64>,
}

impl NewIds {
    pub(crate) fn new(asked: UsageOf) -> Self {
        Self {
            range: asked.period.quarters(),
            sums: vec![0; asked.tenants.len() * asked.period.buckets()],
            asked,
        }
    }

    pub(crate) fn add_ledger(&mut self, ledger: &Ledger) {
        let UsageOf {
            tenants, period, ..
        } = &self.asked;
        for (tenant, sums) in tenants.iter().zip(self.sums.chunks_mut(period.buckets())) {
            for (quarter, ids) in ledger.totals(tenant.as_str(), self.range.clone()) {
                sums[period.passed(quarter) - 1] += ids;
            }
        }
    }

    pub(crate) fn add_run(&mut self, run: &Run) -> Result<(), StoreError> {
        if !run.rows.may_have_totals(&self.range) {
            return Ok(());
        }
        let UsageOf {
            tenants, period, ..
        } = &self.asked;
        let mut reader = RowReader::new(run, 1);
        let mut key = Vec::new();
        for (tenant, sums) in tenants.iter().zip(self.sums.chunks_mut(period.buckets())) {
            let tenant = tenant.as_str().as_bytes();
            RunRow::Total(self.range.start, 0).put_key(tenant, &mut key);
            reader.seek(&key)?;
            while let Some((of, RunRow::Total(quarter, ids))) = reader.row()?
                && of == tenant
                && self.range.contains(&quarter)
            {
                let sum = &mut sums[period.passed(quarter) - 1];
                *sum = sum.wrapping_add(ids);
                reader.advance()?;
            }
        }
        Ok(())
    }

    /// The usage of each tenant; zeros if `is_erased` holds for it. `sightings` is the number of
    /// sightings in the store.
    pub(crate) fn finish(self, sightings: u64, is_erased: impl Fn(&str) -> bool) -> Vec<Usage> {
        let UsageOf {
            tenants, period, ..
        } = &self.asked;
        let each = tenants.iter().zip(self.sums.chunks(period.buckets()));
        let each = each.map(|(tenant, sums)| {
            // Only damage that no checksum notices makes a sum negative.
            let buckets = if is_erased(tenant.as_str()) {
                vec![0; sums.len()]
            } else {
                Vec::from_iter(sums.iter().map(|sum| u64::try_from(*sum).unwrap_or(0)))
            };
            let total = buckets.iter().copied().fold(0, u64::saturating_add);
            Usage {
                total,
                buckets,
                sightings,
            }
        });
        each.collect()
    }
}
