//! Answers queries about readings, as of one commit.
//!
//! Invariant: an answer shows nothing of an erased tenant or of a later commit, and no expired
//! amount. Shapes (signed line counts per meter and dimension names) are merged before use, so a
//! meter whose readings are all cancelled does not appear.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::lookup::{RecordLookup, may_have};
use super::page::Listed;
use super::query::Query;
use super::rollups::{Plan, Planner, source_query};
use super::scanner::Scanner;
use super::work::{GivesUp, Stop, Work};
use super::{aggregate, list, page};
use crate::disk::chunk::record::Record;
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::memtable::meters::Meters;
use crate::disk::rollup::cache::RollupCache;
use crate::disk::run::Run;
use crate::disk::run::row::SEPARATOR;
use crate::disk::run::row_merge::{RowBuffer, RowMerge};
use crate::disk::run::section::{Section, past, shape_count, tenant_of};
use crate::{CommittedState, StoreError};
use headcount_model::{
    BY_ID_BYTES_MAX, Decimal, ErasedTenants, Horizon, ItemHash, METER_NAMES_MAX, MeterAnswer,
    MeterPage, MeterPageQuery, MeterQuestion, PageEnd, TenantName, TenantSpan, Versions, names_in,
};

/// The most ids or filter values, and the most rows, of a [quick](Begun::finish_quickly) answer.
const QUICK_LOOKUPS_MAX: usize = 8;
const QUICK_ROWS_MAX: u64 = 2_048;
/// The most lines of a [small](Listed::is_small) tenant. Tests have both kinds.
const SMALL_LINES_MAX: u64 = if cfg!(test) { 8 } else { 64 };

/// A query in progress, with the data that it has taken from the memtables.
pub(crate) struct Begun {
    question: MeterQuestion,
    erased: Arc<ErasedTenants>,
    horizon: Horizon,
    memory: Vec<Excerpt>,
    /// The last tenant up to which all excerpts are complete; `None` if none was truncated.
    complete_to: Option<TenantName>,
    /// The memtables' part of the requested ids' records.
    records: BTreeMap<ItemHash, Record>,
    ids: u64,
    /// The threads that read a page of many tenants; 0 for the calling thread.
    pub(crate) threads: usize,
    pub(crate) rollups: Option<Arc<RollupCache>>,
}

impl Begun {
    pub(crate) fn new(question: MeterQuestion, committed: &CommittedState) -> Self {
        let question = match question {
            MeterQuestion::Totals(of) => MeterQuestion::ById(of.tenant.clone(), of.ids.clone()),
            other => other,
        };
        Self {
            question,
            erased: Arc::clone(committed.erased()),
            horizon: committed.horizon(),
            memory: Vec::new(),
            complete_to: None,
            records: BTreeMap::new(),
            ids: committed.reading_ids(),
            threads: 0,
            rollups: None,
        }
    }

    /// The answer if there is nothing to read.
    pub(crate) fn blank(&self) -> MeterAnswer {
        MeterAnswer {
            ids: self.ids,
            horizon: self.horizon,
            ..MeterAnswer::default()
        }
    }

    fn reads_nothing(&self) -> bool {
        self.question.begins_before(self.horizon)
            || (self.question.tenant()).is_some_and(|tenant| self.erased.hides(tenant))
    }

    /// Whether it may need so much memory that it must run as a long scan.
    pub(crate) fn is_large(&self) -> bool {
        self.question.is_large()
    }

    /// Takes the data that the query needs from a memtable.
    pub(crate) fn add(&mut self, meters: &Meters) {
        match &self.question {
            MeterQuestion::Page(asked) | MeterQuestion::PageBetween(asked) => {
                let (excerpt, last) = meters.excerpt_for(asked, &self.erased);
                self.complete_to = self.complete_to.take().into_iter().chain(last).min();
                self.memory.push(excerpt);
            }
            MeterQuestion::Totals(_) => {}
            MeterQuestion::Names(tenant) => self.memory.push(meters.excerpt_of(tenant)),
            MeterQuestion::NamesIn(spans) => self.memory.push(meters.shapes_in(spans)),
            MeterQuestion::List(asked) => self.memory.push(meters.excerpt_of(&asked.tenant)),
            MeterQuestion::Versions(tenant, hash) => {
                meters.add_record(tenant, *hash, self.records.entry(*hash).or_default());
            }
            MeterQuestion::ById(tenant, hashes) => {
                for hash in hashes {
                    meters.add_record(tenant, *hash, self.records.entry(*hash).or_default());
                }
            }
        }
    }

