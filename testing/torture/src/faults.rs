//! What can befall a cluster, and how it is done to it.
//!
//! Invariant: every fault ends with all parts running and connected. A counter loses what it has,
//! or what its queue holds, only while every other counter has everything, on its disk or in its
//! queue: docs/reference/guarantees.md names the losses that happen otherwise.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use headcount_checker::Dice;
use headcount_testkit::cluster::invariant_checker::Load;
use headcount_testkit::cluster::spenders::Spenders;
use headcount_testkit::cluster::{Cluster, Member};
use headcount_testkit::small_disk::SmallDisk;
use headcount_testkit::tcp_proxy::Forwarding;
use headcount_testkit::wait;
use serde::{Deserialize, Serialize};

use crate::clocks::Clocks;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
pub(crate) enum Kind {
    CounterKilled,
    CoordinatorKilled,
    BrokerKilled,
    BrokerLost,
    CounterPaused,
    CoordinatorPaused,
    BrokerPaused,
    BrokerRestarted,
    BrokerIsolated,
    LinkCut,
    LinkOneWay,
    DoorOneWay,
    MemoryAlarm,
    DiskAlarm,
    DiskFull,
    ClockWrong,
    DataDeleted,
    QueuePurged,
    QueueDeleted,
    Upgraded,
}

impl Kind {
    pub(crate) const ALL: [Self; 20] = [
        Self::CounterKilled,
        Self::CoordinatorKilled,
        Self::BrokerKilled,
        Self::BrokerLost,
        Self::CounterPaused,
        Self::CoordinatorPaused,
        Self::BrokerPaused,
        Self::BrokerRestarted,
        Self::BrokerIsolated,
        Self::LinkCut,
        Self::LinkOneWay,
        Self::DoorOneWay,
        Self::MemoryAlarm,
        Self::DiskAlarm,
        Self::DiskFull,
        Self::ClockWrong,
        Self::DataDeleted,
        Self::QueuePurged,
        Self::QueueDeleted,
        Self::Upgraded,
    ];

    /// The name in the report.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::CounterKilled => "counter killed",
            Self::CoordinatorKilled => "coordinator killed",
            Self::BrokerKilled => "RabbitMQ node killed",
            Self::BrokerLost => "RabbitMQ node kept down",
            Self::CounterPaused => "counter paused",
            Self::CoordinatorPaused => "coordinator paused",
            Self::BrokerPaused => "RabbitMQ node paused",
            Self::BrokerRestarted => "RabbitMQ node restarted",
            Self::BrokerIsolated => "RabbitMQ node isolated",
            Self::LinkCut => "links to RabbitMQ cut",
            Self::LinkOneWay => "links to RabbitMQ one-way",
            Self::DoorOneWay => "link to a counter one-way",
            Self::MemoryAlarm => "RabbitMQ memory alarm",
            Self::DiskAlarm => "RabbitMQ disk alarm",
            Self::DiskFull => "disk of a counter full",
            Self::ClockWrong => "clock wrong",
            Self::DataDeleted => "data directory deleted",
            Self::QueuePurged => "queue purged",
            Self::QueueDeleted => "queue deleted",
            Self::Upgraded => "node upgraded",
        }
    }

    /// What is done, for the report.
    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::CounterKilled | Self::CoordinatorKilled | Self::BrokerKilled => {
                "`kill -9`, and a later start"
            }
            Self::CounterPaused | Self::CoordinatorPaused | Self::BrokerPaused => {
                "SIGSTOP, and a later SIGCONT"
            }
            Self::BrokerLost => "`kill -9`, and no start until posts, reads and spends resume",
            Self::BrokerRestarted => "SIGTERM, and a later start",
            Self::BrokerIsolated => "cut off from the other nodes; clients still reach it",
            Self::LinkCut => "one process: connections are reset, and new ones too",
            Self::LinkOneWay => "one process: bytes of one direction are held back",
            Self::DoorOneWay => "the same for other nodes' requests to one counter",
            Self::MemoryAlarm | Self::DiskAlarm => "posts are blocked on all nodes",
            Self::DiskFull => "its file system has no free block",
            Self::ClockWrong => "one process: the wall clock jumps by up to a day, and back",
            Self::DataDeleted => "`kill -9`, and a start without data",
            Self::QueuePurged => "with what it holds for a counter that is down",
            Self::QueueDeleted => "while its counter consumes it",
            Self::Upgraded => "SIGTERM, and a start of the new release; after the last, the seal",
        }
    }

    /// Why it is left out where it is not possible.
    pub(crate) fn needs(self) -> &'static str {
        match self {
            Self::DiskFull => "a small file system can't be mounted",
            Self::ClockWrong => "libfaketime is not installed",
            Self::Upgraded => "no earlier release was given",
            Self::BrokerIsolated | Self::BrokerLost => "there is one node",
            _ => "it is not possible",
        }
    }

    /// Whether a node of the broker is lost for a while.
    fn takes_a_broker_node(self) -> bool {
        matches!(
            self,
            Self::BrokerKilled
                | Self::BrokerLost
                | Self::BrokerPaused
                | Self::BrokerRestarted
                | Self::BrokerIsolated
        )
    }

    /// Whether one copy of the items is lost.
    fn loses_a_copy(self) -> bool {
        matches!(
            self,
            Self::DataDeleted | Self::QueuePurged | Self::QueueDeleted
        )
    }
}

