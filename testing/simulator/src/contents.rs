//! Compares the counters' stores with the clients' ledger.
//!
//! Invariant: at the end, every store has each acknowledged key or an erasure mark that hides it.
//! No store has a key that was never sent or always refused.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};

use crate::cluster::SimCluster;
use crate::expiry::horizon_at;
use crate::usage::quarter;
use headcount_checker::{Key, Ledger};
use headcount_model::{
    CheckedTenant, GroupKind, GroupName, ItemHash, Partitioning, TenantItems, TenantName,
};
use headcount_store::StoreReader;
use headcount_store::disk::DiskReader;
use headcount_store::verify::recount;

/// The keys that a store may have: the id of each, and whether the store must have it.
type Expected = HashMap<(GroupName, ItemHash), (String, bool)>;

impl SimCluster {
    /// Whether a running counter has counted everything that was acknowledged.
    pub(crate) fn has_all(&self, name: &str) -> bool {
        let Some(running) = self.running(name) else {
            return false;
        };
        let ledger = self.world.ledger.lock();
        let has = lookup(&running.store);
        acknowledged(&ledger).all(|(group, id)| has(&group, &id) == Some(true))
            && self.quotas.lock().are_stored(&running.store)
    }

    /// Whether `store` has at least as many keys as `other`. Erasure lowers the count, so tenants
    /// with deletions are compared key by key.
    pub(crate) fn has_keys_of(&self, store: &DiskReader, other: &DiskReader) -> bool {
        let deletions = &self.world.ledger.lock().deletions;
        let split = |store: &DiskReader| {
            let mut declared = HashSet::new();
            if deletions.tenants().next().is_some() {
                declared = keys_up_to(store, GroupKind::Ids)?;
                declared.retain(|(group, _)| deletions.is_declared(group.tenant().as_str()));
            }
            Some((store.committed().keys() - declared.len() as u64, declared))
        };
        split(store)
            .zip(split(other))
            .is_some_and(|(ours, theirs)| {
                let mut lacking = theirs.1.difference(&ours.1);
                ours.0 >= theirs.0
                    && lacking.all(|(group, _)| store.committed().erased().hides(group))
            })
    }

    /// Checks the items of all stores, and that counts are the sums of their keys.
    pub(crate) fn verify(&self) {
        let expected = self.expected();
        for name in self.names() {
            let Some(running) = self.running(&name) else {
                continue;
            };
            let checked = check_counts(&running.store).and(self.check_horizon(&running.store));
            if let Err(why) = checked.and_then(|()| check_items(&running.store, &expected)) {
                self.world.violated(format_args!("{name}: {why}"));
            }
        }
    }

    fn check_horizon(&self, store: &DiskReader) -> Result<(), String> {
        let sent = self.world.ledger.lock().readings.horizons;
        let horizon = store.committed().horizon();
        let allowed = horizon_at(sent.acknowledged_s)..=horizon_at(sent.attempted_s);
        allowed
            .contains(&horizon)
            .ok_or_else(|| format!("it has {horizon:?} after {sent:?}"))
    }

    fn expected(&self) -> Expected {
        let ledger = self.world.ledger.lock();
        let mut expected = Expected::new();
        for (group, id, must) in possible(&ledger) {
            let hash = match group.erased() {
                Some(tenant) => TenantItems::mark(&tenant, Partitioning::SINGLE).hashes[0],
                None => ItemHash::of_id(&id),
            };
            let id_of_void = (group.kind() == GroupKind::Voids).then(|| group.tenant().into());
            for group in id_of_void.into_iter().chain([group]) {
                expected
                    .entry((group, hash))
                    .or_insert((id.clone(), must))
                    .1 |= must;
            }
        }
        expected
    }
}

/// Every key that may be stored: group, id, and whether the key is required.
fn possible(ledger: &Ledger) -> impl Iterator<Item = (GroupName, String, bool)> {
    let name = |tenant| CheckedTenant::new(tenant).expect("clients choose valid names");
    let dated = move |tenant, at| GroupName::of_sightings(name(tenant), quarter(at));
    let items = ledger.possible_items();
    let items = items.map(move |(tenant, id, must)| (name(tenant).into(), id.to_owned(), must));
    let events = ledger.possible_sightings();
    let events = events.map(move |(tenant, id, at, must)| (dated(tenant, at), id.to_owned(), must));
    let declared = ledger.deletions.possible();
    let declared = declared.map(move |(tenant, key, must)| match key {
        Key::Mark => (GroupName::of_mark(name(tenant)), String::new(), must),
        Key::Void(id) => (GroupName::of_voids(name(tenant)), id.to_string(), must),
        Key::Sighting(id, at) => (dated(tenant, at), id.to_string(), must),
        Key::Id(id) => (name(tenant).into(), id.to_string(), must),
    });
    items.chain(events).chain(declared)
}

