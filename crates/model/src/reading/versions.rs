//! The state of one reading id: the versions that count.
//!
//! Invariant: in each meter, the first version in sort order that has the meter counts, unless
//! there is a void. A version that counts in no meter never will, and is dropped. So adding
//! versions is commutative and idempotent.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::misses::Miss;
use super::{VALUES_MAX, Version, VersionParts};
use crate::Horizon;

/// The revision of each meter of an id whose counting version has expired.
pub type ExpiredRevisions = BTreeMap<String, u64>;

/// The versions of one id that count in at least one meter, or the id's void.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "Vec<Version>", into = "Vec<Version>")]
pub struct Versions(Known);

#[derive(Debug, Clone, Default)]
enum Known {
    #[default]
    Nothing,
    /// A void, or a version that counts in all meters of the id.
    One(Version),
    /// Shared, because a copy would take time for each meter.
    Many(Arc<Winners>),
}

/// Several versions that count. The number of meters is unbounded, so adding a version must not
/// iterate over all of them, and listing the versions must not search for each meter.
#[derive(Debug, Clone, Default)]
struct Winners {
    by_meter: BTreeMap<Box<str>, Version>,
    /// The versions in `by_meter` by their texts, each with the number of meters that it counts in.
    by_text: BTreeMap<Arc<str>, (Version, usize)>,
}

impl Winners {
    /// Lets `version` count in each meter where it sorts first. See [`Versions::add`] for `count`.
    fn add(&mut self, version: &Version, mut count: impl FnMut(&str, &Version, i8)) {
        let (mut won, mut beaten) = (0, None);
        for meter in version.meters() {
            // Meters usually share their rival, and a comparison parses both versions.
            let beats = |rival: &Version| beaten.as_ref() == Some(rival) || version < rival;
            match self.by_meter.entry(meter.into()) {
                Entry::Vacant(vacant) => _ = vacant.insert(version.clone()),
                Entry::Occupied(mut current) if beats(current.get()) => {
                    let displaced = beaten.insert(current.insert(version.clone()));
                    count(meter, displaced, -1);
                    self.release(displaced);
                }
                Entry::Occupied(_) => continue,
            }
            count(meter, version, 1);
            won += 1;
        }
        if won > 0 {
            (self.by_text).insert(Arc::clone(&version.0), (version.clone(), won));
        }
    }

    /// Notes that `version` counts in one meter less.
    fn release(&mut self, version: &Version) {
        match self.by_text.get_mut(version.as_str()) {
            Some((_, meters)) if *meters > 1 => *meters -= 1,
            _ => _ = self.by_text.remove(version.as_str()),
        }
    }
}

impl Versions {
    /// The versions, ascending.
    pub fn all(&self) -> SmallVec<&Version, 1> {
        let mut all = SmallVec::<_, 1>::from_iter(self.unordered());
        // Comparing two versions parses both. The start of the order decides most comparisons.
        all.sort_by_cached_key(|&version| {
            let parts = version.parts();
            (
                Reverse(parts.revision),
                parts.time_ms,
                parts.values().next(),
                version,
            )
        });
        all
    }

    /// The versions in any order, each once. Cheaper than [`Self::all`].
    pub fn unordered(&self) -> impl Iterator<Item = &Version> {
        let (one, many) = self.one_or_many();
        let many = many.into_iter().flat_map(|many| many.by_text.values());
        one.into_iter().chain(many.map(|(version, _)| version))
    }

    /// The entries of a list: each version with only the values that count. A void has none.
    pub fn entries(&self) -> impl Iterator<Item = Version> {
        let (one, many) = self.one_or_many();
        let many = many.into_iter().flat_map(|many| many.by_text.values());
        let many = many.filter_map(|(version, meters)| {
            if *meters == version.meters().count() {
                return Some(version.clone());
            }
            version.only_in(|meter| self.in_meter(meter) == Some(version))
        });
        let one = one.filter(|only| !only.is_void());
        one.cloned().into_iter().chain(many)
    }

    /// Whether `version` is one of the kept versions.
    pub fn has(&self, version: &Version) -> bool {
        match &self.0 {
            Known::Nothing => false,
            Known::One(only) => only == version,
            Known::Many(many) => many.by_text.contains_key(version.as_str()),
        }
    }

    fn one_or_many(&self) -> (Option<&Version>, Option<&Winners>) {
        match &self.0 {
            Known::Nothing => (None, None),
            Known::One(only) => (Some(only), None),
            Known::Many(many) => (None, Some(many)),
        }
    }

