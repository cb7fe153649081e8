//! Reads the tenants of a meter's page, on several threads if there are many.
//!
//! Invariant: threads claim the tenants in order and finish each one that they claim, so the page
//! has no gap. A tenant gets the room that was left when it was claimed, and the page is cut to its
//! limits at the end.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::edges::CommitView;
use super::scanner::Scanner;
use super::work::Stop;
use super::{aggregate, distinct};
use crate::disk::totals::{Request, TableSnapshot};
use crate::util::threads::on_threads;
use headcount_model::{DISTINCT_PAIRS_MAX, Fit, MeterPage, MeterPageQuery, PageEnd, TenantName};

/// The most threads of one page. Each may hold a page's worth of groups.
pub(crate) const THREADS_MAX: usize = 2;
/// Fewer tenants are read sooner than a thread starts.
const PARALLEL_TENANTS_MIN: usize = 16;
/// The most distinct values of a page with several tenants. The first tenant may have more, and
/// another thread reads the second meanwhile.
const SHARED_MEMBERS_MAX: usize = DISTINCT_PAIRS_MAX / 3;

/// Held by the one page of the process that has threads. Further pages keep the cores busy anyway.
static PARALLEL: Mutex<()> = Mutex::new(());

/// A tenant of a page.
pub(super) struct Listed {
    pub(super) tenant: TenantName,
    /// Whether the tenant has so few lines of the meter that a running total and summaries
    /// would cost more than the scan.
    pub(super) is_small: bool,
}

/// The running totals of a page's tenants.
pub(super) struct Cached<'r> {
    pub(super) commit: CommitView<'r>,
    pub(super) request: Request<'r>,
    pub(super) snapshots: &'r BTreeMap<TenantName, TableSnapshot>,
}

/// The page so far.
#[derive(Default)]
struct Progress {
    page: MeterPage,
    /// The tenants that did not fit whole.
    cut: Vec<(TenantName, Fit)>,
    claimed: usize,
    groups: usize,
    members: usize,
    has_stopped: bool,
}

impl Progress {
    /// The next tenant's index, and the most groups and members that it may have.
    fn claim(&mut self, asked: &MeterPageQuery, tenants: usize) -> Option<(usize, usize, usize)> {
        let (tenants_max, groups_max) = asked.limits();
        let has_room = self.cut.is_empty() && self.groups < groups_max;
        (has_room && !self.has_stopped && self.claimed < tenants.min(tenants_max)).then_some(())?;
        let members_max = match self.claimed {
            0 => asked.members_max(),
            _ => asked
                .members_max()
                .min(SHARED_MEMBERS_MAX)
                .checked_sub(self.members)?,
        };
        self.claimed += 1;
        // One extra group shows whether the tenant continues on the next page.
        Some((self.claimed - 1, groups_max - self.groups + 1, members_max))
    }
}

fn read_claimed(
    scanner: &mut Scanner<'_>,
    cached: Option<&Cached<'_>>,
    tenants: &[Listed],
    progress: &Mutex<Progress>,
) -> Result<(), Stop> {
    let asked = scanner.query.asked;
    let claim = || progress.lock().claim(asked, tenants.len());
    while let Some((index, groups_max, members_max)) = claim() {
        let Listed { tenant, is_small } = &tenants[index];
        let after = asked.after.as_ref().filter(|end| end.tenant == *tenant);
        let after = after.and_then(|end| end.group.clone());
        scanner.expects_few = *is_small;
        let mut found = None;
        if let Some(cached) = cached
            && let Some(snapshot) = cached.snapshots.get(tenant)
        {
            let (commit, period) = (cached.commit, |_| cached.request.period.clone());
            commit.read((tenant, snapshot), period, |_, view| {
                let room = (groups_max, members_max);
                found = Some(view.page(asked, after.as_ref(), room, commit.work)?);
                Ok(())
            })?;
        }
        let (cells, fit) = if let Some(found) = found {
            found
        } else {
            let scanned =
                aggregate::read(scanner, tenant, after, groups_max).and_then(|mut cells| {
                    let fit = distinct::collect(scanner, tenant, &mut cells, members_max)?;
                    Ok((cells, fit))
                });
            // A scan that outlasts its caller counts too, or it would never lead to a table.
            let counts = matches!(scanned, Ok((_, Fit::All)) | Err(Stop::GaveUp)) && !is_small;
            if let Some(cached) = cached.filter(|_| counts) {
                cached.commit.cache.note_scan(tenant, &cached.request);
            }
            scanned?
        };
        let mut progress = progress.lock();
        progress.groups += cells.groups.len();
        progress.members += cells.values.members().len();
        progress
            .cut
            .extend((fit < Fit::All).then(|| (tenant.clone(), fit)));
        progress.page.tenants.insert(tenant.clone(), cells);
    }
    Ok(())
}

/// Reads as many of `tenants` as fit. `end` is where the page ends if all of them do.
pub(super) fn read<'r>(
    asked: &MeterPageQuery,
    (tenants, end): (&[Listed], Option<PageEnd>),
    threads: usize,
    cached: Option<&Cached<'_>>,
    scanner: impl Fn() -> Scanner<'r> + Sync,
) -> Result<MeterPage, Stop> {
    let progress = Mutex::new(Progress::default());
    // Small tenants share their blocks, which each thread would read again.
    let large = tenants.iter().filter(|listed| !listed.is_small).count();
    let parallel = (tenants.len() >= PARALLEL_TENANTS_MIN && large > 1)
        .then(|| PARALLEL.try_lock())
        .flatten();
    on_threads(parallel.as_ref().map_or(0, |_| threads), || {
        let read = read_claimed(&mut scanner(), cached, tenants, &progress);
        read.inspect_err(|_| progress.lock().has_stopped = true)
    })?;
    let Progress {
        mut page,
        cut,
        claimed,
        ..
    } = progress.into_inner();
    let last = tenants[..claimed]
        .last()
        .filter(|_| claimed < tenants.len());
    page.end = last.map(|last| PageEnd::after(last.tenant.clone())).or(end);
    page.end_to_fit(cut, asked.members_max());
    page.truncate(asked.limits());
    Ok(page)
}