    /// Completes the answer if that needs no disk and little time, as most reads of a spend do.
    /// Handing such a read to another thread would cost more than the read.
    pub(crate) fn finish_quickly(&self, runs: &[Arc<Run>]) -> Option<MeterAnswer> {
        if self.reads_nothing() {
            return Some(self.blank());
        }
        let tenant = self.question.tenant()?;
        let work = Work::new(&|rows| rows > QUICK_ROWS_MAX);
        if let MeterQuestion::ById(_, hashes) = &self.question {
            let is_quick = hashes.len() <= QUICK_LOOKUPS_MAX
                && !hashes.iter().any(|hash| may_have(runs, tenant, *hash));
            return is_quick.then(|| self.read(&[], &work).ok())?;
        }
        let asked = self.question.page().filter(|asked| is_few_totals(asked))?;
        let (query, cache) = (Query::new(asked), self.rollups.as_ref()?);
        let plan = Plan::cached(&query, tenant, cache, (runs, &self.memory))?;
        let scanner = &mut Scanner::new(&query, &[], &self.memory, &work);
        let cells = aggregate::read(scanner, tenant, &plan, None, QUICK_LOOKUPS_MAX).ok()?;
        // Otherwise only the shapes on disk tell whether the tenant has the meter.
        let has_meter = asked.aggregate.value(&cells.buckets)? != Decimal::ZERO;
        has_meter.then(|| MeterAnswer {
            page: MeterPage {
                tenants: [(tenant.clone(), cells)].into(),
                ..MeterPage::default()
            },
            ..self.blank()
        })
    }

    /// Reads the runs and completes the answer; `None` if the read gave up. Can be retried.
    pub(crate) fn finish(
        &self,
        runs: &[Arc<Run>],
        gives_up: GivesUp<'_>,
    ) -> Result<Option<MeterAnswer>, StoreError> {
        match self.read(runs, &Work::new(gives_up)) {
            Ok(found) => Ok(Some(found)),
            Err(Stop::GaveUp | Stop::Overflow) => Ok(None),
            Err(Stop::Failed(error)) => Err(error),
        }
    }

    fn read(&self, runs: &[Arc<Run>], work: &Work<'_>) -> Result<MeterAnswer, Stop> {
        let mut found = self.blank();
        if self.reads_nothing() {
            return Ok(found);
        }
        match &self.question {
            MeterQuestion::Page(asked) | MeterQuestion::PageBetween(asked) => {
                found.page = self.page(asked, runs, work)?;
            }
            MeterQuestion::Names(tenant) => {
                self.add_names(&[TenantSpan::One(tenant.clone())], runs, work, &mut found)?;
            }
            MeterQuestion::NamesIn(spans) => self.add_names(spans, runs, work, &mut found)?,
            MeterQuestion::Versions(tenant, hash) => {
                let record = self.record(&mut RecordLookup::new(runs), tenant, *hash)?;
                found.versions = self.set_expired_aside(*hash, &record, &mut found);
            }
            MeterQuestion::ById(tenant, hashes) => {
                let (mut lookup, mut bytes) = (RecordLookup::new(runs), 0);
                for &hash in hashes {
                    let (record, fits) = (
                        self.record(&mut lookup, tenant, hash)?,
                        bytes < BY_ID_BYTES_MAX,
                    );
                    bytes += record.bytes();
                    if !record.versions.is_empty() {
                        let versions =
                            fits.then(|| self.set_expired_aside(hash, &record, &mut found));
                        found.by_id.insert(hash, versions);
                    }
                }
            }
            MeterQuestion::Totals(_) => {}
            MeterQuestion::List(asked) => found.list = list::page(asked, runs, &self.memory, work)?,
        }
        Ok(found)
    }

    fn page(
        &self,
        asked: &MeterPageQuery,
        runs: &[Arc<Run>],
        work: &Work<'_>,
    ) -> Result<MeterPage, Stop> {
        let (tenants, query) = (self.tenants(asked, runs, work)?, Query::new(asked));
        let end = self.complete_to.clone().map(PageEnd::after);
        let source = source_query(asked);
        let source = source.as_ref().map(Query::new);
        let readers = || {
            let planner = self
                .rollups
                .as_ref()
                .zip(source.as_ref())
                .map(|(cache, source)| {
                    Planner::new(
                        asked,
                        cache,
                        runs,
                        Scanner::new(source, runs, &self.memory, work),
                    )
                });
            (Scanner::new(&query, runs, &self.memory, work), planner)
        };
        page::read(asked, (&tenants, end), self.threads, readers)
    }

    fn record(
        &self,
        lookup: &mut RecordLookup<'_>,
        tenant: &TenantName,
        hash: ItemHash,
    ) -> Result<Record, StoreError> {
        let mut record = lookup.find(&[], tenant, hash)?;
        self.records
            .get(&hash)
            .inspect(|recent| record.absorb(recent));
        Ok(record)
    }

    /// Adds a record's expired meters to the answer, and returns its other versions. A coordinator
    /// of 0.6 would take a stub for a reading.
    fn set_expired_aside(&self, hash: ItemHash, record: &Record, to: &mut MeterAnswer) -> Versions {
        let (versions, expired) = record.versions.split_expired(self.horizon);
        to.expired
            .extend((!expired.is_empty()).then_some((hash, expired)));
        versions
    }

    fn shape_rows(&self, meter: Option<&str>) -> Vec<RowBuffer> {
        self.memory
            .iter()
            .map(|excerpt| excerpt.shape_rows(meter))
            .collect()
    }

