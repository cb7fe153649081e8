//! A range of tenants, to list them.
//!
//! Invariant: the order is that of the bytes of the names.

use serde::{Deserialize, Serialize};

use super::GroupKind;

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
    /// Whether the group `name` comes before the range, as all but ids do. Of ascending names,
    /// this is true for the first ones.
    #[must_use]
    pub fn begins_after(&self, name: &str) -> bool {
        GroupKind::try_of(name) != Some(GroupKind::Ids)
            || name < self.prefix.as_str()
            || self.after.as_deref().is_some_and(|after| name <= after)
    }
}
