//! Refuses a closing if an open period has usage of a meter that is neither billed nor ignored.
//!
//! Invariant: a closing passes only if every such meter was checked. The tenants with the fewest
//! meters are checked first, so a tenant with very many cannot hide another tenant's meter.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::command::ServiceClient;
use headcount_model::{Aggregate, Decimal};

use crate::bill::memos::{is_cancelled, is_usage};
use crate::error::Error;
use crate::format::line::LineFields;
use crate::format::manifest::{ClosingManifest, FolderTenants};
use crate::names::{ClosingNames, NameList};
use crate::reads::{self, MeasureQuestion, PARALLEL_MAX};
use crate::schedule::periods::Periods;

/// The maximum number of unbilled meters to check. Each costs a read of all tenants' totals.
const CHECKED_METERS_MAX: usize = 1_000;
/// Tenants that together have no more unbilled meters than this may share a list.
const SHARED_LIST_METERS_MAX: usize = 20;
/// The maximum number of meters that a refusal names, and of tenants for each meter.
const NAMED_METERS_MAX: usize = 20;
const NAMED_TENANTS_MAX: usize = 3;

/// The meters that are billed or ignored. A new meter is free in the periods before its first, and
/// a stopped one is ignored, so no open period bills any other meter.
fn accounted(new: &ClosingManifest) -> BTreeSet<&str> {
    let mut meters = new.period.meter_names();
    meters.extend(new.ignored_meters.iter().map(String::as_str));
    meters
}

fn unbilled<'l>(list: &'l NameList, accounted: &BTreeSet<&str>) -> Vec<&'l str> {
    let meters = list.meters.keys().map(String::as_str);
    meters.filter(|meter| !accounted.contains(meter)).collect()
}

/// Finds out which tenants have which meters, if not all meters can be listed and checked.
pub(crate) async fn divide_if_crowded(
    service: &ServiceClient,
    new: &ClosingManifest,
    names: &mut ClosingNames,
) -> Result<(), Error> {
    let accounted = accounted(new);
    let count = |list: &NameList| {
        if new.ignores_other_meters {
            0
        } else {
            unbilled(list, &accounted).len()
        }
    };
    if names.is_truncated() || (names.lists.iter()).any(|list| count(list) > CHECKED_METERS_MAX) {
        let excess = |list: &NameList| count(list).saturating_sub(SHARED_LIST_METERS_MAX);
        names.divide(service, excess).await?;
    }
    Ok(())
}

/// The meters to check.
#[derive(Default)]
struct Selection<'l> {
    /// The meters of the lists that fit into the limit, those of the shortest list first.
    meters: Vec<&'l str>,
    /// The lists whose tenants may have meters that are not checked.
    incomplete: Vec<&'l NameList>,
}

fn select<'l>(lists: &'l [NameList], accounted: &BTreeSet<&str>) -> Selection<'l> {
    let mut lists = Vec::from_iter(lists.iter().map(|list| (list, unbilled(list, accounted))));
    lists.sort_by_key(|(_, meters)| meters.len());
    let mut selection = Selection::default();
    let mut selected = BTreeSet::new();
    for (list, mut meters) in lists {
        meters.retain(|meter| !selected.contains(meter));
        let fits = selected.len() + meters.len() <= CHECKED_METERS_MAX;
        if fits {
            selected.extend(meters.iter().copied());
            selection.meters.extend(meters);
        }
        (selection.incomplete).extend((list.is_truncated || !fits).then_some(list));
    }
    selection
}

/// Whether a tenant has any entry of a meter that is not `accounted`, besides estimates, carries
/// and cancellations. Lists only `meter`, if there is one.
async fn has_usage(
    service: &ServiceClient,
    tenant: &str,
    meter: Option<&str>,
    accounted: &BTreeSet<&str>,
    span: [&str; 2],
) -> Result<bool, Error> {
    let meters = BTreeSet::from_iter(meter);
    let mut cursor = None;
    let is_exempt = |entry: LineFields<'_>| {
        let is_accounted = (entry.values.iter()).all(|(meter, _)| accounted.contains(&**meter));
        is_accounted || !is_usage(&entry) || is_cancelled(&entry)
    };
    loop {
        let page = reads::page(service, tenant, &meters, span, cursor.as_deref()).await?;
        let is_found = page
            .json()
            .any(|json| !LineFields::decode(json).is_ok_and(is_exempt));
        if is_found || page.next_cursor.is_none() {
            return Ok(is_found);
        }
        cursor = page.next_cursor;
    }
}

