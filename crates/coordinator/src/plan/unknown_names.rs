//! Warns of a meter or a dimension that none of the selected tenants has.
//!
//! Invariant: if a first page has no data for a requested name, the name is looked up. Otherwise a
//! typo would return an exact 0, like a real name without readings. A failed lookup only drops the
//! warning. A read compares at most [`STEPS_MAX`] pairs of characters for its suggestions.

use std::collections::{BTreeMap, BTreeSet};

use super::planner::Planner;
use crate::{Consistency, Read, ReadOptions};
use headcount_model::{MeterAnswer, MeterPage, MeterPageQuery, MeterQuestion, TenantSpan, is_mark};
use headcount_rpc::sizes::has_many_names;
use headcount_runtime::workers::off_workers_if;

/// The most pairs of characters that one read compares: about 10 ms, and enough to find one name of
/// 20 characters among 5,000. Beyond that, warnings have no suggestion.
const STEPS_MAX: usize = 4_000_000;

/// A worker compares this many pairs in about 0.1 ms.
const SHORT_STEPS_MAX: usize = 40_000;

/// Added to the length of a name, for the allocations of a comparison.
const NAME_OVERHEAD: usize = 8;

/// Meters, with the names of their dimensions.
type Names = BTreeMap<String, BTreeSet<String>>;

/// Whether the page proves that the meter and all dimensions exist.
fn shows_all_names(asked: &MeterPageQuery, page: &MeterPage) -> bool {
    let tenants = || page.tenants.values();
    let has_readings = || {
        tenants()
            .flat_map(|cells| &cells.buckets)
            .any(Option::is_some)
    };
    let is_grouped = |at: usize| {
        let mut groups = tenants().flat_map(|cells| cells.groups.iter());
        groups.any(|(key, _)| key.split('\0').nth(at).is_some_and(|text| !text.is_empty()))
    };
    let mut filters = (asked.filter.iter()).filter(|(name, _)| !is_mark(name));
    !page.tenants.is_empty()
        && (asked.distinct.is_none() || has_readings())
        && (0..asked.by.len()).all(is_grouped)
        && filters.all(|(_, texts)| !texts.contains("") && has_readings())
}

/// The product of two lists' weights is the number of steps to compare all their pairs of names.
fn weight<'n>(names: impl IntoIterator<Item = &'n String>) -> usize {
    names
        .into_iter()
        .map(|name| name.len() + NAME_OVERHEAD)
        .sum()
}

/// Adds the nearest of the `known` names to `warning`.
fn suggest<'n>(warning: String, name: &str, known: impl Iterator<Item = &'n String>) -> String {
    let name = name.to_lowercase();
    match known.min_by_key(|candidate| strsim::osa_distance(&name, &candidate.to_lowercase())) {
        Some(nearest) => format!("{warning} The nearest is {nearest:?}."),
        None => warning,
    }
}

fn dimensions_of(asked: &MeterPageQuery) -> BTreeSet<&String> {
    let counted = asked.distinct.as_ref().map(|of| &of.name);
    let names = asked.by.iter().chain(asked.filter.keys()).chain(counted);
    // A meter has the marks only while it has open estimates, so they are no typos.
    names.filter(|name| !is_mark(name)).collect()
}

/// Whether building the warnings and freeing the names may take too long for a worker.
fn is_long(asked: &MeterPageQuery, names: &Names) -> bool {
    let steps = || match names.get(&asked.meter) {
        Some(dimensions) => weight(dimensions_of(asked)) * weight(dimensions),
        None => weight([&asked.meter]) * weight(names.keys()),
    };
    has_many_names(names) || steps() > SHORT_STEPS_MAX
}

