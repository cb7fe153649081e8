//! Which readings a total counts, besides those that its period and its filter select.
//!
//! Invariant: whether a list entry is in a subset depends only on the entry. So a negative line is
//! in the same subsets as the line that it cancels.

use serde::{Deserialize, Serialize};

use super::reservation::{has_mark, is_cancellation, is_estimate, may_be_cancellation};
use super::{Labels, names_in};
use crate::Decimal;

/// The readings that a total counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subset {
    /// All list entries, as in a limit or a digest.
    #[default]
    All,
    /// All but estimates.
    Usage,
    /// All but estimates and cancellations, for the latest value.
    Reports,
    /// The entries whose amount is above 0, as in a cap beside a balance.
    Positive,
}

impl Subset {
    /// Whether nothing is left out.
    pub fn is_all(&self) -> bool {
        *self == Self::All
    }

    /// Whether an entry with these dimension names [may be left out](Self::may_lack) at all.
    pub fn may_lack_names(self, names: &str) -> bool {
        self.may_lack(0, names) || self.may_lack(1, names)
    }

    /// Whether an entry with this revision and these dimension names may be left out.
    #[inline]
    pub fn may_lack(self, revision: u64, names: &str) -> bool {
        match self {
            Self::All => false,
            Self::Usage => revision == 0 && has_mark(names),
            Self::Reports => {
                revision == 0 && has_mark(names) || may_be_cancellation(revision, names)
            }
            Self::Positive => true,
        }
    }

    /// Whether an entry counts in `meter`, which it must have. `amounts` are sorted by meter.
    pub fn has_entry(
        self,
        meter: &str,
        (revision, labels): (u64, Labels<'_>),
        amounts: impl Iterator<Item = Decimal>,
    ) -> bool {
        match self {
            Self::All => true,
            Self::Usage => !is_estimate(revision, labels),
            Self::Reports => {
                !is_estimate(revision, labels) && !is_cancellation(revision, labels.names, amounts)
            }
            Self::Positive => (names_in(labels.meters).zip(amounts))
                .any(|(name, amount)| name == meter && amount > Decimal::ZERO),
        }
    }
}
