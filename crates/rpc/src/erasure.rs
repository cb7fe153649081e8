//! What a coordinator asks of a counter about erased tenants.
//!
//! Invariant: every request can be repeated.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use headcount_model::{PurgeProgress, TenantName};

/// The most erased tenants in one reply.
pub const ERASED_PAGE_MAX: usize = 1_000;

/// How long a counter may take for a reply. A purge begins with up to two flushes.
pub const ERASURE_TIMEOUT: Duration = Duration::from_secs(20);

/// What a store has taken back. Of two replicas, the greater one has seen more of that.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TakenBack {
    /// The number of erased tenants.
    pub erased: u64,
    /// The number of voids of the others.
    pub voids: u64,
    /// The [digest](headcount_model::ErasedTenants::digest) of the erased tenants.
    pub digest: u64,
}

impl TakenBack {
    pub(crate) fn is_nothing(&self) -> bool {
        *self == Self::default()
    }
}

/// A request about erased tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErasureRequest {
    /// Lists those after this name, or the first ones.
    List(Option<TenantName>),
    /// Begins to remove their keys from the files.
    Purge,
    /// The same, and gives this name back at the end. Only the counter of a service that runs alone
    /// does that.
    Reopen(TenantName),
    /// Like `Purge`, and also removes the versions of readings that no longer count.
    PurgeReadings,
    /// Only reports.
    Progress,
}

/// The reply to any [`ErasureRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureReply {
    /// The listed tenants, ascending. Fewer than [`ERASED_PAGE_MAX`] are the last ones.
    pub tenants: Vec<TenantName>,
    /// The state of the last purge. It has a problem if erased tenants exist and none has begun in
    /// this incarnation.
    pub purge: PurgeProgress,
}
