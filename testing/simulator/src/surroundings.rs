//! Faults of the broker and the network.
//!
//! Invariant: every fault is temporary, except for data that the broker has lost.

use std::sync::Arc;

use lapin::{Direction, Node};
use tokio::time::{Instant, sleep};

use crate::cluster::{HEARTBEATS_MISSED, SimCluster, coordinator_name};
use crate::hardship::{BROKEN_MS, COPY_AGE_MIN};
use crate::operator;
use headcount_store::StoreReader;

pub(crate) fn queue_of(name: &str) -> String {
    format!("headcount.items.0.{name}")
}

pub(crate) fn delete_queue(cluster: &SimCluster, name: &str) {
    let world = &cluster.world;
    world.tell(format_args!("the queue of {name} is deleted"));
    cluster.broker.delete_queue(&queue_of(name));
}

pub(crate) fn purge_queue(cluster: &SimCluster, name: &str) {
    let world = &cluster.world;
    world.tell(format_args!("the queue of {name} is purged"));
    cluster.broker.purge(&queue_of(name));
}

pub(crate) fn delete_exchange(cluster: &SimCluster, name: &str) {
    // A counter without a generation mistakes a missing marker for a replaced broker, and an
    // operator may then have to accept a loss.
    let generation = cluster
        .running(name)
        .and_then(|running| running.store.generation());
    let is_placed = generation.is_some_and(|kept| kept.is_placed);
    let exchange = match cluster.world.below(if is_placed { 4 } else { 3 }) {
        0 | 1 => "headcount.items.0".to_owned(),
        2 => "headcount.presence".to_owned(),
        _ => {
            cluster.witnessed.lock().unmarked.insert(name.to_owned());
            format!("headcount.started.{name}")
        }
    };
    let world = &cluster.world;
    world.tell(format_args!("the exchange {exchange} is deleted"));
    cluster.broker.delete_exchange(&exchange);
}

pub(crate) async fn restart_broker(cluster: &SimCluster) {
    let world = &cluster.world;
    let broker = &cluster.broker;
    world.tell("the broker stops");
    broker.stop();
    world.pause(BROKEN_MS).await;
    world.tell("the broker starts");
    broker.start();
}

/// Kills one node of the broker for a while.
pub(crate) async fn stop_node(cluster: &SimCluster) {
    let world = &cluster.world;
    let Ok(_only) = cluster.apart.try_lock() else {
        return;
    };
    if cluster.hosts.len() < 2 {
        return;
    }
    let host = &cluster.hosts[world.below(cluster.hosts.len() as u64) as usize];
    world.tell(format_args!("{host} is down"));
    cluster.broker.lose_host(host);
    world.pause(4 * BROKEN_MS).await;
    cluster.broker.return_host(host);
    world.tell(format_args!("{host} is up"));
}

/// Lets one node of the broker answer alone, empty or with nothing but definitions.
pub(crate) async fn set_node_apart(cluster: &SimCluster) {
    let world = &cluster.world;
    // If no node has the messages, the broker has lost them all.
    let Ok(_only) = cluster.apart.try_lock() else {
        return;
    };
    // A cluster that is bootstrapped at such a node has to be bootstrapped again.
    if cluster.hosts.len() < 2 || cluster.complete().is_empty() {
        return;
    }
    let host = &cluster.hosts[world.below(cluster.hosts.len() as u64) as usize];
    let is_empty = world.happens(50);
    let node = if is_empty {
        empty_node(cluster)
    } else {
        imported_node(cluster)
    };
    if !is_empty && world.happens(30) {
        forget_newest(cluster, &node);
    }
    world.tell(format_args!("{host} answers alone, empty={is_empty}"));
    cluster.install_broker(Some((host, &node)));
    cluster.broker.disconnect_host(host);
    world.pause(BROKEN_MS).await;
    cluster.install_broker(None);
    world.tell(format_args!("{host} joins the others"));
    node.stop();
}

fn empty_node(cluster: &SimCluster) -> Node {
    let node = Node::default();
    cluster.watch_steps(&node);
    node
}

/// A node with the definitions of the broker, and none of its messages.
pub(crate) fn imported_node(cluster: &SimCluster) -> Node {
    let node = empty_node(cluster);
    node.stop();
    node.replace_disk(Some(&cluster.broker.image(false)));
    node.start();
    node
}

/// Removes the newest counter from a broker node's definitions.
fn forget_newest(cluster: &SimCluster, node: &Node) {
    let Some(name) = cluster.names().pop() else {
        return;
    };
    let world = &cluster.world;
    world.tell(format_args!("its definitions are older than {name}"));
    node.delete_queue(&queue_of(&name));
    node.delete_queue(&format!("headcount.generation.{name}"));
    node.delete_exchange(&format!("headcount.started.{name}"));
    node.delete_exchange(&format!("headcount.founding.{name}"));
}

/// Removes the majority from one counter's quorum queues, or from all queues.
pub(crate) async fn take_majority(cluster: &SimCluster, name: &str) {
    let world = &cluster.world;
    let broker = &cluster.broker;
    let whose = (!world.happens(30)).then(|| format!(".{name}"));
    let is_meant = |queue: &str| whose.as_ref().is_none_or(|name| queue.ends_with(name));
    let named = whose.as_deref().unwrap_or("all");
    world.tell(format_args!("queues lack a majority: {named}"));
    broker.set_majority(false, is_meant);
    // Sometimes so long that the broker ends connections.
    let longest_ms = if world.happens(20) { 10 } else { 2 } * BROKEN_MS;
    world.pause(longest_ms).await;
    broker.set_majority(true, is_meant);
    world.tell(format_args!("queues have a majority again: {named}"));
}

