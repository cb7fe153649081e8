//! The questions that a counter answers about readings, and their answers.
//!
//! Invariant: all versions of an id are in one partition, so the answers of partitions add up.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::list::{EntryPage, ListOf};
use super::meters::{PageOf, TenantSpan};
use super::page::MeterPage;
use super::versions::Versions;
use crate::{DISTINCT_PAIRS_SMALL, ItemHash, TenantName};

/// The bytes of versions after which one partition leaves out further ids.
pub const BY_ID_BYTES_MAX: usize = 512 << 10;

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
    /// For [`Metered::by_id`].
    ById(TenantName, BTreeSet<ItemHash>),
}

impl From<PageOf> for MeterQuestion {
    fn from(asked: PageOf) -> Self {
        if asked.instants_ms.is_empty() {
            Self::Page(Box::new(asked))
        } else {
            Self::PageBetween(Box::new(asked))
        }
    }
}

impl MeterQuestion {
    /// The page of a meter that it asks for.
    #[must_use]
    pub fn page(&self) -> Option<&PageOf> {
        match self {
            Self::Page(asked) | Self::PageBetween(asked) => Some(asked),
            Self::Names(_)
            | Self::NamesIn(_)
            | Self::Versions(..)
            | Self::ById(..)
            | Self::List(_) => None,
        }
    }

    /// Its tenant, if it is about a single one.
    #[must_use]
    pub fn tenant(&self) -> Option<&TenantName> {
        match self {
            Self::Names(tenant) | Self::Versions(tenant, _) | Self::ById(tenant, _) => Some(tenant),
            Self::List(asked) => Some(&asked.tenant),
            Self::NamesIn(_) => None,
            Self::Page(asked) | Self::PageBetween(asked) => match &asked.tenants[..] {
                [TenantSpan::One(tenant)] => Some(tenant),
                _ => None,
            },
        }
    }

    /// Whether its answer may have megabytes of distinct values.
    #[must_use]
    pub fn is_large(&self) -> bool {
        self.page()
            .is_some_and(|asked| asked.members_max() > DISTINCT_PAIRS_SMALL)
    }

    /// Whether release 0.4 cannot answer it.
    #[must_use]
    pub fn is_extended(&self) -> bool {
        match self {
            Self::PageBetween(_) | Self::List(_) | Self::NamesIn(_) | Self::ById(..) => true,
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
    /// Whether it has more names than [`METER_NAMES_MAX`](crate::METER_NAMES_MAX).
    pub has_more_names: bool,
    /// The versions of an id.
    pub versions: Versions,
    /// The versions of the known ones among several ids; `None` for those that did not fit into
    /// [`BY_ID_BYTES_MAX`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub by_id: BTreeMap<ItemHash, Option<Versions>>,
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
        let lists = Vec::from_iter(
            answers
                .iter_mut()
                .map(|answer| std::mem::take(&mut answer.list)),
        );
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
        self.by_id.extend(other.by_id);
        self.ids += other.ids;
    }
}
