//! Meter queries: the measure, the tenants, the buckets and the paging.
//!
//! Invariant: whatever limits are requested, a page has room for at least one tenant and one group.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

use crate::{DISTINCT_PAIRS_MAX, Decimal, Digest, Period, Subset, TenantName};

/// Maximum number of buckets over all tenants and groups of a page, unless the page has only one
/// tenant and one group.
pub const METER_CELLS_MAX: usize = 100_000;
/// Maximum number of groups in a page.
pub const METER_GROUPS_MAX: usize = 10_000;
/// Maximum number of meter and dimension names that one partition lists for a tenant.
pub const METER_NAMES_MAX: usize = 100_000;

/// How the values in a bucket are aggregated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, VariantArray)]
#[serde(rename_all = "lowercase")]
pub enum Aggregate {
    /// The sum of the values.
    #[default]
    Sum,
    /// The number of values.
    Count,
    /// The greatest value.
    Max,
    /// The value with the latest time. The greatest value wins a tie.
    Latest,
    /// The number of different values of a dimension: see [`MeterPageQuery::distinct`].
    Distinct,
    /// The [`Digest`] of the list entries.
    Digest,
}

/// The aggregate of a bucket, as `(time, value)`. The time is in Unix milliseconds for
/// [`Aggregate::Latest`], and 0 otherwise.
pub type BucketAggregate = Option<(u64, Decimal)>;

impl Aggregate {
    /// All aggregates.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sum => "sum",
            Self::Count => "count",
            Self::Max => "max",
            Self::Latest => "latest",
            Self::Distinct => "distinct",
            Self::Digest => "digest",
        }
    }

    /// Whether the aggregate adds values, rather than choosing one.
    pub fn adds(self) -> bool {
        matches!(self, Self::Sum | Self::Count | Self::Digest)
    }

    /// Merges two cells.
    #[inline]
    pub fn merge(self, one: BucketAggregate, other: BucketAggregate) -> BucketAggregate {
        match (one, other) {
            (Some((_, one)), Some((_, other))) if self == Self::Digest => {
                Some((0, Digest::from(one + other).into()))
            }
            (Some((_, one)), Some((_, other))) if self.adds() => Some((0, one + other)),
            _ => one.max(other),
        }
    }

    /// The total of `cells`; `None` for the maximum or the latest of no values. Distinct counts do
    /// not add up, so their total is taken from an extra cell after the buckets.
    #[inline]
    pub fn value(self, cells: &[BucketAggregate]) -> Option<Decimal> {
        if self == Self::Distinct {
            return Some(cells.last().copied().flatten().unwrap_or_default().1);
        }
        let all = cells.iter().fold(None, |all, cell| self.merge(all, *cell));
        all.map(|(_, value)| value)
            .or(self.adds().then_some(Decimal::ZERO))
    }

    pub(super) fn add_to(self, cells: &mut [BucketAggregate], others: &[BucketAggregate]) {
        for (cell, other) in cells.iter_mut().zip(others) {
            *cell = self.merge(*cell, *other);
        }
    }
}

/// A range of tenants that is contiguous in name order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TenantSpan {
    /// A single tenant.
    One(TenantName),
    /// All tenants whose names start with this prefix.
    Prefix(String),
}

impl TenantSpan {
    /// Whether the span contains the tenant `name`.
    pub fn has(&self, name: &str) -> bool {
        match self {
            Self::One(tenant) => name == tenant.as_str(),
            Self::Prefix(prefix) => name.starts_with(prefix),
        }
    }

    /// An inclusive lower bound of the span's names.
    pub fn start(&self) -> &str {
        match self {
            Self::One(tenant) => tenant.as_str(),
            Self::Prefix(prefix) => prefix,
        }
    }
}

/// A group's dimension values, in the order of [`MeterPageQuery::by`]. A missing dimension is the
/// empty string, so it sorts first.
pub type GroupKey = Vec<String>;

/// Where a page ends: after one of a tenant's groups, or after the whole tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageEnd {
    /// The last tenant.
    pub tenant: TenantName,
    /// The last group on the page, if the tenant has more groups.
    pub group: Option<GroupKey>,
}

impl PageEnd {
    /// The end after all groups of a tenant.
    pub fn after(tenant: TenantName) -> Self {
        Self {
            tenant,
            group: None,
        }
    }

    /// The key by which ends are ordered.
    pub(super) fn position(&self) -> impl Ord {
        (&self.tenant, self.group.is_none(), &self.group)
    }

    /// Encodes a URL-safe cursor: the tenant and the dimensions, separated by zero bytes, in
    /// base64url.
    pub fn cursor(&self) -> String {
        let texts = self.group.iter().flatten().flat_map(|text| ["\0", text]);
        BASE64URL_NOPAD
            .encode(String::from_iter([self.tenant.as_str()].into_iter().chain(texts)).as_bytes())
    }

