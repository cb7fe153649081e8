//! Finds misses: loaded readings that conflict with stored readings, are voided or are outranked.
//!
//! Invariant: misses are counted by the service, or else in a sample whose size is reported.
//! Only conflicts and outranked corrections fail a load, and no suggested remedy is irreversible.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use headcount_calendar::{Numbers, parse_instant_ms};
use headcount_client::{Client, MeterValue, Misses, Options, ReadingLookup};
use headcount_import::ImportedReading;
use headcount_model::plural::counted;
use headcount_model::{Horizon, Version, Versions, is_mark};
use indicatif::HumanCount;
use serde::{Serialize, Serializer};

use super::LoadArgs;
use super::amounts::values;
use crate::cli::void_check::OTHER_TIME_MS;

/// How many rows to look up if the responses do not report misses.
const SAMPLE_ROWS_MAX: usize = 1_000;
const LOOKUPS_AT_ONCE: usize = 32;
/// How long the look-ups may delay the end of a load.
const SAMPLE_TIME_MAX: Duration = Duration::from_secs(15);

/// The versions of one id in the files.
struct Row {
    tenant: String,
    id: String,
    versions: Versions,
}

impl Row {
    fn add(&mut self, reading: &ImportedReading<'_>) {
        let names = reading
            .columns
            .dimensions
            .iter()
            .map(|column| column.name.as_str());
        let texts = reading.dimensions.iter().map(|text| &**text);
        let mut dimensions = Vec::from_iter(names.zip(texts).filter(|(_, text)| !text.is_empty()));
        let rank = (
            reading.revision,
            reading.time_ms.unwrap_or(0).unsigned_abs(),
        );
        if let Ok(version) =
            Version::new(rank, &mut Vec::from_iter(values(reading)), &mut dimensions)
            // An exported estimate is meant to lose to its settlement.
            && !version.is_provisional()
        {
            self.versions.add(&version);
        }
    }

    async fn look_up(&self, client: &Client) -> Option<(&Self, ReadingLookup)> {
        let found = client.lookup_reading(&self.tenant, &self.id).await;
        Some((self, found.ok()?))
    }

    /// Adds the row to the misses of `compared` if the service's version differs.
    fn compare(&self, found: &ReadingLookup, compared: &mut Compared) {
        let misses = &mut compared.misses;
        let both = self.versions.counting();
        let both = both.filter_map(|(meter, own)| Some((meter, own, found.meters.get(meter)?)));
        let both = Vec::from_iter(both);
        // The row is not dated before the horizon, so a stub stands for another time.
        let stubs = self
            .versions
            .counting()
            .filter_map(|(meter, own)| Some(found.expired.get(meter)?.cmp(&own.parts().revision)));
        let stub = stubs.max();
        if found.voided {
            misses.voided += 1;
        } else if stub == Some(Ordering::Greater)
            || (both.iter()).any(|(_, own, stored)| stored.revision > own.parts().revision)
        {
            misses.outranked += 1;
            compared.lost_corrections += u64::from(self.has_lost_correction(found));
        } else if stub.is_some()
            || !(both.iter()).all(|(meter, own, stored)| is_same(meter, own, stored))
        {
            misses.conflicting += 1;
        }
    }

    fn has_lost_correction(&self, found: &ReadingLookup) -> bool {
        self.versions.counting().any(|(meter, own)| {
            let own = own.parts();
            let stored = found.meters.get(meter);
            let stored = stored
                .map(|stored| &stored.revision)
                .or(found.expired.get(meter));
            stored.is_some_and(|stored| *stored > own.revision) && own.is_correction()
        })
    }
}

fn is_same(meter: &str, own: &Version, stored: &MeterValue) -> bool {
    let own = own.parts();
    let time = parse_instant_ms(&stored.time, Numbers::Plain, None);
    let dimensions = stored
        .dimensions
        .iter()
        .map(|(name, text)| (&**name, &**text));
    // The service drops the marks of a correction.
    let is_own = |(name, _): &(&str, &str)| own.revision == 0 || !is_mark(name);
    own.value(meter)
        .is_some_and(|amount| amount.to_string() == stored.value)
        && own
            .dimensions()
            .filter(is_own)
            .eq(dimensions.filter(is_own))
        && time.is_ok_and(|time_ms| time_ms.unsigned_abs().abs_diff(own.time_ms) < OTHER_TIME_MS)
}

