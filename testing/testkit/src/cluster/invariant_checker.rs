//! A load of clients that retry, and of readers that send all kinds of reads. Every answer is
//! checked.
//!
//! Invariant: the checker accepts every answer (`traffic`). At the end, after all retries, every
//! coordinator and every single counter has exactly the posted items.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinHandle;

use crate::broker_node::BrokerNode;
use crate::checker::Ledger;
use crate::cluster::traffic::{ExactReads, LIGHT_PACE, World};
use crate::cluster::{Cluster, ending};
use crate::wait;

const CLIENTS: u64 = 6;
const READERS: u64 = 4;

/// A running load.
pub struct Load {
    world: Arc<World>,
    tasks: Vec<JoinHandle<()>>,
    has_readings: bool,
}

impl Load {
    /// A load of these tasks, which end once the world is done.
    pub fn of_tasks(world: Arc<World>, tasks: Vec<JoinHandle<()>>) -> Self {
        Self {
            world,
            tasks,
            has_readings: false,
        }
    }

    /// Starts clients and readers for all coordinators, and waits until they get answers.
    pub async fn start(cluster: &Cluster) -> Self {
        Self::of_clients(CLIENTS, cluster).await
    }

    /// Starts the same clients and readers with longer pauses, which saves CPU time. This suits
    /// faults that last, such as a stall or a move. A kill that must hit a commit needs the full
    /// load.
    pub async fn light(cluster: &Cluster) -> Self {
        let mut world = World::new(
            cluster.coordinators(),
            (0..cluster.coordinators().len()).collect(),
        );
        world.pace = LIGHT_PACE;
        Self::in_world(world, CLIENTS).await
    }

    /// Like [`Self::start`], with a given number of clients.
    pub async fn of_clients(clients: u64, cluster: &Cluster) -> Self {
        let all = (0..cluster.coordinators().len()).collect();
        Self::of_clients_who_post_to(all, clients, cluster).await
    }

    /// The same, but clients post to these coordinators only.
    pub async fn of_clients_who_post_to(
        post_to: Vec<usize>,
        clients: u64,
        cluster: &Cluster,
    ) -> Self {
        Self::in_world(World::new(cluster.coordinators(), post_to), clients).await
    }

    async fn in_world(world: World, clients: u64) -> Self {
        let world = Arc::new(world);
        let mut tasks = Vec::new();
        for _ in 0..clients {
            tasks.push(tokio::spawn(Arc::clone(&world).post_until_done()));
        }
        for _ in 0..READERS {
            tasks.push(tokio::spawn(Arc::clone(&world).read_until_done()));
        }
        let mut load = Self::of_tasks(world, tasks);
        load.flows().await;
        load
    }

    /// Adds clients that post to one coordinator and then read from another at once.
    pub fn add_probes(&mut self, count: u64, post_to: usize, ask: usize) {
        for _ in 0..count {
            let probing = Arc::clone(&self.world).probe_until_done(post_to, ask);
            self.tasks.push(tokio::spawn(probing));
        }
    }

    /// From now on clients also post events and read usage. Every node must know them.
    pub fn add_events(&self) {
        self.world.has_events.store(true, Ordering::SeqCst);
    }

    /// Adds a client of readings. Every node must know them, and their lists.
    pub fn add_readings(&mut self) {
        self.add_readings_with_turns(crate::checker::READ_TURNS);
    }

    /// Adds a client of readings that makes only the first `turns` kinds of reads, for a release
    /// that lacks the others.
    pub fn add_readings_with_turns(&mut self, turns: u64) {
        self.has_readings = true;
        let client = Arc::clone(&self.world).meter_until_done(turns);
        self.tasks.push(tokio::spawn(client));
    }

    /// The number of exact answers to these clients so far.
    pub fn exact_probes(&self) -> u64 {
        self.world.exact_probes.load(Ordering::SeqCst)
    }

    /// The number of acknowledged posts so far.
    pub fn acknowledged(&self) -> u64 {
        self.world.posts_acknowledged.load(Ordering::SeqCst)
    }

    /// The number of exact answers so far.
    pub fn exact_reads(&self) -> ExactReads {
        *self.world.exact_reads.lock()
    }

