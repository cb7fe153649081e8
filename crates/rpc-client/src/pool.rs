//! The pool of HTTP connections to other nodes.
//!
//! Invariant: requests go directly to the given address, without proxies or redirects.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use reqwest::{Certificate, ClientBuilder};

use headcount_client::{ClientError, build_client, cause};

/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an idle connection is kept: less than a server keeps it by default.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum idle connections to each node.
const IDLE_CONNECTIONS_MAX: usize = 64;

/// Connections to all other nodes; cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionPool {
    http: reqwest::Client,
    authorities: Vec<Certificate>,
}

impl ConnectionPool {
    /// An empty pool that trusts `authorities`, in PEM, in addition to the system's.
    pub(crate) fn new(authorities: Option<&str>) -> Result<Self, ClientError> {
        Self::keeping(IDLE_CONNECTIONS_MAX, authorities)
    }

    /// Like [`Self::new`], but keeps up to `idle_max` idle connections to each node.
    pub(crate) fn keeping(idle_max: usize, authorities: Option<&str>) -> Result<Self, ClientError> {
        let authorities = Certificate::from_pem_bundle(authorities.unwrap_or_default().as_bytes());
        let authorities = authorities.map_err(|error| ClientError::NoAnswer(cause(&error)))?;
        Ok(Self {
            http: built(|| between_nodes(&authorities).pool_max_idle_per_host(idle_max))?,
            authorities,
        })
    }

    /// An empty pool that reaches `host` at `address` only. TLS still verifies the name `host`.
    pub(crate) fn pinned(host: &str, address: SocketAddr) -> Result<Self, ClientError> {
        Ok(Self {
            http: built(|| between_nodes(&[]).resolve(host, address))?,
            authorities: Vec::new(),
        })
    }

    /// The shared TCP client, or a new client for the Unix socket at `socket`.
    pub(crate) fn client(&self, socket: Option<&Path>) -> Result<reqwest::Client, ClientError> {
        match socket {
            // A client supports only one socket path.
            Some(path) => built(|| between_nodes(&self.authorities).unix_socket(path)),
            None => Ok(self.http.clone()),
        }
    }
}

fn between_nodes(authorities: &[Certificate]) -> ClientBuilder {
    reqwest::Client::builder()
        .tls_certs_merge(authorities.iter().cloned())
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
        // Connect to the announced addresses directly: a proxy from the environment is not meant
        // for traffic between nodes, and a redirect must not receive a signed request.
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
}

fn built(client: impl Fn() -> ClientBuilder) -> Result<reqwest::Client, ClientError> {
    // An application that uses this crate may already have installed a provider, which is kept.
    #[expect(deprecated, reason = "ring builds much faster than aws-lc-rs")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let built = build_client(client);
    built.map_err(|error| ClientError::NoAnswer(cause(&error)))
}