    fn add_names(
        &self,
        spans: &[TenantSpan],
        runs: &[Arc<Run>],
        work: &Work<'_>,
        to: &mut MeterAnswer,
    ) -> Result<(), Stop> {
        let memory = self.shape_rows(None);
        let (mut shapes, mut count) = (RowMerge::sparse(runs, &memory), 0);
        for span in spans {
            shapes.seek(&[&[Section::Shapes as u8], span.start().as_bytes()].concat())?;
            while let Some(tenant) =
                next_tenant(&shapes)?.filter(|tenant| span.has(tenant.as_str()))
            {
                if count >= METER_NAMES_MAX {
                    to.has_more_names = true;
                    return Ok(());
                } else if !self.erased.hides(&tenant) {
                    let prefix = Section::Shapes.prefix(&[tenant.as_str()]);
                    let row = shapes.within(&prefix);
                    let added = row.and_then(|(rest, _)| add_shape(rest, to));
                    count += added.ok_or_else(|| shapes.bad_row())?;
                }
                work.count(1)?;
                shapes.advance()?;
            }
        }
        Ok(())
    }

    /// The tenants of a page, and the next one if there is any.
    fn tenants(
        &self,
        asked: &MeterPageQuery,
        runs: &[Arc<Run>],
        work: &Work<'_>,
    ) -> Result<Vec<Listed>, Stop> {
        let memory = self.shape_rows(Some(&asked.meter));
        let mut shapes = RowMerge::sparse(runs, &memory);
        let (mut tenants, (tenants_max, _)) = (Vec::new(), asked.limits());
        for span in &asked.tenants {
            let start = asked.start_in(span).as_bytes();
            shapes.seek(&[&[Section::Shapes as u8], start].concat())?;
            while let Some(tenant) =
                next_tenant(&shapes)?.filter(|tenant| span.has(tenant.as_str()))
            {
                work.count(1)?;
                if tenants.len() > tenants_max
                    || self.complete_to.as_ref().is_some_and(|last| tenant > *last)
                {
                    break;
                }
                let lines = count_lines(&mut shapes, &tenant, &asked.meter)?;
                let has_meter = lines > 0 && !self.erased.hides(&tenant);
                let after = asked
                    .after
                    .as_ref()
                    .filter(|cursor| cursor.tenant == tenant);
                if has_meter && after.is_none_or(|end| end.group.is_some()) {
                    let is_small = lines <= SMALL_LINES_MAX && self.question.tenant().is_none();
                    tenants.push(Listed { tenant, is_small });
                }
            }
        }
        Ok(tenants)
    }
}

/// Whether a query asks for one total, or for a few named groups that fit into its page.
fn is_few_totals(asked: &MeterPageQuery) -> bool {
    let values_max = QUICK_LOOKUPS_MAX.min(asked.limits().1);
    let allowed = asked.filter.values().next();
    let is_few = allowed.map_or(asked.by.is_empty(), |values| values.len() <= values_max);
    is_few && asked.after.is_none() && asked.distinct.is_none()
}

/// Counts a tenant's lines of a meter until they exceed [`SMALL_LINES_MAX`], and moves past the
/// tenant's shapes.
fn count_lines(
    shapes: &mut RowMerge<'_>,
    tenant: &TenantName,
    meter: &str,
) -> Result<u64, StoreError> {
    let (mut prefix, mut lines) = (Section::Shapes.prefix(&[tenant.as_str(), meter]), 0);
    shapes.seek(&prefix)?;
    while let Some((_, count)) = shapes.within(&prefix).filter(|_| lines <= SMALL_LINES_MAX) {
        lines += shape_count(count)
            .ok_or_else(|| shapes.bad_row())?
            .unsigned_abs();
        shapes.advance()?;
    }
    prefix.truncate(prefix.len() - meter.len() - 1);
    shapes.seek(&past(prefix)).map(|()| lines)
}

/// The tenant of the current row, if it is a shape row.
fn next_tenant(shapes: &RowMerge<'_>) -> Result<Option<TenantName>, StoreError> {
    let key = shapes.row().filter(|(key, _)| Section::Shapes.has(key));
    let name = |(key, _)| TenantName::new(str::from_utf8(tenant_of(key)).ok()?).ok();
    key.map(|row| name(row).ok_or_else(|| shapes.bad_row()))
        .transpose()
}

/// Adds the meter and dimension names from a shape's key, given without its tenant prefix. Returns
/// how many names were new.
fn add_shape(key: &[u8], to: &mut MeterAnswer) -> Option<usize> {
    let (meter, names) = str::from_utf8(key)
        .ok()?
        .split_once(char::from(SEPARATOR))?;
    let is_new = !to.names.contains_key(meter);
    let known = to.names.entry(meter.to_owned()).or_default();
    let names = names_in(names).filter(|name| known.insert((*name).to_owned()));
    Some(usize::from(is_new) + names.count())
}
