//! Reads the tenants of a meter's page, on several threads if there are many.
//!
//! Invariant: threads claim the tenants in order and finish each one that they claim, so the page
//! has no gap. A tenant gets the room that was left when it was claimed, and the page is cut to its
//! limits at the end.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::edges::CommitView;
use super::query::ColumnQuery;
use super::read_ahead::LaterPage;
use super::scanner::LineScanner;
use super::small_tenants::SmallTenants;
use super::tenant_list::{PageTenant, TenantList};
use super::work::{ReadStop, Work};
use super::{aggregate, distinct, ranking};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::run::Run;
use crate::disk::totals::{Request, TableSnapshot};
use crate::util::threads::on_threads;
use headcount_model::{
    DISTINCT_PAIRS_MAX, Fit, GroupKey, MeterPage, MeterPageQuery, PageEnd, TenantCells, TenantName,
};

/// The most threads of one page. Each may hold a page's worth of groups.
pub(crate) const THREADS_MAX: usize = 2;
/// Fewer tenants are read sooner than a thread starts.
const PARALLEL_TENANTS_MIN: usize = 16;
/// The tenants that are listed ahead to decide on threads.
const TENANTS_AHEAD_MAX: usize = 100;
/// The most distinct values of a page with several tenants. The first tenant may have more, and
/// another thread reads the second meanwhile.
const SHARED_MEMBERS_MAX: usize = DISTINCT_PAIRS_MAX / 3;

/// Held by the one page of the process that has threads. Further pages keep the cores busy anyway.
static PARALLEL: Mutex<()> = Mutex::new(());

/// The running totals of a page's tenants.
pub(super) struct Cached<'r> {
    pub(super) commit: CommitView<'r>,
    pub(super) request: Request<'r>,
    pub(super) snapshots: &'r BTreeMap<TenantName, TableSnapshot>,
}

/// What a page is read from.
pub(super) struct Sources<'r> {
    pub(super) query: &'r ColumnQuery<'r>,
    pub(super) runs: &'r [Arc<Run>],
    pub(super) memory: &'r [Excerpt],
    pub(super) work: &'r Work<'r>,
    pub(super) cached: Option<Cached<'r>>,
    pub(super) later: Option<LaterPage<'r>>,
}

/// A tenant that a thread reads, with the most groups and members that it may have.
struct Claim {
    listed: PageTenant,
    groups_max: usize,
    members_max: usize,
}

/// The page so far.
struct Progress<'l> {
    tenants: TenantList<'l>,
    page: MeterPage,
    /// The tenants that did not fit whole.
    cut: Vec<(TenantName, Fit)>,
    claimed: usize,
    groups: usize,
    members: usize,
    has_stopped: bool,
}

impl Progress<'_> {
    /// The most groups and members of the next tenant; `None` if the page is full.
    fn room(&self, asked: &MeterPageQuery) -> Option<(usize, usize)> {
        let (tenants_max, groups_max) = asked.limits();
        let has_room = self.cut.is_empty() && self.groups < groups_max;
        (has_room && !self.has_stopped && self.claimed < tenants_max).then_some(())?;
        let members_max = match self.claimed {
            0 => asked.members_max(),
            _ => asked
                .members_max()
                .min(SHARED_MEMBERS_MAX)
                .checked_sub(self.members)?,
        };
        // One extra group shows whether the tenant continues on the next page.
        Some((groups_max - self.groups + 1, members_max))
    }

    fn claim(&mut self, asked: &MeterPageQuery) -> Result<Option<Claim>, ReadStop> {
        let Some((groups_max, members_max)) = self.room(asked) else {
            return Ok(None);
        };
        let listed = self.tenants.next()?;
        self.claimed += usize::from(listed.is_some());
        Ok(listed.map(|listed| Claim {
            listed,
            groups_max,
            members_max,
        }))
    }

    fn add(&mut self, tenant: TenantName, (cells, fit): (TenantCells, Fit)) {
        self.groups += cells.groups.len();
        self.members += cells.values.members().len();
        (self.cut).extend((fit < Fit::All).then(|| (tenant.clone(), fit)));
        self.page.tenants.insert(tenant, cells);
    }

    /// Whether threads should read the rest. Small tenants do not justify them: they share their
    /// chunks, which each thread would decode again.
    fn is_worth_threads(&mut self, asked: &MeterPageQuery) -> Result<bool, ReadStop> {
        let is_large = |listed: &&PageTenant| !listed.is_small;
        if self.room(asked).is_none() || self.tenants.peek(1)?.front().filter(is_large).is_none() {
            return Ok(false);
        }
        let ahead = self.tenants.peek(TENANTS_AHEAD_MAX)?;
        Ok(ahead.len() >= PARALLEL_TENANTS_MIN && ahead.iter().filter(is_large).count() > 1)
    }

    fn finish(mut self, asked: &MeterPageQuery) -> Result<MeterPage, ReadStop> {
        let has_more = !self.tenants.peek(1)?.is_empty();
        let last = self.page.tenants.keys().next_back().filter(|_| has_more);
        self.page.end = (last.or(self.tenants.complete_to()).cloned()).map(PageEnd::after);
        self.page.end_to_fit(self.cut, asked.members_max());
        self.page.truncate(asked.limits());
        Ok(self.page)
    }
}

