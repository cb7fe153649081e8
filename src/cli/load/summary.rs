//! A load's totals and final summary.
//!
//! Invariant: each row that was read is acknowledged, left out, rejected, in doubt or not loaded.

use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headcount_model::plural::{agree, counted};
use headcount_model::{Horizon, PostKind};
use indicatif::HumanCount;
use parking_lot::Mutex;
use serde::Serialize;

use super::amounts::AmountsSummary;
use super::misses::Compared;
use super::{Load, LoadError, is_complete};
use crate::cli::void_check::VoidEffect;

/// A number that the reader and the poster share.
#[derive(Default)]
pub(super) struct SharedCount(AtomicU64);

impl SharedCount {
    pub(super) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub(super) fn subtract(&self, count: u64) {
        self.0.fetch_sub(count, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The earliest and the latest of some times, in Unix milliseconds.
#[derive(Clone, Copy, Default)]
pub(super) struct TimeRange(Option<[i64; 2]>);

impl TimeRange {
    pub(super) fn add(&mut self, ms: i64) {
        let [earliest, latest] = self.0.unwrap_or([ms; 2]);
        self.0 = Some([earliest.min(ms), latest.max(ms)]);
    }

    pub(super) fn begins_before(self, horizon: Horizon) -> bool {
        self.0
            .is_some_and(|[earliest, _]| earliest.unsigned_abs() < horizon.ms())
    }

    pub(super) fn extend(&mut self, other: Self) {
        other.0.into_iter().flatten().for_each(|ms| self.add(ms));
    }
}

/// Totals over all files. Fields shared with [`Summary`] are documented there.
#[derive(Default)]
pub(super) struct LoadTotals {
    pub lines: SharedCount,
    pub trimmed: SharedCount,
    pub read_valid: SharedCount,
    pub read_invalid: SharedCount,
    pub left_out: SharedCount,
    /// Valid rows that the service has left out, because their tenant is erased.
    pub erased: SharedCount,
    pub refused: SharedCount,
    pub accepted: SharedCount,
    pub new: SharedCount,
    /// Acknowledged items of which it is not known whether they were new.
    pub maybe_new: SharedCount,
    /// Includes items in flight, so that the total is right whenever posting is abandoned.
    pub in_doubt: SharedCount,
    pub retries: SharedCount,
    pub times: Mutex<TimeRange>,
}

/// Result of a load.
#[derive(Serialize)]
pub(super) struct Summary {
    /// Whether every item of the files is durable.
    loaded: bool,
    dry_run: bool,
    #[serde(skip)]
    skips: bool,
    #[serde(skip)]
    voids: bool,
    /// `item` or `reading`.
    #[serde(skip)]
    noun: &'static str,
    /// Whether all files were read and posted completely.
    #[serde(skip)]
    to_the_end: bool,
    /// Lines read, including headers and blank lines.
    lines: u64,
    /// Rows read.
    read: u64,
    /// Items acknowledged.
    items: u64,
    /// Acknowledged items that were new, if known.
    new: Option<u64>,
    /// Rows without a value, by `--null`, totals and footers, and rows of erased tenants.
    left_out: u64,
    /// Invalid rows, and items that the service rejected.
    refused: u64,
    /// Items that were posted without a clear answer: they may count or not.
    in_doubt: u64,
    /// Valid items that certainly were not accepted.
    not_loaded: u64,
    /// CSV records from which spaces around a field were removed.
    trimmed: u64,
    /// Retried requests.
    retries: u64,
    seconds: f64,
    /// The earliest time of a valid row.
    #[serde(skip_serializing_if = "Option::is_none")]
    earliest: Option<String>,
    /// The latest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    latest: Option<String>,
    #[serde(flatten)]
    amounts: Option<AmountsSummary>,
    /// How the acknowledged readings compare with the service's.
    #[serde(flatten)]
    compared: Option<Compared>,
    /// What a checked void has taken back, or in a dry run would.
    #[serde(flatten)]
    effect: Option<VoidEffect>,
}

impl Summary {
    pub(super) fn new(load: &Load, elapsed: Duration, outcome: &Result<(), LoadError>) -> Self {
        let totals = &load.totals;
        let args = &load.args;
        let target = *load.target.lock();
        let items = totals.accepted.get();
        let refused = totals.refused.get();
        let left_out = totals.left_out.get();
        let in_doubt = totals.in_doubt.get();
        let read = totals.read_valid.get() + totals.read_invalid.get() + left_out;
        let left_out = left_out + totals.erased.get();
        let (times, amounts) = (totals.times.lock().0, load.amounts.lock());
        Self {
            loaded: outcome.is_ok() && !args.dry_run,
            dry_run: args.dry_run,
            skips: args.skip_invalid,
            voids: target.is_void(),
            noun: if target.is_of_readings() {
                "reading"
            } else {
                "item"
            },
            to_the_end: is_complete(outcome),
            lines: totals.lines.get(),
            read,
            items,
            new: (items > 0 && totals.maybe_new.get() == 0).then(|| totals.new.get()),
            left_out,
            refused,
            in_doubt,
            not_loaded: read.saturating_sub(items + left_out + refused + in_doubt),
            trimmed: totals.trimmed.get(),
            retries: totals.retries.get(),
            seconds: (elapsed.as_secs_f64() * 1e3).round() / 1e3,
            earliest: times.map(|[earliest, _]| args.shown_time(earliest)),
            latest: times.map(|[_, latest]| args.shown_time(latest)),
            amounts: (amounts.told()).filter(|_| times.is_some() || amounts.has_left_out()),
            compared: (target == PostKind::Readings && items > 0).then(|| *load.compared.lock()),
            effect: load
                .voiding
                .effect
                .lock()
                .take()
                .filter(|_| is_complete(outcome)),
        }
    }

    pub(super) fn text(&self) -> String {
        let mut text = self.headline();
        if self.new.is_some() || self.read != self.items {
            let rows = counted(HumanCount(self.read), "row");
            let _ = writeln!(text, "{rows} read: {}", self.rows());
        }
        // The rows that were read of a refused file would pass for all of it.
        let is_refused = !self.to_the_end && !self.dry_run && self.items + self.in_doubt == 0;
        if let (Some(earliest), Some(latest), false) = (&self.earliest, &self.latest, is_refused) {
            let _ = writeln!(text, "Times from {earliest} to {latest}");
        }
        text.extend(
            self.amounts
                .as_ref()
                .filter(|_| !is_refused)
                .map(AmountsSummary::text),
        );
        text.extend(self.compared.map(Compared::text));
        if let Some(effect) = &self.effect {
            let _ = writeln!(text, "Ids: {}", effect.text(self.dry_run));
        } else if self.voids && self.to_the_end {
            text += "The ids were not looked up, so they may match nothing\n";
        }
        if self.in_doubt > 0 {
            text += if self.voids {
                "Items in doubt may be voided or not; void them again\n"
            } else {
                "Items in doubt may count or not; load them again, nothing counts twice\n"
            };
        }
        if self.refused > 0 && !self.dry_run {
            let _ = if self.skips {
                let words = agree(self.refused, "item was", "items were");
                writeln!(text, "{} {words} rejected", HumanCount(self.refused))
            } else {
                writeln!(
                    text,
                    "--dry-run shows invalid rows; --skip-invalid skips them"
                )
            };
        }
        if self.trimmed > 0 {
            let lines = counted(HumanCount(self.trimmed), "line");
            let _ = writeln!(text, "Spaces around fields were removed on {lines} of CSV");
        }
        text
    }

    fn headline(&self) -> String {
        let noun = self.noun;
        if self.dry_run {
            "Dry run: nothing was posted\n".to_owned()
        } else if self.voids && self.items + self.in_doubt == 0 {
            "Nothing was voided\n".to_owned()
        } else if !self.to_the_end && self.items + self.in_doubt == 0 {
            "Nothing was loaded\n".to_owned()
        } else {
            let done = self
                .effect
                .as_ref()
                .map_or(self.items, |effect| effect.voided);
            format!(
                "{} {} in {:.1} s ({} {noun}s/s) from {} read, {} {}\n",
                match (self.to_the_end, self.voids) {
                    (true, false) => "Loaded",
                    (true, true) => "Voided",
                    (false, _) => "Stopped after",
                },
                counted(HumanCount(done), noun),
                self.seconds,
                HumanCount((self.items as f64 / self.seconds.max(0.001)) as u64),
                counted(HumanCount(self.lines), "line"),
                HumanCount(self.retries),
                agree(self.retries, "retry", "retries"),
            )
        }
    }

    /// What became of the rows.
    fn rows(&self) -> String {
        let new = self.new.map(|new| format!(" ({} new)", HumanCount(new)));
        let acknowledged = format!("acknowledged{}", new.unwrap_or_default());
        let others = match (self.dry_run, self.voids) {
            (true, _) => "valid",
            (false, true) => "not voided",
            (false, false) => "not loaded",
        };
        let parts = [
            (self.items, acknowledged.as_str()),
            (self.not_loaded, others),
            (self.in_doubt, "in doubt"),
            (self.left_out, "left out"),
            (self.refused, "rejected"),
        ];
        let parts = parts.iter().filter(|(count, _)| *count > 0);
        let parts = parts.map(|(count, what)| format!("{} {what}", HumanCount(*count)));
        parts.collect::<Vec<_>>().join(", ")
    }
}
