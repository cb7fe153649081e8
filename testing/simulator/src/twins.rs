//! Processes that exist twice, because somebody cloned a machine.
//!
//! Invariant: when a hardship ends, each process exists once.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::SimCluster;
use crate::hardship::{BROKEN_MS, NOTICED_MAX};

const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Starts a second process of a counter on a copy of its disk. The duplicate must detect the
/// original and exit.
pub(crate) async fn run_twice(cluster: &Arc<SimCluster>, name: &str) {
    let world = &cluster.world;
    if cluster.running(name).is_none() {
        return;
    }
    // If both processes started at the same instant, either could exit.
    sleep(LOOK_INTERVAL).await;
    let client = format!("{name}-twin-{}", world.below(1 << 20));
    let disk = cluster.copy_disk(name);
    let Some(twin) = cluster.run_counter(name, &disk, client.clone()) else {
        return;
    };
    world.tell(format_args!("{name} runs twice"));
    *cluster.twin.lock() = Some((name.to_owned(), twin.clone()));
    let deadline = Instant::now() + NOTICED_MAX;
    let why = loop {
        if let Ok(why) = twin.conflicts.lock().try_recv() {
            break Some(why);
        }
        if Instant::now() >= deadline || world.is_over() {
            break None;
        }
        sleep(LOOK_INTERVAL).await;
    };
    match why {
        Some(why) => world.tell(format_args!("the second {name} ends: {why}")),
        None if world.is_over() => {}
        None => world.violated(format_args!("{name} runs twice, and nobody notices")),
    }
    *cluster.twin.lock() = None;
    twin.life.end();
    cluster.broker.disconnect(&client);
    twin.supervisor.kill();
}

/// Makes two coordinators continue the same epoch until the operator restarts them. Their
/// acknowledged posts count, but answers may lack those posts until all counters have applied them.
pub(crate) async fn clone_coordinator(cluster: &SimCluster, coordinators: usize) {
    let world = &cluster.world;
    if coordinators < 2 {
        return;
    }
    world.tell("a coordinator is cloned");
    world.set_lenient(true);
    let identity = cluster.new_identity(0);
    for coordinator in 0..coordinators {
        cluster.kill_coordinator(coordinator, false);
        cluster.start_coordinator_as(coordinator, identity.clone());
    }
    world.pause(2 * BROKEN_MS).await;
    world.tell("the clones are restarted");
    for coordinator in 0..coordinators {
        cluster.kill_coordinator(coordinator, false);
        cluster.start_coordinator(coordinator);
    }
    let names = cluster.names();
    while !names.iter().all(|name| cluster.has_all(name)) && !world.is_over() {
        sleep(LOOK_INTERVAL).await;
    }
    world.set_lenient(false);
}
