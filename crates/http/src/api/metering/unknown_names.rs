//! Warns of a meter or a dimension that none of the selected tenants has.
//!
//! Invariant: if a first page has no data for a requested name, the name is looked up. Otherwise a
//! typo would return an exact 0, like a real name without readings. A failed lookup only drops the
//! warning.

use std::collections::{BTreeMap, BTreeSet};

use super::meter_reads::MeterReads;
use headcount_coordinator::{Consistency, Read, ReadOptions};
use headcount_model::{MeterAnswer, MeterPage, MeterPageQuery, MeterQuestion, TenantSpan};

/// Whether the page proves that the meter and all dimensions exist.
fn shows_all_names(asked: &MeterPageQuery, page: &MeterPage) -> bool {
    let tenants = || page.tenants.values();
    let has_readings = || {
        tenants()
            .flat_map(|cells| &cells.buckets)
            .any(Option::is_some)
    };
    let is_grouped = |at: usize| {
        let mut groups = tenants().flat_map(|cells| &cells.groups);
        groups.any(|(texts, _)| texts.get(at).is_some_and(|text| !text.is_empty()))
    };
    let mut filters = asked.filter.values();
    !page.tenants.is_empty()
        && (asked.distinct.is_none() || has_readings())
        && (0..asked.by.len()).all(is_grouped)
        && filters.all(|texts| !texts.contains("") && has_readings())
}

fn nearest<'n>(name: &str, known: impl Iterator<Item = &'n String>) -> Option<&'n String> {
    let name = name.to_lowercase();
    known.min_by_key(|candidate| strsim::osa_distance(&name, &candidate.to_lowercase()))
}

/// Builds a warning for each unknown name. If there is no known name to suggest, warns only if the
/// unknown name excludes readings.
fn warnings_by(asked: &MeterPageQuery, names: &BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    let meter = &asked.meter;
    let Some(dimensions) = names.get(meter) else {
        let warning = |suggestion| {
            format!("No selected tenant has the meter {meter:?}. The nearest is {suggestion:?}.")
        };
        return Vec::from_iter(nearest(meter, names.keys()).map(warning));
    };
    let counted = asked.distinct.as_ref().map(|of| &of.name);
    let used = BTreeSet::from_iter(asked.by.iter().chain(asked.filter.keys()).chain(counted));
    let unknown = used.into_iter().filter(|name| !dimensions.contains(*name));
    let warning = |name: &String| {
        let lack = format!("No selected tenant has the dimension {name:?} in the meter {meter:?}.");
        match nearest(name, dimensions.iter()) {
            Some(nearest) => Some(format!("{lack} The nearest is {nearest:?}.")),
            None if counted == Some(name) => Some(lack),
            None => {
                (asked.filter.get(name)).and_then(|texts| (!texts.contains("")).then_some(lack))
            }
        }
    };
    unknown.filter_map(warning).collect()
}

impl MeterReads<'_> {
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
        match self.ask(question, options).await {
            Ok(Read { value, missing, .. }) if missing.is_empty() && !value.has_more_names => {
                warnings_by(asked, &value.names)
            }
            _ => Vec::new(),
        }
    }
}
