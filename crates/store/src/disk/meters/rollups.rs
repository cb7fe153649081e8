//! Finds or builds the [rollups](crate::disk::rollup) that spare a query the scan of some runs.
//!
//! Invariant: each line of the period is either in one rollup of a [`Plan`], or visited by
//! [`Scanner::scan_except`] with the plan's ranges.
//!
//! Building costs more than a scan, so a rollup is built when its lines are read a second time. The
//! exception is a query for groups whose scan would do the same work, because the dimension has few
//! values or the page is large.

use std::ops::Range;
use std::sync::Arc;

use super::query::Row;
use super::scanner::{Scanner, Visit, intersection};
use super::work::Stop;
use crate::disk::chunk::projection::Projection;
use crate::disk::rollup::builder::Builder;
use crate::disk::rollup::cache::{Key, Known, RollupCache};
use crate::disk::rollup::{KeyKind, Rollup, Totals};
use headcount_model::{Aggregate, ItemHash, PageOf, QUARTER_SECONDS, TenantName};

/// Lines in fewer blocks are scanned about as fast as a rollup is found. Tests have small runs.
const BLOCKS_MIN: u64 = if cfg!(test) { 0 } else { 1 };
/// The memory for a rollup that a first read builds: a few hundred values.
const SMALL_BYTES_MAX: usize = 32 << 10;
/// Collecting this many groups by a scan costs about as much as building their rollups.
const LARGE_PAGE_GROUPS: usize = 5_000;

/// The query whose lines make the rollups for `asked`; `None` if rollups cannot answer `asked`.
pub(super) fn source_query(asked: &PageOf) -> Option<PageOf> {
    let mut names = asked.by.iter().chain(asked.filter.keys());
    let (aggregate, name) = match (asked.aggregate, &asked.distinct, names.next()) {
        (Aggregate::Sum | Aggregate::Count, None, Some(name)) => (Aggregate::Sum, name),
        (Aggregate::Distinct, Some(of), None) => (Aggregate::Count, &of.name),
        _ => return None,
    };
    let has_one_name = asked.by.len() <= 1 && names.all(|other| other == name);
    (has_one_name && asked.period.buckets() == 1).then(|| PageOf {
        tenants: Vec::new(),
        meter: asked.meter.clone(),
        aggregate,
        distinct: None,
        period: asked.period.clone(),
        instants_ms: asked.instants_ms.clone(),
        by: vec![name.clone()],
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

/// How one tenant is read. By default, all its lines are scanned.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) rollups: Vec<Arc<Rollup>>,
    /// For each rollup, the number of its run and the times that it covers.
    pub(super) covered: Vec<(u64, Range<u64>)>,
    missed: Vec<Key>,
}

/// Plans the tenants of one query.
pub(super) struct Planner<'r> {
    cache: &'r RollupCache,
    /// Scans for the [`source_query`].
    source: Scanner<'r>,
    kind: KeyKind,
    /// Whether the query adds up every value of the dimension anyway.
    reads_all_groups: bool,
    /// Whether the query asks for a large page of one tenant, as a ranking does.
    is_large_page: bool,
}

impl<'r> Planner<'r> {
    pub(super) fn new(asked: &PageOf, cache: &'r RollupCache, source: Scanner<'r>) -> Self {
        Self {
            cache,
            source,
            kind: asked
                .distinct
                .as_ref()
                .map_or(KeyKind::Text, |_| KeyKind::Hash),
            reads_all_groups: !asked.by.is_empty() && asked.filter.is_empty(),
            is_large_page: matches!(asked.limits(), (1, LARGE_PAGE_GROUPS..)),
        }
    }

    pub(super) fn plan(&mut self, tenant: &TenantName) -> Result<Plan, Stop> {
        let (query, mut plan, mut subject) = (self.source.query, Plan::default(), None);
        let names = [tenant.as_str(), query.wanted.meter, query.wanted.names[0]];
        for (index, run) in self.source.runs().into_iter().enumerate() {
            let times_ms = intersection(&whole_quarters(&query.times_ms), &run.rows.times_ms());
            let is_worthwhile =
                |times_ms| (BLOCKS_MIN..).contains(&run.line_blocks(tenant, times_ms));
            if times_ms.is_empty() || !is_worthwhile(&times_ms) {
                continue;
            }
            let key = Key {
                run: run.number,
                subject: *subject.get_or_insert_with(|| ItemHash::of_id(&names.join("\0"))),
                kind: self.kind,
                times_ms,
            };
            match self.find_or_build(index, tenant, &key)? {
                Some(rollup) => {
                    plan.rollups.push(rollup);
                    plan.covered.push((key.run, key.times_ms));
                }
                None => plan.missed.push(key),
            }
        }
        Ok(plan)
    }

    fn find_or_build(
        &mut self,
        run: usize,
        tenant: &TenantName,
        key: &Key,
    ) -> Result<Option<Arc<Rollup>>, Stop> {
        let (cache, source) = (self.cache, &mut self.source);
        let scan = |visit: Visit<'_>| source.scan_run(run, tenant, &key.times_ms, visit);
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

/// Rolls up the rows that `scan` visits by their only dimension; `None` if that needs more than
/// `bytes_max`.
pub(super) fn build(
    kind: KeyKind,
    bytes_max: usize,
    scan: impl FnOnce(Visit<'_>) -> Result<(), Stop>,
) -> Result<Option<Rollup>, Stop> {
    let mut builder = Builder::default();
    let scanned = scan(&mut |projection: &Projection, rows: Vec<Row>| {
        let dimension = &projection.dimensions[0];
        let mut indexes = vec![None; dimension.texts.len()];
        for Row { at, .. } in rows {
            let index = &mut indexes[dimension.codes[at]];
            let index = *index.get_or_insert_with(|| builder.index_of(dimension.text(at)));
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