    /// Whether there is no version, not even a void.
    pub fn is_empty(&self) -> bool {
        matches!(self.0, Known::Nothing)
    }

    /// Whether the id is voided.
    pub fn is_void(&self) -> bool {
        matches!(&self.0, Known::One(only) if only.is_void())
    }

    /// Each meter with the version that counts in it, ascending.
    pub fn counting(&self) -> impl Iterator<Item = (&str, &Version)> {
        let (one, many) = self.one_or_many();
        let one = one.into_iter();
        let one = one.flat_map(|version| version.meters().map(move |meter| (meter, version)));
        one.chain(
            many.into_iter()
                .flat_map(|many| &many.by_meter)
                .map(|(meter, version)| (&**meter, version)),
        )
    }

    /// The version that counts in `meter`. Unlike [`Self::counting`], it visits no other meters.
    pub fn in_meter(&self, meter: &str) -> Option<&Version> {
        match &self.0 {
            Known::Nothing => None,
            Known::One(only) => only.meters().any(|name| name == meter).then_some(only),
            Known::Many(many) => many.by_meter.get(meter),
        }
    }

    fn yields_in(&self, meter: &str, version: &Version) -> bool {
        self.in_meter(meter)
            .is_none_or(|current| current != version && version < current)
    }

    /// Whether adding `version` would change the state.
    pub fn yields_to(&self, version: &Version) -> bool {
        let wins = |meter| self.yields_in(meter, version);
        self.is_empty() || !self.is_void() && (version.is_void() || version.meters().any(wins))
    }

    /// Like [`Self::yields_to`], but expired versions differ only in their meters and revisions.
    pub fn yields_to_at(&self, version: &Version, horizon: Horizon) -> bool {
        if !horizon.expires(version) {
            return self.yields_to(version);
        }
        let rank = |version: &Version| (version.parts().revision, horizon.expires(version));
        let wins = |meter| self.in_meter(meter).map(rank) < Some(rank(version));
        !self.is_void() && version.meters().any(wins)
    }

    /// Replaces the expired versions by [stubs](Version::stub). Meters share a stub if they share
    /// their revision, so the result does not depend on which expired versions have arrived.
    pub fn expire(&mut self, horizon: Horizon) {
        if !self.unordered().any(|version| horizon.expires(version)) {
            return;
        } else if let Known::One(only) = &mut self.0 {
            *only = only.stub();
            return;
        }
        let mut by_revision = BTreeMap::<_, Vec<_>>::new();
        for (meter, revision) in self.expired(horizon) {
            by_revision.entry(revision).or_default().push(meter);
        }
        let stubs = by_revision.iter().flat_map(|(revision, meters)| {
            (meters.chunks(VALUES_MAX)).map(|meters| Version::stub_of(*revision, meters))
        });
        let kept = self.unordered().filter(|version| !horizon.expires(version));
        *self = Vec::from_iter(stubs.chain(kept.cloned())).into();
    }

    fn expired(&self, horizon: Horizon) -> impl Iterator<Item = (&str, u64)> {
        let expired = self
            .counting()
            .filter(move |(_, version)| horizon.expires(version));
        expired.map(|(meter, version)| (meter, version.parts().revision))
    }

    /// Separates the expired meters from the others, for a lookup.
    pub fn split_expired(&self, horizon: Horizon) -> (Self, ExpiredRevisions) {
        if !self.unordered().any(|version| horizon.expires(version)) {
            return (self.clone(), ExpiredRevisions::new());
        }
        let expired = self.expired(horizon);
        let expired = expired.map(|(meter, revision)| (meter.to_owned(), revision));
        let kept = self.entries().filter(|entry| !horizon.expires(entry));
        (Vec::from_iter(kept).into(), expired.collect())
    }

    /// Whether `version` [contradicts](super::VersionParts::contradicts) a kept version, which
    /// suggests a bug in the sender. An expired version contradicts nothing.
    pub fn is_contradicted_at(&self, version: &Version, horizon: Horizon) -> bool {
        let mut rivals = version.meters().filter_map(|meter| self.in_meter(meter));
        let contradicts = |rival: &Version| {
            rival != version
                && !horizon.expires(rival)
                && rival.parts().contradicts(version.parts())
        };
        let mut previous = None;
        let is_contradicted = |rival| {
            let is_checked = previous.replace(rival) == Some(rival);
            !is_checked && contradicts(rival)
        };
        !self.is_empty() && !horizon.expires(version) && rivals.any(is_contradicted)
    }

    /// Why `version` may not count as sent if it is added now. A different timestamp alone is a
    /// retry, not a conflict.
    pub fn miss(&self, version: &Version) -> Option<Miss> {
        self.miss_at(version, Horizon::NONE)
    }

