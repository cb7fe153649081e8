//! Answers queries about readings, as of one commit.
//!
//! Invariant: an answer shows nothing of an erased tenant or of a later commit, and no expired
//! amount. Shapes (signed line counts per meter and dimension names) are merged before use, so a
//! meter whose readings are all cancelled does not appear.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::by_id::IdLookUps;
use super::edges::{CommitView, edges};
use super::list::ListSources;
use super::lookup::may_have;
use super::page::{Cached, Sources};
use super::query::ColumnQuery;
use super::read_ahead::LaterPage;
use super::scanner::intersection;
use super::tenant_list::{TenantList, next_tenant};
use super::work::{GivesUp, ReadStop, Work};
use super::{estimates, list, page};
use crate::disk::chunk::stored_record::StoredRecord;
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::memtable::meters::Meters;
use crate::disk::run::Run;
use crate::disk::run::row_merge::{RowBuffer, RowMerge};
use crate::disk::run::section::SEPARATOR;
use crate::disk::run::section::Section;
use crate::disk::totals::cache::TotalsCache;
use crate::disk::totals::pagings::Paging;
use crate::disk::totals::wide_lists::WideList;
use crate::disk::totals::{Request, Seeding, SeedingPermit, TableSnapshot};
use crate::{CommittedState, StoreError};
use headcount_model::{
    Decimal, ErasedTenants, Horizon, ItemHash, METER_NAMES_MAX, MeterAnswer, MeterPage,
    MeterPageQuery, MeterQuestion, Scope, TenantName, TenantSpan, names_in,
};

/// Collecting this many groups by a scan costs about as much as seeding their table.
const LARGE_PAGE_GROUPS: usize = 5_000;
/// The most ids, and the most rows, of a [quick](Begun::finish_quickly) answer.
const QUICK_IDS_MAX: usize = 128;
const QUICK_ROWS_MAX: u64 = 2_048;

/// A query in progress, with the data that it has taken from the memtables.
pub(crate) struct Begun {
    question: MeterQuestion,
    erased: Arc<ErasedTenants>,
    horizon: Horizon,
    memory: Vec<Excerpt>,
    /// The last tenant up to which all excerpts are complete; `None` if none was truncated.
    complete_to: Option<TenantName>,
    /// The memtables' part of the requested ids' records, by the tenant's place in the question.
    records: BTreeMap<(usize, ItemHash), StoredRecord>,
    ids: u64,
    /// Whether the store has ever had a reservation.
    has_provisional: bool,
    /// The threads that read a page; 0 for the calling thread.
    pub(crate) threads: usize,
    cache: Option<Arc<TotalsCache>>,
    /// The running totals for the scopes of one tenant, or for the tenants of a page.
    scope_snapshots: Vec<TableSnapshot>,
    page_snapshots: BTreeMap<TenantName, TableSnapshot>,
    paging: Option<Arc<Paging>>,
    wide_list: Option<Arc<WideList>>,
}

impl Begun {
    pub(crate) fn new(question: MeterQuestion, committed: &CommittedState) -> Self {
        Self {
            question,
            erased: Arc::clone(committed.erased()),
            horizon: committed.horizon(),
            memory: Vec::new(),
            complete_to: None,
            records: BTreeMap::new(),
            ids: committed.reading_ids(),
            has_provisional: committed.has_provisional(),
            threads: 0,
            cache: None,
            scope_snapshots: Vec::new(),
            page_snapshots: BTreeMap::new(),
            paging: None,
            wide_list: None,
        }
    }

    /// The answer if there is nothing to read.
    pub(crate) fn blank(&self) -> MeterAnswer {
        let zero =
            |scope: &Arc<Scope>| (scope.bounds_ms[0] >= self.horizon.ms()).then_some(Decimal::ZERO);
        MeterAnswer {
            totals: self.scopes().iter().map(zero).collect(),
            ids: self.ids,
            horizon: self.horizon,
            ..MeterAnswer::default()
        }
    }

    fn reads_nothing(&self) -> bool {
        self.question.begins_before(self.horizon)
            || matches!(self.question, MeterQuestion::Reserving(..)) && !self.has_provisional
            || (self.question.tenant()).is_some_and(|tenant| self.erased.hides(tenant))
    }

    /// Whether it may need so much memory that it must run as a long scan.
    pub(crate) fn is_large(&self) -> bool {
        self.question.is_large()
    }

    fn scopes(&self) -> &[Arc<Scope>] {
        match &self.question {
            MeterQuestion::Totals(asked) => &asked.scopes,
            _ => &[],
        }
    }

