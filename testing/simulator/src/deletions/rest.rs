//! Final checks of deletions, after the cluster has recovered.
//!
//! Invariant: every coordinator accepts voids and refuses the items of erased tenants, and a purge
//! leaves none of their ids on any disk.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use super::{Reply, purge, send, tenant};
use crate::cluster::SimCluster;
use headcount_checker::{Change, Item, Key, Post};
use headcount_model::{ITEM_HASH_BYTES, ItemHash};
use headcount_store::StoreReader;

/// The time that a purge is given before it is asked for again.
const PURGE_WAIT: Duration = Duration::from_secs(2);

/// Checks all counters and the first `coordinators` coordinators.
///
/// # Errors
/// Describes a condition that does not hold yet.
pub(crate) async fn takes_back(cluster: &SimCluster, coordinators: usize) -> Result<(), String> {
    let names = cluster.names();
    let running = |name: &String| cluster.running(name).ok_or(format!("{name} has ended"));
    let erased = running(&names[0])?.store.committed().erased().clone();
    let item = |tenant| {
        vec![Item {
            tenant,
            id: "0".to_owned(),
        }]
    };
    let hashes: BTreeSet<_> = {
        let deletions = &mut cluster.world.ledger.lock().deletions;
        deletions.declare(&tenant(0));
        let hidden = deletions
            .possible()
            .filter(|&(tenant, ..)| erased.contains(tenant));
        // Other tenants have the id 0 too.
        BTreeSet::from_iter(hidden.filter_map(|(_, key, _)| match key {
            Key::Id(id @ 1..) | Key::Void(id) => Some(ItemHash::of_id(&id.to_string()).0),
            _ => None,
        }))
    };
    for coordinator in 0..coordinators {
        let node = cluster
            .coordinator(coordinator)
            .ok_or("a coordinator has ended")?;
        let reply = send(cluster, coordinator, &node, &Change::Void(item(tenant(0)))).await;
        if !matches!(reply, Reply::Acknowledged(_)) {
            return Err(format!(
                "coordinator {coordinator} takes no void: {reply:?}"
            ));
        }
        for tenant in erased.iter() {
            let late = Change::Add(Post::Items(item(tenant.to_string())));
            if send(cluster, coordinator, &node, &late).await != Reply::TenantIsErased {
                return Err(format!(
                    "coordinator {coordinator} does not refuse {tenant}"
                ));
            }
        }
        if coordinator == 0 {
            purge(cluster, &node).await;
        }
    }
    sleep(PURGE_WAIT).await;
    for name in &names {
        let progress = running(name)?.store.purge_progress();
        if progress.running || progress.problem.is_some() {
            return Err(format!("the purge of {name} is at {progress:?}"));
        }
        let files = cluster.copy_disk(name).files();
        for (file, bytes) in files.map_err(|error| error.to_string())? {
            if has_any(&bytes, &hashes) {
                return Err(format!("{file} of {name} has an erased id after a purge"));
            }
        }
    }
    Ok(())
}

fn has_any(bytes: &[u8], hashes: &BTreeSet<[u8; ITEM_HASH_BYTES]>) -> bool {
    let pair = |bytes: &[u8]| usize::from(u16::from_le_bytes([bytes[0], bytes[1]]));
    let mut begins_one = vec![false; 1 << 16];
    hashes.iter().for_each(|hash| begins_one[pair(hash)] = true);
    let mut places = bytes.windows(ITEM_HASH_BYTES);
    places.any(|window| begins_one[pair(window)] && hashes.contains(window))
}