    /// Decodes a [cursor](Self::cursor).
    pub fn of_cursor(cursor: &str) -> Option<Self> {
        let text = String::from_utf8(BASE64URL_NOPAD.decode(cursor.as_bytes()).ok()?).ok()?;
        let mut parts = text.split('\0');
        Some(Self {
            tenant: TenantName::new(parts.next()?).ok()?,
            group: Some(Vec::from_iter(parts.map(str::to_owned))).filter(|group| !group.is_empty()),
        })
    }
}

/// The parameters of a distinct count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DistinctOf {
    /// The name of the dimension.
    pub name: String,
    /// Maximum number of [members](crate::ValueSet) in one partition's page.
    pub members_max: usize,
    /// Whether the store has the only partition, so that its values join no others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_whole: bool,
}

/// A query for a page of the tenants that have a meter, with their buckets and groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeterPageQuery {
    /// The tenants: ascending, each once.
    pub tenants: Vec<TenantSpan>,
    /// The meter.
    pub meter: String,
    /// How the values in each bucket are aggregated.
    pub aggregate: Aggregate,
    /// Present for [`Aggregate::Distinct`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distinct: Option<DistinctOf>,
    /// The buckets.
    pub period: Period,
    /// The bucket boundaries in Unix milliseconds if any is not on a quarter-hour; otherwise empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instants_ms: Vec<u64>,
    /// The names of the dimensions to group by.
    pub by: Vec<String>,
    /// The allowed values of each filtered dimension. A missing dimension matches the empty string.
    pub filter: BTreeMap<String, BTreeSet<String>>,
    /// Which of the matching readings count.
    #[serde(default, skip_serializing_if = "Subset::is_all")]
    pub subset: Subset,
    /// The end of the previous page.
    pub after: Option<PageEnd>,
    /// The requested maximum numbers of tenants and groups. [`Self::limits()`] clamps them.
    pub limits: (usize, usize),
    /// Allows a store to omit the groups that are not among a tenant's `top` greatest, with ties in
    /// key order. Only right with one partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top: Option<usize>,
}

impl MeterPageQuery {
    /// A query for the sums of all time, of no tenant yet.
    pub fn sums(meter: &str, by: &[String], filter: &BTreeMap<String, BTreeSet<String>>) -> Self {
        Self {
            tenants: Vec::new(),
            meter: meter.to_owned(),
            aggregate: Aggregate::Sum,
            distinct: None,
            period: Period::all_time(),
            instants_ms: Vec::new(),
            by: by.to_vec(),
            filter: filter.clone(),
            subset: Subset::All,
            after: None,
            limits: (1, METER_GROUPS_MAX),
            top: None,
        }
    }

    /// Maximum number of [members](crate::ValueSet) in one partition's page; 0 unless the query is
    /// a distinct count.
    pub fn members_max(&self) -> usize {
        self.distinct
            .as_ref()
            .map_or(0, |of| of.members_max.min(DISTINCT_PAIRS_MAX))
    }

    /// Whether a store may answer with [counts](crate::ValueSet::counted) instead of values.
    pub fn allows_counts(&self) -> bool {
        let is_whole = self.distinct.as_ref().is_some_and(|of| of.is_whole);
        is_whole && self.by.is_empty() && matches!(self.tenants[..], [TenantSpan::One(_)])
    }

    /// Where each bucket begins and where the last one ends, in Unix milliseconds.
    pub fn boundaries_ms(&self) -> Vec<u64> {
        let quarters = self.period.boundaries();
        if self.instants_ms.len() == quarters.len() && self.instants_ms.is_sorted() {
            self.instants_ms.clone()
        } else {
            quarters.iter().map(|quarter| quarter.start_ms()).collect()
        }
    }

    /// An inclusive lower bound of the page's tenant names within `span`.
    pub fn start_in<'a>(&'a self, span: &'a TenantSpan) -> &'a str {
        span.start()
            .max(self.after.as_ref().map_or("", |end| end.tenant.as_str()))
    }

    /// The effective maximum numbers of tenants and groups: at least one of each, and within
    /// [`METER_CELLS_MAX`].
    pub fn limits(&self) -> (usize, usize) {
        let rows = METER_CELLS_MAX / self.period.buckets();
        let (tenants, groups) = self.limits;
        let tenants = tenants.clamp(1, if self.by.is_empty() { rows } else { rows / 2 });
        (
            tenants,
            groups.min(rows - tenants).clamp(1, METER_GROUPS_MAX),
        )
    }
}
