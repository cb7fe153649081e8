//! Posted readings that may not count as they were sent, and those among them that are conflicts.
//!
//! Invariant: a retry of an original reading, and a cancellation that has lost, are no
//! conflicts. Senders repeat both on purpose.

use serde::{Deserialize, Serialize};

use super::VersionParts;
use crate::{Decimal, ItemHash, TenantName, Version};

/// The revision with which a sender cancels a spend.
const CANCELLING_REVISION: u64 = 1;

/// Why a posted reading may not count as it was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Miss {
    /// The id already has this revision, with a different value or different dimensions. Or the
    /// reading fails to settle a reservation: it has an estimate's marks, or a revision has
    /// cancelled the reservation.
    Conflicting,
    /// The id is voided.
    Voided,
    /// The id already has a higher revision in one of the reading's meters.
    Outranked,
    /// The reading is dated before the horizon.
    Expired,
}

/// The number of readings with each [`Miss`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Misses {
    /// See [`Miss::Conflicting`].
    pub conflicting: u32,
    /// See [`Miss::Voided`].
    pub voided: u32,
    /// See [`Miss::Outranked`].
    pub outranked: u32,
    /// See [`Miss::Expired`].
    pub expired: u32,
}

impl FromIterator<Miss> for Misses {
    fn from_iter<I: IntoIterator<Item = Miss>>(all: I) -> Self {
        let mut misses = Self::default();
        for miss in all {
            *match miss {
                Miss::Conflicting => &mut misses.conflicting,
                Miss::Voided => &mut misses.voided,
                Miss::Outranked => &mut misses.outranked,
                Miss::Expired => &mut misses.expired,
            } += 1;
        }
        misses
    }
}

/// A miss that the sender cannot have intended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Conflict {
    /// See [`Miss::Conflicting`].
    Conflicting,
    /// A correction has lost to a greater revision.
    Outranked,
    /// A correction has lost to a void.
    Voided,
}

/// A posted reading with its [`Miss`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissedReading {
    /// The reading's tenant.
    pub tenant: TenantName,
    /// The hash of its id.
    pub hash: ItemHash,
    /// Its version.
    pub version: Version,
    /// Why it may not count.
    pub miss: Miss,
}

impl MissedReading {
    /// The conflict that the miss is, if any.
    pub fn conflict(&self) -> Option<Conflict> {
        let is_correction = || self.version.parts().is_correction();
        match self.miss {
            Miss::Conflicting => Some(Conflict::Conflicting),
            Miss::Outranked => is_correction().then_some(Conflict::Outranked),
            Miss::Voided => is_correction().then_some(Conflict::Voided),
            Miss::Expired => None,
        }
    }
}

impl VersionParts<'_> {
    /// Whether the version is meant to replace what counts. A cancellation is not: it posts zeros
    /// without dimensions, and is meant to lose to a settlement.
    pub fn is_correction(self) -> bool {
        let is_blank = || {
            let is_zero = |(_, value)| value == Decimal::default();
            self.names.is_empty() && self.values().all(is_zero)
        };
        self.revision > CANCELLING_REVISION || (self.revision == CANCELLING_REVISION && !is_blank())
    }
}
