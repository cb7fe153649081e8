//! A page of meter results, and how the pages of several partitions are merged.
//!
//! Invariant: a page records where it ends, and is complete up to there. A merged page ends at the
//! earliest end of its inputs, or earlier to stay within its limits.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::distinct::{DISTINCT_BATCH_MAX, DISTINCT_PAIRS_MAX, DistinctMember, ValueSet};
use super::group_cells::{GroupCells, split_group_key};
use super::meters::{Aggregate, BucketAggregate, GroupKey, MeterPageQuery, PageEnd};
use crate::{Decimal, TenantName};

/// The buckets of a tenant, and some of its groups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantCells {
    /// The buckets over all the tenant's readings that pass the filter, including groups that are
    /// not on this page.
    pub buckets: Vec<BucketAggregate>,
    /// The groups that have a reading in the period, ascending.
    pub groups: GroupCells,
    /// For a distinct count, the values. The cells are then valid only after
    /// [`MeterPage::count_values`].
    #[serde(default, skip_serializing_if = "ValueSet::is_empty")]
    pub values: ValueSet,
}

/// How much of a tenant fits into a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    /// The tenant's distinct values exceed the limit even without groups.
    Nothing,
    /// The tenant's last groups were dropped.
    FirstGroups,
    /// Nothing was dropped.
    All,
}

impl TenantCells {
    /// Adds values, and drops the last groups as needed to stay within `members_max`.
    pub fn add_values(&mut self, members: &[DistinctMember], members_max: usize) -> Fit {
        self.add_regrouped(members, Some, members_max)
    }

    fn add_regrouped(
        &mut self,
        members: &[DistinctMember],
        new_index: impl Fn(usize) -> Option<usize>,
        members_max: usize,
    ) -> Fit {
        let mut fit = Fit::All;
        for batch in members.chunks(DISTINCT_BATCH_MAX) {
            let groups = self.groups.len();
            let kept_index = |group| new_index(group).filter(|index| *index < groups);
            self.values
                .extend(batch.iter().map(|member| member.regrouped(kept_index)));
            let Some(kept) = self.values.groups_within(groups, members_max) else {
                return Fit::Nothing;
            };
            if kept < groups {
                self.keep_groups(kept);
                fit = Fit::FirstGroups;
            }
        }
        fit
    }

    /// The key of the last of the first `groups` groups, which must exist.
    fn key_of_last(&self, groups: usize) -> Option<GroupKey> {
        Some(split_group_key(self.groups.key(groups.checked_sub(1)?)))
    }

    fn keep_groups(&mut self, kept: usize) {
        if kept < self.groups.len() {
            self.groups.truncate(kept);
            self.values.regroup(|group| (group < kept).then_some(group));
        }
    }

    /// Merges in the same tenant's cells from another partition, or of other times.
    pub fn add(&mut self, other: Self, aggregate: Aggregate) -> Fit {
        aggregate.add_to(&mut self.buckets, &other.buckets);
        let sides = [std::mem::take(&mut self.groups), other.groups];
        let mut new_indexes = [Vec::new(), Vec::new()];
        loop {
            // Each side's next group is the first that has no new index.
            let next = [0, 1].map(|side| (side, new_indexes[side].len()));
            let left = next
                .into_iter()
                .filter(|&(side, at)| at < sides[side].len());
            let Some((side, at)) = left.min_by_key(|&(side, at)| sides[side].key(at)) else {
                break;
            };
            let key = sides[side].key(at);
            let cells = sides[side].cells(at);
            match self.groups.len().checked_sub(1) {
                Some(last) if self.groups.key(last) == key => {
                    aggregate.add_to(self.groups.cells_mut(last), cells);
                }
                _ => self.groups.push(key, cells.iter().copied()),
            }
            new_indexes[side].push(self.groups.len() - 1);
        }
        let [own, others] =
            new_indexes.map(|indexes| move |group: usize| indexes.get(group).copied());
        self.values.regroup(own);
        self.add_regrouped(other.values.members(), others, DISTINCT_PAIRS_MAX)
    }
}

/// The answer to [`MeterPageQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeterPage {
    /// The tenants.
    pub tenants: BTreeMap<TenantName, TenantCells>,
    /// Where the page ends; `None` on the last page.
    pub end: Option<PageEnd>,
    /// The first tenant, if it has too many distinct values. The page then has no tenants and no
    /// end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub too_large: Option<TenantName>,
}

