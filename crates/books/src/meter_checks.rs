//! Compares what a closing bills with the meters that its tenants have.
//!
//! Invariant: no usage of the new period goes unbilled without a warning, unless its meter is
//! ignored. A mistyped name would stay in the folder for ever and bill nothing, so it is refused.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_model::{Aggregate, Decimal};

use crate::charge::Measure;
use crate::error::Error;
use crate::manifest::{Manifest, Tenants};
use crate::service::{Names, PARALLEL_MAX, Question, Service};

/// The maximum number of unbilled meters to check. Each costs a read of all tenants' totals.
const UNBILLED_MAX: usize = 1_000;

fn nearest<'n>(name: &str, known: impl Iterator<Item = &'n String>) -> String {
    let distance =
        |other: &&String| strsim::osa_distance(&name.to_lowercase(), &other.to_lowercase());
    known
        .min_by_key(distance)
        .map(|other| format!(" (the nearest is {other:?})"))
        .unwrap_or_default()
}

/// Describes the meter or dimension if no tenant has it, and suggests the nearest name.
fn unknown(names: &Names, meter: &str, dimension: Option<&str>) -> Option<String> {
    let Some(dimensions) = names.meters.get(meter) else {
        return Some(format!(
            "meter {meter:?}{}",
            nearest(meter, names.meters.keys())
        ));
    };
    let name = dimension.filter(|name| !dimensions.contains(*name))?;
    Some(format!(
        "dimension {name:?} in the meter {meter:?}{}",
        nearest(name, dimensions.iter())
    ))
}

/// Checks the newly added charges and the `--by` dimensions. Returns the warnings.
pub(crate) fn check_names(
    new: &Manifest,
    previous: Option<&Manifest>,
    names: &Names,
) -> Result<Vec<String>, Error> {
    let (period, mut warnings) = (&new.period, Vec::new());
    let is_added =
        |text| previous.is_none_or(|last| !last.period.meters.iter().any(|old| old == text));
    for charge in period.charges().filter(|charge| is_added(charge.text)) {
        let dimension = match charge.measure {
            Measure::Distinct(name) => Some(name),
            Measure::Sum | Measure::Max | Measure::Latest => None,
        };
        let name = unknown(names, charge.meter, dimension).filter(|_| !names.is_truncated);
        match (name, &new.tenants) {
            // Only a warning, because a new customer may have no usage yet.
            (Some(name), Tenants::Tenant(_)) => {
                warnings.push(format!("the tenant has no {name}; check --meter"));
            }
            (Some(name), Tenants::Prefix(_)) => {
                return Err(Error::Flags(format!(
                    "no tenant has the {name}; check --meter and --url"
                )));
            }
            (None, _) => {}
        }
        if previous.is_some() {
            warnings.push(format!(
                "{:?} is billed from {} on. Its earlier usage stays unbilled, unless a second \
                 folder closes that time",
                charge.text, period.from
            ));
        }
    }
    let sums = period
        .charges()
        .filter(|charge| charge.measure == Measure::Sum);
    let has_dimensions = |meter| {
        names
            .meters
            .get(meter)
            .is_some_and(|known: &BTreeSet<_>| !known.is_empty())
    };
    for sum in sums.filter(|sum| has_dimensions(sum.meter) && !names.is_truncated) {
        let unknown = period
            .by
            .iter()
            .filter_map(|name| unknown(names, sum.meter, Some(name)));
        warnings.extend(unknown.map(|name| format!("no tenant has the {name}; check --by")));
    }
    Ok(warnings)
}

/// The warnings about meters that have usage in the new period, and are neither billed nor ignored.
pub(crate) async fn unbilled(
    service: &Service,
    new: &Manifest,
    names: &Names,
) -> Result<Vec<String>, Error> {
    let (billed, span) = (
        new.period.meter_names(),
        [&*new.period.from, &new.period.to],
    );
    let is_unbilled =
        |meter: &&String| !billed.contains(meter.as_str()) && !new.ignored_meters.contains(meter);
    let mut meters = names.meters.keys().filter(is_unbilled);
    let reads = stream::iter(meters.by_ref().take(UNBILLED_MAX)).map(async |meter| {
        let (measure, mut tenants) = (Aggregate::Count, 0);
        let question = Question {
            meter,
            measure,
            span,
        };
        let add = |_, count: Decimal| tenants += usize::from(count > Decimal::ZERO);
        service.totals(&new.tenants, question, add).await?;
        let noun = if tenants == 1 { "tenant" } else { "tenants" };
        let warning = format!(
            "the meter {meter:?} is not billed, but {tenants} {noun} used it in this period; name \
             it in --meter or --ignore-meter"
        );
        Ok::<_, Error>(Vec::from_iter((tenants > 0).then_some(warning)))
    });
    let mut warnings = reads.buffered(PARALLEL_MAX).try_concat().await?;
    if names.lacks_unbilled_tenants {
        let why = "the service does not answer GET /meters, so tenants without a billed meter are \
                   not checked for unbilled usage";
        warnings.push(why.to_owned());
    }
    if names.is_truncated || meters.next().is_some() {
        warnings.push(
            "the tenants have too many meters to check them all for unbilled usage".to_owned(),
        );
    }
    Ok(warnings)
}
