//! Scans a memtable's sightings (event keys) and voids (tombstones), which are in arrival order.
//!
//! Invariant: a pass over the keys serves all groups at once.

use std::ops::Range;

use super::slice::Slice;
use crate::disk::memtable::view::MemtableView;
use crate::disk::run::block::number;
use crate::usage::UsageOf;
use headcount_model::{GroupKind, GroupName, ItemHash, UsageKind, split_sightings};

/// Where a group's sightings are counted: the tenant's index in the query, and the number of bucket
/// boundaries that their time has [passed](headcount_model::Period::passed).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SightingSlot {
    pub(super) tenant: u16,
    pub(super) passed: u16,
}

/// The `passed` value of voids, which sorts them last within their tenant. For cohorts, a sighting
/// before the period is treated as a void.
pub(super) const VOIDED: u16 = u16::MAX;

/// The cell of groups that are not asked for.
const NOWHERE: SightingSlot = SightingSlot {
    tenant: u16::MAX,
    passed: 0,
};

/// A memtable at one commit, with the cell of each of its groups.
pub(super) struct InMemory {
    pub(super) view: MemtableView,
    /// Empty if no group is asked for.
    cells: Vec<SightingSlot>,
}

impl InMemory {
    pub(super) fn new(view: MemtableView, asked: &UsageOf) -> Self {
        let read = asked.period.quarters();
        let names = Vec::from_iter(
            asked
                .tenants
                .iter()
                .map(|tenant| tenant.as_str().as_bytes()),
        );
        let place = |tenant: &[u8]| {
            // For a page of tenants, this range check skips the search for nearly all names.
            (*names.first()?..=*names.last()?)
                .contains(&tenant)
                .then_some(())?;
            u16::try_from(names.binary_search(&tenant).ok()?).ok()
        };
        let cell = |name: &GroupName| {
            if name.kind() == GroupKind::Voids {
                let tenant = place(name.tenant().as_str().as_bytes())?;
                return Some(SightingSlot {
                    tenant,
                    passed: VOIDED,
                });
            }
            let (tenant, quarter) = split_sightings(name.as_str().as_bytes())?;
            let is_older = asked.shape == UsageKind::Cohorts && quarter < read.start;
            (is_older || read.contains(&quarter)).then_some(())?;
            Some(SightingSlot {
                tenant: place(tenant)?,
                passed: if is_older {
                    VOIDED
                } else {
                    asked.period.passed(quarter) as u16
                },
            })
        };
        let mut cells = Vec::new();
        if view.has_other_kinds() {
            view.each_name(|name| cells.push(cell(name).unwrap_or(NOWHERE)));
        }
        if cells.iter().all(|cell| *cell == NOWHERE) {
            cells = Vec::new();
        }
        Self { view, cells }
    }

    /// Passes the sightings and voids of `tenants` within a slice to `take`.
    pub(super) fn each(
        &self,
        tenants: Range<usize>,
        Slice(slice): &Slice,
        mut take: impl FnMut(SightingSlot, ItemHash),
    ) {
        if self.cells.is_empty() {
            return;
        }
        self.view.each_key(|key| {
            let hash = key.hash();
            if number(hash).wrapping_sub(slice.start) < slice.end - slice.start {
                let cell = self.cells[key.tenant().0 as usize];
                if tenants.contains(&usize::from(cell.tenant)) {
                    take(cell, hash);
                }
            }
        });
    }
}