    /// Waits until new posts are acknowledged and new reads of every kind are exact.
    pub async fn flows(&mut self) {
        self.flows_within(wait::TEST_TIMEOUT).await;
    }

    pub async fn flows_within(&mut self, limit: Duration) {
        let posts = self.acknowledged() + 20;
        let before = self.exact_reads();
        let usage = before.usage + u64::from(self.world.has_events.load(Ordering::SeqCst));
        wait::until_within(
            "posts that are acknowledged and exact reads",
            limit,
            async || {
                self.fail_early();
                let reads = self.exact_reads();
                let are_exact = reads.is_beyond(&before, 3) && reads.usage >= usage;
                if self.acknowledged() >= posts && are_exact {
                    Ok(())
                } else {
                    Err(format!(
                        "{} of {posts} posts, {reads:?} after {before:?}",
                        self.acknowledged(),
                    ))
                }
            },
        )
        .await;
    }

    /// Waits until `posts` more posts of readings, or of their voids, are acknowledged.
    pub async fn readings_flow(&self, posts: u64) {
        let acknowledged = || self.world.readings_acknowledged.load(Ordering::SeqCst);
        let enough = acknowledged() + posts;
        wait::until("acknowledged readings", async || {
            self.fail_early();
            (acknowledged() >= enough).ok_or_else(acknowledged)
        })
        .await;
    }

    /// Starts a node of the broker and waits for it, while the load trickles. Beside the full load
    /// on two cores, a start takes up to several minutes.
    pub fn start_broker(&self, node: &BrokerNode) {
        self.world.trickles.store(true, Ordering::SeqCst);
        node.start();
        node.wait_until_up();
        self.world.trickles.store(false, Ordering::SeqCst);
    }

    /// Lets the load run for this time.
    pub async fn runs_for(&mut self, time: Duration) {
        tokio::time::sleep(time).await;
        self.fail_early();
    }

    /// Fails if a task has ended, because it has found a violation.
    fn fail_early(&self) {
        let ended = self.tasks.iter().any(JoinHandle::is_finished);
        assert!(
            !ended,
            "a client or a reader found something wrong; see above"
        );
    }

    /// Ends the load and posts again what was not acknowledged. Then checks that every coordinator,
    /// every single counter and every data directory has exactly the same items, and stops
    /// everything.
    pub async fn finish(self, cluster: &mut Cluster) {
        let ledger = self.settle(cluster).await;
        assert_eq!(ending::differences(cluster, &ledger).await, []);
        let attempted = || ledger.tenants().map(|(_, attempted)| attempted);
        cluster.stop_and_verify(attempted().count(), attempted().sum());
    }

    /// Ends the load, and checks only that every coordinator has exactly the acknowledged items.
    pub async fn finish_at_coordinators(self, cluster: &mut Cluster) {
        let ledger = self.settle(cluster).await;
        let differences = ending::differences_of_coordinators(cluster, &ledger).await;
        assert_eq!(differences, []);
    }

    /// The first part of [`Self::finish`], after which every item is acknowledged.
    pub async fn settle(self, cluster: &Cluster) -> Ledger {
        self.world.done.store(true, Ordering::SeqCst);
        for task in self.tasks {
            task.await.expect("every answer was within the invariant");
        }
        let world = Arc::into_inner(self.world).expect("every task has ended");
        let left = std::mem::take(&mut *world.left.lock());
        eprintln!(
            "{} posts acknowledged, {} given up, {:?}",
            world.posts_acknowledged.load(Ordering::SeqCst),
            left.len(),
            *world.exact_reads.lock()
        );
        let coordinators = cluster.coordinators().len();
        for (turn, post) in left.iter().enumerate() {
            wait::until("the end of the retries", async || {
                if world.post(turn % coordinators, post).await {
                    Ok(())
                } else {
                    Err("not acknowledged")
                }
            })
            .await;
        }
        if self.has_readings {
            world.settle_readings().await;
        }
        let ledger = world.ledger.into_inner();
        for (tenant, attempted) in ledger.tenants() {
            assert_eq!(ledger.acknowledged(tenant), attempted, "all was retried");
        }
        ledger
    }
}
