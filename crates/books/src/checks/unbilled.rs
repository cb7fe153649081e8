//! Finds meters that have usage in the new period, and are neither billed nor ignored.
//!
//! Invariant: no such meter goes without a warning, of the meter or of a tenant whose meters are
//! too many to check. The tenants with the fewest meters are checked first, so a tenant with very
//! many loses only its own check.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_model::plural::{agree, counted};
use headcount_model::{Aggregate, Decimal};

use crate::error::Error;
use crate::format::manifest::Manifest;
use crate::names::{NameList, Names};
use crate::service::{PARALLEL_MAX, Question, Service};

/// The maximum number of unbilled meters to check. Each costs a read of all tenants' totals.
const CHECKED_METERS_MAX: usize = 1_000;
/// Tenants that together have no more unbilled meters than this may share a list.
const SHARED_LIST_METERS_MAX: usize = 20;
/// The maximum number of warnings about single meters of tenants that are checked only in part.
const SAMPLE_WARNINGS_MAX: usize = 20;

/// The meters that a closing bills or ignores.
fn accounted(new: &Manifest) -> BTreeSet<&str> {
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
    service: &Service,
    new: &Manifest,
    names: &mut Names,
) -> Result<(), Error> {
    let accounted = accounted(new);
    let count = |list: &NameList| unbilled(list, &accounted).len();
    if names.is_truncated() || (names.lists.iter()).any(|list| count(list) > CHECKED_METERS_MAX) {
        let excess = |list: &NameList| count(list).saturating_sub(SHARED_LIST_METERS_MAX);
        names.divide(service, excess).await?;
    }
    Ok(())
}

/// The meters to check.
#[derive(Default)]
struct Selection<'l> {
    /// The meters of the lists that fit into the limit.
    whole: BTreeSet<&'l str>,
    /// An equal share of the meters of each other list.
    sample: BTreeSet<&'l str>,
    /// The lists whose tenants may have meters that are not checked.
    incomplete: Vec<&'l NameList>,
}

fn select<'l>(lists: &'l [NameList], accounted: &BTreeSet<&str>) -> Selection<'l> {
    let mut lists = Vec::from_iter(lists.iter().map(|list| (list, unbilled(list, accounted))));
    lists.sort_by_key(|(_, meters)| meters.len());
    let (mut selection, mut too_long) = (Selection::default(), Vec::new());
    for (list, mut meters) in lists {
        meters.retain(|meter| !selection.whole.contains(meter));
        if selection.whole.len() + meters.len() <= CHECKED_METERS_MAX {
            selection.whole.extend(meters);
            (selection.incomplete).extend(list.is_truncated.then_some(list));
        } else {
            selection.incomplete.push(list);
            too_long.push(meters);
        }
    }
    let share = (CHECKED_METERS_MAX - selection.whole.len()) / too_long.len().max(1);
    for mut meters in too_long {
        meters.retain(|meter| !selection.whole.contains(meter));
        selection.sample.extend(meters.into_iter().take(share));
    }
    selection
}

/// A warning for each of the meters that has usage in the new period.
async fn used(
    service: &Service,
    new: &Manifest,
    meters: &BTreeSet<&str>,
) -> Result<Vec<String>, Error> {
    let span = [&*new.period.from, &new.period.to];
    let reads = stream::iter(meters).map(async |meter| {
        let (measure, mut tenants) = (Aggregate::Count, 0);
        let question = Question {
            meter,
            measure,
            span,
        };
        let add = |_, count: Decimal| tenants += usize::from(count > Decimal::ZERO);
        service.totals(&new.tenants, question, add).await?;
        let noun = agree(tenants, "tenant", "tenants");
        let warning = format!(
            "the meter {meter:?} is not billed, but {tenants} {noun} used it in this period; name \
             it in --meter or --ignore-meter"
        );
        Ok::<_, Error>(Vec::from_iter((tenants > 0).then_some(warning)))
    });
    reads.buffered(PARALLEL_MAX).try_concat().await
}

/// The warnings about unbilled usage, and about tenants that could not be checked for it.
pub(crate) async fn warnings(
    service: &Service,
    new: &Manifest,
    names: &Names,
) -> Result<Vec<String>, Error> {
    let selection = select(&names.lists, &accounted(new));
    let mut warnings = used(service, new, &selection.whole).await?;
    let of_sample = used(service, new, &selection.sample).await?;
    let unnamed = of_sample.len().saturating_sub(SAMPLE_WARNINGS_MAX);
    warnings.extend(of_sample.into_iter().take(SAMPLE_WARNINGS_MAX));
    if unnamed > 0 {
        let meters = counted(unnamed, "more meter");
        warnings.push(format!("this period has unbilled usage in {meters}"));
    }
    if names.lacks_unbilled_tenants {
        let why = "the service does not answer GET /meters, so tenants without a billed meter are \
                   not checked for unbilled usage";
        warnings.push(why.to_owned());
    }
    if !selection.incomplete.is_empty() {
        warnings.push(format!(
            "there are too many meters to check them all for unbilled usage, or too many \
             dimensions to list, in the readings of {}; look at those with `headcount readings`",
            NameList::owners(&selection.incomplete)
        ));
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::manifest::Tenants;

    fn list(tenant: &str, meters: usize, is_truncated: bool) -> NameList {
        let mut list = NameList::new(Tenants::Tenant(tenant.into()), Vec::new(), is_truncated);
        let meters = (0..meters).map(|number| (format!("{tenant}{number}"), BTreeSet::new()));
        list.meters.extend(meters);
        list
    }

    #[test]
    fn short_lists_are_checked_whole_and_long_ones_share_the_rest() {
        let lists = [("a", 999), ("b", 2_000), ("c", 1), ("z", 200)];
        let lists = lists.map(|(tenant, meters)| list(tenant, meters, tenant == "c"));
        let selection = select(&lists, &BTreeSet::from(["z0"]));
        assert!(selection.whole.contains("z199") && selection.whole.contains("c0"));
        assert_eq!((selection.whole.len(), selection.sample.len()), (200, 800));
        assert!(selection.sample.contains("a0") && selection.sample.contains("b0"));
        assert_eq!(
            NameList::owners(&selection.incomplete),
            r#"the tenant "c", the tenant "a", the tenant "b""#
        );
    }
}
