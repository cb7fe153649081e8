//! Pages of tenants with their counts.
//!
//! Invariant: a page is shorter than its limit only at the end of its range, however many tenants
//! in it are erased or have no item left.

use std::sync::Arc;

use crate::disk::engine::shared::Version;
use crate::disk::memtable::view::MemtableView;
use crate::disk::run::counts::TenantsIter;
use crate::{CommittedState, GroupCount, StoreError, StoredCount};
use headcount_model::{ErasedTenants, GroupKind, GroupName, TenantName, TenantRange};

/// The minimum number of groups per read if some may be filtered out. Each read costs a pass over
/// the names in the memtables.
const GROUPS_AT_ONCE_MIN: usize = 1_024;

/// The groups of one commit.
pub(crate) struct ListedCommit {
    version: Arc<Version>,
    views: Vec<MemtableView>,
    erased: Arc<ErasedTenants>,
    has_voids: bool,
    has_readings: bool,
}

impl ListedCommit {
    /// Captures the last commit. The committed state must be locked.
    pub(crate) fn of(committed: &CommittedState, version: Arc<Version>) -> Self {
        Self {
            views: version.memtables().map(MemtableView::of).collect(),
            version,
            erased: Arc::clone(committed.erased()),
            has_voids: committed.voids() > 0,
            has_readings: committed.reading_ids() > 0,
        }
    }

    /// Whether listing a page is too slow for a thread that serves other requests.
    pub(crate) fn is_slow(&self) -> bool {
        !self.version.runs.is_empty() || self.views.iter().any(MemtableView::has_many_tenants)
    }

    /// The tenants of `range` that have items or readings.
    pub(crate) fn list(&self, range: &TenantRange) -> Result<Vec<StoredCount>, StoreError> {
        let mut listed = self.with_items(range)?;
        if self.has_readings {
            let zeros = |tenant| (tenant, 0);
            listed.extend(self.with_readings(range)?.into_iter().map(zeros));
            // The sort is stable, so deduplication keeps a tenant's count, not the 0.
            listed.sort_by(|(one, _), (other, _)| one.cmp(other));
            listed.dedup_by(|(one, _), (other, _)| one == other);
            listed.truncate(range.limit);
        }
        Ok(listed)
    }

    fn with_readings(&self, range: &TenantRange) -> Result<Vec<TenantName>, StoreError> {
        let mut listed = Vec::new();
        let mut rest = range.clone();
        while listed.len() < range.limit {
            let is_before = |name: &str| match GroupKind::try_of(name) {
                Some(GroupKind::ReadingIds) => rest.begins_after(&name[1..]),
                kind => kind < Some(GroupKind::ReadingIds),
            };
            let is_in = |name: &GroupName| {
                name.kind() == GroupKind::ReadingIds
                    && name.tenant().as_str().starts_with(&range.prefix)
            };
            let page = self.groups(is_before, is_in, rest.limit)?;
            let shown = page.iter().filter(|(name, _)| !self.erased.hides(name));
            listed.extend(shown.map(|(name, _)| name.tenant().into()));
            if page.len() < rest.limit {
                break;
            }
            rest.after = page
                .last()
                .map(|(name, _)| name.tenant().as_str().to_owned());
            rest.limit = rest.limit.max(GROUPS_AT_ONCE_MIN);
        }
        Ok(listed)
    }

    fn with_items(&self, range: &TenantRange) -> Result<Vec<StoredCount>, StoreError> {
        let mut listed = Vec::new();
        let mut rest = range.clone();
        while listed.len() < range.limit {
            let is_in = |name: &GroupName| name.as_str().starts_with(&range.prefix);
            let mut page = self.groups(|name| rest.begins_after(name), is_in, rest.limit)?;
            let is_last = page.len() < rest.limit;
            rest.after = page.last().map(|(name, _)| name.as_str().to_owned());
            rest.limit = rest.limit.max(GROUPS_AT_ONCE_MIN);
            page.retain(|(name, _)| !self.erased.hides(name));
            if self.has_voids {
                self.take_off_voids(&mut page)?;
            }
            let page = page.into_iter();
            listed.extend(page.filter_map(|(name, count)| Some((name.into_tenant()?, count))));
            if is_last {
                break;
            }
        }
        listed.truncate(range.limit);
        Ok(listed)
    }

    /// Subtracts voids from the id counts of a sorted page, and drops tenants with no items left.
    fn take_off_voids(&self, page: &mut Vec<GroupCount>) -> Result<(), StoreError> {
        let voids_of = |(name, _): &GroupCount| GroupName::of_voids(name.tenant());
        let (Some(mut from), Some(last)) = (page.first().map(voids_of), page.last().map(voids_of))
        else {
            return Ok(());
        };
        let limit = page.len().max(GROUPS_AT_ONCE_MIN);
        loop {
            let mut voids = self.groups(
                |name| name < from.as_str(),
                |group| *group <= last,
                limit + 1,
            )?;
            let next = voids.drain(limit.min(voids.len())..).next();
            for (name, voids) in voids {
                let tenant = name.tenant().as_str();
                if let Ok(at) = page.binary_search_by(|(listed, _)| listed.as_str().cmp(tenant)) {
                    page[at].1 = page[at].1.saturating_sub(voids);
                }
            }
            match next {
                Some((name, _)) => from = name,
                None => break,
            }
        }
        page.retain(|(_, count)| *count > 0);
        Ok(())
    }

    /// Up to `limit` groups, from the first for which `is_before` is false, while `is_in` holds.
    fn groups(
        &self,
        is_before: impl Fn(&str) -> bool,
        is_in: impl Fn(&GroupName) -> bool,
        limit: usize,
    ) -> Result<Vec<GroupCount>, StoreError> {
        let in_memory = self.views.iter().map(|view| view.list(&is_before, limit));
        let runs = &self.version.runs;
        let mut all = TenantsIter::new(in_memory.collect(), runs, &is_before)?;
        let mut groups = Vec::new();
        while groups.len() < limit
            && let Some(next) = all.next()?
            && is_in(&next.0)
        {
            groups.push(next);
        }
        Ok(groups)
    }
}
