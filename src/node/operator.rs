//! What operator commands do at the broker and to the store of a stopped counter.
//!
//! Invariant: a batch leaves a queue only after the store that will miss it has recorded that.

use super::NodeError;
use super::cluster::options_of;
use super::system::new_life;
use crate::config::{BrokerArgs, StoreArgs};
use headcount_auth::ClusterSecret;
use headcount_data_dir::stores::open_existing;
use headcount_log_amqp::{self as amqp, AmqpOptions, Poison, QueueFault, SealOptions, SkipOutcome};
use headcount_model::plural::agree;
use headcount_replication::CounterName;
use headcount_store::Store;

/// Deletes the queues of a counter that will not come back. Returns the number of queued batches;
/// `None` if the broker never knew the counter. With `secret`, only signed announcements count.
///
/// # Errors
/// The counter runs, a running node names it, or the broker refuses.
pub(crate) async fn remove_counter(
    broker: &BrokerArgs,
    secret: Option<ClusterSecret>,
    name: &CounterName,
) -> Result<Option<u64>, NodeError> {
    let options = AmqpOptions {
        secret,
        ..options_of(broker)
    };
    Ok(amqp::remove_counter(options, name, &|_| None).await?)
}

/// Seals a cluster whose nodes all sign with `secret`. Returns the names of all nodes, and of the
/// nodes that have not seen the seal yet.
///
/// # Errors
/// A node does not sign, or the broker refuses.
pub(crate) async fn seal_cluster(
    broker: &BrokerArgs,
    secret: ClusterSecret,
    by: &SealOptions,
) -> Result<(Vec<String>, Vec<String>), NodeError> {
    let options = AmqpOptions {
        secret: Some(secret),
        ..options_of(broker)
    };
    Ok(amqp::seal_cluster(options, new_life()?, by).await?)
}

/// Removes a batch that can't be decoded from the head of a stopped counter's queue, if `confirm`
/// agrees. Returns a description of it, or `None` if nothing was removed.
///
/// # Errors
/// The counter runs, its data directory belongs to another counter, or the broker refuses.
pub(crate) async fn skip_poison(
    broker: &BrokerArgs,
    name: &CounterName,
    store: &StoreArgs,
    confirm: impl FnOnce(&str) -> bool + Send + 'static,
) -> Result<Option<String>, NodeError> {
    // Opened first: it fails if the counter runs, because that counter locks its directory.
    let mut store = open_existing(&store.dir.data_dir, store.memory_mb, name.as_str())?;
    let told = |poison: &Poison| {
        format!(
            "a message of {} {} at the head of {}: {}",
            poison.bytes,
            agree(poison.bytes as u64, "byte", "bytes"),
            poison.queue,
            poison.detail
        )
    };
    let (failed, failure) = std::sync::mpsc::channel();
    let agree = move |poison: &Poison| {
        if !confirm(&told(poison)) {
            return false;
        }
        store.set_complete(false);
        match store.commit().and_then(|()| store.close()) {
            Ok(()) => true,
            Err(error) => {
                let _ = failed.send(error);
                false
            }
        }
    };
    let outcome = amqp::skip_poison(options_of(broker), name, agree).await?;
    if let Ok(error) = failure.try_recv() {
        return Err(error.into());
    }
    Ok(match outcome {
        SkipOutcome::Skipped(poison) => Some(told(&poison)),
        SkipOutcome::Left(_) | SkipOutcome::NothingToSkip => None,
    })
}

/// Deletes and declares again the queues of a counter, if `confirm` agrees to it after reading what
/// is wrong with them. Returns whether it did.
///
/// # Errors
/// Nothing is wrong with the queues and `force` is not set, or the broker refuses.
pub(crate) async fn remake_queue(
    broker: &BrokerArgs,
    name: &CounterName,
    force: bool,
    confirm: impl FnOnce(&[String]) -> bool + Send + 'static,
) -> Result<bool, NodeError> {
    let told = |fault: &QueueFault| format!("{}: {}", fault.queue, fault.detail);
    let agree = move |faults: &[QueueFault]| {
        let faults: Vec<String> = faults.iter().map(told).collect();
        confirm(&faults)
    };
    Ok(amqp::remake_queue(options_of(broker), name, force, agree).await?)
}
