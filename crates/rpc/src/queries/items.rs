//! The query for many items at once, which precedes voids.
//!
//! Invariant: an answer that fits has only items that were asked for.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::query::{Query, SCAN_TIME_MAX, Share};
use headcount_model::{AskedItems, FoundItems, Partition, Partitioning, TenantName};

/// Requests whether items count, are voided, or have unexpected events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemsQuery {
    /// The items.
    pub items: AskedItems,
    /// The name of the API key that asks.
    pub key: Option<String>,
}

impl ItemsQuery {
    /// The fair-share bucket that this query's long scans are charged to.
    pub fn share(&self) -> Share {
        self.key.clone().map_or(Share::Listing, Share::Key)
    }
}

impl Query for ItemsQuery {
    type Value = FoundItems;

    const PATH: &'static str = "/internal/v1/items";
    const WORK_TIME_MAX: Duration = SCAN_TIME_MAX;

    fn fits(&self, value: &FoundItems) -> bool {
        value.items.iter().all(|(tenant, found)| {
            let asked = self.items.get(tenant);
            asked.is_some_and(|asked| found.keys().all(|hash| asked.contains_key(hash)))
        })
    }

    fn combine(&self, chosen: Vec<FoundItems>, _: &[FoundItems]) -> FoundItems {
        self.sum(chosen)
    }

    fn counts_any(&self, found: &FoundItems, is_selected: impl Fn(&TenantName) -> bool) -> bool {
        found.items.keys().any(is_selected)
    }

    fn concerns(&self, partitioning: Partitioning, partition: Partition) -> bool {
        self.items.iter().any(|(tenant, ids)| {
            let partitioning = partitioning.of_tenant(tenant.as_str());
            ids.keys().any(|id| partitioning.of(id) == partition)
        })
    }

    fn narrowed(&self, partitioning: Partitioning, partition: Partition) -> Option<Self> {
        let items = self.items.iter().filter_map(|(tenant, ids)| {
            let partitioning = partitioning.of_tenant(tenant.as_str());
            let own = ids
                .iter()
                .filter(|(id, _)| partitioning.of(id) == partition);
            let own = BTreeMap::from_iter(own.map(|(id, expected)| (*id, expected.clone())));
            (!own.is_empty()).then(|| (tenant.clone(), own))
        });
        let items = items.collect();
        let key = self.key.clone();
        Some(Self { items, key })
    }

    fn sum(&self, answers: Vec<FoundItems>) -> FoundItems {
        answers
            .iter()
            .fold(FoundItems::default(), FoundItems::merged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{Message, Request};
    use crate::{Answer, Coverage, ReadRequirement};
    use headcount_model::{ItemHash, ItemState, Quarter};

    #[test]
    fn a_look_up_and_its_answer_survive_the_round_trip() {
        let tenant = TenantName::new("t").expect("valid");
        let [one, two] = ["1", "2"].map(ItemHash::of_id);
        let quarter = Quarter::nearest(1 << 30);
        let ids = [(one, None), (two, Some(vec![Quarter::FIRST]))];
        let query = ItemsQuery {
            items: [(tenant.clone(), ids.into())].into(),
            key: Some("app".to_owned()),
        };
        let mut answer = Answer {
            coverage: Coverage::default(),
            value: FoundItems::default(),
        };
        answer.value.note(&tenant, one, ItemState::Voided);
        answer
            .value
            .note(&tenant, two, ItemState::CountedWith(quarter));
        assert_eq!(Answer::decode(&answer.encode()).ok(), Some(answer.clone()));
        assert!(query.fits(&answer.value));
        answer
            .value
            .note(&tenant, ItemHash::of_id("3"), ItemState::Counted);
        assert!(!query.fits(&answer.value));
        let requirement = ReadRequirement::default();
        let request = Request { query, requirement };
        assert_eq!(Request::decode(&request.encode()).ok(), Some(request));
    }
}
