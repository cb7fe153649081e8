//! Compares what a closing bills with the meters that its tenants have.
//!
//! Invariant: a mistyped name would bill nothing, so it is refused, however many names the tenants
//! have.

use headcount_model::{Aggregate, Decimal};

use crate::bill::reservations::OPEN_DIMENSION;
use crate::error::Error;
use crate::format::charge::{Charge, Measure};
use crate::format::manifest::{Period, Tenants};
use crate::names::Names;
use crate::schedule::periods::Periods;
use crate::service::{Question, Service};

const METER_FLAG: &str = "--meter";

fn nearest<'n>(name: &str, known: impl Iterator<Item = &'n String>) -> String {
    let distance =
        |other: &&String| strsim::osa_distance(&name.to_lowercase(), &other.to_lowercase());
    known
        .min_by_key(distance)
        .map(|other| format!(" (the nearest is {other:?})"))
        .unwrap_or_default()
}

/// Describes the meter or dimension if no tenant has it, and suggests the nearest name.
fn unknown(names: &Names, named: &Named<'_>) -> Option<String> {
    let (meter, dimension) = (named.meter, named.dimension);
    if !names.has_meter(meter) {
        return Some(format!("meter {meter:?}{}", nearest(meter, names.meters())));
    }
    let name = dimension.filter(|name| names.dimensions(meter).all(|known| known != name))?;
    Some(format!(
        "dimension {name:?} in the meter {meter:?}{}",
        nearest(name, names.dimensions(meter))
    ))
}

/// A meter or dimension that a flag names.
struct Named<'a> {
    flag: &'static str,
    meter: &'a str,
    dimension: Option<&'a str>,
}

/// Whether the meter has any dimension that the sender chose.
fn has_dimensions(names: &Names, meter: &str) -> bool {
    names.dimensions(meter).any(|name| name != OPEN_DIMENSION)
}

/// Looks up the billed meters, and the dimensions that flags name, where a list may lack them.
pub(crate) async fn confirm_billed(
    service: &Service,
    periods: &Periods,
    names: &mut Names,
) -> Result<(), Error> {
    let period = &periods[periods.newest()];
    for meter in periods.meters() {
        let mut dimensions = Vec::new();
        for charge in period.charges().filter(|charge| charge.meter == meter) {
            match charge.measure {
                Measure::Sum => dimensions.extend(period.by.iter().map(String::as_str)),
                Measure::Distinct(name) if periods.last_billed(charge.text).is_none() => {
                    dimensions.push(name);
                }
                Measure::Distinct(_) | Measure::Max | Measure::Latest => {}
            }
        }
        names.confirm(service, meter, &dimensions).await?;
    }
    Ok(())
}

/// Reads the names of all tenants that the key may read.
async fn read_all(service: &Service, periods: &Periods, own: &Names) -> Result<Names, Error> {
    let all = Tenants::Prefix(String::new());
    let mut names = Names::read(service, &all, std::iter::empty(), own.since).await?;
    if names.is_truncated() {
        names.divide(service, |_| 0).await?;
        confirm_billed(service, periods, &mut names).await?;
    }
    Ok(names)
}

/// The names in the newly added charges and in `--by`.
fn named<'a>(periods: &'a Periods, names: &Names) -> Vec<Named<'a>> {
    let (period, mut all) = (&periods[periods.newest()], Vec::new());
    let is_in_billed_sum = |name: &String| {
        let mut sums = (period.charges()).filter(|charge| charge.measure == Measure::Sum);
        sums.any(|charge| names.dimensions(charge.meter).any(|known| known == name))
    };
    for Charge {
        text,
        meter,
        measure,
    } in period.charges()
    {
        let mut add = |flag, dimension| {
            all.push(Named {
                flag,
                meter,
                dimension,
            })
        };
        match measure {
            _ if periods.last_billed(text).is_some() => {}
            Measure::Distinct(name) => add(METER_FLAG, Some(name)),
            Measure::Sum | Measure::Max | Measure::Latest => add(METER_FLAG, None),
        }
        if measure == Measure::Sum && has_dimensions(names, meter) {
            period.by.iter().for_each(|name| add("--by", Some(name)));
        } else if measure == Measure::Sum && names.may_lack_dimensions(meter) {
            // The meter may have no dimensions at all, so a name that another sum has is no typo.
            let unmatched = period.by.iter().filter(|name| !is_in_billed_sum(name));
            unmatched.for_each(|name| add("--by", Some(name)));
        }
    }
    all
}

/// Whether the meter has readings in the period, and all are 0.
async fn has_only_zeros(
    service: &Service,
    tenants: &Tenants,
    period: &Period,
    meter: &str,
) -> Result<bool, Error> {
    for measure in [Aggregate::Max, Aggregate::Sum] {
        let question = Question {
            meter,
            measure,
            span: [&period.from, &period.to],
        };
        let (mut has_total, mut has_usage) = (false, false);
        let add = |_, total: Decimal| {
            has_total = true;
            has_usage |= total != Decimal::ZERO;
        };
        service.totals(tenants, question, add).await?;
        if has_usage || !has_total {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Looks for mistyped names in the newly added charges and in `--by`. Returns the warnings.
pub(crate) async fn check_names(
    service: &Service,
    tenants: &Tenants,
    periods: &Periods,
    names: &Names,
) -> Result<Vec<String>, Error> {
    let mut suspects = Vec::new();
    for named in named(periods, names) {
        if unknown(names, &named).is_none() {
            continue;
        }
        // Cancelled reservations have no dimensions, so they cannot reveal a typo.
        let is_all_cancelled = names.has_meter(named.meter)
            && !has_dimensions(names, named.meter)
            && has_only_zeros(service, tenants, &periods[periods.newest()], named.meter).await?;
        suspects.extend((!is_all_cancelled).then_some(named));
    }
    let mut of_all_tenants = None;
    if matches!(tenants, Tenants::Tenant(_)) && !suspects.is_empty() {
        // A name that another tenant has is no typo. If this read fails, the warning stays.
        let read = read_all(service, periods, names).await;
        of_all_tenants = read.ok().filter(|names| !names.lacks_unbilled_tenants);
    }
    let verdict = |named: &Named<'_>| {
        let name = unknown(of_all_tenants.as_ref().unwrap_or(names), named)?;
        Some(match (tenants, named.flag) {
            // Only a warning, because the key may hide the other tenants.
            (Tenants::Tenant(_), flag) => Ok(format!("the tenant has no {name}; check {flag}")),
            (Tenants::Prefix(_), METER_FLAG) => Err(Error::Flags(format!(
                "no tenant has the {name}; check --meter and --url"
            ))),
            (Tenants::Prefix(_), flag) => Ok(format!("no tenant has the {name}; check {flag}")),
        })
    };
    suspects.iter().filter_map(verdict).collect()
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