    /// Like [`Self::miss`], but an expired version causes no conflict.
    pub fn miss_at(&self, version: &Version, horizon: Horizon) -> Option<Miss> {
        if horizon.expires(version) {
            return Some(Miss::Expired);
        } else if self.is_empty() || version.is_void() {
            return None;
        } else if self.is_void() {
            return Some(Miss::Voided);
        }
        let (sent, mut found) = (version.parts(), None);
        let (mut parsed, mut known) = (None, VersionParts::default());
        for (meter, value) in sent.values() {
            let Some(rival) = self.in_meter(meter) else {
                continue;
            };
            if parsed != Some(rival) {
                (parsed, known) = (Some(rival), rival.parts());
            }
            let is_same =
                || known.value(meter) == Some(value) && known.dimensions().eq(sent.dimensions());
            if known.revision > sent.revision {
                found = Some(Miss::Outranked);
            } else if known.revision == sent.revision && known.time_ms >= horizon.ms() && !is_same()
            {
                return Some(Miss::Conflicting);
            }
        }
        found
    }

    /// Adds a version. Calls `count` with 1 for each meter in which a version starts to count, and
    /// with -1 for each meter in which a version stops counting.
    pub fn add(&mut self, version: &Version, mut count: impl FnMut(&str, &Version, i8)) {
        if !self.yields_to(version) {
            return;
        }
        let displaces = |(meter, current): (&str, &Version)| {
            version.meters().any(|name| name == meter) && version < current
        };
        if version.is_void() || self.counting().all(displaces) {
            self.counting()
                .for_each(|(meter, displaced)| count(meter, displaced, -1));
            version.meters().for_each(|meter| count(meter, version, 1));
            self.0 = Known::One(version.clone());
            return;
        }
        if let Known::One(only) = &self.0 {
            let mut many = Winners::default();
            many.add(only, |_, _, _| {});
            self.0 = Known::Many(Arc::new(many));
        }
        if let Known::Many(many) = &mut self.0 {
            Arc::make_mut(many).add(version, count);
        }
    }

    /// Adds all versions of `other`.
    pub fn absorb(&mut self, other: &Self) {
        if self.is_empty() {
            self.clone_from(other)
        } else {
            self.extend(other.unordered().cloned())
        }
    }
}

impl PartialEq for Versions {
    fn eq(&self, other: &Self) -> bool {
        self.is_void() == other.is_void() && self.counting().eq(other.counting())
    }
}

impl Eq for Versions {}

impl Extend<Version> for Versions {
    fn extend<T: IntoIterator<Item = Version>>(&mut self, versions: T) {
        for version in versions {
            if self.is_empty() {
                self.0 = Known::One(version)
            } else {
                self.add(&version, |_, _, _| {})
            }
        }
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
        versions.all().into_iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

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
                versions.add(version, |meter, changed, sign| {
                    *counted.entry((meter.to_owned(), changed.clone())).or_insert(0) += sign;
                });
                prop_assert_eq!(yields, versions != before);
            }
            counted.retain(|_, sum| *sum != 0);
            let least = |meter| {
                all.iter().filter(|version| version.meters().any(|name| name == meter)).min()
            };
            let meters = ["a", "b", "c"].into_iter().filter(|_| !all.contains(&Version::void()));
            let expected =
                meters.filter_map(|meter| Some(((meter.to_owned(), least(meter)?.clone()), 1)));
            let expected = BTreeMap::from_iter(expected);
            let counts = |meter: &str, version: &Version| {
                expected.contains_key(&(meter.to_owned(), version.clone()))
            };
            let mut kept = Vec::from_iter(expected.keys().map(|(_, version)| version));
            kept.extend(all.iter().find(|version| version.is_void()));
            kept.sort();
            kept.dedup();
            prop_assert_eq!(&versions.all()[..], &kept[..]);
            prop_assert!(all.iter().all(|it| versions.has(it) == kept.contains(&it)));
            let entries = kept.iter().filter_map(|it| it.only_in(|meter| counts(meter, it)));
            prop_assert_eq!(BTreeSet::from_iter(versions.entries()), entries.collect());
            prop_assert_eq!(counted, expected);
            prop_assert_eq!(&versions, &Versions::from(Vec::from(versions.clone())));
            prop_assert_eq!(versions, Versions::from(Vec::from_iter(all.into_iter().rev())));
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
            assert_eq!(
                known.is_contradicted_at(&repeat, Horizon::NONE),
                contradicts,
                "{repeat:?}"
            );
        }
    }
}