/// Builds a warning for each unknown name. If there is no known name to suggest, warns only if the
/// unknown name excludes readings.
fn warnings_by(asked: &MeterPageQuery, names: &Names) -> Vec<String> {
    let meter = &asked.meter;
    let mut steps = 0_usize;
    let mut may_compare = |name: &String, known_weight: usize| {
        steps = steps.saturating_add(weight([name]).saturating_mul(known_weight));
        steps <= STEPS_MAX
    };
    let Some(dimensions) = names.get(meter) else {
        let lack = format!("No selected tenant has the meter {meter:?}.");
        return match weight(names.keys()) {
            0 => Vec::new(),
            known if may_compare(meter, known) => vec![suggest(lack, meter, names.keys())],
            _ => vec![lack],
        };
    };
    let excludes_readings = |name: &String| {
        asked.distinct.as_ref().is_some_and(|of| of.name == *name)
            || asked
                .filter
                .get(name)
                .is_some_and(|texts| !texts.contains(""))
    };
    let mut unknown = dimensions_of(asked);
    let known = weight(dimensions);
    unknown.retain(|name| !dimensions.contains(*name) && (known > 0 || excludes_readings(name)));
    let warning = |name: &String| {
        let lack = format!("No selected tenant has the dimension {name:?} in the meter {meter:?}.");
        if may_compare(name, known) {
            suggest(lack, name, dimensions.iter())
        } else {
            lack
        }
    };
    unknown.into_iter().map(warning).collect()
}

impl Planner<'_> {
    /// Returns warnings about the unknown names in `asked`, given the result `read`.
    pub(super) async fn unknown_names(
        self,
        asked: &MeterPageQuery,
        read: &Read<MeterAnswer>,
        options: ReadOptions,
    ) -> Vec<String> {
        let is_late = !read.exact && options.consistency != Consistency::Eventual;
        if is_late || asked.after.is_some() || shows_all_names(asked, &read.value.page) {
            return Vec::new();
        }
        let question = match &asked.tenants[..] {
            [TenantSpan::One(tenant)] => MeterQuestion::Names(tenant.clone()),
            spans => MeterQuestion::NamesIn(spans.to_vec()),
        };
        let Ok(Read { value, missing, .. }) = self.ask(question, options).await else {
            return Vec::new();
        };
        let names = value.names;
        let are_all = missing.is_empty() && !value.has_more_names;
        // The closure also frees the names.
        off_workers_if(is_long(asked, &names), move || {
            if are_all {
                warnings_by(asked, &names)
            } else {
                Vec::new()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_model::{Aggregate, Period, Quarter};

    fn long_names(numbers: std::ops::Range<usize>) -> impl Iterator<Item = String> {
        numbers.map(|number| format!("{number:064}"))
    }

    fn query(meter: &str, filters: impl Iterator<Item = String>) -> MeterPageQuery {
        MeterPageQuery {
            tenants: Vec::new(),
            meter: meter.to_owned(),
            aggregate: Aggregate::Sum,
            distinct: None,
            period: Period::new(vec![Quarter::FIRST, Quarter::LAST]).expect("valid"),
            instants_ms: Vec::new(),
            by: Vec::new(),
            filter: filters
                .map(|name| (name, ["x".to_owned()].into()))
                .collect(),
            subset: headcount_model::Subset::All,
            after: None,
            limits: (1, 1),
            top: None,
        }
    }

    /// The number of warnings, the number of suggestions, and whether they leave the worker.
    fn outcome(asked: &MeterPageQuery, names: &Names) -> (usize, usize, bool) {
        let warnings = warnings_by(asked, names);
        let suggestions = warnings.iter().filter(|text| text.contains("The nearest"));
        (warnings.len(), suggestions.count(), is_long(asked, names))
    }

    #[test]
    fn unknown_dimensions_share_one_budget_for_suggestions() {
        let asked = query("m", long_names(10_000..10_256));
        for (known, suggestions) in [(1, 256), (100, 7), (1_000, 0)] {
            let names = [("m".to_owned(), long_names(0..known).collect())].into();
            assert_eq!(outcome(&asked, &names), (256, suggestions, true));
        }
    }

    #[test]
    fn an_unknown_meter_among_many_is_reported_without_a_suggestion() {
        let asked = query(&"m".repeat(64), std::iter::empty());
        for (known, expected) in [
            (0, (0, 0, false)),
            (5, (1, 1, false)),
            (1_000, (1, 0, true)),
        ] {
            let names = long_names(0..known).map(|name| (name, BTreeSet::new()));
            assert_eq!(outcome(&asked, &names.collect()), expected);
        }
    }
}
