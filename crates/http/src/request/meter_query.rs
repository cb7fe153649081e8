//! Parses the query parameters of a meter read, except for the period.
//!
//! Invariant: a cursor says only where a page ended, so it is valid on every coordinator.

use std::collections::{BTreeMap, BTreeSet};

use super::known;
use super::params::QueryParams;
use crate::error::Problem;
use headcount_calendar::Schedule;
use headcount_coordinator::plan::PAGE_TENANTS_MAX;
use headcount_model::{
    Aggregate, DIMENSIONS_MAX, DISTINCT_PAIRS_MAX, Decimal, DistinctOf, METER_CELLS_MAX,
    MeterPageQuery, PageEnd, Quarter, RESERVED_DIMENSION, Subset, TenantSpan, check_dimension,
    check_meter_name, is_mark,
};

/// The default numbers of tenants and groups per page.
const LIMITS_DEFAULT: (usize, usize) = (100, 1_000);

/// What a route ranks.
#[derive(Clone, Copy)]
pub(crate) enum Ranked {
    Groups,
    Tenants,
}

fn invalid(detail: impl std::fmt::Display) -> Problem {
    Problem::invalid_parameter(format!("{detail}."))
}

/// Validates the name of a meter or a dimension. `what` is the subject of the error message.
pub(crate) fn name<'n>(what: &str, name: &'n str) -> Result<&'n str, Problem> {
    check_meter_name(name)
        .map(|()| name)
        .map_err(|error| invalid(format!("{what} {error}")))
}

/// Parses the repetitions of `meter`. An empty set selects all meters.
pub(crate) fn meters(params: &QueryParams) -> Result<BTreeSet<String>, Problem> {
    let max = known::METERS.max;
    if params.all(known::METERS).count() > max {
        return Err(invalid(format!("meter may be given {max} times.")));
    }
    let meter = |meter| name("A meter", meter).map(str::to_owned);
    params.all(known::METERS).map(meter).collect()
}

/// Parses `measure`, `of`, `by`, `where`, `limit` and `cursor`.
pub(crate) fn page_of(
    tenants: Vec<TenantSpan>,
    meter: &str,
    schedule: &Schedule,
    params: &QueryParams,
) -> Result<MeterPageQuery, Problem> {
    let (aggregate, distinct) = measure(params)?;
    let by = params
        .one(known::BY)?
        .into_iter()
        .flat_map(|list| list.split(','));
    let by = by.map(|dimension| name("A dimension in by", dimension).map(str::to_owned));
    let by = by.collect::<Result<Vec<_>, _>>()?;
    if by.len() > DIMENSIONS_MAX || BTreeSet::from_iter(&by).len() < by.len() {
        return Err(invalid(format!(
            "by may name {DIMENSIONS_MAX} dimensions, each once"
        )));
    }
    let limit = params.number(known::LIMIT)?;
    let mut instants_ms = schedule.boundaries_ms();
    if (instants_ms.iter()).all(|time_ms| Quarter::of_ms(*time_ms).start_ms() == *time_ms) {
        instants_ms.clear();
    }
    let mut filter = filter(params)?;
    // The subset does the work of this filter, which would keep running totals from `by`.
    let omits_estimates = filter.get(RESERVED_DIMENSION) == Some(&[String::new()].into());
    if omits_estimates {
        filter.remove(RESERVED_DIMENSION);
    }
    let counted = distinct.as_ref().map(|of| &of.name);
    let mut names = by.iter().chain(filter.keys()).chain(counted);
    let subset = match aggregate {
        // A digest stands for the list, which has the estimates.
        Aggregate::Digest if !omits_estimates => Subset::All,
        _ if names.any(|name| is_mark(name)) && !omits_estimates => Subset::All,
        Aggregate::Latest => Subset::Reports,
        _ => Subset::Usage,
    };
    Ok(MeterPageQuery {
        tenants,
        meter: name("The meter", meter)?.to_owned(),
        aggregate,
        distinct,
        period: schedule.period().clone(),
        instants_ms,
        filter,
        subset,
        after: params
            .one(known::CURSOR)?
            .map(|cursor| page_end(cursor, by.len()))
            .transpose()?,
        by,
        limits: limit.map_or(LIMITS_DEFAULT, |limit| (limit.min(PAGE_TENANTS_MAX), limit)),
        top: None,
    })
}

