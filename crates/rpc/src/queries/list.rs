//! The query for a page of tenants.
//!
//! Invariant: a merged page ends no later than any truncated page in it, because such a page shows
//! nothing about the names after its last one.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::query::{Grouping, Query, Subject};
use crate::requirement::ReadRequirement;
use headcount_model::{TenantName, TenantRange};

/// Tenants in ascending order of the bytes of their names, each with its count.
type Tenants = Vec<(TenantName, u64)>;

/// Requests a page of tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListQuery {
    /// Which tenants to list.
    #[serde(rename = "list")]
    pub range: TenantRange,
}

/// A page of tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The tenants, ascending, each with its count.
    #[serde(serialize_with = "to_arrays", deserialize_with = "from_arrays")]
    pub tenants: Tenants,
    /// Whether more tenants follow.
    pub more: bool,
}

/// Each count travels in an array, as release 0.11 expects: `[["a", [3]]]`.
fn to_arrays<S: Serializer>(tenants: &Tenants, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(tenants.iter().map(|(name, count)| (name, [count])))
}

fn from_arrays<'de, D: Deserializer<'de>>(from: D) -> Result<Tenants, D::Error> {
    let tenants = Vec::<(TenantName, [u64; 1])>::deserialize(from)?.into_iter();
    Ok(tenants.map(|(name, [count])| (name, count)).collect())
}

/// Merges two pages, and joins the counts of a tenant that is in both.
fn merge(one: Tenants, other: Tenants, join: fn(u64, u64) -> u64) -> Tenants {
    let mut page = Vec::with_capacity(one.len());
    let mut other = other.into_iter().peekable();
    for (name, count) in one {
        page.extend(std::iter::from_fn(|| {
            other.next_if(|(next, _)| *next < name)
        }));
        let same = other.next_if(|(next, _)| *next == name);
        page.push((name, same.map_or(count, |(_, more)| join(count, more))));
    }
    page.extend(other);
    page
}

impl ListQuery {
    /// How a node answers several of these queries in one request.
    pub const GROUPS: Grouping = Grouping::at("/internal/v1/node/list");

    fn merged(&self, pages: Vec<Listing>, join: fn(u64, u64) -> u64) -> Listing {
        let truncated = pages.iter().filter(|page| page.more);
        let last_names = truncated.filter_map(|page| page.tenants.last());
        let end = last_names.map(|(name, _)| name.clone()).min();
        let pages = pages.into_iter().map(|page| page.tenants);
        let tenants = pages.reduce(|one, other| merge(one, other, join));
        let mut tenants = tenants.unwrap_or_default();
        tenants.retain(|(name, _)| end.as_ref().is_none_or(|end| name <= end));
        let more = end.is_some() || tenants.len() > self.range.limit;
        tenants.truncate(self.range.limit);
        Listing { tenants, more }
    }
}

impl Query for ListQuery {
    type Value = Listing;

    const PATH: &'static str = "/internal/v1/list";
    const GROUPING: Option<Grouping> = Some(Self::GROUPS);
    const IS_LISTING: bool = true;

    fn fits(&self, Listing { tenants, .. }: &Listing) -> bool {
        let is_ascending = tenants.is_sorted_by(|(one, _), (next, _)| one < next);
        is_ascending && tenants.len() <= self.range.limit
    }

    fn combine(&self, chosen: Vec<Listing>, _: &[Listing]) -> Listing {
        self.merged(chosen, u64::max)
    }

    fn sum(&self, partitions: Vec<Listing>) -> Listing {
        self.merged(partitions, |one, other| one + other)
    }

    fn counts_any(&self, page: &Listing, is_selected: impl Fn(&TenantName) -> bool) -> bool {
        page.tenants.iter().any(|(tenant, _)| is_selected(tenant))
    }

    fn rows(page: &Listing) -> usize {
        page.tenants.len()
    }

    fn subject(&self, requirement: &ReadRequirement) -> Option<Subject> {
        let limit = self.range.limit;
        (requirement.barriers.is_empty()).then_some(Subject::Listing { limit })
    }
}
