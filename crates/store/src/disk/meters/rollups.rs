//! Finds or builds the [rollups](crate::disk::rollup) that spare a query the scan of most lines.
//!
//! Invariant: each line of the period is either in one rollup of a [`Plan`], or visited by
//! [`Scanner::scan_except`] with the plan's ranges.
//!
//! Building costs more than a scan, so a rollup is built when its lines are read a second time. The
//! exception is a query whose scan would do the same work: a total, the groups of a dimension with
//! few values, or a large page.

use std::cell::LazyCell;
use std::ops::Range;
use std::sync::Arc;

use super::query::{Query, Row};
use super::scanner::{Scanner, Visit, in_memory, intersection};
use super::work::Stop;
use crate::disk::chunk::projection::Projection;
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::rollup::builder::Builder;
use crate::disk::rollup::cache::{Key, Known, RollupCache, Source};
use crate::disk::rollup::{KeyKind, Rollup, Totals};
use crate::disk::run::Run;
use headcount_model::{
    Aggregate, ItemHash, MeterPageQuery, QUARTER_SECONDS, TenantName, TenantSpan,
};

/// A page of many tenants scans fewer blocks about as fast as it finds a rollup. Tests have small
/// runs.
const BLOCKS_MIN: u64 = if cfg!(test) { 0 } else { 1 };
/// The memory for a rollup that a first read builds: a few hundred values.
const SMALL_BYTES_MAX: usize = 32 << 10;
/// Collecting this many groups by a scan costs about as much as building their rollups.
const LARGE_PAGE_GROUPS: usize = 5_000;
/// The numbers of a memtable's chunks that make one rollup. A read thus needs few rollups, and a
/// line is rolled up only a few times. Tests have small memtables.
const SPANS: [usize; 3] = if cfg!(test) { [4, 2, 1] } else { [256, 32, 4] };

fn is_of_one_tenant(asked: &MeterPageQuery) -> bool {
    matches!(asked.tenants[..], [TenantSpan::One(_)])
}

/// The query whose lines make the rollups for `asked`; `None` if rollups cannot answer `asked`.
pub(super) fn source_query(asked: &MeterPageQuery) -> Option<MeterPageQuery> {
    let mut names = asked.by.iter().chain(asked.filter.keys());
    let (aggregate, name) = match (asked.aggregate, &asked.distinct, names.next()) {
        // An invoice run would fill the cache with totals that are read once.
        (_, None, None) if !is_of_one_tenant(asked) => return None,
        (Aggregate::Sum | Aggregate::Count, None, name) => (Aggregate::Sum, name),
        (Aggregate::Distinct, Some(of), None) => (Aggregate::Count, Some(&of.name)),
        _ => return None,
    };
    let has_one_name = asked.by.len() <= 1 && names.all(|other| Some(other) == name);
    (has_one_name && asked.period.buckets() == 1).then(|| MeterPageQuery {
        tenants: Vec::new(),
        meter: asked.meter.clone(),
        aggregate,
        distinct: None,
        period: asked.period.clone(),
        instants_ms: asked.instants_ms.clone(),
        by: name.cloned().into_iter().collect(),
        filter: Default::default(),
        after: None,
        limits: asked.limits,
    })
}

/// The whole quarter-hours of a period. A period that ends now thus keeps its key for a while, even
/// in a run with later lines.
fn whole_quarters(period: &Range<u64>) -> Range<u64> {
    const QUARTER_MS: u64 = 1_000 * QUARTER_SECONDS as u64;
    let start = period.start.checked_next_multiple_of(QUARTER_MS);
    start.unwrap_or(u64::MAX)..period.end - period.end % QUARTER_MS
}

/// Splits a memtable's first `full` chunks into [`SPANS`], leaving out the last few.
fn spans(full: usize) -> impl Iterator<Item = Range<usize>> {
    let from = move |start: usize| {
        let length = SPANS.iter().find(|length| start + *length <= full)?;
        Some(start..start + length)
    };
    std::iter::successors(from(0), move |span| from(span.end))
}

/// The keys of a tenant's rollups in `runs` and `memory`. `source` is the [`source_query`].
fn keys<'k>(
    (source, period): (&'k MeterPageQuery, &Range<u64>),
    tenant: &'k TenantName,
    runs: impl Iterator<Item = &'k Arc<Run>>,
    memory: &'k [Excerpt],
) -> impl Iterator<Item = Key> {
    let of_runs = runs.map(|run| (Source::Run(run.number), run.rows.times_ms()));
    let of_memory = in_memory(memory, tenant).flat_map(|own| {
        spans(own.full_chunks()).map(|chunks| (Source::Chunks(own.lines_id, chunks), 0..u64::MAX))
    });
    let dimension = source.by.first().map_or("", String::as_str);
    let names = [tenant.as_str(), &source.meter, dimension];
    let subject = LazyCell::new(move || ItemHash::of_id(&names.join("\0")));
    let kind = match source.aggregate {
        Aggregate::Sum => KeyKind::Text,
        _ => KeyKind::Hash,
    };
    let keys = of_runs.chain(of_memory).map(move |(source, times_ms)| Key {
        source,
        subject: *subject,
        kind,
        times_ms: intersection(&whole_quarters(period), &times_ms),
    });
    keys.filter(|key| !key.times_ms.is_empty())
}

/// How one tenant is read. By default, all its lines are scanned.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) rollups: Vec<Arc<Rollup>>,
    /// For each rollup, its source and the times that it covers.
    pub(super) covered: Vec<(Source, Range<u64>)>,
    missed: Vec<Key>,
}

