//! Scripted schedules of faults. Random seeds reach them rarely, or never if they destroy the last
//! copy of acknowledged items or precede a counter's first start.
//!
//! Invariant: steps and answers are checked as in any other run. Where items are lost, no strong
//! read is exact until an operator has accepted the loss.

use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use tokio::time::{Instant, sleep};

use crate::cluster::SimCluster;
use crate::machine::Death;
use crate::moves::{self, Retirement};
use crate::run::HEALING_MAX;
use crate::{lasting_faults, losses, missed_move, operator, surroundings};
use headcount_model::TenantName;
use headcount_store::StoreReader;
use headcount_store::disk::sim_disk::DiskFault;

/// Long enough for some posts, and for every node to act on what has happened.
const STEP: Duration = Duration::from_secs(8);
/// How long to watch a cluster that must not recover by itself.
const WATCHED: Duration = Duration::from_secs(90);
/// After this time, a starting counter has received its own announcement but still waits for its
/// peers.
const STILL_LISTENS: Duration = Duration::from_secs(2);
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// A schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// Two counters lose their disks while the third one is down
    TwoLostDisks,
    /// Every queue loses the same batches
    HoleInAllQueues,
    /// Every queue loses the last batches of coordinators that then crash
    LastBatchesArePurged,
    /// The only counter loses its queue before its first start, and its disk after it
    QueueLostBeforeStart,
    /// A counter that lost its queue consumes before the others start for the first time
    EarlyConsumer,
    /// A coordinator declares a deleted queue again before its counter starts
    QueueDeclaredAgain,
    /// The broker is replaced, and coordinators declare before any counter connects
    BrokerReplaced,
    /// The broker is restored from definitions while its queues have batches
    DefinitionsRestored,
    /// A counter joins while a node of the broker answers alone from imported definitions
    JoinsAtLoneNode,
    /// The only counter loses its marker `started` and its disk before its first renewal
    UnmarkedBeforeRenewal,
    /// The history arrives after the other counters have started empty, and its counter crashes
    HistoryComesLate,
    /// A named counter starts long after the others, of which one restarts meanwhile
    CounterStartsLate,
    /// The broker and two disks are new, and the counter with the old items starts late
    OldCounterStartsLate,
    /// A counter with a full disk is replaced, and stays until it has read its queue
    FullCounterStays,
    /// A coordinator misses a move, and the older counter that stays loses its disk
    MoveIsMissed,
    /// A coordinator misses the move from the only counter
    OnlyMoveIsMissed,
}

impl Scenario {
    /// The number of counters, which are named `c1`, `c2` and so on.
    pub(crate) fn counters(self) -> usize {
        match self {
            Self::QueueLostBeforeStart
            | Self::QueueDeclaredAgain
            | Self::UnmarkedBeforeRenewal
            | Self::OnlyMoveIsMissed => 1,
            Self::MoveIsMissed => 2,
            _ => 3,
        }
    }

    /// Whether the scenario needs a broker with several nodes.
    pub(crate) fn needs_nodes(self) -> bool {
        self == Self::JoinsAtLoneNode
    }

    /// Whether acknowledged items are lost for good.
    pub(crate) fn loses_items(self) -> bool {
        !matches!(
            self,
            Self::TwoLostDisks
                | Self::EarlyConsumer
                | Self::JoinsAtLoneNode
                | Self::HistoryComesLate
                | Self::CounterStartsLate
                | Self::FullCounterStays
                | Self::MoveIsMissed
                | Self::OnlyMoveIsMissed
        )
    }

    /// Starts the counters and plays the schedule. The coordinators must already be running.
    pub(crate) async fn play(self, cluster: &Arc<SimCluster>, coordinators: usize) {
        let scene = Scene {
            cluster,
            coordinators,
        };
        let all = cluster.names();
        sleep(STEP).await;
        match self {
            Self::TwoLostDisks => {
                scene.start(&all).await;
                scene.kill(&all[2..], Death::Process).await;
                scene.kill(&all[..2], Death::Disk).await;
                scene.start(&all[..2]).await;
                scene.stays_inexact().await;
            }
            Self::HoleInAllQueues => {
                scene.start(&all).await;
                scene.kill(&all, Death::Process).await;
                for name in &all {
                    surroundings::purge_queue(cluster, name);
                }
                // Later batches show the hole.
                sleep(STEP).await;
            }
            Self::LastBatchesArePurged => scene.purge_last_batches(&all).await,
            Self::QueueLostBeforeStart => {
                scene.without_coordinators(&all, &all).await;
                scene.kill(&all, Death::Disk).await;
            }
            Self::EarlyConsumer => scene.without_coordinators(&all[..1], &all[..1]).await,
            Self::QueueDeclaredAgain => scene.without_coordinators(&all, &[]).await,
            Self::BrokerReplaced => scene.replace_broker(false).await,
            Self::DefinitionsRestored => scene.replace_broker(true).await,
            Self::JoinsAtLoneNode => scene.join_at_lone_node().await,
            Self::UnmarkedBeforeRenewal => scene.unmark_before_renewal(&all).await,
            Self::HistoryComesLate => scene.bring_history_late(&all).await,
            Self::CounterStartsLate => scene.start_without_last(&all).await,
            Self::OldCounterStartsLate => {
                scene.start(&all).await;
                scene.kill(&all[2..], Death::Process).await;
                scene.kill(&all[..2], Death::Disk).await;
                scene.empty_broker(false).await;
                cluster.witnessed.lock().consumers.clear();
                scene.start(&all[..2]).await;
                scene.stays_inexact().await;
            }
            Self::FullCounterStays => scene.replace_full(&all).await,
            Self::MoveIsMissed | Self::OnlyMoveIsMissed => scene.miss_move(&all).await,
        }
        scene.start(&all).await;
        if self.loses_items() {
            scene.stays_inexact().await;
            scene.accept_loss().await;
        }
    }
}

