//! Holds a cluster's locks in place of a node, as exclusive queues.
//!
//! Invariant: the owner never announces itself, so to the nodes its locks look orphaned.

use lapin::options::QueueDeclareOptions;
use lapin::types::FieldTable;
use lapin::{Connection, ConnectionProperties};

use crate::wait;

/// Takes each lock as soon as it is free. The locks end with the returned connection.
pub async fn hold(amqp_url: &str, locks: &[&str]) -> Connection {
    let owner = Connection::connect(amqp_url, ConnectionProperties::default());
    let owner = owner.await.expect("connected");
    for &lock in locks {
        wait::until("a free lock", async || {
            let channel = owner.create_channel().await?;
            let exclusive = QueueDeclareOptions::exclusive();
            channel
                .queue_declare(lock.into(), exclusive, FieldTable::default())
                .await
        })
        .await;
    }
    owner
}
