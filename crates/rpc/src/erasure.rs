//! What a coordinator asks of a counter, and tells other coordinators, about erased tenants.
//!
//! Invariant: every request can be repeated.

use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use headcount_model::{PurgeProgress, TenantName};

/// The most erased tenants in one reply.
pub const ERASED_PAGE_MAX: usize = 1_000;

/// How long a counter may take for a reply. A purge begins with up to two flushes.
pub const ERASURE_TIMEOUT: Duration = Duration::from_secs(20);

/// A summary of a store's erasures and voids. The replica with the greater value has seen more.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TakenBack {
    /// The number of erased tenants.
    pub erased: u64,
    /// The number of voids in tenants that are not erased.
    pub voids: u64,
    /// The [digest](headcount_model::ErasedTenants::digest) of the erased tenants.
    pub digest: u64,
}

impl TakenBack {
    /// Whether the counter has neither voids nor erasures.
    pub fn is_nothing(&self) -> bool {
        *self == Self::default()
    }
}

/// A request about erased tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErasureRequest {
    /// Lists erased tenants after this name, or from the start.
    List(Option<TenantName>),
    /// Starts removing erased tenants' keys from the files.
    Purge,
    /// Purges, then reopens this tenant. Only a standalone service supports this.
    Reopen(TenantName),
    /// Like `Purge`, and also removes the versions of readings that no longer count.
    PurgeReadings,
    /// Reports the purge's progress, and changes nothing.
    Progress,
}

/// The reply to any [`ErasureRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureReply {
    /// The listed tenants, ascending. A page shorter than [`ERASED_PAGE_MAX`] is the last.
    pub tenants: Vec<TenantName>,
    /// The state of the last purge. Reports a problem if erased tenants exist and no purge has
    /// started in this incarnation.
    pub purge: PurgeProgress,
}

/// Tells a coordinator that a tenant's erasure is durable. The answer repeats the notice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureNotice {
    /// The erased tenant.
    pub tenant: TenantName,
}

/// Sends [`ErasureNotice`]s to other coordinators.
pub trait ErasureNotifier: Send + Sync {
    /// Succeeds once the coordinator at `url` refuses the tenant, or if its release takes no
    /// notices. Ends within `timeout`; the error is the cause.
    fn notify<'a>(
        &'a self,
        url: &'a str,
        notice: &'a ErasureNotice,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(), String>>;
}
