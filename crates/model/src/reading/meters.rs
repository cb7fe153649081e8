//! What is asked about readings, and the answers.
//!
//! Invariant: all versions of an id are in one partition, so the answers of partitions add up. A
//! page says where it ends, and a sum of pages ends at the first of their ends.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

use super::list::{EntryPage, ListOf};
use super::versions::Versions;
use crate::{Decimal, ItemHash, Period, TenantName};

/// The most buckets of all tenants and groups of a page, unless it has only one of each.
pub const METER_CELLS_MAX: usize = 100_000;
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
        }
    }

    /// Whether it adds values, rather than choosing one.
    #[must_use]
    pub fn adds(self) -> bool {
        matches!(self, Self::Sum | Self::Count)
    }

    /// The cell of the values of two cells.
    #[inline]
    #[must_use]
    pub fn of_both(self, one: Cell, other: Cell) -> Cell {
        match (one, other) {
            (Some((_, one)), Some((_, other))) if self.adds() => Some((0, one + other)),
            _ => one.max(other),
        }
    }

    /// The value of some cells together. Nothing has no greatest or latest value.
    #[must_use]
    pub fn value(self, cells: &[Cell]) -> Option<Decimal> {
        let all = cells
            .iter()
            .fold(None, |all, cell| self.of_both(all, *cell));
        all.map(|(_, value)| value)
            .or(self.adds().then_some(Decimal::ZERO))
    }

    fn add_to(self, cells: &mut [Cell], others: &[Cell]) {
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
    /// As text for a URL: tenant and dimensions with zero bytes between them, in base64url.
    #[must_use]
    pub fn cursor(&self) -> String {
        let texts = self.group.iter().flatten().flat_map(|it| ["\0", it]);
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
            group: Some(Vec::from_iter(parts.map(str::to_owned))).filter(|it| !it.is_empty()),
        })
    }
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
    /// Where each bucket begins and where the last one ends, in Unix milliseconds.
    #[must_use]
    pub fn boundaries_ms(&self) -> Vec<u64> {
        let quarters = self.period.boundaries();
        match self.instants_ms.len() == quarters.len() && self.instants_ms.is_sorted() {
            true => self.instants_ms.clone(),
            false => quarters.iter().map(|it| it.start_ms()).collect(),
        }
    }

    /// A name that no tenant of the page in `span` precedes.
    #[must_use]
    pub fn start_in<'a>(&'a self, span: &'a TenantSpan) -> &'a str {
        span.start()
            .max(self.after.as_ref().map_or("", |it| it.tenant.as_str()))
    }

    /// The most tenants and the most groups of the page: at least one, and within
    /// [`METER_CELLS_MAX`].
    #[must_use]
    pub fn limits(&self) -> (usize, usize) {
        let (rows, (tenants, groups)) = (METER_CELLS_MAX / self.period.buckets(), self.limits);
        let tenants = tenants.clamp(1, if self.by.is_empty() { rows } else { rows / 2 });
        (tenants, groups.min(rows - tenants).max(1))
    }
}

/// The buckets of a tenant, and some of its groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantCells {
    /// Those of all its readings that pass the filter, whichever groups the page has.
    pub buckets: Vec<Cell>,
    /// The groups that have a reading in the period, ascending.
    pub groups: Vec<(GroupKey, Vec<Cell>)>,
}

/// The answer to [`PageOf`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeterPage {
    /// The tenants.
    pub tenants: BTreeMap<TenantName, TenantCells>,
    /// `None` on the last page.
    pub end: Option<PageEnd>,
}

impl MeterPage {
    /// Adds the same page of another partition.
    pub fn add(&mut self, other: Self, asked: &PageOf) {
        for (tenant, cells) in other.tenants {
            let Some(sums) = self.tenants.get_mut(&tenant) else {
                self.tenants.insert(tenant, cells);
                continue;
            };
            asked.aggregate.add_to(&mut sums.buckets, &cells.buckets);
            sums.groups.extend(cells.groups);
            sums.groups.sort_by(|(one, _), (other, _)| one.cmp(other));
            sums.groups.dedup_by(|(key, cells), (kept_key, kept)| {
                (key == kept_key)
                    .then(|| asked.aggregate.add_to(kept, cells))
                    .is_some()
            });
        }
        let ends = self.end.take().into_iter().chain(other.end);
        let first = ends.min_by_key(|it| (it.tenant.clone(), it.group.is_none(), it.group.clone()));
        first.into_iter().for_each(|end| self.end_at(end));
        self.truncate(asked.limits());
    }

    /// Ends it after so many tenants, or after so many groups.
    pub fn truncate(&mut self, (tenants_max, mut groups_left): (usize, usize)) {
        let mut each = self.tenants.iter().zip(1..);
        let end = each.find_map(|((tenant, cells), number)| {
            let last = cells.groups.get(groups_left.saturating_sub(1));
            let group = last.filter(|_| cells.groups.len() > groups_left);
            groups_left = groups_left.saturating_sub(cells.groups.len());
            let is_full =
                (number >= tenants_max || groups_left == 0) && number < self.tenants.len();
            (group.is_some() || is_full).then(|| PageEnd {
                tenant: tenant.clone(),
                group: group.map(|(key, _)| key.clone()),
            })
        });
        end.into_iter().for_each(|end| self.end_at(end));
    }