pub(crate) async fn raise_alarm(cluster: &SimCluster) {
    let world = &cluster.world;
    let broker = &cluster.broker;
    world.tell("the broker accepts no messages");
    broker.set_alarm(true);
    world.pause(BROKEN_MS).await;
    world.tell("the broker accepts messages");
    broker.set_alarm(false);
}

/// Replaces the broker's disk. Nothing that was acknowledged may be on that disk only.
pub(crate) async fn forget(cluster: &Arc<SimCluster>, coordinators: usize) {
    let world = &cluster.world;
    let broker = &cluster.broker;
    let copy = broker.image(true);
    let copied_at = Instant::now();
    world.pause(BROKEN_MS).await;
    if world.happens(30) {
        // A more recent image would be indistinguishable from the current state.
        sleep(COPY_AGE_MIN).await;
    }
    let names = cluster.names();
    broker.stop();
    world.tell("the broker stops");
    world.pause(BROKEN_MS).await;
    if names.iter().any(|name| cluster.has_all(name)) {
        let image = match world.below(3) {
            0 => None,
            1 if copied_at.elapsed() >= COPY_AGE_MIN => Some(copy),
            _ => Some(broker.image(false)),
        };
        let is_empty = image.is_none();
        broker.replace_disk(image.as_ref());
        world.tell(format_args!("the broker lost its disk, empty={is_empty}"));
        names.iter().for_each(|name| cluster.note_loss(name));
        // An empty store treats this broker as a new cluster, until another node says otherwise.
        cluster.witnessed.lock().consumers.clear();
    }
    broker.start();
    world.tell("the broker starts");
    operator::repair(cluster, coordinators).await;
}

/// Ends the connections of a node to the broker.
pub(crate) fn disconnect(cluster: &SimCluster, name: &str, coordinator: usize) {
    let client = client(cluster, name, coordinator);
    let world = &cluster.world;
    world.tell(format_args!("{client} loses its connections to the broker"));
    cluster.broker.disconnect(&client);
}

/// Blocks traffic between a node and the broker for a while, in one or both directions.
pub(crate) async fn cut_off(cluster: &SimCluster, name: &str, coordinator: usize) {
    let world = &cluster.world;
    let broker = &cluster.broker;
    let client = client(cluster, name, coordinator);
    let directions = match world.below(3) {
        0 => &[Direction::ToNode][..],
        1 => &[Direction::ToClient],
        _ => &[Direction::ToNode, Direction::ToClient],
    };
    world.tell(format_args!(
        "{client} is cut off from the broker: {directions:?}"
    ));
    broker.cut(&client, directions);
    world.pause(BROKEN_MS).await;
    world.tell(format_args!("{client} reaches the broker"));
    broker.cut(&client, &[]);
}

/// Pauses the process of a counter or of a coordinator.
pub(crate) async fn pause_process(cluster: &SimCluster, name: &str, coordinator: usize) {
    let world = &cluster.world;
    let broker = &cluster.broker;
    let counter = cluster
        .process(name)
        .map(|process| (process.client, process.supervisor));
    let coordinator = cluster
        .coordinator(coordinator)
        .map(|process| (process.client, process.supervisor));
    let chosen = if world.happens(50) {
        counter
    } else {
        coordinator
    };
    let Some((client, supervisor)) = chosen else {
        return;
    };
    world.tell(format_args!("{client} is paused"));
    supervisor.pause().begin();
    world.pause(BROKEN_MS).await;
    if world.happens(30) {
        sleep(HEARTBEATS_MISSED).await;
        broker.disconnect(&client);
    }
    world.tell(format_args!("{client} continues"));
    supervisor.pause().end();
}

/// Loses the messages from one node to another.
pub(crate) async fn cut_link(cluster: &SimCluster, name: &str, coordinator: usize) {
    let world = &cluster.world;
    let names = cluster.names();
    // Another counter, or a coordinator.
    let other = names.into_iter().find(|other| other != name);
    let other = other.filter(|_| world.happens(50));
    let other = other.unwrap_or_else(|| coordinator_name(coordinator));
    let (from, to) = if world.happens(50) {
        (other.as_str(), name)
    } else {
        (name, other.as_str())
    };
    world.tell(format_args!("messages from {from} to {to} are lost"));
    cluster.network.cut(from, to);
    world.pause(BROKEN_MS).await;
    world.tell("the network works");
    cluster.network.heal();
}

/// Delays the messages between nodes.
pub(crate) async fn slow_down(cluster: &SimCluster) {
    let world = &cluster.world;
    world.tell("the network is slow");
    cluster.network.set_slow(true);
    world.pause(BROKEN_MS).await;
    world.tell("the network is as fast as before");
    cluster.network.set_slow(false);
}

/// The broker user name of the counter or the coordinator, chosen at random.
fn client(cluster: &SimCluster, name: &str, coordinator: usize) -> String {
    let counter = cluster.process(name).map(|process| process.client);
    let coordinator = cluster
        .coordinator(coordinator)
        .map(|running| running.client);
    let chosen = if cluster.world.happens(50) {
        counter
    } else {
        coordinator
    };
    chosen.unwrap_or_default()
}
