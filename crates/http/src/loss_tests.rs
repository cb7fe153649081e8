//! Tests of the endpoint with which operators list and accept losses.
//!
//! Invariant: see the [module above](super).

use super::*;
use crate::fast_path::tests::call;
use crate::internal::tests::{JSON, LIMITS, SECRET, problem, text};
use crate::{HttpLimits, routes};
use headcount_auth::ClusterSecret;
use headcount_coordinator::{AdmissionLimits, Coordinator, CoordinatorOptions};
use headcount_counter::{CounterTask, apply};
use headcount_log::local;
use headcount_model::{
    BarrierEpochs, Batch, BatchId, CounterName, Entropy, Epoch, ItemHash, LossId, Partition,
    Partitioning, TenantItems, TenantName,
};
use headcount_rpc::messages::{Loss, LossPlan, Message};
use headcount_runtime::supervisor::Supervisor;
use headcount_store::memory::MemoryStore;
use headcount_store::{Store, StoreShape};

/// A batch of a coordinator that is gone.
fn batch(sequence: u64) -> Batch {
    let id = BatchId {
        partition: Partition(0),
        epoch: Epoch(7),
        sequence,
    };
    let items = TenantItems {
        tenant: TenantName::new("t").expect("valid"),
        hashes: [ItemHash::of_id(&sequence.to_string())].into(),
    };
    Batch::new(id, 0, vec![items])
}

/// What is missing between batches 1 and 4.
fn loss() -> Loss {
    Loss {
        partition: Partition(0),
        epoch: Epoch(7),
        first: 2,
        last: 3,
    }
}

/// A coordinator with one counter, which may have lost something and lacks two batches.
fn coordinator() -> Coordinator {
    let mut store = MemoryStore::new(StoreShape {
        partitioning: Partitioning::SINGLE,
    });
    for sequence in [1, 4] {
        apply(&mut store, &batch(sequence)).expect("applied");
    }
    store.commit().expect("commits");
    let (log, deliveries) = local();
    let (task, counter) = CounterTask::new("c2".into(), 1, store, deliveries);
    tokio::spawn(task.run());
    let options = CoordinatorOptions {
        batch_bytes_max: 1 << 20,
        admission: AdmissionLimits {
            waiting_bytes_max: 1,
            waiting_posts_max: 1,
        },
        accept_timeout: Duration::from_secs(30),
        strong_reads_max: 1,
        floor_sent_epochs_max: CoordinatorOptions::FLOOR_SENT_EPOCHS_MAX,
    };
    let coordinator = Coordinator::new(
        Epoch(1),
        BarrierEpochs::new(Epoch(2), Entropy::default),
        Partitioning::SINGLE,
        &log,
        Vec::new(),
        options,
        &Supervisor::default(),
    );
    coordinator.set_member("c2", Arc::new(counter), true);
    coordinator
}

#[tokio::test]
async fn losses_are_shown_and_accepted_only_with_the_secret() {
    let coordinator = coordinator();
    let limits = HttpLimits {
        items_max: 1,
        bodies: LIMITS,
    };
    let app = || App::new(coordinator.clone(), limits, Box::new(String::new));
    let secret = ClusterSecret::new(SECRET).expect("allowed");
    // The requests are those of a release before signatures.
    secret.open();
    let secret = Some(secret);
    let service = routes(app().with_loss_acceptance(secret));
    let right = ("authorization", "Bearer 0123456789abcdef");
    let wanted = |first| {
        let loss = Loss { first, ..loss() };
        let name = CounterName::new("c2").expect("a name");
        LossRequest {
            missing: vec![loss],
            complete: true,
            counters: [(name, LossId::new(1, 0))].into(),
        }
    };
    let body = |first| String::from_utf8(wanted(first).encode()).expect("UTF-8");

    let refused = call(&service, "POST", LOSS_PATH, &[JSON], &body(2)).await;
    assert_eq!(problem(refused).await, (401, "unauthorized".into()));
    let refused = call(&service, "GET", LOSS_PATH, &[], "").await;
    assert_eq!(problem(refused).await, (401, "unauthorized".into()));
    let plan = text(call(&service, "GET", LOSS_PATH, &[right], "").await).await;
    let expected = LossPlan {
        missing: vec![loss()],
        incomplete: vec!["c2".into()],
        loss_ids: [("c2".into(), LossId::new(1, 0))].into(),
        ..LossPlan::default()
    };
    assert_eq!(LossPlan::decode(plan.as_bytes()).expect("a plan"), expected);
    let accepted = call(&service, "POST", LOSS_PATH, &[JSON, right], &body(2)).await;
    let receipt = LossReceipt::decode(text(accepted).await.as_bytes()).expect("a receipt");
    assert_eq!(receipt.accepted, wanted(2));
    assert_eq!(receipt.now_complete, ["c2"]);
    let refused = call(&service, "POST", LOSS_PATH, &[JSON, right], &body(1)).await;
    assert_eq!(problem(refused).await, (409, "loss-refused".into()));

    let without = routes(app());
    let refused = call(&without, "GET", LOSS_PATH, &[right], "").await;
    assert_eq!(problem(refused).await, (404, "not-found".into()));
}
