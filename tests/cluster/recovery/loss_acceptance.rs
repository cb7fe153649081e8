//! Loss acceptances, and what happens between their plan and their record.
//!
//! Invariant: no exact answer lacks an acknowledged item until the operator has accepted its loss.

use std::time::Duration;

use crate::cluster::{Cluster, Setup};
use crate::node::items;
use crate::wait;
use headcount_auth::ClusterSecret;
use headcount_replication::CounterName;
use headcount_rpc::messages::LossRequest;
use headcount_rpc_client::LossClient;

const NAMES: [&str; 3] = ["c1", "c2", "c3"];

/// The interval between two requests for a plan, each of which needs a barrier.
const PAUSE: Duration = Duration::from_secs(1);

/// Waits until every counter has emptied its queue, then deletes the disks of all.
async fn lose_all_disks(cluster: &mut Cluster, items: u64) {
    for name in NAMES {
        cluster.counter_holds(name, items).await;
        cluster.counter(name).process.terminate();
        cluster.destroy_disk(name);
    }
    for name in NAMES {
        cluster.counter(name).process.restart();
    }
    for name in NAMES {
        cluster.wait_for_state(name, "incomplete").await;
    }
}

/// The client with which operators accept losses, of the first coordinator.
fn desk(cluster: &mut Cluster) -> LossClient {
    let secret = std::fs::read_to_string(cluster.secret()).expect("read");
    let secret = ClusterSecret::new(&secret).expect("a secret");
    LossClient::new(&cluster.coordinator(0).process.url(), Some(&secret)).expect("a client")
}

/// The acceptance waits in the queue of a counter that loses its disk after the plan was made.
#[tokio::test(flavor = "multi_thread")]
async fn a_loss_plan_does_not_complete_a_counter_that_lost_its_disk_afterwards() {
    let mut cluster = Cluster::start(Setup::new()).await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    lose_all_disks(&mut cluster, 10).await;
    let plan = desk(&mut cluster).plan().await.expect("a plan");
    assert_eq!(plan.incomplete, NAMES, "{plan:?}");
    let loss = plan.loss_ids.get("c1").expect("the loss of c1");

    cluster.counter("c1").process.kill();
    // The request does not name the other counters, so none of them can provide a snapshot.
    let request = LossRequest {
        missing: plan.missing.clone(),
        complete: true,
        counters: [(CounterName::new("c1").expect("a name"), *loss)].into(),
    };
    let receipt = desk(&mut cluster).accept(&request).await;
    let receipt = receipt.expect("accepted");
    assert_eq!(receipt.not_heard, ["c1"], "{receipt:?}");
    cluster.destroy_disk("c1");
    cluster.counter("c1").process.restart();
    wait::until("a counter that has applied the signature", async || {
        let counters = cluster.counters(0).await?;
        match counters["c1"]["position"]["epochs"].as_u64() {
            Some(1..) => Ok(()),
            _ => Err(format!("{counters:?}")),
        }
    })
    .await;
    cluster.wait_for_state("c1", "incomplete").await;
    cluster.shows_nothing_exactly("asd", 500).await;
    let log = cluster.counter("c1").process.log();
    assert!(
        log.contains("is for an earlier loss of this counter"),
        "{log}"
    );

    // The same request has no effect, or is refused. A new plan contains the new loss.
    let _ = desk(&mut cluster).accept(&request).await;
    cluster.wait_for_state("c1", "incomplete").await;
    let signed = cluster.accept_loss_at(0);
    assert!(
        signed.stdout.contains("Complete: c1, c2, c3."),
        "{}",
        signed.stdout
    );
    assert_eq!(cluster.exact_count(0, "asd", "").await, 0);
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    assert_eq!(
        cluster.exact_count(0, "asd", "consistency=strong").await,
        10
    );
}

/// Waits until the first coordinator's plan has the first batch of the second as lost.
async fn first_batch_is_lost(cluster: &mut Cluster) {
    wait::until("a batch that is lost", async || {
        tokio::time::sleep(PAUSE).await;
        let plan = desk(cluster).plan().await.expect("a plan");
        match (&plan.missing[..], &plan.not_lost[..]) {
            ([lost], []) if lost.first == 1 => Ok(()),
            _ => Err(format!("{plan:?}")),
        }
    })
    .await;
}

/// The running coordinator has announced that its last batch is not in flight.
#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_a_last_batch_is_accepted_at_any_coordinator() {
    let mut cluster = Cluster::start(Setup::new().coordinators(2)).await;
    cluster.post_surely(1, &items("asd", 0, 10)).await;
    let strong = "consistency=strong";
    assert_eq!(cluster.exact_count(0, "asd", strong).await, 10);
    lose_all_disks(&mut cluster, 10).await;
    cluster.shows_nothing_exactly("asd", 500).await;

    first_batch_is_lost(&mut cluster).await;
    let signed = cluster.accept_loss_at(0);
    assert!(
        signed.stdout.contains("Complete: c1, c2, c3."),
        "{}",
        signed.stdout
    );
    assert_eq!(cluster.exact_count(0, "asd", "").await, 0);
    assert_eq!(cluster.exact_count(1, "asd", "").await, 0);
}

/// The same, but that coordinator is gone.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_batch_of_a_coordinator_that_is_gone_is_lost_too() {
    let mut cluster = Cluster::start(Setup::new().coordinators(2).short_timers()).await;
    cluster.post_surely(1, &items("asd", 0, 10)).await;
    let strong = "consistency=strong";
    assert_eq!(cluster.exact_count(0, "asd", strong).await, 10);
    lose_all_disks(&mut cluster, 10).await;
    cluster.coordinator(1).process.kill();
    cluster.shows_nothing_exactly("asd", 500).await;
    first_batch_is_lost(&mut cluster).await;
    cluster.accept_loss();
    assert_eq!(cluster.exact_count(0, "asd", "").await, 0);
}
