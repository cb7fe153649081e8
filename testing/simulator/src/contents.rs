//! What the stores of counters hold, compared with what clients know.
//!
//! Invariant: at the end every store has each acknowledged item and sighting, and none that was
//! never posted or always refused.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};

use crate::cluster::SimCluster;
use crate::usage::quarter;
use headcount_checker::Ledger;
use headcount_model::{GroupName, ItemHash, TenantItems, TenantName};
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
        acknowledged(&ledger).all(|(group, id)| has(&group, id) == Some(true))
    }

    /// Checks the items of all stores, and that counts are the sums of their keys.
    pub(crate) fn verify(&self) {
        let expected = self.expected();
        for name in self.names() {
            let Some(running) = self.running(&name) else {
                continue;
            };
            let checked = check_counts(&running.store);
            if let Err(why) = checked.and_then(|()| check_items(&running.store, &expected)) {
                self.world.violated(format_args!("{name}: {why}"));
            }
        }
    }

    fn expected(&self) -> Expected {
        let ledger = self.world.ledger.lock();
        let keys = possible(&ledger);
        keys.map(|(group, id, must)| ((group, ItemHash::of_id(id)), (id.to_owned(), must)))
            .collect()
    }
}

/// Every item and sighting that may count, as group and id, and whether it must.
fn possible(ledger: &Ledger) -> impl Iterator<Item = (GroupName, &str, bool)> {
    let name = |tenant| TenantName::new(tenant).expect("clients choose valid names");
    let items = ledger.possible_items();
    let items = items.map(move |(tenant, id, must)| (name(tenant).into(), id, must));
    let sightings = ledger.possible_sightings();
    items.chain(
        sightings
            .map(move |(tenant, id, at, must)| (name(tenant).sightings(quarter(at)), id, must)),
    )
}

/// Every item and sighting that was acknowledged, as group and id.
pub(crate) fn acknowledged(ledger: &Ledger) -> impl Iterator<Item = (GroupName, &str)> {
    possible(ledger).filter_map(|(group, id, must)| must.then_some((group, id)))
}

/// Tells whether a store has an item or a sighting; `None` if it cannot be read. A store looks up
/// no single sighting, so all are read for the first one.
pub(crate) fn lookup(store: &DiskReader) -> impl Fn(&GroupName, &str) -> Option<bool> {
    let sightings = OnceCell::new();
    move |group, id| {
        let hash = ItemHash::of_id(id);
        match group.clone().into_tenant() {
            Some(tenant) => store.contains(&tenant, &hash).ok(),
            None => {
                let all = sightings.get_or_init(|| sightings_of(store)).as_ref()?;
                Some(all.contains(&(group.clone(), hash)))
            }
        }
    }
}

fn sightings_of(store: &DiskReader) -> Option<HashSet<(GroupName, ItemHash)>> {
    let mut all = HashSet::new();
    for group in store.snapshot().ok()?.items {
        let TenantItems { tenant, hashes } = group.ok()?;
        if !tenant.is_sightings() {
            break;
        }
        all.extend(hashes.into_iter().map(|hash| (tenant.clone(), hash)));
    }
    Some(all)
}

/// Checks that the counts of a store are the sums of its keys.
pub(crate) fn check_counts(store: &DiskReader) -> Result<(), String> {
    let recount = recount(store).map_err(|error| error.to_string())?;
    match recount.differences.is_empty() {
        true => Ok(()),
        false => Err(format!("counts differ: {:?}", recount.differences)),
    }
}

fn check_items(store: &DiskReader, expected: &Expected) -> Result<(), String> {
    let snapshot = store.snapshot().map_err(|error| error.to_string())?;
    let mut found = 0;
    for group in snapshot.items {
        let group = group.map_err(|error| error.to_string())?;
        for hash in &group.hashes {
            match expected.get(&(group.tenant.clone(), *hash)) {
                Some((_, must)) => found += u64::from(*must),
                None => return Err(format!("{}: {hash:?} was never accepted", group.tenant)),
            }
        }
    }
    if found == expected.values().filter(|(_, must)| *must).count() as u64 {
        return Ok(());
    }
    let has = lookup(store);
    let is_lost = |((group, _), (id, must)): &(&(GroupName, ItemHash), &(String, bool))| {
        *must && has(group, id) != Some(true)
    };
    let lost = expected.iter().filter(is_lost);
    let mut lost: Vec<_> = lost
        .map(|((tenant, _), (id, _))| format!("{tenant}/{id}"))
        .collect();
    lost.sort();
    Err(format!("{} were acknowledged and are lost", lost.join(" ")))
}