struct Scene<'c> {
    cluster: &'c Arc<SimCluster>,
    coordinators: usize,
}

impl Scene<'_> {
    async fn start(&self, names: &[String]) {
        for name in names {
            self.cluster.start_counter(name);
        }
        sleep(STEP).await;
    }

    async fn kill(&self, names: &[String], death: Death) {
        self.cluster.check_tasks();
        for name in names {
            self.cluster.kill_counter(name, death);
        }
        sleep(STEP).await;
    }

    fn kill_coordinators(&self) {
        (0..self.coordinators)
            .for_each(|coordinator| self.cluster.kill_coordinator(coordinator, false));
    }

    async fn start_coordinators(&self) {
        (0..self.coordinators).for_each(|coordinator| self.cluster.start_coordinator(coordinator));
        sleep(STEP).await;
    }

    /// Deletes the queues of some counters, and starts some, while no coordinator runs.
    async fn without_coordinators(&self, deleted: &[String], started: &[String]) {
        self.kill_coordinators();
        for name in deleted {
            surroundings::delete_queue(self.cluster, name);
        }
        self.start(started).await;
        self.start_coordinators().await;
    }

    /// Starts all counters but the last. They must count, although they can't be exact.
    async fn start_without_last(&self, all: &[String]) {
        let early = &all[..all.len() - 1];
        self.start(early).await;
        if self.cluster.world.happens(50) {
            self.kill(&early[..1], Death::Process).await;
            self.start(&early[..1]).await;
        }
        self.stays_inexact().await;
        if self.most_items() == Some(0) {
            let why = "counters count nothing while they wait for another";
            self.cluster.world.violated(why);
        }
    }

    /// Purges a backlog that no later batch of the same coordinators follows.
    async fn purge_last_batches(&self, all: &[String]) {
        self.start(all).await;
        self.kill(all, Death::Process).await;
        self.kill_coordinators();
        sleep(STEP).await;
        for name in all {
            surroundings::purge_queue(self.cluster, name);
        }
        self.start_coordinators().await;
    }

    /// Lets the broker lose batches that no counter has taken, while no node runs.
    async fn replace_broker(&self, keeps_definitions: bool) {
        let all = self.cluster.names();
        self.start(&all).await;
        self.kill(&all, Death::Process).await;
        self.empty_broker(keeps_definitions).await;
    }

    /// Lets the broker lose its messages, while no coordinator runs.
    async fn empty_broker(&self, keeps_definitions: bool) {
        let broker = &self.cluster.broker;
        self.kill_coordinators();
        broker.stop();
        broker.replace_disk(keeps_definitions.then(|| broker.image(false)).as_ref());
        broker.start();
        self.cluster.world.tell("the broker lost its messages");
        self.start_coordinators().await;
    }

    /// Starts a new counter and names it to the coordinators, while the first address leads to a
    /// node that has nothing but definitions.
    async fn join_at_lone_node(&self) {
        let cluster = self.cluster;
        let new = ["new".to_owned()];
        self.start(&cluster.names()).await;
        let host = &cluster.hosts[0];
        let node = surroundings::imported_node(cluster);
        cluster.world.tell(format_args!("{host} answers alone"));
        cluster.install_broker(Some((host, &node)));
        cluster.broker.disconnect_host(host);
        cluster.add_counter(&new[0]);
        self.start(&new).await;
        sleep(4 * STEP).await;
        if !cluster.complete().contains_key(&new[0]) {
            let why = "the new counter has not found the node that carries the cluster";
            cluster.world.violated(why);
        }
        // A running counter would receive the batches published at the isolated node.
        self.kill(&new, Death::Process).await;
        self.kill_coordinators();
        self.start_coordinators().await;
        cluster.world.tell(format_args!("{host} joins the others"));
        cluster.install_broker(None);
        node.stop();
        self.start(&new).await;
    }

    /// Lets counters drain their queues while an alarm blocks the publishing of their generations,
    /// then deletes their disks and `started` markers.
    async fn unmark_before_renewal(&self, names: &[String]) {
        names
            .iter()
            .for_each(|name| self.cluster.start_counter(name));
        sleep(STILL_LISTENS).await;
        self.cluster.broker.set_alarm(true);
        sleep(STEP).await;
        let is_renewed = |name: &String| self.cluster.running(name)?.store.generation();
        if self.most_items() == Some(0) || names.iter().any(|name| is_renewed(name).is_some()) {
            let why = "the scenario needs a counter with items and without a generation";
            self.cluster.world.violated(why);
        }
        self.kill(names, Death::Disk).await;
        for name in names {
            let marker = format!("headcount.started.{name}");
            self.cluster.broker.delete_exchange(&marker);
        }
        // Running coordinators would remember the lost batches.
        self.kill_coordinators();
        self.cluster.broker.set_alarm(false);
        self.start_coordinators().await;
    }

    /// Restarts the cluster on an empty broker, without the only counter that has the items. That
    /// counter crashes at random moments until it has announced itself, and then stays down for a
    /// while.
    async fn bring_history_late(&self, all: &[String]) {
        let cluster = self.cluster;
        let world = &self.cluster.world;
        let (first, others) = all.split_at(1);
        self.start(all).await;
        self.kill_coordinators();
        let is_whole = || cluster.has_all(&first[0]) && cluster.complete().contains_key(&first[0]);
        while !is_whole() && !world.is_over() {
            sleep(STEP).await;
        }
        sleep(STEP).await;
        self.kill(first, Death::Process).await;
        self.kill(others, Death::Disk).await;
        cluster.broker.stop();
        cluster.broker.replace_disk(None);
        cluster.broker.start();
        cluster.witnessed.lock().consumers.clear();
        cluster.witnessed.lock().adopters.insert(first[0].clone());
        self.start_coordinators().await;
        self.start(others).await;
        let marker = format!("headcount.started.{}", first[0]);
        while !cluster.broker.has_exchange(&marker) && !world.is_over() {
            cluster.start_counter(&first[0]);
            world.pause(1 << world.below(13)).await;
            cluster.kill_counter(&first[0], Death::Process);
        }
        sleep(5 * STEP).await;
    }

    /// Replaces the first counter, whose disk fills after the replacement has caught up but before
    /// the coordinators learn of the replacement.
    async fn replace_full(&self, all: &[String]) {
        let cluster = self.cluster;
        let name = &all[0];
        self.start(all).await;
        let new = [moves::begin_move(cluster, name, "new")];
        while !cluster.complete().contains_key(&new[0]) && !cluster.world.is_over() {
            self.start(&new).await;
        }
        cluster.break_disk(name, DiskFault::FullCopying(0), 1);
        sleep(2 * STEP).await;
        if cluster.has_all(name) {
            let why = "the scenario needs a counter that can't read its queue";
            cluster.world.violated(why);
        }
        moves::announce_move(cluster);
        sleep(WATCHED + 2 * STEP).await;
        if cluster.former.lock().get(name) != Some(&Retirement::Former) {
            let why = "a full counter left batches in its queue";
            cluster.world.violated(why);
        }
        if self.exact().await < self.coordinators {
            let why = "a full counter stops strong reads, although older ones have everything";
            cluster.world.violated(why);
        }
    }

    async fn miss_move(&self, all: &[String]) {
        self.start(all).await;
        while self.cluster.former.lock().is_empty() && !self.cluster.world.is_over() {
            sleep(LOOK_INTERVAL).await;
            missed_move::miss_move(self.cluster, &all[0], 0, self.coordinators).await;
        }
    }

    /// The number of coordinators that answer a strong read exactly.
    async fn exact(&self) -> usize {
        let mut exact = 0;
        for coordinator in 0..self.coordinators {
            exact +=
                usize::from(losses::read_strong(self.cluster, coordinator).await == Some(true));
        }
        exact
    }

    async fn stays_inexact(&self) {
        let world = &self.cluster.world;
        let until = Instant::now() + WATCHED;
        while Instant::now() < until && !world.is_over() {
            if self.exact().await > 0 {
                world.violated("a strong read is exact although items are missing");
            }
            sleep(LOOK_INTERVAL).await;
        }
        for coordinator in 0..self.coordinators {
            lasting_faults::examine_reads(self.cluster, coordinator).await;
        }
    }

    async fn accept_loss(&self) {
        let world = &self.cluster.world;
        world.set_lenient(true);
        let most = self.most_items();
        operator::repair(self.cluster, self.coordinators).await;
        let deadline = Instant::now() + HEALING_MAX;
        while self.exact().await < self.coordinators && !world.is_over() {
            if Instant::now() >= deadline {
                world.violated("strong reads are not exact after the loss was accepted");
            }
            sleep(LOOK_INTERVAL).await;
        }
        if self.most_items() < most {
            world.violated("an accepted loss took items that a counter had");
        }
    }

    /// The highest item count of any counter, excluding tenants with deletions, whose counts may
    /// fall.
    fn most_items(&self) -> Option<u64> {
        let ledger = self.cluster.world.ledger.lock();
        let items = |name: &String| {
            let store = self.cluster.running(name)?.store;
            let count = |tenant| store.count(&TenantName::new(tenant).ok()?).ok();
            let declared: u64 = ledger.deletions.tenants().map(count).sum::<Option<_>>()?;
            Some(store.committed().items() - declared)
        };
        self.cluster.names().iter().filter_map(items).max()
    }
}
