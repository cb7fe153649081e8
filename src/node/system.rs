//! What every node needs from the operating system: files, an address, signals, random numbers,
//! metrics.
//!
//! Invariant: a node that lacks a resource fails before it touches any data.

use std::io::IsTerminal;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusHandle;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use super::NodeError;
use super::reload::certificate::open_certificate;
use super::signals::StopSignals;
use crate::config::{CommonArgs, Reload};
use crate::telemetry;
use headcount_data_dir::system::{new_epoch, raise_files_limit, random};
use headcount_http::{AccessLimits, AuditLog, Endpoint, PROBE_CONNECTIONS, ServerLimits};
use headcount_net::{Listener, SocketAddress};
use headcount_replication::{BarrierEpochs, Entropy};
use headcount_runtime::clock::now_ns;
use headcount_runtime::supervisor::{Supervisor, Task};
use headcount_store::disk::FILES_MAX;

/// Open files reserved for probes: their connections, and twice as many for an endpoint of their
/// own.
const FILES_OF_PROBES: usize = 3 * PROBE_CONNECTIONS;

/// Interval of metrics maintenance, which drains the collected histogram samples.
const METRICS_UPKEEP: Duration = Duration::from_secs(5);

/// Installs the metrics and returns a function that renders them.
pub(super) fn start_metrics(
    supervisor: &Supervisor,
) -> Result<Box<dyn Fn() -> String + Send + Sync>, NodeError> {
    let metrics: PrometheusHandle = telemetry::start_metrics()?;
    let upkeep = metrics.clone();
    supervisor.spawn(Task::MetricsUpkeep, keep_up(upkeep));
    Ok(Box::new(move || {
        telemetry::report_process();
        metrics.render()
    }))
}

async fn keep_up(metrics: PrometheusHandle) -> ! {
    let mut ticks = tokio::time::interval(METRICS_UPKEEP);
    loop {
        ticks.tick().await;
        metrics.run_upkeep();
    }
}

/// Raises the limit on open files to the maximum that the system allows, and limits connections so
/// that enough files remain for the store: without a free file, the store could not continue.
fn limit_connections(limits: ServerLimits, stores: usize) -> Result<ServerLimits, NodeError> {
    // A node without a store uses this reserve for connections to other nodes.
    let files_reserved = FILES_OF_PROBES + FILES_MAX * stores.max(1);
    let files_max = raise_files_limit();
    let connections_max = limits
        .connections_max
        .min(files_max.saturating_sub(files_reserved));
    if connections_max == 0 {
        return Err(NodeError::System {
            what: "open files",
            detail: format!("the limit is {files_max}; set ulimit -n above {files_reserved}"),
        });
    }
    if connections_max < limits.connections_max {
        tracing::warn!(
            connections_max,
            files_max,
            "connections-max reduced: limit on open files is too low"
        );
    }
    Ok(ServerLimits {
        connections_max,
        ..limits
    })
}

/// The endpoints of a node.
pub(super) struct Endpoints {
    /// Address of the main endpoint.
    pub address: SocketAddress,
    pub all: Endpoint,
    /// Endpoint for probes only.
    pub probes: Option<Endpoint>,
}

/// Opens the endpoints that the settings name, before anything else is touched.
pub(super) async fn open_endpoints(
    config: &CommonArgs,
    access: AccessLimits,
    stores: usize,
    supervisor: &Supervisor,
) -> Result<Endpoints, NodeError> {
    let limits = limit_connections(config.server(), stores)?;
    let certificate = open_certificate(&config.tls, supervisor)?;
    let open_audit_log = || {
        AuditLog::open(config.audit_file.clone()).map_err(|error| NodeError::Setting {
            key: "audit-file",
            detail: error.to_string(),
        })
    };
    let open = async |address: &SocketAddress, only_probes| {
        let (listener, address) = listen(address).await?;
        let endpoint = Endpoint {
            listener,
            access: access.clone(),
            limits: if only_probes {
                ServerLimits {
                    connections_max: limits.connections_max.min(PROBE_CONNECTIONS),
                    ..limits
                }
            } else {
                limits
            },
            only_probes,
            // A socket on this machine and probes need no encryption.
            certificate: certificate
                .clone()
                .filter(|_| !only_probes && matches!(address, SocketAddress::Tcp(_))),
            audit: open_audit_log()?,
            supervisor: supervisor.clone(),
        };
        Ok::<_, NodeError>((endpoint, address))
    };
    let (all, address) = open(&config.listen, false).await?;
    let probes = match &config.probe_listen {
        Some(address) => Some(open(address, true).await?.0),
        None => None,
    };
    Ok(Endpoints {
        address,
        all,
        probes,
    })
}

async fn listen(address: &SocketAddress) -> Result<(Listener, SocketAddress), NodeError> {
    let fault = |source| NodeError::Listen {
        address: address.clone(),
        source,
    };
    let listener = Listener::bind(address).await.map_err(fault)?;
    let address = listener.address().map_err(fault)?;
    Ok((listener, address))
}

/// The epochs of a new incarnation's barriers.
pub(super) fn barrier_epochs() -> Result<BarrierEpochs, NodeError> {
    let entropy = || Entropy {
        // If random bytes are unavailable, the clock alone distinguishes barriers.
        random: random().unwrap_or_default(),
        now_ns: now_ns(),
    };
    Ok(BarrierEpochs::new(new_epoch()?, entropy))
}

/// A random number for a node's new incarnation.
pub(super) fn new_life() -> Result<u64, NodeError> {
    Ok(u64::from_le_bytes(random()?))
}

/// Resolves with the signal's name when the process receives a signal to stop. A second signal ends
/// the process immediately. SIGHUP stops a process that has a terminal; otherwise it makes `reload`
/// read the settings again.
pub(super) fn stop_signal(
    supervisor: &Supervisor,
    reload: Reload,
) -> Result<impl Future<Output = &'static str> + use<>, NodeError> {
    let signals = Signals {
        stop: StopSignals::claim().map_err(|error| system("SIGTERM and SIGINT", &error))?,
        hangup: signal(SignalKind::hangup()).map_err(|error| system("SIGHUP", &error))?,
        has_terminal: std::io::stdin().is_terminal(),
    };
    let (told, stop) = oneshot::channel();
    supervisor.spawn(Task::Signals, hear_signals(signals, reload, told));
    Ok(async move {
        match stop.await {
            Ok(name) => name,
            // The signal task has ended, which ends the process on its own.
            Err(_) => std::future::pending().await,
        }
    })
}

/// The signals that a node handles.
struct Signals {
    stop: StopSignals,
    hangup: Signal,
    /// Whether the process started with a terminal, which can't be detected after a hangup.
    has_terminal: bool,
}

async fn hear_signals(
    mut signals: Signals,
    mut reload: Reload,
    told: oneshot::Sender<&'static str>,
) -> ! {
    let mut told = Some(told);
    loop {
        let name = tokio::select! {
            signal = signals.stop.recv() => signal.name(),
            _ = signals.hangup.recv() => "SIGHUP",
        };
        // With a terminal, SIGHUP means that the terminal has closed.
        if name == "SIGHUP" && !signals.has_terminal {
            reload.run();
            continue;
        }
        match told.take() {
            Some(told) => {
                let _ = told.send(name);
            }
            None => std::process::exit(130),
        }
    }
}

pub(super) fn system(what: &'static str, error: &std::io::Error) -> NodeError {
    NodeError::System {
        what,
        detail: error.to_string(),
    }
}
