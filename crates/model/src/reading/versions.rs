//! The state of one reading id: the versions that count.
//!
//! Invariant: in each meter, the first version in sort order that has the meter counts, unless
//! there is a void. A version that counts in no meter never will, and is dropped. Once an id has
//! had two versions, it also has the trace of each provisional one. So adding versions is
//! commutative and idempotent.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::misses::Miss;
use super::reservation::{Precedence, is_estimate, is_listed_alone, trace_meter};
use super::{Labels, VALUES_MAX, Version, VersionParts};
use crate::{Decimal, Horizon};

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
    /// Lets `version` count in each meter where it sorts first.
    fn add(&mut self, version: &Version) {
        let mut won = 0;
        let mut beaten = None;
        for meter in version.meters() {
            // Meters usually share their rival, and a comparison parses both versions.
            let beats = |rival: &Version| beaten.as_ref() == Some(rival) || version < rival;
            match self.by_meter.entry(meter.into()) {
                Entry::Vacant(vacant) => _ = vacant.insert(version.clone()),
                Entry::Occupied(mut current) if beats(current.get()) => {
                    let displaced = beaten.insert(current.insert(version.clone()));
                    self.displace(displaced);
                }
                Entry::Occupied(_) => continue,
            }
            won += 1;
        }
        if won > 0 {
            (self.by_text).insert(Arc::clone(&version.0), (version.clone(), won));
        }
    }

    /// Notes that `version` counts in one meter less.
    fn displace(&mut self, version: &Version) {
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
                Reverse(parts.precedence()),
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

    /// The entries of a list: each [listed](Self::lists) version with only the values that count.
    pub fn entries(&self) -> impl Iterator<Item = Version> {
        self.reduced(|version| self.lists(version))
    }

    /// Whether a version of this id is a list entry where it counts. A void and a release are not,
    /// nor are the zeros that cancel a reservation.
    pub fn lists(&self, version: &Version) -> bool {
        let is_cancelling = || {
            let parts = version.parts();
            parts.precedence() == Precedence::Revision(0)
                && parts.amounts().all(|amount| amount == Decimal::ZERO)
                && version.meters().any(|meter| self.has_trace(meter))
        };
        let may_have_trace = matches!(self.0, Known::Many(_));
        is_listed_alone(version.as_str()) && !(may_have_trace && is_cancelling())
    }

    fn has_trace(&self, meter: &str) -> bool {
        self.in_meter(&trace_meter(meter)).is_some()
    }

    /// The versions that satisfy `is_kept`, each with only the values that count.
    fn reduced(&self, is_kept: impl Fn(&Version) -> bool + Copy) -> impl Iterator<Item = Version> {
        let (one, many) = self.one_or_many();
        let many = many.into_iter().flat_map(|many| many.by_text.values());
        let many = many.filter(move |(version, _)| is_kept(version));
        let many = many.filter_map(|(version, meters)| {
            if *meters == version.meters().count() {
                return Some(version.clone());
            }
            version.only_in(|meter| self.in_meter(meter) == Some(version))
        });
        let one = one.filter(|only| is_kept(only));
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

    /// Each meter with the reading or the estimate that counts in it, ascending.
    pub fn counting(&self) -> impl Iterator<Item = (&str, &Version)> {
        (self.winners()).filter(|(_, version)| is_listed_alone(version.as_str()))
    }

    /// Like [`Self::counting`], with releases and traces.
    fn winners(&self) -> impl Iterator<Item = (&str, &Version)> {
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
        self.is_beaten_by(version) || self.lacks_trace_of(version)
    }

    fn lacks_trace_of(&self, version: &Version) -> bool {
        (version.trace()).is_some_and(|trace| !self.has(version) && self.is_beaten_by(&trace))
    }

    fn is_beaten_by(&self, version: &Version) -> bool {
        let wins = |meter| self.yields_in(meter, version);
        self.is_empty() || !self.is_void() && (version.is_void() || version.meters().any(wins))
    }

    /// Like [`Self::yields_to`], but expired versions differ only in their meters and revisions.
    pub fn yields_to_at(&self, version: &Version, horizon: Horizon) -> bool {
        if !horizon.expires(version) {
            return self.yields_to(version);
        }
        let rank = |version: &Version| (version.parts().precedence(), horizon.expires(version));
        let wins = |meter| self.in_meter(meter).map(rank) < Some(rank(version));
        !self.is_void() && version.meters().any(wins)
            || version.is_provisional() && self.lacks_trace_of(&version.stub())
    }

    /// Replaces the expired versions by [stubs](Version::stub). Meters share a stub if they share
    /// their revision, so the result does not depend on which expired versions have arrived.
    pub fn expire(&mut self, horizon: Horizon) {
        if !self.unordered().any(|version| horizon.expires(version)) {
            return;
        } else if let Known::One(only) = &mut self.0 {
            // A lone estimate gets a trace too: another replica may have met both it and its stub.
            let Some(trace) = only.trace() else {
                return *only = only.stub();
            };
            self.insert(&trace);
        }
        let mut by_precedence = BTreeMap::<_, Vec<_>>::new();
        for (meter, precedence) in self.expired(horizon) {
            let of_stub = precedence.max(Precedence::Release);
            by_precedence.entry(of_stub).or_default().push(meter);
        }
        let stubs = by_precedence.iter().flat_map(|(precedence, meters)| {
            (meters.chunks(VALUES_MAX)).map(|meters| Version::stub_of(*precedence, meters))
        });
        let kept = self.unordered().filter(|version| !horizon.expires(version));
        *self = Vec::from_iter(stubs.chain(kept.cloned())).into();
    }

    fn expired(&self, horizon: Horizon) -> impl Iterator<Item = (&str, Precedence)> {
        let expired = self
            .winners()
            .filter(move |(_, version)| horizon.expires(version));
        expired.map(|(meter, version)| (meter, version.parts().precedence()))
    }

    /// Separates the expired readings from the other versions, for a lookup. An expired estimate
    /// stays as a release, because a reading can still replace it.
    pub fn split_expired(&self, horizon: Horizon) -> (Self, ExpiredRevisions) {
        if !self.unordered().any(|version| horizon.expires(version)) {
            return (self.clone(), ExpiredRevisions::new());
        }
        let expired = self.expired(horizon).filter_map(|found| match found {
            (meter, Precedence::Revision(revision)) => Some((meter.to_owned(), revision)),
            _ => None,
        });
        let is_kept = |version: &Version| !horizon.expires(version) || version.is_provisional();
        let kept = self.reduced(is_kept);
        let kept = kept.map(|it| if horizon.expires(&it) { it.stub() } else { it });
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
        let sent = version.parts();
        let is_estimate = is_estimate(sent.revision, Labels::of(sent.labels));
        let mut found = None;
        let mut parsed = None;
        let mut known = VersionParts::default();
        for (meter, value) in sent.values() {
            let Some(rival) = self.in_meter(meter) else {
                continue;
            };
            if parsed != Some(rival) {
                (parsed, known) = (Some(rival), rival.parts());
            }
            let is_same = || {
                known.value(meter) == Some(value)
                    && known.dimensions_as_sent().eq(sent.dimensions_as_sent())
            };
            let is_conflicting = match (known.precedence(), sent.precedence()) {
                // A settlement that has kept the marks of its estimate is never billed.
                (Precedence::Estimate, Precedence::Estimate) => !is_same(),
                (Precedence::Estimate | Precedence::Release, Precedence::Revision(_)) => {
                    is_estimate
                }
                (_, Precedence::Estimate | Precedence::Release) => false,
                // Unlike a release, zeros at revision 1 beat a late settlement.
                _ if known.revision > sent.revision => {
                    found = Some(Miss::Outranked);
                    sent.revision == 0
                        && value != Decimal::ZERO
                        && !known.is_correction()
                        && self.has_trace(meter)
                }
                _ => known.revision == sent.revision && !is_same(),
            };
            if is_conflicting && known.time_ms >= horizon.ms() {
                return Some(Miss::Conflicting);
            }
        }
        found
    }

    /// Adds a version.
    pub fn add(&mut self, version: &Version) {
        let only = match &self.0 {
            Known::Nothing => return self.0 = Known::One(version.clone()),
            Known::One(only) if only == version => return,
            Known::One(only) => Some(only),
            Known::Many(_) => None,
        };
        let traces = [only.and_then(Version::trace), version.trace()];
        for added in [version].into_iter().chain(traces.iter().flatten()) {
            self.insert(added);
        }
    }

    /// Lets `version` count in each meter where it sorts first. The state must not be empty.
    fn insert(&mut self, version: &Version) {
        if !self.is_beaten_by(version) {
            return;
        }
        let displaces = |(meter, current): (&str, &Version)| {
            version.meters().any(|name| name == meter) && version < current
        };
        if version.is_void() || self.winners().all(displaces) {
            self.0 = Known::One(version.clone());
            return;
        }
        if let Known::One(only) = &self.0 {
            let mut many = Winners::default();
            many.add(only);
            self.0 = Known::Many(Arc::new(many));
        }
        if let Known::Many(many) = &mut self.0 {
            Arc::make_mut(many).add(version);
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
        self.is_void() == other.is_void() && self.winners().eq(other.winners())
    }
}

impl Eq for Versions {}

impl Extend<Version> for Versions {
    fn extend<T: IntoIterator<Item = Version>>(&mut self, versions: T) {
        for version in versions {
            if self.is_empty() {
                self.0 = Known::One(version)
            } else {
                self.add(&version)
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
    use crate::reading::tests::{estimate, version};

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
            let mut versions = Versions::default();
            for version in &all {
                let before = versions.clone();
                let yields = versions.yields_to(version);
                versions.add(version);
                prop_assert_eq!(yields, versions != before);
            }
            let least = |meter| {
                all.iter().filter(|version| version.meters().any(|name| name == meter)).min()
            };
            let meters = ["a", "b", "c"].into_iter().filter(|_| !all.contains(&Version::void()));
            let expected =
                meters.filter_map(|meter| Some((meter, least(meter)?)));
            let expected = Vec::from_iter(expected);
            let counts = |meter: &str, version: &Version| expected.contains(&(meter, version));
            let mut kept = Vec::from_iter(expected.iter().map(|(_, version)| *version));
            kept.extend(all.iter().find(|version| version.is_void()));
            kept.sort();
            kept.dedup();
            prop_assert_eq!(&versions.all()[..], &kept[..]);
            prop_assert!(all.iter().all(|it| versions.has(it) == kept.contains(&it)));
            let entries = kept.iter().filter_map(|it| it.only_in(|meter| counts(meter, it)));
            prop_assert_eq!(BTreeSet::from_iter(versions.entries()), entries.collect());
            prop_assert_eq!(Vec::from_iter(versions.counting()), expected);
            prop_assert_eq!(&versions, &Versions::from(Vec::from(versions.clone())));
            prop_assert_eq!(versions, Versions::from(Vec::from_iter(all.into_iter().rev())));
        }
    }

    fn any_step_of_a_reservation() -> impl Strategy<Value = Version> {
        let estimate = any_version().prop_filter_map("a void", |it| it.as_estimate(7).ok());
        let estimate = estimate.boxed();
        let release = estimate.clone().prop_map(|it| it.release());
        prop_oneof![2 => any_version(), 2 => estimate, 1 => release]
    }

    proptest! {
        #[test]
        fn readings_settle_and_zeros_cancel_in_any_order(
            (all, shuffled) in prop::collection::vec(any_step_of_a_reservation(), 0..6)
                .prop_flat_map(|all| (Just(all.clone()), Just(all).prop_shuffle())),
            split in 0..6_usize,
        ) {
            let mut versions = Versions::default();
            for version in &all {
                let before = versions.clone();
                let yields = versions.yields_to(version);
                versions.add(version);
                prop_assert_eq!(yields, versions != before);
            }
            let (first, second) = shuffled.split_at(split.min(all.len()));
            let mut merged = Versions::from(first.to_vec());
            merged.absorb(&Versions::from(second.to_vec()));
            prop_assert_eq!(&merged, &versions);

            let is_reserved = |meter: &str| {
                all.iter().any(|it| it.is_provisional() && it.parts().value(meter).is_some())
            };
            for meter in ["a", "b", "c"] {
                let rivals = all.iter().filter(|it| it.parts().value(meter).is_some());
                let reading = rivals.clone().filter(|it| !it.is_provisional()).min();
                let is_cancelling = |it: &&Version| {
                    it.parts().revision == 0
                        && it.parts().amounts().all(|amount| amount == Decimal::ZERO)
                        && it.meters().any(is_reserved)
                };
                let expected = match reading {
                    _ if all.contains(&Version::void()) => None,
                    Some(_) => reading.filter(|it| !is_cancelling(it)),
                    None if rivals.clone().any(|it| it.parts().is_release()) => None,
                    None => rivals.min(),
                };
                let only = |version: &Version| version.only_in(|name| name == meter);
                let listed = Vec::from_iter(versions.entries().filter_map(|entry| only(&entry)));
                prop_assert_eq!(listed, Vec::from_iter(expected.and_then(only)));
            }
        }
    }

    #[test]
    fn a_reading_settles_an_expired_estimate_before_and_after_the_purge() {
        let horizon = Horizon::at_ms(5);
        let settlement = version((0, 9), &[("a", 3)], &[]);
        let unpurged = Versions::from(vec![estimate(1, &[("a", 8), ("b", 8)])]);
        let mut purged = unpurged.clone();
        purged.expire(horizon);
        for mut versions in [unpurged, purged] {
            assert_eq!(versions.split_expired(horizon).1, ExpiredRevisions::new());
            assert_eq!(versions.miss_at(&settlement, horizon), None);
            assert!(!versions.is_contradicted_at(&settlement, horizon));
            versions.add(&settlement);
            versions.expire(horizon);
            assert!(versions.entries().eq([settlement.clone()]));
        }
    }

    #[test]
    fn an_expired_estimate_has_one_form_whether_or_not_its_stub_has_arrived() {
        let estimate = estimate(1, &[("a", 8)]);
        let histories = [
            vec![estimate.clone()],
            vec![estimate.stub()],
            vec![estimate.stub(), estimate],
        ];
        let [alone, stub, both] = histories.map(|history| {
            let mut versions = Versions::from(history);
            versions.expire(Horizon::at_ms(5));
            Vec::from(versions)
        });
        assert_eq!([&alone, &stub], [&both, &both]);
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