/// A uniform sample of ids: those with the least hashes.
#[derive(Default)]
pub(super) struct Sample {
    rows: BTreeMap<u64, Row>,
    hasher: RandomState,
}

impl Sample {
    pub(super) fn add(&mut self, reading: &ImportedReading<'_>) {
        let key = self.hasher.hash_one((reading.tenant, reading.id));
        let is_full = self.rows.len() == SAMPLE_ROWS_MAX;
        if is_full && self.rows.last_key_value().is_some_and(|last| *last.0 < key) {
            return;
        }
        let row = self.rows.entry(key).or_insert_with(|| Row {
            tenant: reading.tenant.to_owned(),
            id: reading.id.to_owned(),
            versions: Versions::default(),
        });
        row.add(reading);
        if self.rows.len() > SAMPLE_ROWS_MAX {
            self.rows.pop_last();
        }
    }

    /// Drops the expired rows, which are counted separately. Returns `None` if no row is left.
    pub(super) fn retained(mut self, horizon: Horizon) -> Option<Self> {
        let has_expired = |row: &Row| row.versions.unordered().any(|own| horizon.expires(own));
        self.rows.retain(|_, row| !has_expired(row));
        (!self.rows.is_empty()).then_some(self)
    }

    /// Looks up the sampled rows until a lookup fails, as with a key that lacks the read scope.
    pub(super) async fn compare(self, args: &LoadArgs) -> Compared {
        let options = Options {
            key: Some(args.key.key.clone()),
            retry_for: Duration::ZERO,
            ..Options::default()
        };
        let mut compared = Compared {
            is_sample: true,
            ..Compared::default()
        };
        let Ok(client) = &Client::with_options([&args.node.url], options) else {
            return compared;
        };
        let rows = Vec::from_iter(self.rows.into_values());
        let look_up = |row| Row::look_up(row, client);
        // One goes first, so that a key without the scope is refused only once.
        let (first, others) = rows.split_at(rows.len().min(1));
        let others = stream::iter(others).map(look_up).buffered(LOOKUPS_AT_ONCE);
        let found = stream::iter(first).then(look_up).chain(others);
        let mut found = std::pin::pin!(found.take_until(tokio::time::sleep(SAMPLE_TIME_MAX)));
        while let Some(Some((row, found))) = found.next().await {
            row.compare(&found, &mut compared);
            compared.compared += 1;
        }
        compared
    }
}

/// What a comparison with the service has found.
#[derive(Clone, Copy, Default)]
pub(super) struct Compared {
    /// The rows that were compared.
    pub compared: u64,
    /// How many of all acknowledged rows are dated before the horizon, if that is known.
    pub expired: Option<u64>,
    is_sample: bool,
    misses: Misses,
    /// The outranked rows that are corrections.
    lost_corrections: u64,
}

impl Serialize for Compared {
    /// Serializes the summary's fields. Without a comparison, the counts are unknown rather than 0.
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let counts = self
            .all()
            .map(|(rows, name)| (name, (self.compared > 0).then_some(rows)));
        to.collect_map(
            [("compared", Some(self.compared))]
                .into_iter()
                .chain(counts)
                .chain([("expired", self.expired)]),
        )
    }
}

impl Compared {
    /// Adds the `misses` that a response reported for `rows` rows.
    pub(super) fn add(&mut self, rows: u64, misses: Misses, lost_corrections: u64) {
        self.lost_corrections += lost_corrections;
        self.compared += rows;
        self.misses.conflicting += misses.conflicting;
        self.misses.voided += misses.voided;
        self.misses.outranked += misses.outranked;
    }

    /// Subtracts the misses that the load's own repeats and revisions may have caused, leaving a
    /// lower bound.
    pub(super) fn without(mut self, rivals: u64) -> Self {
        self.lost_corrections = self.lost_corrections.saturating_sub(rivals);
        self.misses.conflicting = self.misses.conflicting.saturating_sub(rivals);
        self.misses.outranked = self.misses.outranked.saturating_sub(rivals);
        self
    }

    /// Whether rows conflict with stored readings, or corrections are outranked.
    pub(super) fn has_conflicts(self) -> bool {
        self.misses.conflicting + self.lost_corrections > 0
    }

