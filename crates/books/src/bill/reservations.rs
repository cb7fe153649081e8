//! Recognizes the readings that reservations leave behind (docs/guides/limits.md).
//!
//! Invariant: a closing bills these readings like any others. Only its warnings differ.

use headcount_model::Decimal;

use crate::format::line::Entry;

/// The dimension that is `true` until a settlement or a sweep replaces the estimate.
pub const OPEN_DIMENSION: &str = "headcount_reserved";

pub(crate) fn is_open(entry: &Entry<'_>) -> bool {
    entry.dimension(OPEN_DIMENSION) == "true"
}

/// A cancellation omits its dimensions on purpose, so that it bills no active user.
pub(crate) fn is_cancelled(entry: &Entry<'_>) -> bool {
    entry.revision > 0
        && entry.dimensions.is_empty()
        && entry
            .values
            .iter()
            .all(|(_, value)| *value == Decimal::ZERO)
}
