//! The common part of all nodes: the first steps of the start, and the shutdown.
//!
//! Invariant: signals are handled before anything is started, and the listen address is bound
//! before any data is touched. At shutdown a node stops accepting connections and answers the
//! requests in flight before it closes anything that they use.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use super::NodeError;
use super::system::{Endpoints, open_endpoints, start_metrics, stop_signal};
use crate::config::{CommonArgs, Reload};
use headcount_http::{self as http, AccessLimits, Routes};
use headcount_net::SocketAddress;
use headcount_runtime::supervisor::Supervisor;

/// A node with signal handlers, metrics and a listen address, and nothing else yet.
pub(super) struct Lifecycle {
    pub(super) supervisor: Supervisor,
    /// Renders the metrics.
    pub(super) metrics: Box<dyn Fn() -> String + Send + Sync>,
    /// Listen address.
    pub(super) address: SocketAddress,
    pub(super) server: Server,
}

/// The listening endpoints, and what stops them.
pub(super) struct Server {
    supervisor: Supervisor,
    endpoints: Endpoints,
    /// Resolves with the name of the signal that stops the node.
    stop: Pin<Box<dyn Future<Output = &'static str> + Send>>,
    shutdown_delay: Duration,
}

impl Lifecycle {
    /// Opens what every node needs. Files are reserved for the number of its `stores`.
    ///
    /// # Errors
    /// The operating system refuses it.
    pub(super) async fn open(
        config: &CommonArgs,
        access: AccessLimits,
        stores: usize,
        reload: Reload,
    ) -> Result<Self, NodeError> {
        let supervisor = Supervisor::default();
        // First, so that a signal during the start is handled.
        let stop = stop_signal(&supervisor, reload)?;
        let metrics = start_metrics(&supervisor)?;
        // Before the data directory is opened, so that an accidental second start leaves nothing
        // behind.
        let endpoints = open_endpoints(config, access, stores, &supervisor).await?;
        Ok(Self {
            metrics,
            address: endpoints.address.clone(),
            server: Server {
                supervisor: supervisor.clone(),
                endpoints,
                stop: Box::pin(stop),
                shutdown_delay: config.shutdown_delay_ms,
            },
            supervisor,
        })
    }
}

impl Server {
    /// Waits for something without which nothing can be served; `None` if the node must stop first.
    pub(super) async fn before<T>(&mut self, needed: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            needed = needed => return Some(needed),
            signal = &mut self.stop => tracing::info!(signal, "signal received; shutting down"),
            _ = self.supervisor.ended() => {}
        }
        self.supervisor.going_down();
        None
    }

    /// Serves until a signal arrives, a task ends unexpectedly, or `failed` resolves. In the latter
    /// two cases it calls `close` immediately. Returns once all requests are answered, with what
    /// `failed` resolved to.
    pub(super) async fn run(
        self,
        routes: Routes,
        failed: impl Future<Output = NodeError> + Send,
        close: impl Fn() + Sync,
    ) -> Option<NodeError> {
        let supervisor = self.supervisor.clone();
        let mut failure = None;
        let mut failed = pin!(failed);
        let stopped = async {
            tokio::select! {
                () = wait_for_signal(self.stop, &supervisor, self.shutdown_delay) => {}
                _ = supervisor.ended() => close(),
                why = &mut failed => {
                    close();
                    failure = Some(why);
                }
            }
            supervisor.going_down();
        };
        serve(self.endpoints, routes, stopped.boxed()).await;
        // It may have failed while the last requests were answered.
        failure.or_else(|| failed.now_or_never())
    }
}

/// Ends a node, which has closed everything. A task that ended unexpectedly is an error: the node
/// must not report success then.
pub(super) fn end(supervisor: &Supervisor, failure: Option<NodeError>) -> Result<(), NodeError> {
    if let Some(end) = supervisor.unasked() {
        return Err(end.into());
    }
    tracing::info!("shutdown complete");
    failure.map_or(Ok(()), Err)
}

/// Waits for the signal to stop, then makes `/readyz` fail and keeps serving for `delay`, because
/// load balancers notice only after some time.
async fn wait_for_signal(
    stop: impl Future<Output = &'static str>,
    supervisor: &Supervisor,
    delay: Duration,
) {
    let signal = stop.await;
    supervisor.leave();
    tracing::info!(
        signal,
        delay_ms = delay.as_millis() as u64,
        "signal received; shutting down"
    );
    tokio::time::sleep(delay).await;
}

/// Serves until `stopped` resolves, and logs how many connections were cut. Probes are answered
/// until all requests are.
async fn serve(endpoints: Endpoints, routes: Routes, stopped: BoxFuture<'_, ()>) {
    let (answered, all_answered) = oneshot::channel::<()>();
    let probes = async {
        if let Some(endpoint) = endpoints.probes {
            let stop = all_answered.map(drop);
            http::serve(endpoint, routes.clone(), stop.boxed()).await;
        }
    };
    let all = async {
        let cut = http::serve(endpoints.all, routes.clone(), stopped).await;
        drop(answered);
        cut
    };
    let (cut, ()) = tokio::join!(all, probes);
    if cut > 0 {
        tracing::warn!(
            connections = cut,
            "connections cut after the drain timeout; their last posts may or may not be counted"
        );
    }
}
