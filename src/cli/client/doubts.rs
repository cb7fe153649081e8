//! Warns of a void that probably matches nothing, since items and readings have separate ids.
//!
//! Invariant: the check never blocks a void. A void may arrive before the id that it cancels, and
//! the API key may lack the read scope.

use std::time::Duration;

use headcount_client::{CountsRequest, PublicClient};

use super::target::Target;

/// How long the reads may delay a void.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Why a void probably matches nothing in a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doubt {
    NoItems,
    OnlyReadings,
    NoReadings,
    /// The tenant has no readings from the horizon on, but may have had earlier ones.
    NoRetainedReadings,
}

impl Doubt {
    /// Checks whether the tenant has data of the kind that `target` voids. Call before voiding.
    pub(crate) async fn of(client: &PublicClient, tenant: &str, target: Target) -> Option<Self> {
        let has_readings = async || Some(!client.meters(tenant).await.ok()?.is_empty());
        let doubt = async {
            if target == Target::ReadingVoids {
                if has_readings().await? {
                    return None;
                }
                return Some(match client.horizon().await {
                    Ok(horizon) if horizon.expired_before.is_some() => Self::NoRetainedReadings,
                    _ => Self::NoReadings,
                });
            }
            let request = CountsRequest {
                tenants: vec![tenant.to_owned()],
                ..CountsRequest::default()
            };
            let counts = client.counts(&request).await.ok()?;
            counts.iter().find(|row| row.exact && row.count == 0)?;
            Some(match has_readings().await {
                Some(true) => Self::OnlyReadings,
                _ => Self::NoItems,
            })
        };
        tokio::time::timeout(WAIT_MAX, doubt).await.ok()?
    }

    pub(crate) fn warning(self, tenant: &str) -> String {
        let what = match self {
            Self::NoItems => "had no items: check its name",
            Self::OnlyReadings => {
                "has only readings, which this leaves as they are: void them with --readings, \
                 which cannot be undone"
            }
            Self::NoReadings => "had no readings: check its name, or omit --readings for items",
            Self::NoRetainedReadings => {
                "had no readings, or only expired ones: check its name, or omit --readings for \
                 items"
            }
        };
        format!("the tenant {tenant:?} {what}")
    }
}