/// Every key that was acknowledged, as group and id.
pub(crate) fn acknowledged(ledger: &Ledger) -> impl Iterator<Item = (GroupName, String)> {
    let horizon = horizon_at(ledger.readings.horizons.acknowledged_s);
    let horizon = (!horizon.is_none()).then(|| (GroupName::of_horizon(horizon), String::new()));
    let keys = possible(ledger).filter_map(|(group, id, must)| must.then_some((group, id)));
    keys.chain(horizon)
}

/// Returns a test for whether the store has a key, or an erasure mark that hides the key. The test
/// gives `None` on a read error. Sightings have no point lookup, so all are loaded on first use.
pub(crate) fn lookup(store: &DiskReader) -> impl Fn(&GroupName, &str) -> Option<bool> {
    let sightings = OnceCell::new();
    move |group, id| {
        let tenant = TenantName::from(group.tenant());
        let hash = ItemHash::of_id(id);
        if store.committed().erased().contains(tenant.as_str()) {
            return Some(true);
        }
        let is_voided = || {
            let reading = store.look_up_void(&store.committed(), &tenant, &hash);
            reading.finish().ok()
        };
        match group.kind() {
            GroupKind::Horizon => Some(group.horizon() <= Some(store.committed().horizon())),
            GroupKind::Mark | GroupKind::ReadingIds => Some(false),
            GroupKind::Voids => is_voided(),
            GroupKind::Sightings => {
                let all = sightings.get_or_init(|| keys_up_to(store, GroupKind::Sightings));
                Some(all.as_ref()?.contains(&(group.clone(), hash)))
            }
            GroupKind::Ids => Some(store.contains(&tenant, &hash).ok()? || is_voided()?),
        }
    }
}

fn keys_up_to(store: &DiskReader, last: GroupKind) -> Option<HashSet<(GroupName, ItemHash)>> {
    let mut all = HashSet::new();
    for group in store.snapshot().ok()?.items {
        let TenantItems {
            tenant: group,
            hashes,
        } = group.ok()?;
        if group.kind() > last {
            break;
        }
        all.extend(hashes.into_iter().map(|hash| (group.clone(), hash)));
    }
    Some(all)
}

/// Checks that the counts of a store are the sums of its keys.
pub(crate) fn check_counts(store: &DiskReader) -> Result<(), String> {
    let recount = recount(store).map_err(|error| error.to_string())?;
    if recount.differences.is_empty() {
        Ok(())
    } else {
        Err(format!("counts differ: {:?}", recount.differences))
    }
}

fn check_items(store: &DiskReader, expected: &Expected) -> Result<(), String> {
    let snapshot = store.snapshot().map_err(|error| error.to_string())?;
    let mut found = 0;
    for group in snapshot.items {
        let group = group.map_err(|error| error.to_string())?;
        // `readings` and `check_horizon` check the skipped kinds of group.
        for hash in group
            .hashes
            .iter()
            .filter(|_| !matches!(group.kind(), GroupKind::ReadingIds | GroupKind::Horizon))
        {
            match expected.get(&(group.tenant.clone(), *hash)) {
                Some((_, must)) => found += u64::from(*must),
                None => return Err(format!("{}: {hash:?} was never accepted", group.tenant)),
            }
        }
    }
    let erased = snapshot.committed.erased();
    let shown = expected
        .iter()
        .filter(|((group, _), _)| !erased.hides(group));
    if found == shown.filter(|(_, (_, must))| *must).count() as u64 {
        return Ok(());
    }
    let has = lookup(store);
    let is_lost = |((group, _), (id, must)): &(&(GroupName, ItemHash), &(String, bool))| {
        *must && has(group, id) != Some(true)
    };
    let lost = expected.iter().filter(is_lost);
    let mut lost: Vec<_> = lost
        .map(|((group, _), (id, _))| format!("{group}/{id}"))
        .collect();
    lost.sort();
    Err(format!("{} were acknowledged and are lost", lost.join(" ")))
}