/// Parses `measure` and `of`.
fn measure(params: &QueryParams) -> Result<(Aggregate, Option<DistinctOf>), Problem> {
    let measure = params
        .one(known::MEASURE)?
        .unwrap_or(Aggregate::default().as_str());
    let aggregate = Aggregate::ALL
        .iter()
        .find(|known| known.as_str() == measure);
    let unknown = || invalid("measure must be sum, count, max, latest, distinct or digest");
    match (*aggregate.ok_or_else(unknown)?, params.one(known::OF)?) {
        (Aggregate::Distinct, Some(of)) => {
            let name = name("of names one dimension, which", of)?.to_owned();
            Ok((
                Aggregate::Distinct,
                Some(DistinctOf {
                    name,
                    members_max: DISTINCT_PAIRS_MAX,
                    is_whole: false,
                }),
            ))
        }
        (Aggregate::Distinct, None) => Err(invalid(
            "measure=distinct needs the dimension to count, like of=user",
        )),
        (_, Some(_)) => Err(invalid("of needs measure=distinct")),
        (aggregate, None) => Ok((aggregate, None)),
    }
}

/// Parses `where`.
pub(crate) fn filter(params: &QueryParams) -> Result<BTreeMap<String, BTreeSet<String>>, Problem> {
    let max = known::WHERE.max;
    if params.all(known::WHERE).count() > max {
        return Err(invalid(format!("where may be given {max} times")));
    }
    let mut filter = BTreeMap::<_, BTreeSet<_>>::new();
    for given in params.all(known::WHERE) {
        let form = || invalid("where must be like model:large, or model: for a missing one");
        let (dimension, text) = given.split_once(':').ok_or_else(form)?;
        check_dimension(text).map_err(|error| invalid(format!("A value in where {error}")))?;
        let dimension = name("A dimension in where", dimension)?;
        filter
            .entry(dimension.to_owned())
            .or_default()
            .insert(text.to_owned());
    }
    Ok(filter)
}

fn page_end(cursor: &str, by: usize) -> Result<PageEnd, Problem> {
    let fits = |end: &PageEnd| end.group.as_ref().is_none_or(|group| group.len() == by);
    PageEnd::of_cursor(cursor)
        .filter(fits)
        .ok_or_else(wrong_cursor)
}

pub(crate) fn wrong_cursor() -> Problem {
    invalid(
        "cursor is not the next_cursor of this read. Pass it unchanged, with the same parameters",
    )
}

/// Parses `at_least`.
pub(crate) fn at_least(params: &QueryParams) -> Result<Option<Decimal>, Problem> {
    let least = params.one(known::AT_LEAST)?.map(Decimal::sum).transpose();
    least.map_err(|error| invalid(format!("at_least {error}")))
}

/// Parses `top`, and checks it against the rest of the query.
pub(crate) fn top(
    params: &QueryParams,
    asked: &MeterPageQuery,
    ranked: Ranked,
) -> Result<Option<usize>, Problem> {
    let Some(top) = params.number(known::TOP)? else {
        return Ok(None);
    };
    let buckets = asked.period.buckets();
    let fault = match ranked {
        Ranked::Groups if asked.by.is_empty() => "top needs the dimension to rank, like by=user",
        Ranked::Tenants if !asked.by.is_empty() => {
            "top ranks tenants here, so it excludes by. To rank groups, read one tenant's meter, \
             or /meters/{meter}/total"
        }
        _ if params.one(known::LIMIT)?.is_some() || asked.after.is_some() => {
            "A ranking has no pages. Remove limit and cursor, or top"
        }
        _ if asked.aggregate == Aggregate::Digest => {
            "top cannot rank digests, which are checksums. Use another measure"
        }
        _ if top * buckets > METER_CELLS_MAX => &format!(
            "top times the number of buckets may be at most {METER_CELLS_MAX}, and the period has \
             {buckets} buckets. Use a longer step, or at most top={}",
            METER_CELLS_MAX / buckets
        ),
        _ => return Ok(Some(top)),
    };
    Err(invalid(fault))
}
