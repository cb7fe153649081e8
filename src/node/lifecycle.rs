//! The common part of all nodes: the first steps of the start, and the shutdown.
//!
//! Invariant: signals are handled before anything is started, and the listen address is bound
//! before any data is touched. At shutdown a node stops accepting connections and answers the
//! requests in flight before it closes anything that they use.

use std::path::Path;
use std::pin::{Pin, pin};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::NodeError;
use super::system::{Endpoints, open_endpoints, start_metrics, stop_signal};
use crate::config::{CommonArgs, Reload};
use headcount_data_dir::partition_dirs::part_dirs;
use headcount_http::{self as http, AccessLimits, Certificate, Routes};
use headcount_net::SocketAddress;
use headcount_runtime::supervisor::Supervisor;
use headcount_store::disk::{DiskOptions, check_space_to_convert, is_converted_at_start};

/// How long a store conversion may run before waiting clients are answered. Probes time out after
/// one second.
const QUIET_CONVERSION: Duration = Duration::from_millis(500);

/// A node with signal handlers, metrics and a listen address, and nothing else yet.
pub(super) struct Lifecycle {
    pub(super) supervisor: Supervisor,
    /// Renders the metrics.
    pub(super) metrics: Box<dyn Fn() -> String + Send + Sync>,
    /// Listen address.
    pub(super) address: SocketAddress,
    /// The HTTPS certificate, if any.
    pub(super) certificate: Option<Certificate>,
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
    /// The operating system refuses a resource.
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
            certificate: endpoints.all.certificate.clone(),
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
    /// Runs the blocking `open` on the stores in `data_dir`. If a store needs conversion, another
    /// thread answers `/healthz` meanwhile. Otherwise early clients wait, and get no 503.
    pub(super) fn while_opening<T>(
        &self,
        data_dir: &Path,
        open: impl FnOnce() -> Result<T, NodeError>,
    ) -> Result<T, NodeError> {
        let parts = part_dirs(data_dir);
        if !is_converted_at_start(data_dir) && !parts.iter().any(|dir| is_converted_at_start(dir)) {
            return open();
        }
        let runtime = Handle::current();
        let Endpoints { all, probes, .. } = &self.endpoints;
        let (opening, opened) = oneshot::channel::<()>();
        let opened = opened.map(drop).shared();
        let answer = async {
            if timeout(QUIET_CONVERSION, opened.clone()).await.is_err() {
                let serve = |listener| {
                    http::serve_meanwhile(
                        listener,
                        http::converting_routes(),
                        opened.clone().boxed(),
                    )
                };
                join_all(probes.iter().chain([all]).map(serve)).await;
            }
        };
        std::thread::scope(|scope| {
            // Without that thread, clients wait as they do at any start.
            let _ = std::thread::Builder::new().spawn_scoped(scope, || runtime.block_on(answer));
            let _opening = opening;
            check_space_to_convert(&parts, &DiskOptions::default())?;
            open()
        })
    }

    /// Awaits a prerequisite for serving; `None` if the node must stop first.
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
        // A failure may have occurred during the drain.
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
/// until the drain ends.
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

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;

    use clap::Parser;

    use super::*;
    use crate::config::ServeArgs;

    #[derive(Parser)]
    struct Serve {
        #[command(flatten)]
        config: ServeArgs,
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn node_is_live_but_refuses_requests_during_store_conversion() {
        let Serve { config } = Serve::parse_from(["serve", "--listen", "127.0.0.1:0"]);
        let supervisor = Supervisor::default();
        let endpoints = open_endpoints(&config.common, config.api.access(), 1, &supervisor).await;
        let server = Server {
            endpoints: endpoints.expect("listening"),
            supervisor,
            stop: Box::pin(std::future::pending()),
            shutdown_delay: Duration::ZERO,
        };
        let address = server.endpoints.address.to_string();
        let status = |line: &str| {
            let mut stream = TcpStream::connect(&address).expect("connected");
            let patience = Some(Duration::from_mins(1));
            stream.set_read_timeout(patience).expect("set");
            write!(stream, "{line} HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("sent");
            let mut start = [0; 12];
            stream.read_exact(&mut start).expect("answered");
            String::from_utf8_lossy(&start[9..]).into_owned()
        };
        let old = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/a7b70edb/folder");
        let ask = || ["GET /healthz", "GET /readyz", "POST /items"].map(status);
        let answers = server.while_opening(&old, || Ok(ask())).expect("has space");
        assert_eq!(answers, ["200", "503", "503"]);
    }
}