impl Plan {
    /// The plan that reads no run, if all its rollups are cached.
    pub(super) fn cached(
        query: &Query<'_>,
        tenant: &TenantName,
        cache: &RollupCache,
        (runs, memory): (&[Arc<Run>], &[Excerpt]),
    ) -> Option<Self> {
        let (source, period) = (source_query(query.asked)?, &query.times_ms);
        let runs = runs.iter().filter(|run| run.may_have_lines(period));
        let is_covered = |run: &Arc<Run>| {
            let needed = intersection(period, &run.rows.times_ms());
            needed == intersection(&needed, &whole_quarters(period))
        };
        runs.clone().all(is_covered).then_some(())?;
        let keys: Vec<_> = keys((&source, period), tenant, runs, memory).collect();
        Some(Self {
            rollups: cache.get_all(&keys)?,
            covered: keys
                .into_iter()
                .map(|key| (key.source, key.times_ms))
                .collect(),
            missed: Vec::new(),
        })
    }
}

/// Plans the tenants of one query.
pub(super) struct Planner<'r> {
    cache: &'r RollupCache,
    runs: &'r [Arc<Run>],
    /// Scans for the [`source_query`].
    source: Scanner<'r>,
    /// The fewest blocks of a run that get a rollup.
    blocks_min: u64,
    /// Whether the query adds up every value of the dimension anyway.
    reads_all_groups: bool,
    /// Whether the query asks for a large page of one tenant, as a ranking does.
    is_large_page: bool,
}

impl<'r> Planner<'r> {
    pub(super) fn new(
        asked: &MeterPageQuery,
        cache: &'r RollupCache,
        runs: &'r [Arc<Run>],
        source: Scanner<'r>,
    ) -> Self {
        Self {
            cache,
            runs,
            source,
            // With a rollup for each run, the tenant's next read needs no disk.
            blocks_min: if is_of_one_tenant(asked) {
                0
            } else {
                BLOCKS_MIN
            },
            reads_all_groups: asked.distinct.is_none() && asked.filter.is_empty(),
            is_large_page: !asked.by.is_empty()
                && matches!(asked.limits(), (1, LARGE_PAGE_GROUPS..)),
        }
    }

    pub(super) fn plan(&mut self, tenant: &TenantName) -> Result<Plan, Stop> {
        let (query, blocks_min, mut plan) = (self.source.query, self.blocks_min, Plan::default());
        let period = &query.times_ms;
        let runs = self.runs.iter().filter(|run| {
            run.may_have_lines(period) && run.line_blocks(tenant, period) >= blocks_min
        });
        for key in keys((query.asked, period), tenant, runs, self.source.memory) {
            match self.find_or_build(tenant, &key)? {
                Some(rollup) => {
                    plan.rollups.push(rollup);
                    plan.covered.push((key.source, key.times_ms));
                }
                None => plan.missed.push(key),
            }
        }
        Ok(plan)
    }

    fn find_or_build(
        &mut self,
        tenant: &TenantName,
        key: &Key,
    ) -> Result<Option<Arc<Rollup>>, Stop> {
        let (cache, source) = (self.cache, &mut self.source);
        let scan = |visit: Visit<'_>| source.scan_source(&key.source, tenant, &key.times_ms, visit);
        let if_unknown =
            (self.reads_all_groups && self.is_large_page).then_some(Known::DueAfter(0));
        Ok(match cache.get(key).or(if_unknown) {
            Some(Known::Built(rollup)) => Some(rollup),
            Some(Known::DueAfter(0)) => match cache.build_permit() {
                Some(_permit) => cache.insert(key, build(key.kind, cache.bytes_max, scan)?),
                None => None,
            },
            None if self.reads_all_groups => build(key.kind, SMALL_BYTES_MAX, scan)?
                .and_then(|small| cache.insert(key, Some(small))),
            Some(Known::DueAfter(_)) | None => None,
        })
    }

    /// Records that the tenant was read to the end. A read that stopped early is no reason to
    /// build.
    pub(super) fn finish(&self, plan: Plan) {
        for key in plan.missed {
            self.cache.note_scan(key);
        }
    }
}

/// Rolls up the rows that `scan` visits by their dimension, if they have one; `None` if that needs
/// more than `bytes_max`.
pub(super) fn build(
    kind: KeyKind,
    bytes_max: usize,
    scan: impl FnOnce(Visit<'_>) -> Result<(), Stop>,
) -> Result<Option<Rollup>, Stop> {
    let mut builder = Builder::default();
    let scanned = scan(&mut |projection: &Projection, rows: Vec<Row>| {
        let dimension = projection.dimensions.first();
        let mut indexes = vec![None; dimension.map_or(1, |dimension| dimension.texts.len())];
        for Row { at, .. } in rows {
            let index = &mut indexes[dimension.map_or(0, |dimension| dimension.codes[at])];
            let text = || dimension.map_or("", |dimension| dimension.text(at));
            let index = *index.get_or_insert_with(|| builder.index_of(text()));
            let (count, sum) = (projection.counts[at], projection.signed_value(at));
            builder.add(index, Totals { count, sum });
        }
        (builder.memory_bytes() <= bytes_max)
            .then_some(())
            .ok_or(Stop::Overflow)
    });
    match scanned {
        Err(Stop::Overflow) => Ok(None),
        scanned => scanned.map(|()| Some(builder.finish(kind))),
    }
}