    fn period_of(&self, scope: usize) -> Range<u64> {
        Request::of_scope(&self.scopes()[scope]).period
    }

    /// The times that the totals must scan.
    fn scope_edges(&self) -> impl Iterator<Item = Range<u64>> {
        let of = |snapshot: &TableSnapshot| {
            edges(
                snapshot,
                snapshot.requests.iter().map(|at| self.period_of(*at)),
            )
        };
        (self.scope_snapshots.iter().flat_map(of)).filter(|times| !times.is_empty())
    }

    pub(crate) fn has_edges(&self) -> bool {
        self.scope_edges().next().is_some()
    }

    /// Takes snapshots of the running totals that serve the query. Call this before
    /// [`Self::add`], while the committed state is locked.
    pub(crate) fn snapshot_totals(&mut self, cache: &Arc<TotalsCache>) {
        let tenant = self.question.tenant();
        if self.reads_nothing() {
            return;
        } else if let MeterQuestion::Totals(asked) = &self.question {
            let requests = asked.scopes.iter().map(|scope| Request::of_scope(scope));
            let mut requests: Vec<_> = requests.enumerate().collect();
            requests
                .retain(|(_, it)| !it.period.is_empty() && it.period.start >= self.horizon.ms());
            // A table moves to its first request, so that an earlier period gets its own table.
            // A distinct count creates the table that also has its occurrences.
            requests
                .sort_by_key(|(_, it)| Reverse((it.period.start, it.period.end, it.is_distinct)));
            self.scope_snapshots =
                cache.snapshots(&asked.tenant, self.horizon, requests, Seeding::AtOnce);
        } else if let Some(asked) = self.question.page()
            && let Some(request) = Request::of_page(asked)
        {
            let is_plain = asked.distinct.is_none() && asked.filter.is_empty();
            if is_plain && asked.by.is_empty() && tenant.is_none() {
                // A page of tenants would fill the cache with totals that summaries give cheaply.
                return;
            }
            let (_, groups_max) = asked.limits();
            let seeding = if is_plain && (asked.by.is_empty() || groups_max >= LARGE_PAGE_GROUPS) {
                Seeding::AtOnce
            } else {
                Seeding::AfterScan
            };
            let tenants =
                tenant.map_or_else(|| cache.tenants(asked, &request), |one| vec![one.clone()]);
            for tenant in tenants.into_iter().filter(|name| !self.erased.hides(name)) {
                let requests = [(0, request.clone())];
                let mut snapshots = cache.snapshots(&tenant, self.horizon, requests, seeding);
                if let Some(snapshot) = snapshots.pop() {
                    self.page_snapshots.insert(tenant, snapshot);
                }
            }
        }
        let has_table = |tenant: &_| self.page_snapshots.contains_key(tenant);
        self.paging = (self.question.page()).and_then(|it| cache.pagings.resume(it, has_table));
        self.wide_list = (self.question.list()).and_then(|it| cache.pagings.wide_lists.resume(it));
        self.cache = Some(Arc::clone(cache));
    }

