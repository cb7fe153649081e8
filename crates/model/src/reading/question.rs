//! The questions that a counter answers about readings, and their answers.
//!
//! Invariant: all versions of an id are in one partition, so the answers of partitions add up.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::list::{EntryPage, ListOf};
use super::lists::{ListsOf, TenantLists};
use super::meters::{MeterPageQuery, TenantSpan};
use super::page::MeterPage;
use super::totals::TotalsOf;
use super::versions::{ExpiredRevisions, Versions};
use crate::{DISTINCT_PAIRS_SMALL, Decimal, Horizon, ItemHash, TenantName};

/// In a look-up by id, a partition omits further versions after this many bytes.
pub const BY_ID_BYTES_MAX: usize = 512 << 10;

/// The most tenants with estimates that a partition names in one answer.
pub const RESERVING_TENANTS_MAX: usize = 1_000;

/// A question about readings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MeterQuestion {
    /// For [`MeterAnswer::page`].
    Page(Box<MeterPageQuery>),
    /// For [`MeterAnswer::names`].
    Names(TenantName),
    /// For [`MeterAnswer::versions`].
    Versions(TenantName, ItemHash),
    /// For [`MeterAnswer::page`], with [`MeterPageQuery::instants_ms`].
    PageBetween(Box<MeterPageQuery>),
    /// For [`MeterAnswer::list`].
    List(Box<ListOf>),
    /// For [`MeterAnswer::lists`].
    Lists(Box<ListsOf>),
    /// For [`MeterAnswer::names`], of all these tenants together.
    NamesIn(Vec<TenantSpan>),
    /// For [`MeterAnswer::by_id`].
    ById(TenantName, BTreeSet<ItemHash>),
    /// For [`MeterAnswer::of_tenants`].
    ByIds(BTreeMap<TenantName, BTreeSet<ItemHash>>),
    /// For [`MeterAnswer::reserving`], among the tenants of the span that follow the tenant.
    Reserving(TenantSpan, Option<TenantName>),
    /// For [`MeterAnswer::totals`] and [`MeterAnswer::by_id`]. Travels between nodes as
    /// [`Self::ById`], with the scopes beside it.
    #[serde(skip)]
    Totals(Arc<TotalsOf>),
    /// For [`MeterAnswer::flushed`]. Only a single node asks it, so it never travels.
    #[serde(skip)]
    Flushed(Vec<(TenantName, ItemHash)>),
}

impl From<MeterPageQuery> for MeterQuestion {
    fn from(asked: MeterPageQuery) -> Self {
        if asked.instants_ms.is_empty() {
            Self::Page(Box::new(asked))
        } else {
            Self::PageBetween(Box::new(asked))
        }
    }
}

impl MeterQuestion {
    /// The page query, if the question asks for a page of a meter.
    pub fn page(&self) -> Option<&MeterPageQuery> {
        match self {
            Self::Page(asked) | Self::PageBetween(asked) => Some(asked),
            Self::Names(_)
            | Self::NamesIn(_)
            | Self::Versions(..)
            | Self::ById(..)
            | Self::ByIds(_)
            | Self::Totals(_)
            | Self::Flushed(_)
            | Self::Reserving(..)
            | Self::Lists(_)
            | Self::List(_) => None,
        }
    }

    /// The list of the first tenant, if the question asks for a page of readings.
    pub fn list(&self) -> Option<&ListOf> {
        match self {
            Self::List(asked) => Some(asked),
            Self::Lists(asked) => Some(&asked.list),
            _ => None,
        }
    }

    /// The tenant, if the question is about exactly one.
    pub fn tenant(&self) -> Option<&TenantName> {
        match self {
            Self::Names(tenant) | Self::Versions(tenant, _) | Self::ById(tenant, _) => Some(tenant),
            Self::List(asked) => Some(&asked.tenant),
            Self::Totals(asked) => Some(&asked.tenant),
            Self::Reserving(TenantSpan::One(tenant), _) => Some(tenant),
            Self::NamesIn(_)
            | Self::ByIds(_)
            | Self::Lists(_)
            | Self::Flushed(_)
            | Self::Reserving(TenantSpan::Prefix(_), _) => None,
            Self::Page(asked) | Self::PageBetween(asked) => match &asked.tenants[..] {
                [TenantSpan::One(tenant)] => Some(tenant),
                _ => None,
            },
        }
    }

    /// Whether the question has a period that begins before `horizon`, and so has no answer.
    pub fn begins_before(&self, horizon: Horizon) -> bool {
        match self {
            _ if horizon.is_none() => false,
            Self::Page(asked) | Self::PageBetween(asked) => asked.boundaries_ms()[0] < horizon.ms(),
            Self::List(asked) => asked.times_ms.start < horizon.ms(),
            Self::Lists(asked) => asked.list.times_ms.start < horizon.ms(),
            Self::Names(_)
            | Self::NamesIn(_)
            | Self::Versions(..)
            | Self::ById(..)
            | Self::ByIds(_)
            | Self::Reserving(..)
            | Self::Flushed(_)
            | Self::Totals(_) => false,
        }
    }

