//! What is asked of a meter: the measure, the tenants, the buckets and the page.
//!
//! Invariant: a page has at least one tenant and one group, whatever its limits.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

use crate::{DISTINCT_PAIRS_MAX, Decimal, Digest, Period, TenantName};

/// The most buckets of all tenants and groups of a page, unless it has only one of each.
pub const METER_CELLS_MAX: usize = 100_000;
/// The most groups of a page.
pub const METER_GROUPS_MAX: usize = 10_000;
/// The most names of meters and dimensions that one partition lists for a tenant.
pub const METER_NAMES_MAX: usize = 100_000;

/// What a bucket says of its values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, VariantArray)]
#[serde(rename_all = "lowercase")]
pub enum Aggregate {
    /// Their sum.
    #[default]
    Sum,
    /// Their number.
    Count,
    /// The greatest.
    Max,
    /// That with the latest time; of several, the greatest.
    Latest,
    /// The number of different values of a dimension: see [`PageOf::distinct`].
    Distinct,
    /// The [`Digest`] of their entries.
    Digest,
}

/// The value of a bucket, after its Unix time in milliseconds if that decides, or else 0.
pub type Cell = Option<(u64, Decimal)>;

impl Aggregate {
    /// All of them.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Its name in the API.
    #[must_use]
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

    /// Whether it adds values, rather than choosing one.
    #[must_use]
    pub fn adds(self) -> bool {
        matches!(self, Self::Sum | Self::Count | Self::Digest)
    }

    /// Whether it is computed from hashes, which counters of release 0.5 cannot do.
    #[must_use]
    pub fn is_hashed(self) -> bool {
        matches!(self, Self::Distinct | Self::Digest)
    }

    /// The cell of the values of two cells.
    #[inline]
    #[must_use]
    pub fn of_both(self, one: Cell, other: Cell) -> Cell {
        match (one, other) {
            (Some((_, one)), Some((_, other))) if self == Self::Digest => {
                Some((0, Digest::from(one + other).into()))
            }
            (Some((_, one)), Some((_, other))) if self.adds() => Some((0, one + other)),
            _ => one.max(other),
        }
    }

    /// The value of some cells together. Nothing has no greatest or latest value. Distinct
    /// counts do not add up, so their total is a last cell after those of the buckets.
    #[must_use]
    pub fn value(self, cells: &[Cell]) -> Option<Decimal> {
        if self == Self::Distinct {
            return Some(cells.last().copied().flatten().unwrap_or_default().1);
        }
        let all = cells
            .iter()
            .fold(None, |all, cell| self.of_both(all, *cell));
        all.map(|(_, value)| value)
            .or(self.adds().then_some(Decimal::ZERO))
    }

    pub(super) fn add_to(self, cells: &mut [Cell], others: &[Cell]) {
        for (cell, other) in cells.iter_mut().zip(others) {
            *cell = self.of_both(*cell, *other);
        }
    }
}

/// Some tenants that are adjacent by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TenantSpan {
    /// This one.
    One(TenantName),
    /// All whose names begin so.
    Prefix(String),
}

impl TenantSpan {
    /// Whether it has the tenant with this name.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        match self {
            Self::One(tenant) => name == tenant.as_str(),
            Self::Prefix(prefix) => name.starts_with(prefix),
        }
    }

    /// A name that none of its tenants precedes.
    #[must_use]
    pub fn start(&self) -> &str {
        match self {
            Self::One(tenant) => tenant.as_str(),
            Self::Prefix(prefix) => prefix,
        }
    }
}

/// The dimensions of a group, in the order of `by`. A missing one is empty, so it sorts first.
pub type GroupKey = Vec<String>;

/// Where a page ends: after a group of a tenant, or else after all of the tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageEnd {
    /// The last tenant.
    pub tenant: TenantName,
    /// Its last group, if more follow.
    pub group: Option<GroupKey>,
}

impl PageEnd {
    /// The end after all groups of a tenant.
    #[must_use]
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

    /// As text for a URL: tenant and dimensions with zero bytes between them, in base64url.
    #[must_use]
    pub fn cursor(&self) -> String {
        let texts = self.group.iter().flatten().flat_map(|text| ["\0", text]);
        BASE64URL_NOPAD
            .encode(String::from_iter([self.tenant.as_str()].into_iter().chain(texts)).as_bytes())
    }

    /// Reads what [`Self::cursor`] returned.
    #[must_use]
    pub fn of_cursor(cursor: &str) -> Option<Self> {
        let text = String::from_utf8(BASE64URL_NOPAD.decode(cursor.as_bytes()).ok()?).ok()?;
        let mut parts = text.split('\0');
        Some(Self {
            tenant: TenantName::new(parts.next()?).ok()?,
            group: Some(Vec::from_iter(parts.map(str::to_owned))).filter(|group| !group.is_empty()),
        })
    }
}

/// What a distinct count counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DistinctOf {
    /// The name of the dimension.
    pub name: String,
    /// The most [members](crate::ValueSet) in the page of one partition.
    pub members_max: usize,
}

/// Asks for a page of the tenants that have a meter, with their buckets and groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageOf {
    /// The tenants: ascending, each once.
    pub tenants: Vec<TenantSpan>,
    /// The meter.
    pub meter: String,
    /// What a bucket says.
    pub aggregate: Aggregate,
    /// Present for [`Aggregate::Distinct`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distinct: Option<DistinctOf>,
    /// The buckets.
    pub period: Period,
    /// Their boundaries in Unix milliseconds if any is not on a quarter-hour; otherwise empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instants_ms: Vec<u64>,
    /// The names of the dimensions of groups.
    pub by: Vec<String>,
    /// By name, what a reading's dimension must be one of. A missing one is empty.
    pub filter: BTreeMap<String, BTreeSet<String>>,
    /// The end of the page before.
    pub after: Option<PageEnd>,
    /// The most tenants and groups, before [`Self::limits`].
    pub limits: (usize, usize),
}

impl PageOf {
    /// The most [members](crate::ValueSet) in the page of one partition; 0 for other measures.
    #[must_use]
    pub fn members_max(&self) -> usize {
        self.distinct
            .as_ref()
            .map_or(0, |of| of.members_max.min(DISTINCT_PAIRS_MAX))
    }

    /// Where each bucket begins and where the last one ends, in Unix milliseconds.
    #[must_use]
    pub fn boundaries_ms(&self) -> Vec<u64> {
        let quarters = self.period.boundaries();
        if self.instants_ms.len() == quarters.len() && self.instants_ms.is_sorted() {
            self.instants_ms.clone()
        } else {
            quarters.iter().map(|quarter| quarter.start_ms()).collect()
        }
    }

    /// A name that no tenant of the page in `span` precedes.
    #[must_use]
    pub fn start_in<'a>(&'a self, span: &'a TenantSpan) -> &'a str {
        span.start()
            .max(self.after.as_ref().map_or("", |end| end.tenant.as_str()))
    }

    /// The most tenants and the most groups of the page: at least one, and within
    /// [`METER_CELLS_MAX`].
    #[must_use]
    pub fn limits(&self) -> (usize, usize) {
        let (rows, (tenants, groups)) = (METER_CELLS_MAX / self.period.buckets(), self.limits);
        let tenants = tenants.clamp(1, if self.by.is_empty() { rows } else { rows / 2 });
        (
            tenants,
            groups.min(rows - tenants).clamp(1, METER_GROUPS_MAX),
        )
    }
}
