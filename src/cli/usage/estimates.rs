//! Keeps the estimates of open reservations out of `headcount usage --meter`.
//!
//! Invariant: the filter is omitted only if the user asks for estimates, or if the meter is known
//! to have none.

use std::time::Duration;

use headcount_client::PublicClient;
use headcount_model::{Aggregate, RESERVED_DIMENSION};

use super::UsageArgs;

/// The longest time by which the lookup of a meter's dimensions delays a report.
const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(2);

/// The filter that hides estimates, if the report needs it.
pub(super) async fn filter(
    client: &PublicClient,
    args: &UsageArgs,
    meter: &str,
) -> Option<(String, String)> {
    // A digest stands for the list of readings, which has the estimates.
    let is_asked_for = args.measure == Aggregate::Digest.as_str()
        || args.dimensions().any(|name| name == RESERVED_DIMENSION);
    if is_asked_for || has_running_total(args) && is_never_reserved(client, args, meter).await {
        return None;
    }
    Some((RESERVED_DIMENSION.to_owned(), String::new()))
}

/// Whether a running total serves the groups, but only without a filter. With a filter, each page
/// of a tenant with very many users would scan the whole period.
fn has_running_total(args: &UsageArgs) -> bool {
    let adds = matches!(args.measure.as_str(), "sum" | "count");
    adds && args.by.len() == 1 && args.filters.is_empty() && args.period.step.is_none()
}

/// Whether a complete list of the meter's dimensions lacks the mark of a reservation.
async fn is_never_reserved(client: &PublicClient, args: &UsageArgs, meter: &str) -> bool {
    let lookup = async {
        let prefix = args.list.prefix.as_deref().unwrap_or_default();
        let meters = match &args.tenant {
            Some(tenant) => client.all_meters_of(tenant.as_str()).await,
            None => client.all_meters(prefix).await,
        };
        meters.ok()?.into_iter().find(|known| known.meter == meter)
    };
    let Ok(Some(known)) = tokio::time::timeout(LOOKUP_WAIT_MAX, lookup).await else {
        return false;
    };
    known
        .dimensions
        .iter()
        .all(|name| name != RESERVED_DIMENSION)
}
