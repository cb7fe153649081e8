//! Reads the names of meters and dimensions so that one tenant's names cannot hide another's.
//!
//! The service truncates a list at 100,000 names, and the list has no next page. A large list is
//! therefore divided by prefixes of the tenants, until each tenant with many names has its own.
//!
//! Invariant: the lists of a division cover every tenant once, and a list that may lack names says
//! so.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::command::ServiceClient;
use headcount_client::{MeterNames, ReadError};
use jiff::Timestamp;

use crate::error::Error;
use crate::format::manifest::FolderTenants;
use crate::reads::{self, END_OF_TIME, PARALLEL_MAX};

/// The most lists that a division reads. Isolating one tenant among 10,000 takes about 50.
const DIVISION_LISTS_MAX: usize = 1_000;
/// The most names that a division reads, which bounds its memory. That is 50 truncated lists.
const DIVISION_NAMES_MAX: usize = 5_000_000;
/// The most lists whose tenants a message names.
const OWNERS_MAX: usize = 20;

/// The meters that some tenants have, with their dimensions.
#[derive(Debug)]
pub struct NameList {
    /// The tenants.
    pub tenants: FolderTenants,
    /// The names of the dimensions, by meter.
    pub meters: BTreeMap<String, BTreeSet<String>>,
    /// Whether the tenants may have further meters, and further dimensions in any meter.
    pub is_truncated: bool,
}

impl NameList {
    /// Converts the service's answer.
    pub(crate) fn new(tenants: FolderTenants, meters: Vec<MeterNames>, is_truncated: bool) -> Self {
        let entry = |names: MeterNames| (names.meter, BTreeSet::from_iter(names.dimensions));
        Self {
            tenants,
            meters: meters.into_iter().map(entry).collect(),
            is_truncated,
        }
    }

    /// Reads one list for all `tenants`.
    ///
    /// # Errors
    /// If the read fails.
    pub async fn read(service: &ServiceClient, tenants: FolderTenants) -> Result<Self, Error> {
        match reads::meter_names(service, &tenants).await {
            Ok(meters) => Ok(Self::new(tenants, meters, false)),
            Err(ReadError::Inexact(meters)) => Ok(Self::new(tenants, meters, true)),
            Err(error) => Err(error.into()),
        }
    }

    /// The number of meters and dimensions.
    pub fn size(&self) -> usize {
        self.meters.values().map(|names| 1 + names.len()).sum()
    }

    /// Whether the list has the dimension in the meter.
    pub fn has_dimension(&self, meter: &str, dimension: &str) -> bool {
        (self.meters.get(meter)).is_some_and(|names| names.contains(dimension))
    }

    /// Names the tenants of the first lists, for a message.
    pub fn owners(lists: &[&Self]) -> String {
        let owner = |list: &&Self| match &list.tenants {
            FolderTenants::Tenant(name) => format!("the tenant {name:?}"),
            FolderTenants::Prefix(prefix) if prefix.is_empty() => "the tenants".to_owned(),
            FolderTenants::Prefix(prefix) => format!("the tenants that begin with {prefix:?}"),
        };
        let named = Vec::from_iter(lists.iter().take(OWNERS_MAX).map(owner)).join(", ");
        match lists.len().saturating_sub(OWNERS_MAX) {
            0 => named,
            more => format!("{named} and {more} more"),
        }
    }
}

/// Some adjacent tenants in the sorted list of all.
#[derive(Debug, PartialEq, Eq)]
struct Part {
    tenants: FolderTenants,
    range: Range<usize>,
}

/// Divides the tenants in `range` by the first character in which their names differ.
fn parts(sorted: &[String], range: Range<usize>) -> Vec<Part> {
    let mut start = range.start;
    let names = &sorted[range];
    let Some((first, last)) = names.first().zip(names.last()) else {
        return Vec::new();
    };
    let shared = first.chars().zip(last.chars()).take_while(|(a, b)| a == b);
    let shared_bytes: usize = shared.map(|(character, _)| character.len_utf8()).sum();
    let next = |name: &String| name.get(shared_bytes..)?.chars().next();
    let part = |group: &[String]| {
        let tenants = match (group, next(&group[0])) {
            ([name, _, ..], Some(character)) => {
                FolderTenants::Prefix(name[..shared_bytes + character.len_utf8()].to_owned())
            }
            _ => FolderTenants::Tenant(group[0].clone()),
        };
        let range = start..start + group.len();
        start = range.end;
        Part { tenants, range }
    };
    names
        .chunk_by(|a, b| next(a) == next(b))
        .map(part)
        .collect()
}

/// Reads the list of each part. Returns `None` if they have more than `names_left` names.
async fn read_parts(
    service: &ServiceClient,
    parts: &[Part],
    names_left: &mut usize,
) -> Result<Option<Vec<NameList>>, Error> {
    let reads = stream::iter(parts).map(|part| NameList::read(service, part.tenants.clone()));
    let mut reads = reads.buffered(PARALLEL_MAX);
    let mut lists = Vec::new();
    while let Some(list) = reads.try_next().await? {
        *names_left = names_left.saturating_sub(list.size());
        if *names_left == 0 {
            return Ok(None);
        }
        lists.push(list);
    }
    Ok(Some(lists))
}

