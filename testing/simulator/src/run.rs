//! One run: a cluster, its clients and its hardships, all drawn from one seed.
//!
//! Invariant: when hardship has ended, every counter becomes complete and every read exact within
//! [`HEALING_MAX`], and the counts are right.

use std::sync::Arc;
use std::time::Duration;

use lapin::{Connection, ConnectionProperties, Node, Nodes};
use tokio::time::Instant;

use crate::broker;
use crate::broker_faults::{self, Host};
use crate::clients;
use crate::cluster::{BROKER, RunningCoordinator, SimCluster};
use crate::hardship::{heal, inject_faults};
use crate::moves::Retirement;
use crate::plan::Plan;
use crate::scenarios::Scenario;
use crate::usage;
use crate::world::{Outcome, World};
use crate::{deletions, expiry, lasting_faults, readings, spends};
use headcount_checker::{Consistency, Flags, Item, Page, Read, Shown, What};

/// The longest that a cluster takes to recover once hardship has ended.
pub(crate) const HEALING_MAX: Duration = Duration::from_secs(180);

/// Runs one plan.
///
/// # Errors
/// If the Tokio runtime cannot be built.
pub(crate) fn run(plan: &Plan) -> std::io::Result<Outcome> {
    let seed = plan.seed;
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    // Decides what `select!` polls first. Without it a seed does not repeat exactly.
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    getrandom::seed(seed);
    let runtime = builder.build()?;
    Ok(runtime.block_on(simulate(plan.clone())))
}

/// Checks that the model of the broker gives the answers of RabbitMQ.
///
/// # Errors
/// The answers that differ.
pub(crate) fn check_broker() -> Result<(), String> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build();
    let differences = runtime
        .map_err(|error| error.to_string())?
        .block_on(async {
            let mut differences = Vec::new();
            for queue_type in broker::QUEUE_TYPES {
                let host = SimHost::new();
                let one = host.connect().await?;
                let other = host.connect().await?;
                differences.extend(broker::differences(&one, &other, queue_type).await?);
                differences.extend(broker_faults::differences(&host, queue_type).await?);
            }
            let host = SimHost::new();
            differences.extend(broker_faults::differences_without_majority(&host).await?);
            differences.extend(broker_faults::differences_with_orphans(&host).await?);
            Ok(differences)
        })
        .map_err(|error: lapin::Error| error.to_string())?;
    if differences.is_empty() {
        Ok(())
    } else {
        Err(differences.join("\n"))
    }
}

/// The hosts of the nodes to which the schedules connect.
const HOSTS: [&str; 2] = [BROKER, "second"];

/// The machine of a simulated broker.
struct SimHost(Node);

impl SimHost {
    /// Creates a broker node and makes it the only reachable one.
    fn new() -> Self {
        let node = Node::default();
        Nodes::install(HOSTS.map(|host| (host.to_owned(), node.clone())));
        Self(node)
    }
}

impl Host for SimHost {
    async fn connect_to(&self, node: usize) -> lapin::Result<Connection> {
        let uri = format!("amqp://{}", HOSTS[node]).parse().expect("valid");
        Connection::connect_uri(uri, ConnectionProperties::default()).await
    }

    fn set_running(&self, node: usize, is_running: bool) {
        if is_running {
            self.0.return_host(HOSTS[node]);
        } else {
            self.0.lose_host(HOSTS[node]);
        }
    }

    fn restart(&self) {
        self.0.stop();
        self.0.start();
    }

    fn set_alarm(&self, is_on: bool) {
        self.0.set_alarm(is_on);
    }

    fn purge(&self, queue: &str) {
        self.0.purge(queue);
    }

    fn restore_definitions(&self) {
        self.0.stop();
        self.0.replace_disk(Some(&self.0.image(false)));
        self.0.start();
    }

    fn set_majority(&self, has_majority: bool) {
        self.0.set_majority(has_majority, |_| true);
    }
}

async fn simulate(plan: Plan) -> Outcome {
    let coordinators = plan.coordinators;
    let world = World::new(plan.seed, coordinators);
    let counters: Vec<String> = (1..=plan.counters).map(|n| format!("c{n}")).collect();
    world.tell(&plan);
    let broker = Node::default();
    broker.set_losses(plan.losses_per_mille);
    let cluster = SimCluster::new(&world, &broker, &plan, &counters);
    cluster.install_broker(None);
    cluster.watch_steps(&broker);
    for name in counters.iter().filter(|_| plan.scenario.is_none()) {
        cluster.start_counter(name);
    }
    for coordinator in 0..coordinators {
        cluster.start_coordinator(coordinator);
    }
    let work = async {
        match plan.scenario {
            Some(scenario) => scenario.play(&cluster, coordinators).await,
            None => tokio::time::sleep(plan.work).await,
        }
        world.end();
    };
    let writers = 0..plan.writers;
    let writers = writers.map(|client| clients::write(Arc::clone(&cluster), client, &plan));
    let readers = 0..plan.readers;
    let readers = readers.map(|client| clients::read(Arc::clone(&cluster), client, &plan));
    let hardships = 0..plan.at_once;
    let hardships = hardships.map(|_| inject_faults(Arc::clone(&cluster), &plan));
    tokio::join!(
        work,
        futures_util::future::join_all(writers),
        futures_util::future::join_all(readers),
        futures_util::future::join_all(hardships),
        // Nested, because another top-level branch would change the poll order of recorded seeds.
        futures_util::future::join5(
            cluster.watch_losses(),
            deletions::work(&cluster, &plan),
            readings::work(&cluster, &plan),
            spends::work(&cluster, &plan),
            expiry::work(&cluster, &plan),
        ),
    );
    check_end(&cluster, &plan).await;
    world.outcome(cluster.quotas.lock().tally)
}

