//! Refuses the names of meters and dimensions under which a closing would bill nothing.
//!
//! Invariant: a name that any tenant uses is no typo. A mistyped meter leaves the right one
//! unbilled, which `unbilled` finds, so a meter is checked here only beside ignored ones.

use std::collections::BTreeSet;

use headcount_client::ClientError;
use headcount_client::command::ServiceClient;
use headcount_model::{CARRY_DIMENSION, is_mark, shell_flag};

use super::unbilled::users;
use crate::error::Error;
use crate::format::charge::ChargeMeasure;
use crate::format::manifest::{ClosingManifest, FolderTenants};
use crate::names::ClosingNames;
use crate::reads::{self, END_OF_TIME};
use crate::schedule::periods::Periods;

/// A near miss has at most this many edits, and at most one for every three characters.
const TYPOS_MAX: usize = 2;

fn distance(name: &str, other: &str) -> usize {
    strsim::osa_distance(&name.to_lowercase(), &other.to_lowercase())
}

fn nearest<'n>(name: &str, known: impl Iterator<Item = &'n String>) -> Option<&'n String> {
    known.min_by_key(|other| distance(name, other))
}

/// Like [`reads::has`], for all tenants that the key may read.
async fn anyone_has(
    service: &ServiceClient,
    (meter, dimension): (&str, Option<&str>),
    span: [&str; 2],
) -> Result<bool, Error> {
    let all = FolderTenants::Prefix(String::new());
    match reads::has(service, &all, meter, dimension, span).await {
        Err(Error::Service(ClientError::Refused { status: 403, .. })) => Ok(false),
        read => read,
    }
}

/// Looks for mistyped names among the newly billed meters. Returns the warnings.
pub(crate) async fn check_meters(
    service: &ServiceClient,
    new: &ClosingManifest,
    periods: &Periods,
    names: &ClosingNames,
) -> Result<Vec<String>, Error> {
    let is_first = periods.newest() == 0;
    if is_first
        && matches!(new.tenants, FolderTenants::Prefix(_))
        && names.meters().next().is_none()
    {
        return Err(Error::Flags(format!(
            "no tenant has any meter, so nothing was closed; check --url and the folder's tenants \
             ({}), or close the period once a reading has arrived",
            new.tenants
        )));
    }
    let billed = new.period.meter_names();
    let free = BTreeSet::from_iter(names.meters().filter(|meter| !billed.contains(&***meter)));
    let since = names.since.to_string();
    let mut warnings = Vec::new();
    for &meter in &billed {
        let is_unknown = periods.is_new(meter) && !names.has_meter(meter);
        let Some(other) = nearest(meter, free.iter().copied()).filter(|_| is_unknown) else {
            continue;
        };
        let is_near = distance(meter, other) <= TYPOS_MAX.min(meter.chars().count() / 3);
        let is_confirmed = new.ignored_meters.contains(other);
        let is_hidden = new.ignores_other_meters && !is_confirmed;
        if !(is_hidden || is_confirmed && is_near)
            || anyone_has(service, (meter, None), [&since, END_OF_TIME]).await?
        {
            continue;
        }
        let what = format!("no tenant has the meter {meter:?} (the nearest is {other:?})");
        if is_hidden {
            return Err(Error::Flags(format!(
                "{what}, so nothing was closed; correct --meter, or confirm it with {}",
                shell_flag("--ignore-meter", other)
            )));
        }
        warnings.push(format!("{what}; check --meter"));
    }
    Ok(warnings)
}

/// Whether the folder's tenants have used one of `meters` in the new period, while no tenant's
/// reading of them has the `dimension`.
async fn is_lacking(
    service: &ServiceClient,
    new: &ClosingManifest,
    meters: &[&str],
    dimension: &str,
) -> Result<bool, Error> {
    let span = [&*new.period.from, &new.period.to];
    let mut has_usage = false;
    for meter in meters {
        if reads::has(service, &new.tenants, meter, Some(dimension), span).await? {
            return Ok(false);
        }
    }
    for meter in meters {
        has_usage = has_usage
            || !users(service, &new.tenants, meter, span, 1)
                .await?
                .is_empty();
    }
    for meter in meters.iter().filter(|_| has_usage) {
        if anyone_has(service, (meter, Some(dimension)), span).await? {
            return Ok(false);
        }
    }
    Ok(has_usage)
}

/// Refuses a dimension of a `distinct` charge or of `--by` that the new period's readings lack. A
/// sender may rename a dimension at any time, so every closing checks all of them.
pub(crate) async fn check_dimensions(
    service: &ServiceClient,
    new: &ClosingManifest,
    names: &ClosingNames,
) -> Result<(), Error> {
    let mut sums = Vec::new();
    let mut wanted = Vec::new();
    for charge in new.period.charges() {
        match charge.measure {
            ChargeMeasure::Sum => sums.push(charge.meter),
            ChargeMeasure::Distinct(name) => {
                wanted.push((name, vec![charge.meter], Some(charge.text)))
            }
            ChargeMeasure::Max | ChargeMeasure::Latest => {}
        }
    }
    let known = |meter| {
        let dimensions = names.dimensions(meter);
        dimensions.filter(|name| !is_mark(name) && *name != CARRY_DIMENSION)
    };
    // Without any dimension, no spelling could group the sums.
    if (sums.iter()).any(|meter| known(meter).next().is_some() || names.may_lack_dimensions(meter))
    {
        wanted.extend((new.period.by.iter()).map(|name| (&**name, sums.clone(), None)));
    }
    for (name, meters, charge) in wanted {
        if !is_lacking(service, new, &meters, name).await? {
            continue;
        }
        let others = meters.iter().flat_map(|meter| known(meter));
        let other = nearest(name, others.filter(|other| *other != name));
        let hint = other.map_or_else(String::new, |other| format!(" (the nearest is {other:?})"));
        let (place, remedy) = match charge {
            Some(text) => (
                format!("the meter {:?}", meters[0]),
                format!(
                    "--meter, with {} if it was billed",
                    shell_flag("--stop-meter", text)
                ),
            ),
            None => ("any billed sum".to_owned(), "--by".to_owned()),
        };
        return Err(Error::Flags(format!(
            "no tenant has the dimension {name:?} in {place}{hint} in this period, so nothing was \
             closed; correct the readings, or {remedy}"
        )));
    }
    Ok(())
}
