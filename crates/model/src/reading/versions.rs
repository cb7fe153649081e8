//! What is known of one id: those of its versions that count.
//!
//! Invariant: in each meter, the first version that has the meter counts, unless there is a void. A
//! version that counts in no meter never will, and is dropped. So the state is a union: it knows
//! neither order nor repetition.

use hashbrown::HashSet;
use serde::{Deserialize, Serialize};
use smallvec::{SmallVec, smallvec};

use super::Version;

/// See the module documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Version>", into = "Vec<Version>")]
pub struct Versions(SmallVec<[Version; 1]>);

impl Versions {
    /// The versions, ascending.
    #[must_use]
    pub fn as_slice(&self) -> &[Version] {
        &self.0
    }

    /// Whether the id is voided.
    #[must_use]
    pub fn is_void(&self) -> bool {
        self.0.first().is_some_and(Version::is_void)
    }

    /// Each meter with the version that counts in it.
    pub fn counting(&self) -> impl Iterator<Item = (&str, &Version)> {
        let (mut seen, is_alone) = (HashSet::new(), self.0.len() == 1);
        let all = self
            .0
            .iter()
            .flat_map(|it| it.meters().map(move |meter| (meter, it)));
        all.filter(move |(meter, _)| is_alone || seen.insert(*meter))
    }

    fn first_with(&self, meter: &str) -> Option<&Version> {
        self.0.iter().find(|it| it.meters().any(|its| its == meter))
    }

    /// Whether `version` would change it.
    #[must_use]
    pub fn yields_to(&self, version: &Version) -> bool {
        let wins = |meter| {
            self.first_with(meter)
                .is_none_or(|it| it != version && version < it)
        };
        !self.is_void() && (version.is_void() || version.meters().any(wins))
    }

    /// Whether `version` is likely its sender's bug: see [`super::VersionParts::contradicts`].
    #[must_use]
    pub fn is_contradicted_by(&self, version: &Version) -> bool {
        let mut rivals = version.meters().filter_map(|meter| self.first_with(meter));
        rivals.any(|it| it != version && it.parts().contradicts(version.parts()))
    }

    /// Adds a version. `count` gets each meter in which a version begins to count, with 1, or stops
    /// counting, with -1.
    pub fn add(&mut self, version: &Version, mut count: impl FnMut(&str, &Version, i8)) {
        if !self.yields_to(version) {
            return;
        }
        if version.is_void() {
            self.counting().for_each(|(meter, it)| count(meter, it, -1));
            self.0 = smallvec![version.clone()];
            return;
        }
        let mut displaces = false;
        for meter in version.meters() {
            let rival = self.first_with(meter);
            if rival.is_none_or(|it| version < it) {
                rival.inspect(|it| count(meter, it, -1));
                count(meter, version, 1);
                displaces |= rival.is_some();
            }
        }
        let at = self.0.partition_point(|it| it < version);
        self.0.insert(at, version.clone());
        if displaces {
            self.drop_idle();
        }
    }

    /// Adds those of another place.
    pub fn absorb(&mut self, other: &Self) {
        self.extend(other.0.iter().cloned());
    }

    fn drop_idle(&mut self) {
        if self.is_void() {
            self.0.truncate(1);
        } else if self.0.len() > 1 {
            let mut kept = SmallVec::from_iter(self.counting().map(|(_, it)| it.clone()));
            kept.dedup();
            self.0 = kept;
        }
    }
}

impl Extend<Version> for Versions {
    fn extend<T: IntoIterator<Item = Version>>(&mut self, versions: T) {
        self.0.extend(versions);
        self.0.sort();
        self.drop_idle();
    }
}

impl From<Vec<Version>> for Versions {
    fn from(all: Vec<Version>) -> Self {
        let mut versions = Self::default();
        versions.extend(all);
        versions
    }
}

impl From<Versions> for Vec<Version> {
    fn from(versions: Versions) -> Self {
        versions.0.into_vec()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::reading::tests::version;

    fn any_version() -> impl Strategy<Value = Version> {
        let values =
            prop::collection::btree_map(prop::sample::select(&["a", "b", "c"]), 0..2_i64, 1..3);
        let some =
            (0..2_u64, 0..2_u64, values, "[xy]?").prop_map(|(revision, time, values, text)| {
                version((revision, time), &Vec::from_iter(values), &[("d", &text)])
            });
        prop_oneof![30 => some, 1 => Just(Version::void())]
    }

    proptest! {
        #[test]
        fn the_least_version_of_each_meter_counts_in_any_order(
            all in prop::collection::vec(any_version(), 0..8),
        ) {
            let (mut versions, mut counted) = (Versions::default(), BTreeMap::new());
            for version in &all {
                let (before, yields) = (versions.clone(), versions.yields_to(version));
                versions.add(version, |meter, it, sign| {
                    *counted.entry((meter.to_owned(), it.clone())).or_insert(0) += sign;
                });
                prop_assert_eq!(yields, versions != before);
            }
            counted.retain(|_, sum| *sum != 0);
            let least = |meter| all.iter().filter(|it| it.meters().any(|its| its == meter)).min();
            let meters = ["a", "b", "c"].into_iter().filter(|_| !all.contains(&Version::void()));
            let expected = meters.filter_map(|it| Some(((it.to_owned(), least(it)?.clone()), 1)));
            prop_assert_eq!(counted, BTreeMap::from_iter(expected));
            prop_assert_eq!(versions, Versions::from(all));
        }
    }

    #[test]
    fn only_other_content_in_one_revision_and_meter_is_a_contradiction() {
        let known = Versions::from(vec![version((1, 5), &[("a", 1)], &[])]);
        for (repeat, contradicts) in [
            (version((1, 9), &[("a", 1)], &[]), false),
            (version((2, 5), &[("a", 2)], &[]), false),
            (version((1, 5), &[("b", 2)], &[]), false),
            (Version::void(), false),
            (version((1, 5), &[("a", 2)], &[]), true),
            (version((1, 5), &[("a", 1)], &[("d", "x")]), true),
        ] {
            assert_eq!(known.is_contradicted_by(&repeat), contradicts, "{repeat:?}");
        }
    }
}
