//! Finds which of a wide id's stored versions count in which meter: for a void, which cancels the
//! id's list entries, and for a merge, which drops the versions that count nowhere.
//!
//! Invariant: the results are those of the versions' [union](headcount_model::Versions).
//!
//! That union keeps an ordered map with a copy of each meter's name, which both would only drop.

use std::hash::BuildHasher;

use hashbrown::DefaultHashBuilder;

use headcount_model::{VALUES_MAX, Version};

/// A set of a version's meters: a bit for each index.
type MeterSet = u16;
const _: () = assert!(VALUES_MAX <= MeterSet::BITS as usize);

/// For each of `versions`, the meters in which it counts. None may be a void.
pub(crate) fn counting_meters(versions: &[Version]) -> Vec<MeterSet> {
    let hasher = DefaultHashBuilder::default();
    // A *place* has the hash of a meter's name, the index of a version, and the meter's index in
    // that version. Sorting such numbers costs a fraction of a hash table's cache misses.
    let version_of = |place: &u64| (*place as u32 / MeterSet::BITS) as usize;
    let meter_of = |place: &u64| *place as u32 % MeterSet::BITS;
    let mut places = Vec::new();
    let mut counting = vec![0; versions.len()];
    for (index, version) in (0..).zip(versions) {
        for (at, meter) in (0..MeterSet::BITS).zip(version.meters()) {
            let own = index * MeterSet::BITS + at;
            places.push(hasher.hash_one(meter) << u32::BITS | u64::from(own));
            counting[index as usize] |= 1 << at;
        }
    }
    places.sort_unstable();
    let name = |place: &u64| (versions[version_of(place)].meters()).nth(meter_of(place) as usize);
    let alike = places.chunk_by_mut(|one, next| one >> u32::BITS == next >> u32::BITS);
    for alike in alike.filter(|alike| alike.len() > 1) {
        alike.sort_by_key(name);
        for rivals in alike.chunk_by(|one, next| name(one) == name(next)) {
            let winner = rivals.iter().min_by_key(|it| &versions[version_of(it)]);
            for loser in rivals.iter().filter(|place| Some(*place) != winner) {
                counting[version_of(loser)] &= !(1 << meter_of(loser));
            }
        }
    }
    counting
}

/// Each of `versions` with only the values that count, in their order. None may be a void.
pub(super) fn entries_of(versions: &[Version]) -> Vec<Version> {
    let entry = |(version, counting): (&Version, MeterSet)| {
        if counting.count_ones() as usize == version.meters().count() {
            return Some(version.clone());
        }
        let counts = |(at, _): &(u32, &str)| counting >> at & 1 == 1;
        let kept = Vec::from_iter((0..MeterSet::BITS).zip(version.meters()).filter(counts));
        version.only_in(|meter| kept.iter().any(|(_, name)| *name == meter))
    };
    let each = versions.iter().zip(counting_meters(versions));
    each.filter_map(entry).collect()
}