    /// Whether to report this sample in place of the responses for `accepted` rows.
    pub(super) fn tells_more_than(self, responses: Self, accepted: u64) -> bool {
        let weight = |compared: Self| (compared.has_conflicts(), compared.found());
        weight(self) > weight(responses)
            || responses.compared < accepted && !responses.has_conflicts()
    }

    pub(super) fn found(self) -> u64 {
        self.counts().map(|(rows, _)| rows).sum()
    }

    fn all(self) -> [(u64, &'static str); 3] {
        [
            (self.misses.conflicting, "conflicting"),
            (self.misses.voided, "voided"),
            (self.misses.outranked, "outranked"),
        ]
    }

    fn counts(self) -> impl Iterator<Item = (u64, &'static str)> {
        self.all().into_iter().filter(|(rows, _)| *rows > 0)
    }

    /// The comparison's lines in the summary; empty if the service reported nothing.
    pub(super) fn text(self) -> String {
        let rows = match self.expired {
            None | Some(0) => return self.misses_text("row"),
            Some(1) => "1 row was".to_owned(),
            Some(rows) => format!("{} rows were", HumanCount(rows)),
        };
        let others = self.misses_text("other row");
        format!("{rows} expired: dated before the horizon, and counted in no period\n{others}")
    }

    fn misses_text(self, noun: &str) -> String {
        let counts = self
            .counts()
            .map(|count| format!("{} {}", HumanCount(count.0), count.1));
        let counts = Vec::from_iter(counts).join(", ");
        let sample = format!(
            "Of a sample of {}",
            counted(HumanCount(self.compared), noun)
        );
        match (self.is_sample, counts.is_empty()) {
            (false, true) => String::new(),
            (false, false) => format!("The service may have other totals: {counts}\n"),
            (true, _) if self.compared == 0 => {
                "Not compared with the service, which could not be read with this key\n".to_owned()
            }
            (true, true) => format!("{sample}, all count as they were read\n"),
            (true, false) => format!("{sample}: {counts}. The service may have other totals\n"),
        }
    }

    fn rows(self, count: u64) -> String {
        if self.is_sample {
            format!(
                "{count} of {}",
                counted(HumanCount(self.compared), "sampled row")
            )
        } else {
            counted(HumanCount(count), "row")
        }
    }

    fn outranked(self, count: u64, revision: Option<u64>) -> String {
        format!(
            "in {}, a greater revision of the id counts instead. Only if the row is right, it \
             needs {} above the one that headcount readings shows",
            self.rows(count),
            revision.map_or("a --revision-column", |_| "a --revision")
        )
    }

    /// The error for conflicts and outranked corrections. `revision` is as for [`correct_it`].
    pub(super) fn conflicts(self, revision: Option<u64>) -> Option<String> {
        let conflicting = (self.misses.conflicting > 0).then(|| {
            format!(
                "in {}, the service had other amounts, times or dimensions under the same id and \
                 revision, and only the earlier or lesser ones count. If the files are right, {}",
                self.rows(self.misses.conflicting),
                correct_it(revision)
            )
        });
        let lost = self.lost_corrections;
        let lost = (lost > 0).then(|| self.outranked(lost, revision));
        let causes = Vec::from_iter(conflicting.into_iter().chain(lost)).join("; ");
        (self.has_conflicts()).then(|| format!("{causes}. --allow-conflicts accepts such rows"))
    }

    /// A warning for each kind of miss that a repeated load has too, and that so fails none.
    pub(super) fn warnings(self, revision: Option<u64>) -> Vec<String> {
        let voided = (self.misses.voided > 0).then(|| {
            format!(
                "in {}, the id is voided, and never counts again. If the row is right, it needs \
                 another id",
                self.rows(self.misses.voided)
            )
        });
        let originals = self.misses.outranked.saturating_sub(self.lost_corrections);
        let originals = (originals > 0).then(|| self.outranked(originals, revision));
        voided.into_iter().chain(originals).collect()
    }
}

/// Advice on replacing the posted rows. `revision` is set only if all rows share it: applying one
/// `--revision` to mixed revisions would let an older row win.
pub(super) fn correct_it(revision: Option<u64>) -> String {
    match revision {
        Some(revision) => format!("load them with --revision {}", revision.saturating_add(1)),
        None => "give each a greater revision of its own, as by --revision-column".to_owned(),
    }
}
