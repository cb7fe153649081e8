//! A range of tenants, to list them.
//!
//! Invariant: tenants are ordered by the bytes of their names.

use serde::{Deserialize, Serialize};

use crate::GroupKind;

/// A range of tenants, in ascending order of the bytes of their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRange {
    /// Only tenants with this prefix in their names.
    pub prefix: String,
    /// Only tenants after this name.
    pub after: Option<String>,
    /// Maximum number of tenants.
    pub limit: usize,
}

impl TenantRange {
    /// Whether the group `name` sorts before the range, as every kind of group except ids does.
    /// Suitable as the predicate of a binary search over sorted names.
    pub fn begins_after(&self, name: &str) -> bool {
        GroupKind::try_of(name) != Some(GroupKind::Ids)
            || name < self.prefix.as_str()
            || self.after.as_deref().is_some_and(|after| name <= after)
    }
}
