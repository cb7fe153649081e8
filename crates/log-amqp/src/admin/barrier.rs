//! Publishes a barrier for a node that is not consuming yet.
//!
//! Invariant: the barrier has no items and a unique epoch. A counter that has applied the barrier
//! has applied every earlier batch in its queue.

use std::sync::Arc;

use super::operator::{OperatorError, connect};
use crate::broker::connection::publish_to_exchanges;
use crate::identity::generation_queue;
use crate::options::AmqpOptions;
use headcount_log::wire;
use headcount_replication::{Batch, BatchId, Epoch};
use headcount_runtime::clock::now_ms;

/// Publishes a barrier to all queues of a partition, and returns its id.
///
/// # Errors
/// If the broker does not confirm the barrier.
pub async fn publish_barrier(options: AmqpOptions) -> Result<BatchId, OperatorError> {
    let id = BatchId {
        epoch: Epoch(u128::from_be_bytes(
            generation_queue::random_generation()?.0,
        )),
        sequence: 1,
    };
    let bytes = wire::encode(&Batch::new(id, now_ms(), Vec::new()));
    let (link, broker) = connect(&Arc::new(options), "barrier").await?;
    let exchange = broker.names.items();
    let published = publish_to_exchanges(&link.connection, &[exchange], &bytes).await;
    link.close().await;
    published?;
    Ok(id)
}
