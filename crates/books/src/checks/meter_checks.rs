//! Compares what a closing bills with the meters that its tenants have.
//!
//! Invariant: a mistyped name would bill nothing, so it is refused, however many names the tenants
//! have. One tenant may lack a name for good reasons, so its folder is refused only for a near
//! miss.

use headcount_model::{Aggregate, CARRY_DIMENSION, Decimal, is_mark};
use headcount_service_client::ServiceClient;

use crate::error::Error;
use crate::format::charge::{Charge, Measure};
use crate::format::manifest::{Period, Tenants};
use crate::names::Names;
use crate::reads::{self, Question};
use crate::schedule::periods::Periods;

const METER_FLAG: &str = "--meter";
/// A near miss has at most this many edits, and at most one for every three characters.
const TYPOS_MAX: usize = 2;

fn distance(name: &str, other: &str) -> usize {
    strsim::osa_distance(&name.to_lowercase(), &other.to_lowercase())
}

fn is_near_miss(name: &str, other: &str) -> bool {
    distance(name, other) <= TYPOS_MAX.min(name.chars().count() / 3)
}

/// A meter or dimension that a flag names.
struct Named<'a> {
    flag: &'static str,
    name: &'a str,
    /// The meters of which one should have the dimension. Empty if the name is a meter's.
    within: Vec<&'a str>,
    /// Whether the previous period had the name too, so that its readings may just have expired.
    is_inherited: bool,
}

impl Named<'_> {
    /// The names that the tenants have in this place.
    fn known<'n>(&'n self, names: &'n Names) -> Vec<&'n String> {
        if self.within.is_empty() {
            return names.meters().collect();
        }
        let meters = self.within.iter();
        meters.flat_map(|meter| names.dimensions(meter)).collect()
    }

    fn is_known(&self, names: &Names) -> bool {
        self.known(names).iter().any(|known| *known == self.name)
    }

    /// Describes the name, and suggests the nearest that the tenants have.
    fn describe(&self, names: &Names) -> String {
        let (name, known) = (self.name, self.known(names).into_iter());
        let nearest = known.min_by_key(|other| distance(name, other));
        let hint = nearest.map_or_else(String::new, |other| format!(" (the nearest is {other:?})"));
        match self.within[..] {
            [] => format!("meter {name:?}{hint}"),
            [meter] => format!("dimension {name:?} in the meter {meter:?}{hint}"),
            _ => format!("dimension {name:?} in any billed sum{hint}"),
        }
    }
}

/// Whether the meter has any dimension that the sender chose.
fn has_dimensions(names: &Names, meter: &str) -> bool {
    let mut dimensions = names.dimensions(meter);
    dimensions.any(|name| !is_mark(name) && name != CARRY_DIMENSION)
}

/// Looks up the billed meters, and the dimensions that flags name, where a list may lack them.
pub(crate) async fn confirm_billed(
    service: &ServiceClient,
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
async fn read_all(service: &ServiceClient, periods: &Periods, own: &Names) -> Result<Names, Error> {
    let all = Tenants::Prefix(String::new());
    let mut names = Names::read(service, &all, own.since).await?;
    if names.is_truncated() {
        names.divide(service, |_| 0).await?;
        confirm_billed(service, periods, &mut names).await?;
    }
    Ok(names)
}

/// The names in the newly added charges and in `--by`.
fn named<'a>(periods: &'a Periods, names: &Names) -> Vec<Named<'a>> {
    let (period, mut all) = (&periods[periods.newest()], Vec::new());
    let is_added = |charge: &Charge<'_>| periods.last_billed(charge.text).is_none();
    for Charge { meter, measure, .. } in period.charges().filter(is_added) {
        let (name, within) = match measure {
            Measure::Distinct(name) if names.has_meter(meter) => (name, vec![meter]),
            _ => (meter, Vec::new()),
        };
        all.push(Named {
            flag: METER_FLAG,
            name,
            within,
            is_inherited: false,
        });
    }
    let sums = (period.charges()).filter(|charge| charge.measure == Measure::Sum);
    let sums = Vec::from_iter(sums.map(|charge| charge.meter));
    // Without any dimension, no spelling could group the sums.
    if (sums.iter()).any(|meter| has_dimensions(names, meter) || names.may_lack_dimensions(meter)) {
        let previous = periods.newest().checked_sub(1).map(|last| &periods[last]);
        all.extend(period.by.iter().map(|name| Named {
            flag: "--by",
            name,
            within: sums.clone(),
            is_inherited: previous.is_some_and(|last| last.by.contains(name)),
        }));
    }
    all
}

/// Whether the meter has readings in the period, and all are 0.
async fn has_only_zeros(
    service: &ServiceClient,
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
        reads::totals(service, tenants, question, add).await?;
        if has_usage || !has_total {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Judges a name that `all` lacks: the names of the folder's tenants, `own`, and of any others that
/// were consulted. Returns a warning if the name may be right.
fn judge(
    named: &Named<'_>,
    (tenants, period): (&Tenants, &Period),
    own: &Names,
    all: &Names,
) -> Result<Option<String>, Error> {
    let (flag, what) = (named.flag, named.describe(all));
    let is_near = |other: &&String| is_near_miss(named.name, other);
    let has_near = named.known(all).iter().any(is_near);
    let (is_typo, is_doubtful) = match tenants {
        Tenants::Prefix(_) => (has_near || !named.is_inherited, true),
        // A plan may have a meter that nobody has used yet. That omits nothing by itself.
        Tenants::Tenant(_) if named.within.is_empty() => {
            let (billed, mut unbilled) = (period.meter_names(), named.known(own));
            unbilled.retain(|meter| !billed.contains(meter.as_str()));
            (
                unbilled.iter().any(is_near),
                has_near || !unbilled.is_empty(),
            )
        }
        Tenants::Tenant(_) => (has_near, true),
    };
    if is_typo {
        return Err(Error::Flags(format!(
            "no tenant has the {what}, so nothing was closed; check {flag} and --url, or give the \
             name once a reading has it"
        )));
    }
    Ok(is_doubtful.then(|| format!("no tenant has the {what}; check {flag}")))
}

/// Looks for mistyped names in the newly added charges and in `--by`. Returns the warnings.
pub(crate) async fn check_names(
    service: &ServiceClient,
    tenants: &Tenants,
    periods: &Periods,
    names: &Names,
) -> Result<Vec<String>, Error> {
    let (period, mut suspects) = (&periods[periods.newest()], Vec::new());
    for named in named(periods, names) {
        if named.is_known(names) {
            continue;
        }
        // Cancelled reservations have no dimensions, so they cannot reveal a typo.
        let is_all_cancelled = match named.within[..] {
            [meter] if !has_dimensions(names, meter) => {
                has_only_zeros(service, tenants, period, meter).await?
            }
            _ => false,
        };
        suspects.extend((!is_all_cancelled).then_some(named));
    }
    let mut of_all_tenants = None;
    if matches!(tenants, Tenants::Tenant(_)) && !suspects.is_empty() {
        // A name that another tenant has is no typo. If this read fails, the suspicion stays.
        of_all_tenants = read_all(service, periods, names).await.ok();
    }
    let all = of_all_tenants.as_ref().unwrap_or(names);
    let unknown = suspects.iter().filter(|named| !named.is_known(all));
    let verdicts = unknown.map(|named| judge(named, (tenants, period), names, all));
    verdicts.filter_map(Result::transpose).collect()
}
