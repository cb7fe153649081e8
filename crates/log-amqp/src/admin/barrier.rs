//! A barrier from a node that does not consume yet.
//!
//! Invariant: it has no items, and an epoch of its own. A counter that has applied it has applied
//! all that its queue held before.

use std::sync::Arc;

use super::operator::{OperatorError, connect};
use crate::broker::connection::publish_to_exchanges;
use crate::identity::generation_queue;
use crate::options::AmqpOptions;
use headcount_log::wire;
use headcount_model::{Batch, BatchId, Epoch, Partition};
use headcount_runtime::clock::now_ms;

/// Publishes a barrier to all queues of a partition, and returns its id.
///
/// # Errors
/// The broker does not confirm it.
pub async fn publish_barrier(options: AmqpOptions) -> Result<BatchId, OperatorError> {
    let id = BatchId {
        partition: Partition(0),
        epoch: Epoch(u128::from_be_bytes(generation_queue::draw()?.0)),
        sequence: 1,
    };
    let bytes = wire::encode(&Batch::new(id, now_ms(), Vec::new()));
    let (link, broker) = connect(&Arc::new(options), "barrier").await?;
    let exchange = broker.names.items(id.partition);
    let published = publish_to_exchanges(&link.connection, &[exchange], &bytes).await;
    link.close().await;
    published?;
    Ok(id)
}
