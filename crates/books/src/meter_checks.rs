//! Compares what a closing bills with the meters that its tenants have.
//!
//! Invariant: no usage of the new period goes unbilled without a warning, unless its meter is
//! ignored or stopped. A mistyped name would bill nothing, so it is refused.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_model::{Aggregate, Decimal};

use crate::charge::{Charge, Measure};
use crate::error::Error;
use crate::manifest::{Manifest, Period, Tenants};
use crate::periods::Periods;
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
    periods: &Periods,
    names: &Names,
) -> Result<Vec<String>, Error> {
    let (period, mut warnings) = (&new.period, Vec::new());
    for charge in period
        .charges()
        .filter(|charge| periods.last_billed(charge.text).is_none())
    {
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

/// The warnings about charges that the new period adds or resumes.
pub(crate) fn added(periods: &Periods) -> Vec<String> {
    let newest = periods.newest();
    let warning = |text: &String| {
        let usage = match periods.last_billed(text).map_or(0, |last| last + 1) {
            first_unbilled if first_unbilled == newest => return None,
            0 => "earlier usage".to_owned(),
            stop => format!("usage since the stop at {}", periods[stop].from),
        };
        Some(format!(
            "{text:?} is billed from {} on. Its {usage} stays unbilled, unless a second folder \
             closes that time",
            periods[newest].from
        ))
    };
    periods[newest].meters.iter().filter_map(warning).collect()
}

/// The warnings about charges that are billed although `--ignore-meter` names their meter.
pub(crate) fn ignored_but_billed(new: &Period, ignored: &[String]) -> Vec<String> {
    new.charges()
        .filter(|charge| ignored.iter().any(|meter| meter == charge.meter))
        .map(|Charge { text, .. }| {
            format!(
                "{text:?} is still billed, because --ignore-meter only silences a warning; to stop \
                 billing it, use --stop-meter {text:?}"
            )
        })
        .collect()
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
