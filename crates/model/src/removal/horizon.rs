//! The horizon: the instant before which readings have expired (docs/internals/deletion.md#expiry).
//!
//! Invariant: horizons combine by their maximum, so a service's horizon only rises.

use serde::{Deserialize, Serialize};

use crate::{GroupName, Partitioning, TenantItems, Version};

/// An instant in Unix milliseconds. Readings that are dated earlier have expired.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Horizon(u64);

impl Horizon {
    /// The horizon of a service in which nothing has expired.
    pub const NONE: Self = Self(0);

    /// The horizon at an instant in Unix milliseconds.
    pub const fn at_ms(time_ms: u64) -> Self {
        Self(time_ms)
    }

    /// The first instant that has not expired, in Unix milliseconds.
    #[inline]
    pub const fn ms(self) -> u64 {
        self.0
    }

    /// Whether nothing has expired.
    #[inline]
    pub fn is_none(&self) -> bool {
        *self == Self::NONE
    }

    /// Whether `version` has expired. A void never does.
    #[inline]
    pub fn expires(self, version: &Version) -> bool {
        !self.is_none() && !version.is_void() && version.parts().time_ms < self.0
    }
}

impl TenantItems {
    /// The keys that raise the horizon: like a [mark](Self::mark), one for each partition.
    pub fn horizon(horizon: Horizon, partitioning: Partitioning) -> Self {
        Self::in_each_partition(GroupName::of_horizon(horizon), partitioning)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::{Decimal, ErasedTenants, Versions};

    #[test]
    fn a_horizon_has_one_name_which_sorts_first_and_is_never_erased() {
        let horizon = Horizon::at_ms(1_748_736_000_000);
        let group = GroupName::of_horizon(horizon);
        assert_eq!(group.as_str(), "\x0d00000001748736000000");
        assert_eq!(
            GroupName::new(group.as_str()).map(|read| read.horizon()),
            Ok(Some(horizon))
        );
        for other in [
            "\x0d",
            "\x0dasd",
            "\x0d1748736000000",
            "\x0d+0000001748736000000",
        ] {
            assert!(GroupName::new(other).is_err(), "{other:?}");
        }
        assert!(group < GroupName::of_mark(group.tenant()));
        assert!(!ErasedTenants::from_iter([group.tenant().into()]).hides(&group));
    }

    fn version() -> impl Strategy<Value = Version> {
        let fields = (0..2_u64, 0..6_u64, btree_set("[a-t]", 1..12), -1..2_i64);
        fields.prop_map(|(revision, time_ms, meters, value)| {
            let mut values = Vec::from_iter(meters.iter().map(|name| (name, Decimal::from(value))));
            Version::new((revision, time_ms), &mut values, &mut [("user", "ann")]).expect("valid")
        })
    }

    proptest! {
        #[test]
        fn replicas_agree_whenever_each_of_them_expires(
            versions in vec((version(), 0..4_u64), 1..8),
        ) {
            let horizon = Horizon::at_ms(3);
            let mut never = Versions::default();
            let mut often = Versions::default();
            never.extend(versions.iter().map(|(version, _)| version.clone()));
            for (version, earlier_ms) in versions.iter().rev() {
                if often.yields_to_at(version, horizon) {
                    often.extend([version.clone()]);
                }
                often.expire(Horizon::at_ms(*earlier_ms));
            }
            let mut once = never.clone();
            [&mut once, &mut often].into_iter().for_each(|versions| versions.expire(horizon));
            prop_assert_eq!(once.all(), often.all());
            prop_assert_eq!(once.split_expired(horizon), never.split_expired(horizon));
            for version in once.unordered() {
                prop_assert_eq!(Version::read(version.as_str()), Some(version.clone()));
                prop_assert_eq!(horizon.expires(version), !version.as_str().contains("ann"));
            }
            for (retry, _) in &versions {
                prop_assert!(!once.yields_to_at(retry, horizon));
            }
        }
    }
}
