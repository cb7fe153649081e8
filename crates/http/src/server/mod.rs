//! Accepts connections, limits their number and their idle time, and drains them at shutdown.
//!
//! Invariant: the number of open connections is limited, and some of them are reserved for probes.
//! A connection that is idle, or whose client does not read its responses, is closed. After `stop`,
//! running requests are answered within the drain timeout; connections that are still open then
//! are cut.

mod bypass;
mod front;
mod handover;
pub(crate) mod malformed;
pub(crate) mod permits;
pub(crate) mod serve_connection;

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::Instant;

use crate::Routes;
use crate::body::memory_budget::network;
use crate::connection::audit::AuditLog;
use crate::connection::caller::{self, Caller};
use crate::connection::rejections::Rejections;
use crate::connection::tls::Certificate;
use crate::connection::{ConnectionOptions, Terms};
use crate::request::origin::AccessLimits;
use crate::routing::fast_path::FastPath;
use headcount_net::{Listener, SocketAddress};
use headcount_runtime::supervisor::Supervisor;
use permits::{AcceptedConnection, ConnectionPermit, ConnectionPermits};
use serve_connection::Serving;

/// Limits of connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerLimits {
    /// Maximum number of open connections, in addition to [`PROBE_CONNECTIONS`].
    pub connections_max: usize,
    /// Maximum number of open connections from one address; 0 for no such limit. Clients behind one
    /// proxy have its address.
    pub address_connections_max: usize,
    /// Timeout for idle connections, reading the head of a request and writing a response.
    pub idle_timeout: Duration,
    /// Time for running requests to finish after `stop`.
    pub drain_timeout: Duration,
}

/// Connections that are reserved for probes when `connections_max` is reached. Each serves one
/// probe; any other request on it is rejected. Further connections wait in the backlog of the
/// operating system. While all are taken, the oldest one is closed after half a second.
pub const PROBE_CONNECTIONS: usize = 16;

/// Timeout for reading the head of a request on a connection that is reserved for probes. It is
/// short because other probes may need the connection.
const PROBE_HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause after the system failed to accept a connection for lack of file descriptors or memory.
const ACCEPT_RETRY: Duration = Duration::from_millis(250);

/// Time for the rest of a request's head to arrive after `stop`, and the interval at which that is
/// checked.
const HEAD_GRACE: Duration = Duration::from_secs(1);

/// Time for a new connection to show its key, before it may be closed in favour of another one.
const KEY_GRACE: Duration = Duration::from_millis(500);

/// Where connections are accepted, and under which terms.
#[derive(Debug)]
pub struct Endpoint {
    /// The listening socket.
    pub listener: Listener,
    /// Which origins and host names are allowed.
    pub access: AccessLimits,
    /// Limits of connections.
    pub limits: ServerLimits,
    /// Whether only `/healthz`, `/readyz` and `/metrics` are served.
    pub only_probes: bool,
    /// The certificate for TLS; without one, connections are not encrypted.
    pub certificate: Option<Certificate>,
    /// The log of requests by administrators and operators.
    pub audit: AuditLog,
    /// Signals shutdown. From then on, each connection is closed after its next response, so that
    /// its client reconnects to another node.
    pub supervisor: Supervisor,
}

impl Endpoint {
    /// Creates an endpoint for all requests, with the default access limits: only pages of the
    /// service itself are allowed.
    pub fn new(listener: impl Into<Listener>, limits: ServerLimits) -> Self {
        Self {
            listener: listener.into(),
            access: AccessLimits::default(),
            limits,
            only_probes: false,
            certificate: None,
            audit: AuditLog::default(),
            supervisor: Supervisor::default(),
        }
    }
}

/// Serves `routes` at `endpoint` until `stop` resolves, then drains. Returns the number of
/// connections that were cut because their requests exceeded the drain timeout.
pub async fn serve(endpoint: Endpoint, routes: Routes, stop: BoxFuture<'_, ()>) -> usize {
    let open = accept_until(&endpoint, routes, stop).await;
    drop(endpoint);
    open.drain().await
}

/// Like [`serve`], but the endpoint keeps listening: new connections wait for the next routes.
pub async fn serve_meanwhile(endpoint: &Endpoint, routes: Routes, stop: BoxFuture<'_, ()>) {
    accept_until(endpoint, routes, stop).await.drain().await;
}

