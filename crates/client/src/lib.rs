//! A client of the public API.
//!
//! Invariant: an unknown outcome is never reported as success, and every error says whether the
//! request can be retried.

mod error;
mod node_url;
mod post;
mod public;
mod tenants;

pub use error::ClientError;
pub use node_url::{NodeUrl, build_client};
pub use post::{FailedPost, PostOutcome};
pub use public::{
    CounterStatus, CountsRequest, Growth, HealthCheck, PublicClient, TenantCount, TenantGrowth,
};
pub use tenants::{TenantsPage, TenantsRequest};

/// Returns the root cause of an error, which says more than that a request failed.
pub fn cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}
