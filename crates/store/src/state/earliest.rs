//! The rule of `measure=new`: in which quarter-hour an id counts as new.
//!
//! Invariant: commits, ingests and `verify` change totals through [`Earliest::yields_to`] alone.

use crate::{Key, TenantNumber};
use headcount_model::{CheckedTenant, GroupKind, GroupName, Quarter};

/// The quarter-hour in which an id counts as new: the minimum over its keys, with a void below all
/// times. Taking the minimum is commutative and idempotent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Earliest(pub(crate) u32);

impl Earliest {
    /// The id is voided.
    pub(crate) const VOID: Self = Self(0);
    /// The id has neither a time nor a void.
    pub(crate) const NONE: Self = Self(u32::MAX);

    pub(crate) fn at(quarter: Quarter) -> Self {
        Self(quarter.number() + 1)
    }

    /// The value that the keys of `group` give their ids; `None` unless they are voids or
    /// sightings.
    pub(crate) fn of(group: &GroupName) -> Option<Self> {
        match group.kind() {
            GroupKind::Voids => Some(Self::VOID),
            GroupKind::Sightings => group.quarter().map(Self::at),
            GroupKind::Ids | GroupKind::Horizon | GroupKind::Mark | GroupKind::ReadingIds => None,
        }
    }

    pub(crate) fn quarter(self) -> Option<Quarter> {
        Quarter::new(self.0.checked_sub(1)?)
    }

    /// If `fact` is less than `self`, passes the changes in totals to `add` and returns `true`.
    #[inline]
    pub(crate) fn yields_to(self, fact: Self, mut add: impl FnMut(Quarter, i64)) -> bool {
        if fact < self {
            self.quarter()
                .into_iter()
                .for_each(|quarter| add(quarter, -1));
            fact.quarter()
                .into_iter()
                .for_each(|quarter| add(quarter, 1));
        }
        fact < self
    }
}

/// The facts of a commit: its sightings and voids by group, each group with its `Earliest` value.
/// `name` maps a group's number to its name.
pub(crate) fn facts<'k>(
    keys: &'k [Key],
    name: impl Fn(TenantNumber) -> Option<&'k GroupName>,
) -> impl Iterator<Item = (CheckedTenant<'k>, Earliest, &'k [Key])> {
    let groups = keys.chunk_by(|one, next| one.tenant() == next.tenant());
    groups.filter_map(move |keys| {
        let group = name(keys.first()?.tenant())?;
        Earliest::of(group).map(|fact| (group.tenant(), fact, keys))
    })
}
