//! Voids the rows of files: reads all of them, checks them, and only then posts them.
//!
//! Invariant: nothing is posted unless the input was read to its end and has passed the check,
//! because a void is permanent. With `--skip-invalid`, the rows of refused ids are left out.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use futures_util::stream;
use headcount_client::command::ServiceClient;
use headcount_import::{ImportedReading, Shown, ShownTime};
use headcount_model::Quarter;
use parking_lot::Mutex;

use super::amounts::values;
use super::held::HeldBatches;
use super::{Load, LoadError, post_all};
use crate::cli::void_check::{
    CheckError, Claim, LookUp, VoidEffect, VoidFault, VoidRowPlace, VoidRows, check, check_scope,
    refusal,
};

/// Whether a void looks its ids up first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    LookUp,
    Unchecked,
}

/// What the reading thread collects for the check, and what the check finds.
#[derive(Default)]
pub(super) struct Voiding {
    rows: Mutex<VoidRows>,
    /// The name of each file, by its number in a [`VoidRowPlace`].
    files: Mutex<Vec<Arc<str>>>,
    pub effect: Mutex<Option<VoidEffect>>,
}

impl Voiding {
    /// Notes the next row, which is on `line` of `file`.
    pub(super) fn add(
        &self,
        names: [&str; 2],
        (row, file, line): (u64, &Arc<str>, u64),
        shown: Shown,
    ) -> io::Result<()> {
        let mut files = self.files.lock();
        if files.last().is_none_or(|last| !Arc::ptr_eq(last, file)) {
            files.push(Arc::clone(file));
        }
        let file = files.len() - 1;
        let added = self
            .rows
            .lock()
            .add(names, VoidRowPlace { row, file, line }, shown);
        added.map_err(|error| io::Error::other(CheckError::Temporary(error)))
    }

    fn file_of(&self, place: VoidRowPlace) -> Arc<str> {
        Arc::clone(&self.files.lock()[place.file])
    }
}

/// What an item's row shows: the time that flags select, in Unix `seconds`, or else `other`'s.
pub(super) fn shown_by_item(seconds: Option<i64>, other: &Shown) -> Shown {
    let time = match seconds.map_or(other.time, |seconds| ShownTime::At(seconds * 1_000)) {
        // The service keeps only the quarter-hour, so its rows are alike.
        ShownTime::At(ms) => ShownTime::At(Quarter::nearest(ms / 1_000).start_seconds() * 1_000),
        time => time,
    };
    Shown {
        time,
        ..Shown::default()
    }
}

/// What a reading's row shows: what flags select, and for the rest what `other` cells have.
pub(super) fn shown_by_reading(reading: &ImportedReading<'_>, other: Shown) -> Shown {
    let options = reading.columns;
    let has_revision = options.revision.is_some() || options.revision_column.is_some();
    let amounts = values(reading).map(|(meter, amount)| (meter.to_owned(), Some(amount)));
    Shown {
        time: reading.time_ms.map_or(other.time, ShownTime::At),
        revision: has_revision.then_some(reading.revision).or(other.revision),
        amounts: if options.values.is_empty() {
            other.amounts
        } else {
            amounts.collect()
        },
    }
}

/// A set of row numbers, with a bit for each row.
#[derive(Default)]
struct RowSet(Vec<u64>);

impl RowSet {
    fn insert(&mut self, row: u64) {
        let at = (row / 64) as usize;
        self.0.resize(self.0.len().max(at + 1), 0);
        self.0[at] |= 1 << (row % 64);
    }

    fn contains(&self, row: u64) -> bool {
        (self.0.get((row / 64) as usize)).is_some_and(|bits| bits >> (row % 64) & 1 == 1)
    }
}

/// Voids the `held` rows. A failure is recorded in `load`.
pub(super) async fn void_all(load: &Load, service: ServiceClient, held: HeldBatches) {
    let skipped = match load.check {
        _ if load.check_stop().is_err() => return,
        Check::LookUp => check_all(load, &service).await,
        Check::Unchecked => Ok(RowSet::default()),
    };
    let skipped = match skipped {
        Ok(_) if load.args.dry_run => return,
        Ok(skipped) => skipped,
        Err(error) => return load.fail(LoadError::Void(error)),
    };
    let mut rows = 0;
    let batches = held.into_batches(load).map(|batch| {
        let first = rows;
        rows += batch.lines.len() as u64;
        let left_out = (first..rows).filter(|row| skipped.contains(*row));
        batch.without(&BTreeSet::from_iter(
            left_out.map(|row| (row - first) as usize),
        ))
    });
    post_all(load, service.api, stream::iter(batches)).await;
}

/// Checks all rows, and returns those that `--skip-invalid` leaves out.
async fn check_all(load: &Load, service: &ServiceClient) -> Result<RowSet, CheckError> {
    let args = &load.args;
    let voiding = &load.voiding;
    let look_up = LookUp {
        service,
        target: *load.target.lock(),
        passes_erased: true,
        of_correction: args.revision.is_some_and(|revision| revision > 0),
    };
    let mut skipped = RowSet::default();
    let refused = |claim: &Claim, fault: &VoidFault| {
        load.totals.refused.add(claim.rows);
        claim.numbers.iter().for_each(|row| skipped.insert(*row));
        if args.skip_invalid || args.dry_run {
            let file = voiding.file_of(claim.place);
            let detail = refusal(claim, fault);
            (load.report).rejected(&file, claim.place.line, fault.kind(), &detail);
        }
    };
    load.report.progress.set_message("looking the ids up");
    let rows = std::mem::take(&mut *voiding.rows.lock());
    let checked = check(
        look_up,
        (rows, args.skip_invalid),
        args.connections,
        refused,
    )
    .await?;
    if !(args.skip_invalid && checked.has_refused()) {
        checked.passed(|place| format!("{}, line {}: ", voiding.file_of(place), place.line))?;
    }
    if args.dry_run {
        check_scope(look_up).await?;
    }
    *voiding.effect.lock() = Some(checked.effect);
    Ok(skipped)
}
