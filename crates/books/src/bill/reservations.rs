//! Recognizes the readings that reservations leave behind (docs/guides/limits.md).
//!
//! Invariant: a closing bills these readings like any others. Only its warnings differ.

use headcount_model::{Decimal, Labels, Version};

/// The dimension that is `true` until a settlement or a sweep replaces the estimate.
pub(crate) const OPEN_DIMENSION: &str = "headcount_reserved";

pub(crate) fn is_open(version: &Version) -> bool {
    Labels::of(version.parts().labels).dimension(OPEN_DIMENSION) == "true"
}

/// A cancellation omits its dimensions on purpose, so that it bills no active user.
pub(crate) fn is_cancelled(version: &Version) -> bool {
    let parts = version.parts();
    parts.revision > 0
        && parts.names.is_empty()
        && parts.values().all(|(_, value)| value == Decimal::ZERO)
}