async fn accept_until(endpoint: &Endpoint, routes: Routes, mut stop: BoxFuture<'_, ()>) -> Open {
    let listener = &endpoint.listener;
    let limits = endpoint.limits;
    let address = listener.address();
    let terms = Terms {
        access: endpoint.access.clone(),
        // A web page cannot make a browser connect to a Unix socket.
        is_local: matches!(address, Ok(SocketAddress::Tcp(address)) if address.ip().is_loopback()),
        only_probes: endpoint.only_probes,
        certificate: endpoint.certificate.clone(),
        audit: endpoint.audit.clone(),
        supervisor: endpoint.supervisor.clone(),
        rejections: Rejections::default(),
        buffered_bytes: AtomicUsize::new(0),
        is_draining: AtomicBool::new(false),
    };
    let mut open = Open::new(routes, terms, limits);
    loop {
        let overdue = open.overdue_probe();
        let accepted = tokio::select! {
            accepted = open.permits.accept(listener, limits) => accepted,
            // Removes connections as they end, so that the set does not grow.
            Some(ended) = open.connections.join_next_with_id() => {
                open.forget(ended);
                continue;
            }
            probe = overdue => {
                open.evict_probe(probe);
                continue;
            }
            () = &mut stop => return open,
        };
        match accepted {
            Ok(accepted) => open.add(accepted),
            Err(error) => {
                tracing::warn!(%error, "accepting a connection failed; retrying");
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// An open connection.
struct Served {
    caller: Caller,
    task: AbortHandle,
    permit: ConnectionPermit,
    number: u64,
    since: Instant,
}

/// The open connections.
struct Open {
    routes: Routes,
    fast_path: Option<Arc<FastPath>>,
    terms: Arc<Terms>,
    limits: ServerLimits,
    permits: ConnectionPermits,
    /// Each connection has a receiver.
    drain: watch::Sender<()>,
    connections: JoinSet<()>,
    callers: HashMap<Id, Served>,
    /// The connections that may not have shown a key yet, by their numbers.
    strangers: BTreeMap<u64, Id>,
    /// The connections with permits for probes, by their numbers.
    probes: BTreeMap<u64, (Instant, AbortHandle)>,
    /// The number of the last connection.
    accepted: u64,
    /// The number of connections from each address.
    addresses: HashMap<IpAddr, usize>,
}

impl Open {
    fn new(routes: Routes, terms: Terms, limits: ServerLimits) -> Self {
        Self {
            fast_path: FastPath::of(&routes).map(Arc::new),
            routes,
            terms: Arc::new(terms),
            limits,
            permits: ConnectionPermits::new(limits),
            strangers: BTreeMap::new(),
            probes: BTreeMap::new(),
            accepted: 0,
            drain: watch::Sender::new(()),
            connections: JoinSet::new(),
            callers: HashMap::new(),
            addresses: HashMap::new(),
        }
    }

    /// Serves a connection, or closes it if its address has reached the connection limit.
    fn add(&mut self, accepted: AcceptedConnection) {
        let AcceptedConnection {
            stream,
            address,
            mut permit,
        } = accepted;
        if let Some(address) = address.map(network) {
            let count = self.addresses.entry(address).or_default();
            let most = self.limits.address_connections_max;
            if most > 0 && *count >= most {
                tracing::debug!(%address, "connection closed: its address has too many");
                return;
            }
            *count += 1;
        }
        if permit.only_probes && (self.terms.only_probes || self.routes.know_clients()) {
            self.evict_stranger(&mut permit);
        }
        let options = ConnectionOptions {
            only_probes: permit.only_probes,
            address,
            untaken_timeout: (!stream.is_given_up_by_the_system())
                .then_some(self.limits.idle_timeout),
        };
        let (caller, bytes) = caller::split(stream, Arc::clone(&self.terms), options);
        let idle_timeout = if permit.only_probes {
            self.limits.idle_timeout.min(PROBE_HEAD_TIMEOUT)
        } else {
            self.limits.idle_timeout
        };
        let serving = Serving {
            routes: self.routes.clone(),
            caller: caller.clone(),
            fast_path: self.fast_path.clone(),
            drain: self.drain.subscribe(),
            idle_timeout,
        };
        let acceptor = self.terms.certificate.as_ref().map(Certificate::acceptor);
        #[expect(clippy::disallowed_methods, reason = "one connection")]
        let task = self.connections.spawn(async move {
            let caller = serving.caller.clone();
            let ended = match acceptor {
                None => serving.run(bytes).await.map_err(|error| error.to_string()),
                Some(acceptor) => Box::pin(serving.run_encrypted(acceptor, bytes)).await,
            };
            if let Err(error) = ended {
                tracing::debug!(error, "connection ended with an error");
            }
            caller.settle().await;
        });
        self.remember(caller, task, permit);
    }

    fn remember(&mut self, caller: Caller, task: AbortHandle, permit: ConnectionPermit) {
        self.accepted += 1;
        let number = self.accepted;
        let since = Instant::now();
        if permit.only_probes {
            self.probes.insert(number, (since, task.clone()));
        } else {
            self.strangers.insert(number, task.id());
        }
        self.callers.insert(
            task.id(),
            Served {
                caller,
                task,
                permit,
                number,
                since,
            },
        );
    }

    /// Closes the oldest connection that has not shown a key, if there is one, and exchanges its
    /// permit for `permit`. Otherwise clients without a key could lock out clients with a key.
    fn evict_stranger(&mut self, permit: &mut ConnectionPermit) {
        while let Some(oldest) = self.strangers.first_entry() {
            let served = self.callers.get_mut(oldest.get());
            let Some(served) = served.filter(|served| !served.caller.is_known()) else {
                oldest.remove();
                continue;
            };
            if served.since.elapsed() >= KEY_GRACE {
                tracing::debug!("connection without a key closed in favour of a new one");
                oldest.remove();
                served.task.abort();
                std::mem::swap(&mut served.permit, permit);
            }
            return;
        }
    }

    /// If all probe connections are taken, waits until the oldest may be closed. Without a free
    /// permit no connection is accepted, so no unauthenticated client would be evicted.
    fn overdue_probe(&self) -> impl Future<Output = u64> + use<> {
        let oldest = self
            .probes
            .first_key_value()
            .filter(|_| self.probes.len() >= PROBE_CONNECTIONS);
        let oldest = oldest.map(|(number, (since, _))| (*number, *since));
        async move {
            let Some((number, since)) = oldest else {
                return std::future::pending().await;
            };
            tokio::time::sleep_until(since + KEY_GRACE).await;
            number
        }
    }

    fn evict_probe(&mut self, number: u64) {
        if let Some((_, task)) = self.probes.remove(&number) {
            task.abort();
        }
    }

    fn forget(&mut self, ended: Result<(Id, ()), tokio::task::JoinError>) {
        let id = match ended {
            Ok((id, ())) => id,
            Err(error) => {
                if error.is_panic() {
                    tracing::error!(%error, "request handler panicked; connection closed");
                }
                error.id()
            }
        };
        let Some(ended) = self.callers.remove(&id) else {
            return;
        };
        self.strangers.remove(&ended.number);
        self.probes.remove(&ended.number);
        let address = ended.caller.address().map(network);
        if let Some(Entry::Occupied(mut count)) =
            address.map(|address| self.addresses.entry(address))
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// Waits until all requests are answered, and cuts connections whose requests exceed the drain
    /// timeout. Returns the number of connections that were cut.
    async fn drain(mut self) -> usize {
        let deadline = Instant::now() + self.limits.drain_timeout;
        self.terms.is_draining.store(true, Ordering::Relaxed);
        self.drain.send_replace(());
        loop {
            let look = deadline.min(Instant::now() + HEAD_GRACE);
            if tokio::time::timeout_at(look, self.drain.closed())
                .await
                .is_ok()
            {
                return 0;
            }
            while let Some(ended) = self.connections.try_join_next_with_id() {
                self.forget(ended);
            }
            // No client waits for a response on an idle connection, and the rest of its head may
            // never arrive.
            for Served { caller, task, .. } in self.callers.values() {
                if caller.is_idle() {
                    task.abort();
                }
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        self.connections.abort_all();
        let mut cut = 0;
        while let Some(ended) = self.connections.join_next_with_id().await {
            let id = ended
                .as_ref()
                .map_or_else(|error| error.id(), |(id, ())| *id);
            let waited = self
                .callers
                .get(&id)
                .is_some_and(|served| !served.caller.is_idle());
            cut += usize::from(ended.is_err() && waited);
        }
        cut
    }
}
