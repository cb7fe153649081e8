//! `headcount counter`: one replica of a cluster.
//!
//! Invariant: a counter acknowledges to the broker only what its store has committed, and stops
//! when its store fails.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;

use super::backup::serve_backups;
use super::cluster::{amqp_options, conflict, connect};
use super::former_replica::{Ended, FormerReplica, retire_all};
use super::partitions::{OwnReplica, Tenure, own_replicas, partitions};
use super::replica::{Replica, open_own_store};
use super::skeleton::{Skeleton, end};
use super::{CLOSE_TIMEOUT, Listening, NodeError};
use crate::config::{CounterArgs, Reload};
use headcount_counter::CounterError;
use headcount_http::{self as http, AccessLimits, BodyLimits, CounterApp};
use headcount_log_amqp::AmqpOptions;
use headcount_rpc::Peer;
use headcount_runtime::supervisor::Supervisor;

/// Limits on requests of other nodes: they contain names and positions, but no items.
const INTERNAL_BODIES: BodyLimits = BodyLimits {
    body_bytes_max: 64 << 20,
    bodies_bytes_max: 256 << 20,
    body_timeout: Duration::from_secs(30),
};

/// Runs a counter until it receives a signal to stop.
///
/// # Errors
/// The counter can't start, or stopped because of a failure.
pub async fn counter(
    config: CounterArgs,
    reload: Reload,
    listening: impl FnOnce(Listening),
) -> Result<(), NodeError> {
    let parts = partitions(&config.division, &config.cluster.broker.prefix);
    let own = own_replicas(&parts, &config.name.name, &config.store.dir.data_dir)?;
    let stores = own.iter().filter(|own| own.tenure != Tenure::Ended).count();
    let Skeleton {
        supervisor,
        metrics,
        address,
        server,
    } = Skeleton::open(&config.common, AccessLimits::default(), stores, reload).await?;
    let mut amqp = amqp_options(&config.cluster, &supervisor);
    amqp.prefetch = config.prefetch;
    amqp.counters_of_process = stores;
    let secret = config.cluster.secret.cluster_secret_file.clone();
    let health = amqp.health.clone();
    let url = config.common.tls.url_at(&address);
    let mut replicas = start_all(&config, (own, stores), (&amqp, &url), &supervisor)?;
    let conflict = conflict(replicas.conflicts());

    let present = replicas.present.iter_mut();
    let stores = present.filter_map(|it| it.backups.take());
    let backups = serve_backups(stores.collect(), secret.clone(), &config.store.dir.data_dir)?;
    let counter = |replica: &Replica| -> Arc<dyn Peer> { Arc::clone(&replica.counter) };
    let former = replicas.former.iter().map(|it| counter(&it.replica));
    let supervised = supervisor.clone();
    let app = CounterApp::new(
        replicas.present.iter().map(counter).collect(),
        INTERNAL_BODIES,
        secret,
        metrics,
        supervised,
    )
    .with_former(&former.collect::<Vec<_>>())
    .with_backups(backups)
    .with_refusal(move || health.error());
    let name = config.name.name.to_string();
    tracing::info!(
        %address,
        name,
        data_dir = %config.store.dir.data_dir.display(),
        "counter ready"
    );
    listening(Listening::Counter {
        name,
        address,
        data_dir: config.store.dir.data_dir,
    });
    let ended = mem::take(&mut replicas.ended);
    let failed = async {
        tokio::select! {
            met = conflict => met,
            error = retire_all(&mut replicas.former, ended) => error,
        }
    };
    let failure = server.run(http::counter_routes(app), failed, || {}).await;
    // The broker delivers unacknowledged batches again at the next start.
    tokio::time::timeout(CLOSE_TIMEOUT, replicas.stop())
        .await
        .map_err(|_| NodeError::CloseTimedOut)??;
    end(&supervisor, failure)
}

/// The replicas of a node.
#[derive(Default)]
struct Replicas {
    present: Vec<Replica>,
    former: Vec<FormerReplica>,
    /// Those that had ended before.
    ended: Vec<Ended>,
}

impl Replicas {
    fn conflicts(&mut self) -> Vec<oneshot::Receiver<String>> {
        let former = self.former.iter_mut().map(|it| &mut it.replica);
        let running = self.present.iter_mut().chain(former);
        running.filter_map(|it| it.conflicts.take()).collect()
    }

    async fn stop(self) -> Result<(), CounterError> {
        let former = self.former.into_iter().map(|it| it.replica);
        let running = self.present.into_iter().chain(former);
        let stopped = join_all(running.map(Replica::stop)).await;
        stopped.into_iter().collect()
    }
}

/// Starts a counter for each partition that this node holds, and for those that have moved to
/// others until these have everything.
fn start_all(
    config: &CounterArgs,
    (own, stores): (Vec<OwnReplica<'_>>, usize),
    (amqp, url): (&AmqpOptions, &str),
    supervisor: &Supervisor,
) -> Result<Replicas, NodeError> {
    if own.is_empty() {
        return Err(NodeError::Setting {
            key: "counters",
            detail: "this counter has left the cluster, and has nothing any more".to_owned(),
        });
    }
    // All are opened before one announces itself: the others would ask it, and it may not start.
    let mut opened = Vec::new();
    for own in own {
        let store = match own.tenure {
            Tenure::Ended => None,
            Tenure::Present | Tenure::Former => Some(open_own_store(config, &own, stores)?),
        };
        opened.push((own, store));
    }
    let connect = connect(&config.cluster, supervisor)?;
    let mut replicas = Replicas::default();
    for (own, store) in opened {
        let amqp = own.amqp(amqp);
        let Some(store) = store else {
            replicas.ended.push(Ended::of(own, amqp));
            continue;
        };
        let node = (amqp.clone(), url, Arc::clone(&connect));
        let replica = Replica::start(config, &own, store, node, supervisor)?;
        match own.tenure {
            Tenure::Former => replicas.former.push(FormerReplica::new(replica, own, amqp)),
            Tenure::Present | Tenure::Ended => replicas.present.push(replica),
        }
    }
    Ok(replicas)
}