impl MeterPage {
    /// Merges in another partition's answer to the same query.
    pub fn add(&mut self, other: Self, asked: &MeterPageQuery) {
        let too_large = self.too_large.take().into_iter().chain(other.too_large);
        let mut fits = Vec::from_iter(too_large.map(|tenant| (tenant, Fit::Nothing)));
        for (tenant, cells) in other.tenants {
            match self.tenants.get_mut(&tenant) {
                Some(sums) => fits.push((tenant, sums.add(cells, asked.aggregate))),
                None => _ = self.tenants.insert(tenant, cells),
            }
        }
        let ends = self.end.take().into_iter().chain(other.end);
        ends.for_each(|end| self.end_at(end));
        self.end_to_fit(fits, DISTINCT_PAIRS_MAX);
        self.truncate(asked.limits());
    }

    /// Ends the page at the first tenant that did not fit completely, or that takes the page's
    /// distinct values beyond `members_max`.
    pub fn end_to_fit(&mut self, mut fits: Vec<(TenantName, Fit)>, members_max: usize) {
        let mut members = 0;
        let excess = self.tenants.iter().find(|(_, cells)| {
            members += cells.values.members().len();
            members > members_max
        });
        fits.extend(excess.map(|(tenant, _)| (tenant.clone(), Fit::Nothing)));
        let is_on_page =
            |tenant: &TenantName| self.end.as_ref().is_none_or(|end| *tenant <= end.tenant);
        match fits
            .into_iter()
            .filter(|(tenant, fit)| *fit < Fit::All && is_on_page(tenant))
            .min()
        {
            Some((tenant, Fit::Nothing)) => {
                self.tenants.retain(|kept, _| *kept < tenant);
                self.end = self.tenants.keys().next_back().cloned().map(PageEnd::after);
                self.too_large = self.end.is_none().then_some(tenant);
            }
            Some((tenant, _)) => {
                let last = |cells: &TenantCells| cells.key_of_last(cells.groups.len());
                let group = self.tenants.get(&tenant).and_then(last);
                self.end_at(PageEnd { tenant, group });
            }
            None => {}
        }
    }

    /// Replaces the value sets of a distinct count by counts. Call after merging all partitions.
    pub fn count_values(&mut self) {
        for TenantCells {
            buckets,
            groups,
            values,
        } in self.tenants.values_mut()
        {
            let counts = std::mem::take(values).counts(buckets.len(), groups.len());
            let cell = |count: i64| (count > 0).then(|| (0, count.into()));
            let mut rows = counts.into_iter().map(|row| row.into_iter().map(cell));
            for ((key, _), cells) in std::mem::take(groups).iter().zip(&mut rows) {
                groups.push(key, cells);
            }
            *buckets = rows.flatten().collect();
        }
    }

    /// Ends the page at the limit of tenants or of groups, whichever is reached first.
    pub fn truncate(&mut self, (tenants_max, mut groups_left): (usize, usize)) {
        let mut each = self.tenants.iter().zip(1..);
        let end = each.find_map(|((tenant, cells), number)| {
            let is_cut = cells.groups.len() > groups_left;
            let group = is_cut
                .then(|| cells.key_of_last(groups_left.max(1)))
                .flatten();
            groups_left = groups_left.saturating_sub(cells.groups.len());
            let is_full =
                (number >= tenants_max || groups_left == 0) && number < self.tenants.len();
            (group.is_some() || is_full).then(|| PageEnd {
                tenant: tenant.clone(),
                group,
            })
        });
        end.into_iter().for_each(|end| self.end_at(end));
    }

    /// Drops the tenants whose total is below `least`, and makes the next page skip their remaining
    /// groups. Keeps a tenant that continues from the previous page.
    pub fn keep_reached(&mut self, least: Decimal, asked: &MeterPageQuery) {
        let begun = asked.after.as_ref().map(|end| &end.tenant);
        self.tenants.retain(|tenant, cells| {
            begun == Some(tenant) || asked.aggregate.value(&cells.buckets) >= Some(least)
        });
        if let Some(end) = self
            .end
            .as_mut()
            .filter(|end| !self.tenants.contains_key(&end.tenant))
        {
            end.group = None;
        }
    }

    /// Ends the page at `end`, unless it already ends earlier.
    fn end_at(&mut self, end: PageEnd) {
        if self
            .end
            .as_ref()
            .is_some_and(|own| own.position() < end.position())
        {
            return;
        }
        self.tenants.retain(|tenant, _| *tenant <= end.tenant);
        if let (Some(cells), Some(last)) = (self.tenants.get_mut(&end.tenant), &end.group) {
            let last = last.join("\0");
            let found = cells.groups.binary_search_by(|key| key.cmp(&last));
            cells.keep_groups(found.map_or_else(|next| next, |at| at + 1));
        }
        self.end = Some(end);
    }
}