    /// Leaves out the tenants whose total is below `least`, also from later pages. One that an
    /// earlier page has begun stays.
    pub fn keep_reached(&mut self, least: Decimal, asked: &PageOf) {
        let begun = asked.after.as_ref().map(|it| &it.tenant);
        self.tenants.retain(|tenant, cells| {
            begun == Some(tenant) || asked.aggregate.value(&cells.buckets) >= Some(least)
        });
        if let Some(end) = self
            .end
            .as_mut()
            .filter(|it| !self.tenants.contains_key(&it.tenant))
        {
            end.group = None;
        }
    }

    fn end_at(&mut self, end: PageEnd) {
        self.tenants.retain(|tenant, _| *tenant <= end.tenant);
        if let (Some(cells), Some(last)) = (self.tenants.get_mut(&end.tenant), &end.group) {
            cells.groups.retain(|(key, _)| key <= last);
        }
        self.end = Some(end);
    }
}

/// A question about readings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MeterQuestion {
    /// For [`Metered::page`].
    Page(Box<PageOf>),
    /// For [`Metered::names`].
    Names(TenantName),
    /// For [`Metered::versions`].
    Versions(TenantName, ItemHash),
    /// For [`Metered::page`], with [`PageOf::instants_ms`]. Release 0.4 would ignore that field, so
    /// this has a name that it refuses.
    PageBetween(Box<PageOf>),
    /// For [`Metered::list`].
    List(Box<ListOf>),
    /// For [`Metered::names`], of all these tenants together.
    NamesIn(Vec<TenantSpan>),
}

impl From<PageOf> for MeterQuestion {
    fn from(asked: PageOf) -> Self {
        match asked.instants_ms.is_empty() {
            true => Self::Page(Box::new(asked)),
            false => Self::PageBetween(Box::new(asked)),
        }
    }
}

impl MeterQuestion {
    /// The page of a meter that it asks for.
    #[must_use]
    pub fn page(&self) -> Option<&PageOf> {
        match self {
            Self::Page(asked) | Self::PageBetween(asked) => Some(asked),
            Self::Names(_) | Self::NamesIn(_) | Self::Versions(..) | Self::List(_) => None,
        }
    }

    /// Its tenant, if it is about a single one.
    #[must_use]
    pub fn tenant(&self) -> Option<&TenantName> {
        match self {
            Self::Names(tenant) | Self::Versions(tenant, _) => Some(tenant),
            Self::List(asked) => Some(&asked.tenant),
            Self::NamesIn(_) => None,
            Self::Page(asked) | Self::PageBetween(asked) => match &asked.tenants[..] {
                [TenantSpan::One(tenant)] => Some(tenant),
                _ => None,
            },
        }
    }

    /// Whether release 0.4 cannot answer it.
    #[must_use]
    pub fn is_extended(&self) -> bool {
        match self {
            Self::PageBetween(_) | Self::List(_) | Self::NamesIn(_) => true,
            Self::Page(_) | Self::Names(_) | Self::Versions(..) => false,
        }
    }
}

/// The answer to a [`MeterQuestion`]. What was not asked for is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metered {
    /// A page of a meter.
    pub page: MeterPage,
    /// A tenant's meters, with the names of their dimensions.
    pub names: BTreeMap<String, BTreeSet<String>>,
    /// Whether it has more names than [`METER_NAMES_MAX`].
    pub has_more_names: bool,
    /// The versions of an id.
    pub versions: Versions,
    /// A page of a list.
    #[serde(default, skip_serializing_if = "EntryPage::is_blank")]
    pub list: EntryPage,
    /// The ids of all readings of the store. Of two replicas, the one with more of them knows more,
    /// whichever has the greater sum.
    pub ids: u64,
}

impl Metered {
    /// The sum of the answers of partitions. Its list has all their entries up to the first end.
    #[must_use]
    pub fn sum(mut answers: Vec<Self>, question: &MeterQuestion) -> Self {
        // Merging two lists at a time would sort the first ones again and again.
        let lists = Vec::from_iter(answers.iter_mut().map(|it| std::mem::take(&mut it.list)));
        let add = |mut sum: Self, other| {
            sum.add(other, question);
            sum
        };
        let mut sum = answers.into_iter().reduce(add).unwrap_or_default();
        if let MeterQuestion::List(asked) = question {
            sum.list = EntryPage::merge(lists, asked.order);
        }
        sum
    }

    /// Adds the answer of another partition.
    pub fn add(&mut self, other: Self, question: &MeterQuestion) {
        if let Some(asked) = question.page() {
            self.page.add(other.page, asked);
        }
        if let MeterQuestion::List(asked) = question {
            let both = vec![std::mem::take(&mut self.list), other.list];
            self.list = EntryPage::merge(both, asked.order);
        }
        for (meter, names) in other.names {
            self.names.entry(meter).or_default().extend(names);
        }
        self.has_more_names |= other.has_more_names;
        self.versions.absorb(&other.versions);
        self.ids += other.ids;
    }
}