/// One thread's readers. Each is made when the first tenant needs it.
struct Readers<'r> {
    from: &'r Sources<'r>,
    scanner: Option<LineScanner<'r>>,
    small: Option<SmallTenants<'r>>,
}

impl<'r> Readers<'r> {
    fn new(from: &'r Sources<'r>) -> Self {
        let scanner = None;
        let small = None;
        Self {
            from,
            scanner,
            small,
        }
    }

    /// Adds the next tenant to the page. Returns whether there was one that had room.
    fn read_next(&mut self, progress: &Mutex<Progress<'_>>) -> Result<bool, ReadStop> {
        let Some(claim) = progress.lock().claim(self.from.query.asked)? else {
            return Ok(false);
        };
        let found = self.read(&claim)?;
        progress.lock().add(claim.listed.tenant, found);
        Ok(true)
    }

    fn read(&mut self, claim: &Claim) -> Result<(TenantCells, Fit), ReadStop> {
        let from = self.from;
        let PageTenant { tenant, is_small } = &claim.listed;
        let asked = from.query.asked;
        let cached = from.cached.as_ref();
        let after = asked.after.as_ref().filter(|end| end.tenant == *tenant);
        let after = after.and_then(|end| end.group.as_ref());
        let mut found = None;
        if let Some(cached) = cached
            && let Some(snapshot) = cached.snapshots.get(tenant)
        {
            let commit = cached.commit;
            let period = |_| cached.request.period.clone();
            commit.read((tenant, snapshot), period, |_, view| {
                let room = (claim.groups_max, claim.members_max);
                found = Some(view.page(asked, after, room, commit.work)?);
                Ok(())
            })?;
        } else if *is_small {
            let new = || SmallTenants::new(from.query, from.runs, from.memory, from.work);
            let cells =
                (self.small.get_or_insert_with(new)).read(tenant, after, claim.groups_max)?;
            found = cells.map(|cells| (cells, Fit::All));
        }
        if let Some(found) = found {
            return Ok(found);
        }
        let scanned = self.scan(claim, after);
        // A scan that outlasts its caller counts too, or it would never lead to a table.
        let counts = matches!(scanned, Ok((_, Fit::All)) | Err(ReadStop::GaveUp)) && !is_small;
        // A paging's later pages are no scans, and a seeding would drop what they have read ahead.
        let is_later = from.later.is_some() && after.is_some();
        if let Some(cached) = cached.filter(|_| counts && !is_later) {
            cached.commit.cache.note_scan(tenant, &cached.request);
        }
        scanned
    }

    fn scan(
        &mut self,
        claim: &Claim,
        after: Option<&GroupKey>,
    ) -> Result<(TenantCells, Fit), ReadStop> {
        let from = self.from;
        let tenant = &claim.listed.tenant;
        let groups_max = claim.groups_max;
        let new = || LineScanner::new(from.query, from.runs, from.memory, from.work);
        let scanner = self.scanner.get_or_insert_with(new);
        scanner.expects_few = claim.listed.is_small;
        let mut cells = match from.later.as_ref().filter(|_| after.is_some()) {
            Some(later) => later.read(groups_max)?,
            None => aggregate::read(scanner, tenant, after.cloned(), groups_max)?,
        };
        ranking::keep_winners(scanner, tenant, &mut cells, groups_max)?;
        let fit = distinct::collect(scanner, tenant, &mut cells, claim.members_max)?;
        Ok((cells, fit))
    }
}

/// Reads as many of `tenants` as fit.
pub(super) fn read(
    from: &Sources<'_>,
    tenants: TenantList<'_>,
    threads: usize,
) -> Result<MeterPage, ReadStop> {
    let progress = Mutex::new(Progress {
        tenants,
        page: MeterPage::default(),
        cut: Vec::new(),
        claimed: 0,
        groups: 0,
        members: 0,
        has_stopped: false,
    });
    let asked = from.query.asked;
    let mut own = Readers::new(from);
    loop {
        let wants_threads = threads > 0 && progress.lock().is_worth_threads(asked)?;
        if wants_threads && let Some(_parallel) = PARALLEL.try_lock() {
            drop(own);
            on_threads(threads, || read_rest(from, &progress))?;
            break;
        } else if !own.read_next(&progress)? {
            break;
        }
    }
    progress.into_inner().finish(asked)
}

fn read_rest(from: &Sources<'_>, progress: &Mutex<Progress<'_>>) -> Result<(), ReadStop> {
    let mut readers = Readers::new(from);
    let stop = |_: &ReadStop| progress.lock().has_stopped = true;
    while readers.read_next(progress).inspect_err(stop)? {}
    Ok(())
}