/// The first `most` tenants that have usage of the meter in `span`.
pub(super) async fn users(
    service: &ServiceClient,
    tenants: &FolderTenants,
    meter: &str,
    span: [&str; 2],
    most: usize,
) -> Result<Vec<String>, Error> {
    let question = MeasureQuestion {
        meter,
        measure: Aggregate::Count,
        span,
    };
    let mut candidates = Vec::new();
    let mut users = Vec::new();
    let add = |tenant, count: Decimal| candidates.extend((count > Decimal::ZERO).then_some(tenant));
    reads::totals(service, tenants, question, add).await?;
    for tenant in candidates {
        if users.len() == most {
            break;
        } else if has_usage(service, &tenant, Some(meter), &BTreeSet::new(), span).await? {
            users.push(tenant);
        }
    }
    Ok(users)
}

/// Describes the meter's usage in `span`, if there is any.
async fn describe_usage(
    service: &ServiceClient,
    tenants: &FolderTenants,
    meter: &str,
    span @ [from, to]: [&str; 2],
) -> Result<Option<String>, Error> {
    let users = users(service, tenants, meter, span, NAMED_TENANTS_MAX + 1).await?;
    let mut named = Vec::from_iter(users.iter().map(|tenant| format!("{tenant:?}")));
    if let Some(last) = named.get_mut(NAMED_TENANTS_MAX) {
        "and perhaps more".clone_into(last);
    }
    let named = named.join(", ");
    Ok((!users.is_empty()).then(|| format!("{meter:?}, used by {named} between {from} and {to}")))
}

/// Fails if the closing would omit usage, or if that cannot be ruled out.
pub(crate) async fn check(
    service: &ServiceClient,
    new: &ClosingManifest,
    periods: &Periods,
    names: &ClosingNames,
) -> Result<(), Error> {
    if new.ignores_other_meters {
        return Ok(());
    }
    let accounted = accounted(new);
    let open = periods.span(&periods.open);
    let selection = select(&names.lists, &accounted);
    let describe = |meter| describe_usage(service, &new.tenants, meter, open);
    let reads = stream::iter(selection.meters).map(describe);
    let mut reads = reads.buffered(PARALLEL_MAX);
    let mut omitted = Vec::new();
    while let Some(usage) = reads.try_next().await? {
        if omitted.len() == NAMED_METERS_MAX {
            omitted.push("and perhaps more".to_owned());
            break;
        }
        omitted.extend(usage);
    }
    // A single tenant's readings show whether it uses any of its many meters in an open period.
    let mut incomplete = Vec::new();
    for list in selection.incomplete {
        let may_omit = match &list.tenants {
            FolderTenants::Tenant(name) => has_usage(service, name, None, &accounted, open).await?,
            FolderTenants::Prefix(_) => true,
        };
        incomplete.extend(may_omit.then_some(list));
    }
    if !incomplete.is_empty() {
        omitted.push(format!(
            "any meter in the readings of {}, which have too many meters or dimensions to check",
            NameList::owners(&incomplete)
        ));
    }
    (omitted.is_empty().then_some(())).ok_or(Error::Unbilled(omitted))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(tenant: &str, meters: usize, is_truncated: bool) -> NameList {
        let mut list = NameList::new(
            FolderTenants::Tenant(tenant.into()),
            Vec::new(),
            is_truncated,
        );
        let meters = (0..meters).map(|number| (format!("{tenant}{number}"), BTreeSet::new()));
        list.meters.extend(meters);
        list
    }

    #[test]
    fn short_lists_are_checked_whole_and_long_ones_are_named() {
        let lists = [("a", 999), ("b", 2_000), ("c", 1), ("z", 200)];
        let lists = lists.map(|(tenant, meters)| list(tenant, meters, tenant == "c"));
        let selection = select(&lists, &BTreeSet::from(["z0"]));
        assert!(selection.meters[0] == "c0" && selection.meters.contains(&"z199"));
        assert_eq!(selection.meters.len(), 200);
        assert_eq!(
            NameList::owners(&selection.incomplete),
            r#"the tenant "c", the tenant "a", the tenant "b""#
        );
    }
}
