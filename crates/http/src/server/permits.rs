//! The permits of connections: one is accepted only when there is a permit for it.
//!
//! Invariant: a permit for probes is taken only when there is no other.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{PROBE_CONNECTIONS, ServerLimits};
use headcount_net::{Listener, Stream};
use headcount_telemetry as telemetry;

/// Maximum number of bytes that the system keeps for a client that does not read.
const UNSENT_BYTES_MAX: u32 = 128 * 1024;

/// Permits for connections.
pub(crate) struct ConnectionPermits {
    any: Arc<Semaphore>,
    probes: Arc<Semaphore>,
}

/// A connection that was accepted.
pub(crate) struct AcceptedConnection {
    pub stream: Stream,
    pub address: Option<IpAddr>,
    pub permit: ConnectionPermit,
}

/// The permit of a connection and its share of the gauge; dropping it releases both.
pub(crate) struct ConnectionPermit {
    _permit: OwnedSemaphorePermit,
    pub only_probes: bool,
}

impl ConnectionPermit {
    fn new(permit: OwnedSemaphorePermit, only_probes: bool) -> Self {
        metrics::gauge!(telemetry::CONNECTIONS).increment(1.0);
        Self {
            _permit: permit,
            only_probes,
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        metrics::gauge!(telemetry::CONNECTIONS).decrement(1.0);
    }
}

impl ConnectionPermits {
    pub(crate) fn new(limits: ServerLimits) -> Self {
        Self {
            any: Arc::new(Semaphore::new(limits.connections_max)),
            probes: Arc::new(Semaphore::new(PROBE_CONNECTIONS)),
        }
    }

    /// Accepts a connection once a permit is available.
    pub(crate) async fn accept(
        &self,
        listener: &Listener,
        limits: ServerLimits,
    ) -> io::Result<AcceptedConnection> {
        let (permit, only_probes) = tokio::select! {
            biased;
            permit = Arc::clone(&self.any).acquire_owned() => (permit, false),
            permit = Arc::clone(&self.probes).acquire_owned() => (permit, true),
        };
        let permit = permit.map_err(io::Error::other)?;
        let (stream, address) = listener.accept().await?;
        stream.set_nodelay()?;
        stream.set_unsent_max(UNSENT_BYTES_MAX)?;
        stream.set_untaken_timeout(limits.idle_timeout)?;
        Ok(AcceptedConnection {
            stream,
            address,
            permit: ConnectionPermit::new(permit, only_probes),
        })
    }
}
