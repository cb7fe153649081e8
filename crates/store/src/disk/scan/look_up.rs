//! Looks up many items at once, with their voids and their unexpected events.
//!
//! Invariant: memory grows only with the number of asked ids. Events are read only for the range of
//! hashes that was asked for, so a caller that asks in the order of the hashes reads a tenant's
//! events about once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::cursor::{SightingCursor, WantedSightings};
use super::slice::Slice;
use crate::disk::memtable::view::MemtableView;
use crate::disk::run::Run;
use crate::disk::run::block::number;
use crate::disk::run::lookup::{AskedTenant, Lookups};
use crate::{Key, StoreError, TenantNumber};
use headcount_model::{
    AskedItems, ExpectedEvents, FoundItems, GroupKind, GroupName, ItemHash, ItemState, Quarter,
    TenantName,
};

type AskedIds = BTreeMap<ItemHash, ExpectedEvents>;

/// What a key of an asked id says about the id.
#[derive(Clone, Copy)]
enum Meaning {
    Id,
    Void,
    Event(Quarter),
}

impl Meaning {
    fn of(group: &GroupName) -> Option<Self> {
        match group.kind() {
            GroupKind::Ids => Some(Self::Id),
            GroupKind::Voids => Some(Self::Void),
            GroupKind::Sightings => group.quarter().map(Self::Event),
            GroupKind::Horizon | GroupKind::Mark | GroupKind::ReadingIds => None,
        }
    }

    fn state(self, expected: &ExpectedEvents) -> ItemState {
        match (self, expected) {
            (Self::Void, _) => ItemState::Voided,
            (Self::Event(quarter), Some(expected)) if expected.binary_search(&quarter).is_err() => {
                ItemState::CountedWith(quarter)
            }
            _ => ItemState::Counted,
        }
    }
}

/// Finds `asked` in the memtables and the runs of one commit. Returns `None` once it is cancelled.
pub(crate) fn look_up(
    asked: &AskedItems,
    memtables: &[MemtableView],
    runs: &[Arc<Run>],
    is_cancelled: &AtomicBool,
) -> Result<Option<FoundItems>, StoreError> {
    let mut found = FoundItems::default();
    for memtable in memtables {
        in_memtable(asked, memtable, &mut found);
    }
    for (tenant, ids) in asked {
        for (group, state) in [
            (&**tenant, ItemState::Counted),
            (&tenant.voids(), ItemState::Voided),
        ] {
            for hash in known_in(runs, group, ids)? {
                found.note(tenant, hash, state);
            }
        }
        for run in runs.iter().filter(|run| run.first_kind() != GroupKind::Ids) {
            events_in(run, (tenant, ids), is_cancelled, &mut found)?;
        }
        if is_cancelled.load(Ordering::Relaxed) {
            return Ok(None);
        }
    }
    Ok(Some(found))
}

/// One pass over the keys serves all tenants.
fn in_memtable(asked: &AskedItems, memtable: &MemtableView, found: &mut FoundItems) {
    let by_name = BTreeMap::from_iter(asked.iter().map(|entry| (entry.0.as_str(), entry)));
    let mut groups = Vec::new();
    memtable.each_name(|name| {
        let meaning = Meaning::of(name);
        groups.push(
            meaning.and_then(|meaning| Some((meaning, by_name.get(name.tenant().as_str())?))),
        );
    });
    if groups.iter().all(Option::is_none) {
        return;
    }
    memtable.each_key(|key| {
        if let Some((meaning, (tenant, ids))) = groups[key.tenant().0 as usize]
            && let Some(expected) = ids.get(&key.hash())
        {
            found.note(tenant, key.hash(), meaning.state(expected));
        }
    });
}

/// Those of `ids` that the runs have in `group`.
fn known_in(
    runs: &[Arc<Run>],
    group: &GroupName,
    ids: &AskedIds,
) -> Result<Vec<ItemHash>, StoreError> {
    let mut absent = Vec::from_iter(ids.keys().map(|hash| Key::new(TenantNumber(0), hash)));
    let newest_first = runs.iter().rev().map(|run| &**run);
    Lookups::default().remove_known(&[AskedTenant::new(group)], &mut absent, newest_first)?;
    let is_known = |hash: &ItemHash| absent.binary_search_by_key(hash, Key::hash).is_err();
    Ok(ids.keys().copied().filter(is_known).collect())
}

/// Notes the events that a run has of the ids with expected events.
fn events_in(
    run: &Run,
    (tenant, ids): (&TenantName, &AskedIds),
    is_cancelled: &AtomicBool,
    found: &mut FoundItems,
) -> Result<(), StoreError> {
    let dated = ids.iter().filter(|(_, expected)| expected.is_some());
    let mut dated = dated.map(|(hash, _)| number(*hash));
    let Some(first) = dated.next() else {
        return Ok(());
    };
    let wanted = WantedSightings {
        names: &(tenant.sightings(Quarter::FIRST)..tenant.sightings(Quarter::LAST)),
        slice: &Slice(first..dated.next_back().unwrap_or(first) + 1),
    };
    let mut cursor = SightingCursor::default();
    cursor.rewind(run, &wanted);
    while !is_cancelled.load(Ordering::Relaxed)
        && let Some(quarter) = cursor.peek(run, &wanted)?
    {
        for hash in cursor.take().iter().copied().map(ItemHash) {
            if let Some(expected) = ids.get(&hash) {
                found.note(tenant, hash, Meaning::Event(quarter).state(expected));
            }
        }
    }
    Ok(())
}