/// Divides a list until each part is of one tenant, or is complete and has no `excess`. The parts
/// with the greatest excess are divided first, because the limits may end the division early.
///
/// A complete list is usable undivided, so a failed read only ends its division.
///
/// # Errors
/// If `whole` is truncated, and a read fails or is not exact.
pub async fn divide_names(
    service: &ServiceClient,
    whole: NameList,
    excess: impl Fn(&NameList) -> usize,
) -> Result<Vec<NameList>, Error> {
    let FolderTenants::Prefix(prefix) = &whole.tenants else {
        return Ok(vec![whole]);
    };
    let is_complete = !whole.is_truncated;
    let sorted = match reads::tenant_names(service, prefix).await {
        Err(_) if is_complete => return Ok(vec![whole]),
        sorted => sorted?,
    };
    let mut lists_left = DIVISION_LISTS_MAX;
    let mut names_left = DIVISION_NAMES_MAX;
    let urgency = |list: &NameList| (list.is_truncated, excess(list));
    let mut done = Vec::new();
    let mut waiting = vec![(urgency(&whole), whole, 0..sorted.len())];
    while let Some(((is_truncated, over), list, range)) = waiting.pop() {
        let is_due = (is_truncated || over > 0) && matches!(list.tenants, FolderTenants::Prefix(_));
        let parts = parts(&sorted, range);
        if !is_due || names_left == 0 || !(1..=lists_left).contains(&parts.len()) {
            done.push(list);
            continue;
        }
        lists_left -= parts.len();
        let read = match read_parts(service, &parts, &mut names_left).await {
            Err(_) if is_complete => None,
            read => read?,
        };
        let Some(lists) = read else {
            names_left = 0;
            done.push(list);
            continue;
        };
        let read = lists.into_iter().zip(parts);
        waiting.extend(read.map(|(list, part)| (urgency(&list), list, part.range)));
        waiting.sort_by_key(|(urgency, ..)| *urgency);
    }
    Ok(done)
}

/// Adds a meter and its `dimensions` to the truncated lists whose tenants have readings with them
/// from `since` on. After that, a name that no list has is unknown.
///
/// # Errors
/// If a read fails, or is not exact.
pub async fn confirm_names(
    service: &ServiceClient,
    lists: &mut [NameList],
    (meter, dimensions): (&str, &[&str]),
    since: Timestamp,
) -> Result<(), Error> {
    let mut missing = dimensions.to_vec();
    let since = since.to_string();
    let span = [&*since, END_OF_TIME];
    missing.retain(|name| !lists.iter().any(|list| list.has_dimension(meter, name)));
    for list in lists.iter_mut().filter(|list| list.is_truncated) {
        let tenants = &list.tenants;
        if !list.meters.contains_key(meter)
            && !reads::has(service, tenants, meter, None, span).await?
        {
            continue;
        }
        let known = list.meters.entry(meter.to_owned()).or_default();
        for name in &missing {
            if reads::has(service, tenants, meter, Some(name), span).await? {
                known.insert((*name).to_owned());
            }
        }
        missing.retain(|name| !known.contains(*name));
    }
    Ok(())
}

/// The names of a closing's tenants.
pub(crate) struct ClosingNames {
    pub lists: Vec<NameList>,
    /// The earliest instant that has not expired.
    pub since: Timestamp,
}

impl ClosingNames {
    /// Reads one list for all `tenants`.
    pub(crate) async fn read(
        service: &ServiceClient,
        tenants: &FolderTenants,
        since: Timestamp,
    ) -> Result<Self, Error> {
        let lists = vec![NameList::read(service, tenants.clone()).await?];
        Ok(Self { lists, since })
    }

    pub(crate) fn is_truncated(&self) -> bool {
        self.lists.iter().any(|list| list.is_truncated)
    }

    /// See [`divide_names`].
    pub(crate) async fn divide(
        &mut self,
        service: &ServiceClient,
        excess: impl Fn(&NameList) -> usize,
    ) -> Result<(), Error> {
        for list in std::mem::take(&mut self.lists) {
            self.lists
                .extend(divide_names(service, list, &excess).await?);
        }
        Ok(())
    }

    /// See [`confirm_names`].
    pub(crate) async fn confirm(
        &mut self,
        service: &ServiceClient,
        meter: &str,
    ) -> Result<(), Error> {
        confirm_names(service, &mut self.lists, (meter, &[]), self.since).await
    }

    /// The meters, once for each list that has them.
    pub(crate) fn meters(&self) -> impl Iterator<Item = &String> {
        self.lists.iter().flat_map(|list| list.meters.keys())
    }

    pub(crate) fn has_meter(&self, meter: &str) -> bool {
        (self.lists.iter()).any(|list| list.meters.contains_key(meter))
    }

    /// The dimensions of a meter, once for each list that has them.
    pub(crate) fn dimensions(&self, meter: &str) -> impl Iterator<Item = &String> {
        let lists = self.lists.iter();
        lists
            .filter_map(move |list| list.meters.get(meter))
            .flatten()
    }

    /// Whether the meter may have dimensions that no list has.
    pub(crate) fn may_lack_dimensions(&self, meter: &str) -> bool {
        (self.lists.iter()).any(|list| list.is_truncated && list.meters.contains_key(meter))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_set;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn parts_shrink_and_select_each_tenant_once(names in btree_set("[abéè]{1,4}", 1..40)) {
            let sorted = Vec::from_iter(names);
            let mut waiting = Vec::from_iter(std::iter::once(0..sorted.len()));
            while let Some(range) = waiting.pop() {
                let mut covered = Vec::new();
                for part in parts(&sorted, range.clone()) {
                    let is_selected = |name: &&String| {
                        let tenant = FolderTenants::Tenant((*name).clone());
                        part.tenants.overlap(&tenant)
                    };
                    let selected = sorted.iter().filter(is_selected);
                    prop_assert!(selected.eq(&sorted[part.range.clone()]));
                    covered.extend(part.range.clone());
                    if matches!(part.tenants, FolderTenants::Prefix(_)) {
                        prop_assert!(part.range.len() < range.len());
                        waiting.push(part.range);
                    }
                }
                prop_assert_eq!(covered, Vec::from_iter(range));
            }
        }
    }
}
