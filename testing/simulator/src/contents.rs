//! What the stores of counters hold, compared with what clients know.
//!
//! Invariant: at the end every store has each acknowledged item, and no item that was never posted
//! or always refused.

use std::collections::HashMap;

use crate::cluster::SimCluster;
use headcount_model::{ItemHash, TenantName};
use headcount_store::StoreReader;
use headcount_store::disk::DiskReader;
use headcount_store::verify::recount;

/// The items that a store may have: the id of each, and whether the store must have it.
type Expected = HashMap<(TenantName, ItemHash), (String, bool)>;

impl SimCluster {
    /// Whether a running counter has counted everything that was acknowledged.
    pub(crate) fn has_all(&self, name: &str) -> bool {
        let Some(running) = self.running(name) else {
            return false;
        };
        let ledger = self.world.ledger.lock();
        let mut items = ledger.acknowledged_items();
        items.all(|(tenant, id)| has_item(&running.store, tenant, id) == Some(true))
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
        let items = ledger.possible_items().filter_map(|(tenant, id, must)| {
            let tenant = TenantName::new(tenant).ok()?;
            Some(((tenant, ItemHash::of_id(id)), (id.to_owned(), must)))
        });
        items.collect()
    }
}

/// Whether a store has an item. `None` if it cannot be read.
pub(crate) fn has_item(store: &DiskReader, tenant: &str, id: &str) -> Option<bool> {
    let tenant = TenantName::new(tenant).ok()?;
    store.contains(&tenant, &ItemHash::of_id(id)).ok()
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
    let is_lost = |((tenant, hash), (_, must)): &(&(TenantName, ItemHash), &(String, bool))| {
        *must && !store.contains(tenant, hash).unwrap_or(false)
    };
    let lost = expected.iter().filter(is_lost);
    let mut lost: Vec<_> = lost
        .map(|((tenant, _), (id, _))| format!("{tenant}/{id}"))
        .collect();
    lost.sort();
    Err(format!("{} were acknowledged and are lost", lost.join(" ")))
}