/// The longest duration of a fault that is drawn.
const DURATION_MAX_MS: u64 = 12_000;

/// By how many seconds a clock jumps.
const CLOCK_SHIFTS_S: [i64; 8] = [2, 60, 3_600, 86_400, -2, -60, -3_600, -86_400];

/// How often it is checked whether a copy may be lost.
const PERMISSION_CHECKS: u64 = 20;
const PERMISSION_POLL: Duration = Duration::from_millis(500);

/// After a loss, other faults wait for some rounds in which counters compare what they have.
const COMPARISON: Duration = Duration::from_secs(10);

/// The time from the loss of a broker node until every coordinator must return decisions again.
const SPEND_FAILOVER_LIMIT: Duration = Duration::from_secs(30);

/// The further time in which posts and all kinds of exact reads must succeed without that node.
const LOAD_FAILOVER_LIMIT: Duration = Duration::from_secs(30);

/// How many strong reads must be exact: more than can have been in flight at the loss.
const FAILOVER_PROBES: u64 = 5;

const SPEND_LOCK: &str = "headcount.spend-lock";

/// The cluster, its load, and what breaks it.
pub(crate) struct Scene<'a> {
    pub cluster: &'a mut Cluster,
    pub load: Load,
    /// `None` during an upgrade from a release without spends.
    pub spenders: Option<Spenders>,
    pub counters: Vec<String>,
    /// The disk of the last counter, which can be filled.
    pub disk: Option<&'a SmallDisk>,
    pub clocks: Option<&'a Clocks>,
    pub dice: Dice,
    /// How long each fault lasts, unless that is drawn.
    pub duration: Option<Duration>,
}

