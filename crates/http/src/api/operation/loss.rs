//! `GET` and `POST /internal/v1/loss`, with which an operator lists and accepts losses.
//!
//! Invariant: only losses that the request names are accepted.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Method};
use axum::response::Response;

use crate::app::App;
use crate::body::message::{message, receive};
use crate::connection::auth::Guard;
use crate::error::Problem;
use crate::route_table::RouteTable;
use headcount_coordinator::{AcceptLossError, Aftermath};
use headcount_rpc::messages::{LOSS_PATH, LossReceipt, LossRequest};

/// Timeout for computing the loss plan.
const PLAN_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for the counters to report their state after a loss acceptance, which is durable by
/// then.
const AFTERMATH_TIMEOUT: Duration = Duration::from_secs(5);

/// Adds the operator routes, unless `guard` is `None`.
pub(crate) fn routes(table: RouteTable<Arc<App>>, guard: Option<&Guard>) -> RouteTable<Arc<App>> {
    let Some(guard) = guard else { return table };
    table
        .signed(guard, Method::GET, LOSS_PATH, get_plan)
        .signed(guard, Method::POST, LOSS_PATH, accept)
}

async fn get_plan(State(app): State<Arc<App>>) -> Result<Response, Problem> {
    let plan = app.coordinator.loss_plan(PLAN_TIMEOUT).await;
    let plan = plan.map_err(|error| Problem::loss_refused(error.to_string()))?;
    Ok(message(&plan))
}

/// Accepts the losses that a request names. Answers once the acceptance is certain to reach every
/// counter, with the state of the counters that have received it.
async fn accept(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let request: LossRequest = receive(&app.bodies, &headers, body).await?;
    if request.complete == request.counters.is_empty() {
        return Err(Problem::loss_refused(
            "The request makes counters complete but does not name their losses. Use the \
             accept-loss command of the coordinator's release.",
        ));
    }
    let counters: Vec<_> = request.counters.clone().into_iter().collect();
    let accepted = app.coordinator.accept_loss(&request.missing, &counters);
    accepted.await.map_err(|error| match error {
        AcceptLossError::Append(error) => Problem::outcome_unknown(error.to_string()),
        refused => Problem::loss_refused(refused.to_string()),
    })?;
    let aftermath = app.coordinator.aftermath(&counters, AFTERMATH_TIMEOUT);
    let aftermath = aftermath.await.unwrap_or_else(|_| Aftermath {
        silent: counters.iter().map(|(name, _)| name.to_string()).collect(),
        ..Aftermath::default()
    });
    let still = aftermath.incomplete.into_iter();
    let receipt = LossReceipt {
        accepted: request,
        now_complete: aftermath.complete,
        still_incomplete: still.map(|(name, why)| (name, why.to_string())).collect(),
        not_heard: aftermath.silent,
    };
    tracing::warn!(
        ranges = receipt.accepted.missing.len(),
        counters = ?receipt.accepted.counters,
        now_complete = ?receipt.now_complete,
        "operator accepted a loss"
    );
    Ok(message(&receipt))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::HttpLimits;
    use crate::internal::tests::{JSON, LIMITS, SECRET, call_signed, problem, text};
    use crate::routing::routes;
    use crate::routing::routes::tests::call;
    use headcount_auth::ClusterSecret;
    use headcount_coordinator::{AdmissionLimits, Coordinator, CoordinatorOptions};
    use headcount_counter::{CounterTask, apply};
    use headcount_log::local;
    use headcount_model::{ItemHash, Partition, TenantItems, TenantName};
    use headcount_replication::{
        BarrierEpochs, Batch, BatchId, CounterName, Entropy, Epoch, LossId,
    };
    use headcount_rpc::messages::{Loss, LossPlan, Message};
    use headcount_runtime::supervisor::Supervisor;
    use headcount_store::Store;
    use headcount_store::memory::MemoryStore;

    /// A batch of a coordinator that is gone.
    fn batch(sequence: u64) -> Batch {
        let id = BatchId {
            epoch: Epoch(7),
            sequence,
        };
        let items = TenantItems {
            tenant: TenantName::new("t").expect("valid").into(),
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
        let mut store = MemoryStore::default();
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
        let service = routes(app().with_loss_acceptance(Some(secret)));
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
        let plan = text(call_signed(&service, "GET", LOSS_PATH, "").await).await;
        let expected = LossPlan {
            missing: vec![loss()],
            incomplete: vec!["c2".into()],
            loss_ids: [("c2".into(), LossId::new(1, 0))].into(),
            ..LossPlan::default()
        };
        assert_eq!(LossPlan::decode(plan.as_bytes()).expect("a plan"), expected);
        let accepted = call_signed(&service, "POST", LOSS_PATH, &body(2)).await;
        let receipt = LossReceipt::decode(text(accepted).await.as_bytes()).expect("a receipt");
        assert_eq!(receipt.accepted, wanted(2));
        assert_eq!(receipt.now_complete, ["c2"]);
        let refused = call_signed(&service, "POST", LOSS_PATH, &body(1)).await;
        assert_eq!(problem(refused).await, (409, "loss-refused".into()));

        let without = routes(app());
        let refused = call(&without, "GET", LOSS_PATH, &[], "").await;
        assert_eq!(problem(refused).await, (404, "not-found".into()));
    }
}
