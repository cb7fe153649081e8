//! The state that the clients of all remote counters share.
//!
//! Invariant: clones use the same connections and query batchers.

use std::sync::Arc;

use crate::lanes::NodeBatchers;
use crate::pool::ConnectionPool;
use headcount_client::ClientError;
use headcount_runtime::supervisor::Supervisor;

/// The HTTP client for all other nodes; cheap to clone.
#[derive(Debug, Clone)]
pub struct NodeClient {
    pub(crate) pool: ConnectionPool,
    pub(crate) supervisor: Supervisor,
    pub(crate) batchers: Arc<NodeBatchers>,
}

impl NodeClient {
    /// A client without connections. `supervisor` watches its tasks. `authorities`, in PEM, are
    /// trusted for `https://` in addition to the system's.
    ///
    /// # Errors
    /// If TLS can't be set up.
    pub fn new(supervisor: &Supervisor, authorities: Option<&str>) -> Result<Self, ClientError> {
        Ok(Self {
            pool: ConnectionPool::new(authorities)?,
            supervisor: supervisor.clone(),
            batchers: Arc::default(),
        })
    }
}