impl Scene<'_> {
    pub(crate) fn spenders(&self) -> &Spenders {
        self.spenders.as_ref().expect("the upgrade is over")
    }

    /// Draws the part of the cluster that a fault befalls. `None` if the fault is not permitted
    /// now.
    pub(crate) async fn draw(&mut self, kind: Kind) -> Option<String> {
        let nodes = self.cluster.broker.nodes().len();
        if kind.takes_a_broker_node() {
            // Otherwise a queue could lose its majority, or its only member.
            self.cluster.wait_for_members(0, nodes as u64).await;
            self.wait_for_lock_members(nodes as u64).await;
        }
        let coordinators = self.cluster.coordinators().len();
        let coordinator = self.dice.below(coordinators as u64);
        let coordinator = format!("coordinator-{coordinator}");
        let counter = self.dice.of(&self.counters);
        let whom = match kind {
            Kind::CounterKilled | Kind::CounterPaused | Kind::DoorOneWay => counter,
            Kind::CoordinatorKilled | Kind::CoordinatorPaused => coordinator,
            Kind::LinkCut | Kind::LinkOneWay | Kind::ClockWrong => {
                self.dice.of(&[counter, coordinator])
            }
            Kind::DiskFull => self.counters.last()?.clone(),
            // The last counter has a disk of its own.
            Kind::DataDeleted => self.dice.of(&self.counters[..self.counters.len() - 1]),
            Kind::QueuePurged | Kind::QueueDeleted => counter,
            Kind::BrokerLost if self.dice.below(2) == 0 => self.lock_leader().await.to_string(),
            _ => self.dice.below(nodes as u64).to_string(),
        };
        if !kind.loses_a_copy() {
            return Some(whom);
        }
        for _ in 0..PERMISSION_CHECKS {
            if self.others_have_all(&whom).await {
                return Some(whom);
            }
            self.load.runs_for(PERMISSION_POLL).await;
        }
        None
    }

    async fn wait_for_lock_members(&self, count: u64) {
        let vhost = &self.cluster.vhost;
        let node = self.cluster.broker.node(0);
        wait::until("all members of the spend lock", async || {
            let voters = vhost.voters(node, SPEND_LOCK);
            (voters == Ok(count)).ok_or(voters)
        })
        .await;
    }

    async fn lock_leader(&self) -> usize {
        let leader = async || self.cluster.vhost.leader(&self.cluster.broker, SPEND_LOCK);
        wait::until("a leader of the spend lock", leader).await
    }

    /// Whether every other counter has everything, so that `name` may lose what it has.
    async fn others_have_all(&mut self, name: &str) -> bool {
        let node = self.cluster.broker.node(0);
        let markers = self.cluster.vhost.exchanges(node);
        let others = self.counters.iter().filter(|other| *other != name);
        let others: Vec<String> = others.cloned().collect();
        for other in &others {
            let is_lost = markers.contains(&format!("headcount.lost.{other}"));
            let queue = Cluster::queue(other);
            if is_lost || self.cluster.vhost.consumers(node, &queue) != Ok(1) {
                return false;
            }
        }
        for coordinator in 0..self.cluster.coordinators().len() {
            let Ok(seen) = self.cluster.counters(coordinator).await else {
                return false;
            };
            let has_all = |other: &String| {
                seen.get(other).is_some_and(|counter| {
                    counter["state"] == "complete" && counter["position"]["holes"] == 0
                })
            };
            if !others.iter().all(has_all) {
                return false;
            }
        }
        true
    }

    fn member(&mut self, whom: &str) -> &mut Member {
        match whom.strip_prefix("coordinator-") {
            Some(number) => self.cluster.coordinator(number.parse().expect("a number")),
            None => self.cluster.counter(whom),
        }
    }

    /// Lets the load run for as long as a fault lasts.
    async fn last(&mut self) {
        let time = Duration::from_millis(self.dice.below(DURATION_MAX_MS));
        self.load.runs_for(self.duration.unwrap_or(time)).await;
    }

    /// Lets the fault happen, and ends it.
    pub(crate) async fn befall(&mut self, kind: Kind, whom: &str) {
        match kind {
            Kind::CounterKilled | Kind::CoordinatorKilled => {
                self.member(whom).process.kill();
                self.last().await;
                self.member(whom).process.restart();
            }
            Kind::CounterPaused | Kind::CoordinatorPaused => {
                self.member(whom).process.pause();
                self.last().await;
                self.member(whom).process.resume();
            }
            Kind::LinkCut => {
                self.member(whom).links.down();
                self.last().await;
                self.member(whom).links.up();
            }
            Kind::LinkOneWay | Kind::DoorOneWay => self.hold_one_direction(kind, whom).await,
            Kind::DiskFull => {
                let disk = self.disk.expect("drawn only with a disk");
                disk.fill();
                self.last().await;
                disk.free();
            }
            Kind::ClockWrong => {
                let clocks = self.clocks.expect("drawn only with clocks");
                clocks.shift(whom, self.dice.of(&CLOCK_SHIFTS_S));
                self.last().await;
                clocks.shift(whom, 0);
            }
            Kind::DataDeleted | Kind::QueuePurged | Kind::QueueDeleted => {
                self.lose_a_copy(kind, whom).await;
            }
            Kind::Upgraded => {
                self.cluster.upgrade(whom).expect("an earlier release");
                self.cluster.wait_until_complete().await;
            }
            _ => {
                self.break_broker(kind, whom.parse().expect("a number"))
                    .await
            }
        }
    }

    async fn hold_one_direction(&mut self, kind: Kind, whom: &str) {
        let flows = [Forwarding::Pass, Forwarding::Stall];
        let there = self.dice.below(2) as usize;
        // Held bytes arrive late, or never.
        let are_lost = self.dice.below(2) == 0;
        let set = |member: &Member, there, back| match (kind, &member.door) {
            (Kind::DoorOneWay, Some(door)) => door.flow(there, back),
            _ => member.links.flow(there, back),
        };
        set(self.member(whom), flows[there], flows[1 - there]);
        self.last().await;
        let member = self.member(whom);
        if are_lost {
            member.links.cut();
            member.door.iter().for_each(|door| door.cut());
        }
        set(member, Forwarding::Pass, Forwarding::Pass);
    }

    async fn lose_a_copy(&mut self, kind: Kind, name: &str) {
        let queue = Cluster::queue(name);
        match kind {
            Kind::DataDeleted => {
                self.cluster.destroy_disk(name);
                self.last().await;
                self.cluster.counter(name).process.restart();
            }
            Kind::QueuePurged => {
                self.cluster.counter(name).process.kill();
                self.last().await;
                let node = self.cluster.broker.node(0);
                self.cluster.vhost.purge(node, &queue);
                self.cluster.counter(name).process.restart();
            }
            _ => {
                let node = self.cluster.broker.node(0);
                self.cluster.vhost.delete_queue(node, &queue);
            }
        }
        self.load.runs_for(COMPARISON).await;
        self.cluster.wait_for_state(name, "complete").await;
    }

    async fn assert_service_without(&mut self, node: &str) {
        let decisions = tokio::time::timeout(SPEND_FAILOVER_LIMIT, self.spenders().get_decisions());
        assert!(
            decisions.await.is_ok(),
            "spends did not resume within {SPEND_FAILOVER_LIMIT:?} while {node} was down"
        );
        let since = Instant::now();
        let probes = self.load.exact_probes();
        self.load.flows_within(LOAD_FAILOVER_LIMIT).await;
        let left = LOAD_FAILOVER_LIMIT.saturating_sub(since.elapsed());
        wait::until_within("exact strong reads of new posts", left, async || {
            let exact = self.load.exact_probes() - probes;
            (exact >= FAILOVER_PROBES).ok_or(exact)
        })
        .await;
    }

    async fn break_broker(&mut self, kind: Kind, number: usize) {
        let broker = std::sync::Arc::clone(&self.cluster.broker);
        let node = broker.node(number);
        match kind {
            Kind::BrokerKilled => {
                node.settle();
                node.kill();
                self.last().await;
                node.start();
            }
            Kind::BrokerLost => {
                node.settle();
                node.kill();
                self.assert_service_without(node.name()).await;
                self.last().await;
                // The first answers may have come before the other nodes noticed the loss.
                self.assert_service_without(node.name()).await;
                node.start();
            }
            Kind::BrokerRestarted => {
                node.stop();
                self.last().await;
                node.start();
            }
            Kind::BrokerPaused => {
                node.pause();
                self.last().await;
                node.resume();
            }
            Kind::BrokerIsolated => {
                broker.isolate(number);
                self.last().await;
                broker.reunite(number);
            }
            _ => {
                let resource = match kind {
                    Kind::MemoryAlarm => "memory",
                    _ => "disk",
                };
                node.alarm(resource, true);
                self.last().await;
                node.alarm(resource, false);
                return;
            }
        }
        node.wait_until_up();
        broker.unite(number);
    }
}
