//! Which tenants grow fastest.
//!
//! Invariant: growth is an estimate for display. No count, and no answer about items, depends on
//! it.

use serde::{Deserialize, Serialize};

use crate::TenantName;

/// The tenants with the most new items of the last minutes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Growth {
    /// Length of the window, which ends now, in seconds.
    pub seconds: u64,
    /// New items of all tenants in the window.
    pub new: u64,
    /// Whether the numbers of single tenants are estimated from a sample.
    pub approximate: bool,
    /// The tenants, the fastest first.
    pub tenants: Vec<TenantGrowth>,
}

/// The growth of one tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantGrowth {
    /// The tenant's name.
    pub tenant: TenantName,
    /// The tenant's new items in the window.
    pub new: u64,
}