    /// Whether the answer may have megabytes of distinct values.
    pub fn is_large(&self) -> bool {
        self.page()
            .is_some_and(|asked| asked.members_max() > DISTINCT_PAIRS_SMALL)
    }
}

/// The answer to a [`MeterQuestion`]. Fields that were not requested are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeterAnswer {
    /// A page of a meter.
    pub page: MeterPage,
    /// A tenant's meters, with the names of their dimensions.
    pub names: BTreeMap<String, BTreeSet<String>>,
    /// Whether there are more names than [`METER_NAMES_MAX`](crate::METER_NAMES_MAX).
    pub has_more_names: bool,
    /// The versions of an id.
    pub versions: Versions,
    /// The versions of each requested id that the store has; `None` if they did not fit into
    /// [`BY_ID_BYTES_MAX`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub by_id: BTreeMap<ItemHash, Option<Versions>>,
    /// For each tenant that has any requested id, its `by_id` and `expired`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub of_tenants: BTreeMap<TenantName, Self>,
    /// The totals, in the order of [`TotalsOf::scopes`]. A total that is `None` or missing must be
    /// read as a page: its period has expired, or the store keeps no running total for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub totals: Vec<Option<Decimal>>,
    /// The expired meters of the requested ids, which `versions` and `by_id` leave out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub expired: BTreeMap<ItemHash, ExpiredRevisions>,
    /// The horizon of the commit that was read. If the question
    /// [begins before](MeterQuestion::begins_before) it, nothing else was read, and the counter
    /// must refuse.
    #[serde(default, skip_serializing_if = "Horizon::is_none")]
    pub horizon: Horizon,
    /// A page of a list.
    #[serde(default, skip_serializing_if = "EntryPage::is_blank")]
    pub list: EntryPage,
    /// A page of many tenants' lists.
    #[serde(default, skip_serializing_if = "TenantLists::is_blank")]
    pub lists: TenantLists,
    /// The first tenants that have an estimate with a deadline: all, or [`RESERVING_TENANTS_MAX`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub reserving: BTreeSet<TenantName>,
    /// How many of the requested ids may have rows on disk, by the filters of the runs.
    #[serde(skip)]
    pub flushed: usize,
    /// The number of reading ids in the store. The replica with more ids is more up to date, even
    /// if its sum is lower.
    pub ids: u64,
}

impl MeterAnswer {
    /// Merges the answers of several partitions. The list has all entries up to the earliest page
    /// end.
    pub fn sum(mut answers: Vec<Self>, question: &MeterQuestion) -> Self {
        // Merge all lists at once: pairwise merging would sort the first lists repeatedly.
        let taken = answers
            .iter_mut()
            .map(|it| (take(&mut it.list), take(&mut it.lists)));
        let (of_one, of_many) = taken.unzip();
        let add = |mut sum: Self, other| {
            sum.add(other, question);
            sum
        };
        let mut sum = answers.into_iter().reduce(add).unwrap_or_default();
        if let MeterQuestion::List(asked) = question {
            sum.list = EntryPage::merge(of_one, asked.order);
        } else if let MeterQuestion::Lists(asked) = question {
            sum.lists = TenantLists::merge(of_many, asked.list.order);
        }
        sum
    }

    /// Adds the answer of another partition.
    pub fn add(&mut self, other: Self, question: &MeterQuestion) {
        if let Some(asked) = question.page() {
            self.page.add(other.page, asked);
        }
        if let MeterQuestion::List(asked) = question {
            let both = vec![take(&mut self.list), other.list];
            self.list = EntryPage::merge(both, asked.order);
        } else if let MeterQuestion::Lists(asked) = question {
            let both = vec![take(&mut self.lists), other.lists];
            self.lists = TenantLists::merge(both, asked.list.order);
        }
        if let MeterQuestion::Totals(asked) = question {
            asked.add(&mut self.totals, &other.totals);
        }
        for (meter, names) in other.names {
            self.names.entry(meter).or_default().extend(names);
        }
        self.has_more_names |= other.has_more_names;
        self.versions.absorb(&other.versions);
        self.reserving.extend(other.reserving);
        // A partition may have omitted the tenants that follow these.
        while self.reserving.len() > RESERVING_TENANTS_MAX {
            self.reserving.pop_last();
        }
        self.by_id.extend(other.by_id);
        self.expired.extend(other.expired);
        for (tenant, found) in other.of_tenants {
            (self.of_tenants.entry(tenant).or_default()).add(found, question);
        }
        self.horizon = self.horizon.max(other.horizon);
        self.flushed += other.flushed;
        self.ids += other.ids;
    }
}
