//! The query for one item.
//!
//! Invariant: an item that any chosen replica knows as voided is not counted.

use serde::{Deserialize, Serialize};

use crate::query::Query;
use headcount_model::{ItemHash, Partition, Partitioning, TenantName};

/// Requests whether an item is counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainsQuery {
    /// The tenant of the item.
    pub tenant: TenantName,
    /// The hash of the item's ID.
    pub hash: ItemHash,
}

/// The answer to a [`ContainsQuery`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contains {
    /// Whether the item is counted.
    pub counted: bool,
    /// Whether the item is voided, and will therefore never count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub voided: bool,
}

impl Query for ContainsQuery {
    type Value = Contains;

    const PATH: &'static str = "/internal/v1/contains";

    fn fits(&self, _: &Contains) -> bool {
        true
    }

    fn combine(&self, chosen: Vec<Contains>, _: &[Contains]) -> Contains {
        self.sum(chosen)
    }

    fn sum(&self, all: Vec<Contains>) -> Contains {
        let voided = all.iter().any(|found| found.voided);
        let counted = all.iter().any(|found| found.counted) && !voided;
        Contains { counted, voided }
    }

    fn counts_any(&self, found: &Contains, is_selected: impl Fn(&TenantName) -> bool) -> bool {
        found.counted && is_selected(&self.tenant)
    }

    fn concerns(&self, partitioning: Partitioning, partition: Partition) -> bool {
        partitioning.of_tenant(self.tenant.as_str()).of(&self.hash) == partition
    }
}