async fn check_end(cluster: &Arc<SimCluster>, plan: &Plan) {
    let world = &cluster.world;
    let coordinators = plan.coordinators;
    // After a loss, the counters must agree with each other but may differ from the ledger.
    let is_lossy = plan.scenario.is_some_and(Scenario::loses_items);
    let asked = if is_lossy { 0 } else { coordinators };
    let check = async |modelled| {
        settle(cluster, async || {
            is_settled(cluster, asked).await?;
            if plan.has_events {
                usage::is_settled(cluster, modelled).await
            } else {
                Ok(())
            }
        })
        .await;
        cluster.check_tasks();
        if !is_lossy {
            cluster.verify();
        }
    };
    if world.has_failed() {
        return;
    }
    if !is_lossy {
        heal(cluster, coordinators).await;
    }
    check(asked).await;
    // These checks write, so they come last: a cluster must recover without further batches.
    if !is_lossy && !world.has_failed() {
        lasting_faults::endure(cluster, coordinators).await;
        heal(cluster, coordinators).await;
        check(asked).await;
    }
    if plan.has_deletions && !world.has_failed() {
        settle(cluster, async || {
            deletions::rest::takes_back(cluster, coordinators).await
        })
        .await;
        check(0).await;
    }
    if plan.has_spends && !world.has_failed() {
        spends::check_end(cluster, coordinators).await;
    }
    if plan.has_readings && !world.has_failed() {
        settle(cluster, async || {
            readings::is_settled(cluster, coordinators).await
        })
        .await;
    }
    if plan.has_expiry && !world.has_failed() {
        settle(cluster, async || expiry::finish(cluster).await).await;
        settle(cluster, async || {
            readings::is_settled(cluster, coordinators).await
        })
        .await;
    }
}

/// Waits up to `HEALING_MAX` for `is_well` to succeed.
pub(crate) async fn settle(cluster: &SimCluster, is_well: impl AsyncFn() -> Result<(), String>) {
    let deadline = Instant::now() + HEALING_MAX;
    loop {
        match is_well().await {
            Ok(()) => return cluster.world.tell("all is well"),
            Err(why) if Instant::now() >= deadline => {
                let limit = HEALING_MAX.as_secs();
                return cluster
                    .world
                    .violated(format_args!("not well {limit} s after all hardship: {why}"));
            }
            Err(_) if cluster.world.has_failed() => return,
            Err(_) => tokio::time::sleep(Duration::from_millis(500)).await,
        }
    }
}

async fn is_settled(cluster: &SimCluster, coordinators: usize) -> Result<(), String> {
    let mut former = cluster.former.lock().clone();
    former.retain(|_, stage| *stage != Retirement::Removed);
    if !former.is_empty() {
        return Err(format!("{former:?} have not ended"));
    }
    let complete = cluster.complete();
    let names = cluster.names();
    if complete.len() != names.len() {
        return Err(format!("only {complete:?} are complete"));
    }
    let mut items = complete.values();
    let first = items.next();
    if !items.all(|items| Some(items) == first) {
        return Err(format!("counters differ: {complete:?}"));
    }
    for coordinator in 0..coordinators {
        let Some(node) = cluster.coordinator(coordinator) else {
            return Err(format!("coordinator {coordinator} does not run"));
        };
        for (what, consistency) in last_reads(cluster) {
            let read = Read {
                face: coordinator,
                life: node.number,
                what,
                consistency,
                after: None,
                timeout_ms: 5_000,
            };
            let total = total(&check_last(cluster, &node, read).await?.0);
            if total.is_some_and(|total| Some(&total) != first) {
                return Err(format!(
                    "{total:?} items are counted, and counters have {first:?}"
                ));
            }
        }
    }
    Ok(())
}

/// The reads that every coordinator must answer exactly after recovery.
fn last_reads(cluster: &SimCluster) -> Vec<(What, Consistency)> {
    let ledger = cluster.world.ledger.lock();
    let page = Page {
        prefix: String::new(),
        limit: 1_000,
        cursor: None,
    };
    let item = ledger.acknowledged_items().last().map(|(tenant, id)| Item {
        tenant: tenant.to_owned(),
        id: id.to_owned(),
    });
    let mut reads = vec![
        (
            What::Counts(clients::all_tenants(&ledger)),
            Consistency::Strong,
        ),
        (What::Page(page), Consistency::Session),
    ];
    reads.extend(item.map(|item| (What::Item(item), Consistency::Session)));
    reads
}

/// Sends a read that must be answered exactly. Returns what it shows.
pub(crate) async fn check_last(
    cluster: &SimCluster,
    node: &RunningCoordinator,
    read: Read,
) -> Result<(Shown, Flags), String> {
    let begun = cluster.world.ledger.lock().begin(read);
    let (answer, flags) = clients::answer(&cluster.world, node, &begun.read).await?;
    if !answer.exact {
        let coordinator = begun.read.face;
        return Err(format!("coordinator {coordinator} answers {answer:?}"));
    }
    if let Err(violation) = clients::judge(&cluster.world, &begun, &answer, flags) {
        cluster.world.violated(violation);
    }
    Ok((answer.shown, flags))
}

/// The sum of the counts of an answer, if it has any.
fn total(shown: &Shown) -> Option<u64> {
    match shown {
        Shown::Counts(counts) => Some(counts.iter().sum()),
        Shown::Page { tenants, .. } => Some(tenants.iter().map(|(_, count)| count).sum()),
        Shown::Item { .. } | Shown::Usage { .. } => None,
    }
}
