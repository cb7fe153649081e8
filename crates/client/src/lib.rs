//! Clients of the public API: [`Client`] for applications, [`PublicClient`] for single requests.
//!
//! Invariant: an unknown outcome is never reported as success, and every error says whether the
//! request can be retried.
//!
//! A read whose name ends in `_with` takes a builder such as [`MeterParams`].

mod addresses;
mod batching;
mod cohorts;
#[doc(hidden)]
pub mod command;
mod error;
mod flagged;
mod lookups;
mod meters;
mod node_url;
mod paging;
mod params;
mod post;
mod public;
mod read_call;
mod reading;
mod reading_list;
mod retention;
mod retries;
mod route;
mod spend;
mod taking_back;
mod tenants;
mod total;
mod usage;
mod void_lookups;
mod wrong_protocol;

pub use batching::{
    Client, Conflict, Count, DeliveryError, DeliveryErrorKind, FailedItem, Failure, Item, Lookup,
    MeterPages, MeterValue, Options, Pages, ReadError, ReadingLookup, ReadingPages, Reservation,
    ReserveOutcome, UnnotedError,
};
pub use cohorts::{Cohort, TenantCohorts};
pub use error::{ClientError, RefusalCode};
pub use flagged::FlaggedItems;
pub use headcount_model::PostKind;
pub use meters::{MeterBucket, MeterGroup, MeterNames, MeterPage, MeterTenants, MeterUsage};
pub use node_url::{NodeUrl, build_client};
pub use params::{CountsParams, MeterParams, ReadingsParams, TenantsParams, UsageParams};
pub use post::{FailedPost, Misses, PostOutcome, ReadingsOutcome};
pub use public::{
    CounterStatus, Growth, HealthCheck, Nodes, PublicClient, SpendLockHolder, TenantCount,
    TenantGrowth,
};
pub use reading::Reading;
pub use reading_list::{ListedReading, ReadingsPage};
pub use retention::Horizon;
pub use retries::Retries;
pub use spend::{Limit, LimitState, SpendError, SpendOutcome};
pub use taking_back::{CounterPurge, ErasurePreview, PurgeStatus};
pub use tenants::TenantsPage;
pub use total::MeterTotal;
pub use usage::{Bucket, TenantUsage, UsagePage, UsagePageRequest};
pub use void_lookups::{ItemLookup, ItemToVoid};

/// Returns the root cause of an error, which says more than that a request failed.
pub fn cause(error: &reqwest::Error) -> String {
    if let Some(explanation) = wrong_protocol::explain(error) {
        return explanation.to_owned();
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    with_tls_remedy(cause.to_string())
}

/// Appends advice to a certificate error. Matches the text, because rustls has no types for some of
/// these errors.
#[must_use]
pub fn with_tls_remedy(error: String) -> String {
    const REMEDIES: [(&str, &str); 4] = [
        (
            "certificate expired",
            "renew the server's certificate, or correct the clock of this machine",
        ),
        (
            "CaUsedAsEndEntity",
            "the server's certificate is marked as an authority, as openssl req -x509 does by \
             default; make it with -addext basicConstraints=critical,CA:FALSE and a subjectAltName",
        ),
        (
            "UnsupportedCertVersion",
            "the server needs a certificate of X.509 version 3, with a subjectAltName",
        ),
        (
            "UnknownIssuer",
            "name its authority: in SSL_CERT_FILE for a command, in tls-ca-file for other nodes, \
             in amqp-ca-file for the broker",
        ),
    ];
    match REMEDIES.iter().find(|(name, _)| error.contains(name)) {
        Some((_, remedy)) => format!("{error}: {remedy}"),
        None => error,
    }
}
