//! Retires a replica: stops the counter and removes the directory.
//!
//! Invariant: after a crash, the name of the directory shows what is still to be done.

use std::path::{Path, PathBuf};
use std::{fs, io};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::replica::Replica;
use crate::config::{BrokerArgs, DivisionArgs};
use crate::node::NodeError;
use crate::node::cluster::options_of;
use headcount_auth::ClusterSecret;
use headcount_cluster::partitions::{RetiringReplica, ended_dir, partitions, remove_departed};
use headcount_counter::NotHandedOver;
use headcount_log_amqp::{AmqpOptions, Nodes, OperatorError};
use headcount_replication::CounterName;

impl RetiringReplica for Replica {
    type Data = PathBuf;
    type Error = NodeError;

    fn nodes(&self) -> Nodes {
        self.presence.nodes().borrow().as_ref().clone()
    }

    fn check_handover(
        &self,
        successors: Vec<CounterName>,
        _: bool,
    ) -> BoxFuture<'static, Result<(), NotHandedOver>> {
        let handover = self.handover.clone();
        async move { handover.verify(&successors).await }.boxed()
    }

    async fn end(self) -> Result<PathBuf, NodeError> {
        let dir = self.dir.clone();
        let ended = ended_dir(&self.dir);
        self.stop_alone().await?;
        let renamed = fs::rename(&dir, &ended).and_then(|()| match dir.parent() {
            Some(parent) => fs::File::open(parent)?.sync_all(),
            None => Ok(()),
        });
        renamed.map_err(|error| failed_at(&dir, &error))?;
        Ok(ended)
    }

    async fn delete(ended: PathBuf) -> Result<(), NodeError> {
        let dir = ended.clone();
        #[expect(
            clippy::disallowed_methods,
            reason = "one deletion, which is awaited here with its panic"
        )]
        let removed = tokio::task::spawn_blocking(move || fs::remove_dir_all(dir)).await;
        let removed = removed.map_err(io::Error::other).flatten();
        removed.map_err(|error| failed_at(&ended, &error))
    }
}

fn failed_at(dir: &Path, error: &io::Error) -> NodeError {
    NodeError::System {
        what: "the directory of a partition that has moved",
        detail: format!("{}: {error}", dir.display()),
    }
}

/// Deletes all replica queues of a counter that has left the cluster and can't clean up itself.
/// Missing queues are ignored. If a queue is still needed, returns the reason; other queues may
/// have been deleted.
///
/// # Errors
/// The broker can't be reached, or an operation fails.
pub(crate) async fn remove_gone(
    (broker, secret): (&BrokerArgs, Option<ClusterSecret>),
    division: &DivisionArgs,
    counter: &CounterName,
) -> Result<Option<String>, NodeError> {
    let amqp = AmqpOptions {
        secret,
        ..options_of(broker)
    };
    let parts = partitions(&division.whole(), &broker.prefix);
    match remove_departed(&amqp, &parts, counter).await {
        Ok(()) => Ok(None),
        Err(OperatorError::Refused(why)) => Ok(Some(why)),
        Err(error) => Err(error.into()),
    }
}