    fn commit_view<'r>(
        &'r self,
        runs: &'r [Arc<Run>],
        work: &'r Work<'r>,
        permit: Option<&'r SeedingPermit<'r>>,
    ) -> Option<CommitView<'r>> {
        Some(CommitView {
            cache: self.cache.as_ref()?,
            runs,
            memory: &self.memory,
            work,
            permit,
        })
    }

    /// Takes the data that the query needs from a memtable.
    pub(crate) fn add(&mut self, meters: &Meters) {
        let has_edges = self.has_edges();
        let mut add_record = |(place, tenant), hash: &ItemHash| {
            let mut record = self.records.remove(&(place, *hash)).unwrap_or_default();
            meters.add_record(tenant, *hash, &mut record);
            if !record.is_empty() {
                self.records.insert((place, *hash), record);
            }
        };
        match &self.question {
            MeterQuestion::Page(asked) | MeterQuestion::PageBetween(asked) => {
                let (excerpt, last) = meters.excerpt_for(asked, &self.erased);
                self.complete_to = self.complete_to.take().into_iter().chain(last).min();
                self.memory.push(excerpt);
            }
            MeterQuestion::Totals(asked) => {
                (asked.ids.iter()).for_each(|hash| add_record((0, &asked.tenant), hash));
                (self.memory).extend(has_edges.then(|| meters.excerpt_of(&asked.tenant)));
            }
            MeterQuestion::Names(tenant) => self.memory.push(meters.excerpt_of(tenant)),
            MeterQuestion::NamesIn(spans) => self.memory.push(meters.excerpt_in(spans)),
            MeterQuestion::Reserving(span, _) if self.has_provisional => {
                self.memory.push(meters.marked_in(span));
            }
            MeterQuestion::Reserving(..) | MeterQuestion::Flushed(_) => {}
            MeterQuestion::List(asked) => self.memory.push(meters.excerpt_of(&asked.tenant)),
            MeterQuestion::Lists(asked) => {
                (self.memory).push(meters.excerpt_of_lists(asked, &self.erased));
            }
            MeterQuestion::Versions(tenant, hash) => add_record((0, tenant), hash),
            MeterQuestion::ById(tenant, ids) => {
                ids.iter().for_each(|id| add_record((0, tenant), id));
            }
            MeterQuestion::ByIds(all) => {
                for (place, (tenant, ids)) in all.iter().enumerate() {
                    ids.iter().for_each(|id| add_record((place, tenant), id));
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
        let work = Work::new(&|rows| rows > QUICK_ROWS_MAX);
        if matches!(self.question, MeterQuestion::Flushed(_)) {
            return self.read(runs, &work, None).ok();
        }
        let tenant = self.question.tenant()?;
        let ids = match &self.question {
            MeterQuestion::ById(_, ids) => ids,
            MeterQuestion::Totals(asked) => &asked.ids,
            _ => return self.quick_page(tenant, runs, &work),
        };
        let is_quick = ids.len() <= QUICK_IDS_MAX
            && !self.records.values().any(StoredRecord::is_wide)
            && self.scope_edges().all(|times| is_in_memory(&times, runs))
            && !ids.iter().any(|hash| may_have(runs, tenant, *hash));
        is_quick.then(|| self.read(&[], &work, None).ok())?
    }

    /// A page with one total, or with the groups that its filter names.
    fn quick_page(
        &self,
        tenant: &TenantName,
        runs: &[Arc<Run>],
        work: &Work<'_>,
    ) -> Option<MeterAnswer> {
        let asked = self.question.page()?;
        let snapshot = self.page_snapshots.get(tenant)?;
        let period = Request::of_page(asked)?.period;
        let mut found = self.blank();
        let edges = edges(snapshot, std::iter::once(period.clone()));
        let is_quick = (asked.by.is_empty() || !asked.filter.is_empty())
            && asked.after.is_none()
            && asked.distinct.is_none()
            && edges.iter().all(|times| is_in_memory(times, runs));
        let commit = self.commit_view(&[], work, None).filter(|_| is_quick)?;
        let period_of = |_| period.clone();
        let read = commit.read((tenant, snapshot), period_of, |_, view| {
            // Otherwise only the shapes on disk tell whether the tenant has the meter.
            if view.all().count > 0 {
                let (cells, _) = view.page(asked, None, (asked.limits().1 + 1, 0), work)?;
                found.page.tenants.insert(tenant.clone(), cells);
            }
            Ok(())
        });
        found.page.truncate(asked.limits());
        (read.is_ok() && !found.page.tenants.is_empty()).then_some(found)
    }

    /// Whether the read seeds or moves a table of its only tenant.
    fn fills_a_table(&self) -> bool {
        let mut snapshots = (self.scope_snapshots.iter()).chain(self.page_snapshots.values());
        self.question.tenant().is_some() && snapshots.any(|snapshot| snapshot.target.is_some())
    }

    /// Reads the runs and completes the answer; `None` if the read gave up. Can be retried.
    ///
    /// A read that fills a table does not give up if it gets the permit. Otherwise a table whose
    /// scan takes longer than callers wait would never exist.
    pub(crate) fn finish(
        &self,
        runs: &[Arc<Run>],
        gives_up: GivesUp<'_>,
    ) -> Result<Option<MeterAnswer>, StoreError> {
        let permit = self.cache.as_ref().map(|cache| cache.permit());
        let must_finish = || {
            self.fills_a_table()
                && permit
                    .as_ref()
                    .is_some_and(SeedingPermit::may_outlast_caller)
        };
        let gives_up = |rows| gives_up(rows) && !must_finish();
        let mut work = Work::new(&gives_up);
        if self.question.page().is_some() && self.question.tenant().is_some() {
            work.threads = self.threads;
        }
        let found = self.read(runs, &work, permit.as_ref());
        self.cache.iter().for_each(|cache| cache.reclaim());
        match found {
            Ok(found) => Ok(Some(found)),
            Err(ReadStop::GaveUp | ReadStop::Overflow) => Ok(None),
            Err(ReadStop::Failed(error)) => Err(error),
        }
    }

    fn read(
        &self,
        runs: &[Arc<Run>],
        work: &Work<'_>,
        permit: Option<&SeedingPermit<'_>>,
    ) -> Result<MeterAnswer, ReadStop> {
        let mut found = self.blank();
        if self.reads_nothing() {
            return Ok(found);
        }
        let commit = self.commit_view(runs, work, permit);
        let look_ups = || IdLookUps::new(runs, &self.records, self.horizon);
        let lists = ListSources {
            runs,
            memory: &self.memory,
            work,
            wide_lists: self.cache.as_ref().map(|cache| &cache.pagings.wide_lists),
            wide_list: self.wide_list.as_deref(),
        };
        match &self.question {
            MeterQuestion::Page(asked) | MeterQuestion::PageBetween(asked) => {
                found.page = self.page(asked, runs, work, commit)?;
            }
            MeterQuestion::Names(tenant) => {
                self.add_names(&[TenantSpan::One(tenant.clone())], runs, work, &mut found)?;
            }
            MeterQuestion::NamesIn(spans) => self.add_names(spans, runs, work, &mut found)?,
            MeterQuestion::Versions(tenant, hash) => {
                look_ups().add_whole(tenant, *hash, &mut found)?;
            }
            MeterQuestion::ById(tenant, ids) => look_ups().add((0, tenant), ids, &mut found)?,
            MeterQuestion::ByIds(all) => found.of_tenants = look_ups().each(all, &self.erased)?,
            MeterQuestion::Totals(asked) => {
                for (at, total) in found.totals.iter_mut().enumerate() {
                    total.take_if(|_| !self.period_of(at).is_empty());
                }
                let period_of = |at| self.period_of(at);
                for (snapshot, commit) in self.scope_snapshots.iter().zip(commit.iter().cycle()) {
                    commit.read((&asked.tenant, snapshot), period_of, |at, view| {
                        found.totals[at] = Some(view.total(&asked.scopes[at], work)?);
                        Ok(())
                    })?;
                }
                look_ups().add((0, &asked.tenant), &asked.ids, &mut found)?;
            }
            MeterQuestion::Reserving(span, after) => {
                let memory = self.shape_rows(None);
                let shapes = RowMerge::sparse(runs, &memory);
                let tenants = (span, after.as_ref());
                found.reserving =
                    estimates::reserving_tenants(shapes, tenants, &self.erased, work)?;
            }
            MeterQuestion::Lists(asked) => found.lists = list::pages(asked, &self.erased, lists)?,
            MeterQuestion::Flushed(ids) => {
                let flushed = ids.iter().filter(|(of, hash)| may_have(runs, of, *hash));
                found.flushed = flushed.count();
            }
            MeterQuestion::List(asked) => found.list = list::page(asked, lists)?,
        }
        Ok(found)
    }

    fn page(
        &self,
        asked: &MeterPageQuery,
        runs: &[Arc<Run>],
        work: &Work<'_>,
        commit: Option<CommitView<'_>>,
    ) -> Result<MeterPage, ReadStop> {
        let memory = self.shape_rows(Some(&asked.meter));
        let last = self.complete_to.as_ref();
        let shapes = RowMerge::sparse(runs, &memory);
        let tenants = TenantList::new(asked, shapes, &self.erased, last, work);
        let later = commit.zip(self.paging.as_deref());
        let later = later.and_then(|(commit, paging)| LaterPage::new(commit, paging, asked));
        let cached = commit.zip(Request::of_page(asked));
        let cached = cached.map(|(commit, request)| Cached {
            commit,
            request,
            snapshots: &self.page_snapshots,
        });
        let from = Sources {
            query: &ColumnQuery::new(asked),
            runs,
            memory: &self.memory,
            work,
            cached,
            later,
        };
        page::read(&from, tenants, self.threads)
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
    ) -> Result<(), ReadStop> {
        let memory = self.shape_rows(None);
        let mut shapes = RowMerge::sparse(runs, &memory);
        let mut count = 0;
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
}

/// Whether no run has lines within `times`.
fn is_in_memory(times: &Range<u64>, runs: &[Arc<Run>]) -> bool {
    let mut dated = runs.iter().filter(|run| run.may_have_lines(times));
    dated.all(|run| intersection(times, &run.rows.times_ms()).is_empty())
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
