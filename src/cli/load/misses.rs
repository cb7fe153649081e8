//! The readings of a load that do not count as the files have them.
//!
//! Invariant: they are counted by the service, or else in a sample whose size is told. Nothing here
//! changes the exit status, and no remedy is irreversible.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use headcount_client::{Client, Misses, Options, ReadingLookup};
use headcount_import::Reading;
use headcount_model::Decimal;
use indicatif::HumanCount;
use serde::Serialize;

use super::LoadArgs;
use super::amounts::values;

/// The rows that are looked up if responses do not tell.
const SAMPLE_ROWS_MAX: usize = 1_000;
const LOOKUPS_AT_ONCE: usize = 32;
/// How long the look-ups may delay the end of a load.
const SAMPLE_TIME_MAX: Duration = Duration::from_secs(15);

struct Row {
    tenant: String,
    id: String,
    revision: u64,
    values: Vec<(String, Decimal)>,
    dimensions: BTreeMap<String, String>,
}

impl Row {
    fn of(reading: &Reading<'_>) -> Self {
        let dimensions = reading.columns.dimensions.iter().zip(reading.dimensions);
        let dimensions = dimensions.filter(|(_, text)| !text.is_empty());
        Self {
            tenant: reading.tenant.to_owned(),
            id: reading.id.to_owned(),
            revision: reading.revision,
            values: values(reading).map(|it| (it.0.into(), it.1)).collect(),
            dimensions: (dimensions.map(|it| (it.0.name.clone(), it.1.to_string()))).collect(),
        }
    }

    async fn look_up(&self, client: &Client) -> Option<(&Self, ReadingLookup)> {
        let found = client.lookup_reading(&self.tenant, &self.id).await;
        Some((self, found.ok()?))
    }

    /// Counts it if the service has something else.
    fn compare(&self, found: &ReadingLookup, misses: &mut Misses) {
        let counting = self.values.iter();
        let mut counting = counting.filter_map(|it| Some((it.1, found.meters.get(&it.0)?)));
        if found.voided {
            misses.voided += 1;
        } else if counting.clone().any(|it| it.1.revision > self.revision) {
            misses.outranked += 1;
        } else if counting
            .any(|it| it.0.to_string() != it.1.value || it.1.dimensions != self.dimensions)
        {
            misses.conflicting += 1;
        }
    }
}

/// A uniform sample of rows: those with the least random keys.
#[derive(Default)]
pub(super) struct Sample {
    rows: BTreeMap<u64, Row>,
    seen: u64,
    hasher: RandomState,
}

impl Sample {
    pub(super) fn add(&mut self, reading: &Reading<'_>) {
        self.seen += 1;
        let key = self.hasher.hash_one(self.seen);
        if self.rows.len() == SAMPLE_ROWS_MAX {
            match self.rows.last_entry().filter(|it| *it.key() > key) {
                Some(last) => drop(last.remove()),
                None => return,
            }
        }
        self.rows.insert(key, Row::of(reading));
    }

    /// Looks its rows up, until one can't be: the key need not read.
    pub(super) async fn compare(self, args: &LoadArgs) -> Compared {
        let options = Options {
            key: Some(args.key.key.clone()),
            retry_for: Duration::ZERO,
            strong: true,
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
            row.compare(&found, &mut compared.misses);
            compared.compared += 1;
        }
        compared
    }
}

/// What a comparison with the service has found. It is a part of the summary.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Compared {
    /// The rows that were compared.
    pub compared: u64,
    #[serde(skip)]
    is_sample: bool,
    #[serde(flatten)]
    misses: Misses,
}

impl Compared {
    /// Adds what a response has said of so many rows.
    pub(super) fn add(&mut self, rows: u64, misses: Misses) {
        self.compared += rows;
        self.misses.conflicting += misses.conflicting;
        self.misses.voided += misses.voided;
        self.misses.outranked += misses.outranked;
    }

    fn counts(self) -> impl Iterator<Item = (u64, &'static str)> {
        let counts = [
            (self.misses.conflicting, "conflicting"),
            (self.misses.voided, "voided"),
            (self.misses.outranked, "outranked"),
        ];
        counts.into_iter().filter(|(rows, _)| *rows > 0)
    }

    /// Its line in the summary. There is none if the service has found nothing.
    pub(super) fn text(self) -> String {
        let counts = self
            .counts()
            .map(|it| format!("{} {}", HumanCount(it.0), it.1));
        let counts = Vec::from_iter(counts).join(", ");
        let sample = format!("Of a sample of {} rows", HumanCount(self.compared));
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

    /// A warning for each kind of miss, with its remedy.
    pub(super) fn warnings(self, args: &LoadArgs) -> Vec<String> {
        let rows = |count: u64| match (self.is_sample, count) {
            (true, _) => format!("{count} of {} sampled rows", HumanCount(self.compared)),
            (false, 1) => "1 row".to_owned(),
            (false, _) => format!("{} rows", HumanCount(count)),
        };
        let conflicting = format!(
            "the service had other amounts or dimensions under the same id and revision, and only \
             the earlier or lesser ones count. If the files are right, {}",
            correct_it(args)
        );
        let voided = "the id is voided, and never counts again. If the row is right, it needs \
                      another id";
        let outranked = "a greater revision of the id counts instead. If the row is right, load it \
                         with a --revision above the one that headcount readings shows";
        let all = [
            (self.misses.conflicting, conflicting.as_str()),
            (self.misses.voided, voided),
            (self.misses.outranked, outranked),
        ];
        let found = all.into_iter().filter(|(count, _)| *count > 0);
        (found.map(|(count, why)| format!("in {}, {why}", rows(count)))).collect()
    }
}

/// How to replace what this load has posted.
pub(super) fn correct_it(args: &LoadArgs) -> String {
    match args.revision.unwrap_or(0).saturating_add(1) {
        _ if args.revision_column.is_some() => {
            "raise their revisions, or load them with a --revision above all of them".to_owned()
        }
        next => format!("load them with --revision {next}"),
    }
}
