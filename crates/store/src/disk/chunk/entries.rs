//! Finds which of a wide id's stored versions count in which meter: for a void, which cancels the
//! id's list entries, and for a merge, which drops the versions that count nowhere.
//!
//! Invariant: the results are those of the versions' [union](headcount_model::Versions).
//!
//! That union keeps an ordered map with a copy of each meter's name, which both would only drop.

use std::hash::BuildHasher;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashTable};

use headcount_model::{VALUES_MAX, Version};

/// A meter, by the index of a version and its index among that version's meters.
#[derive(Clone, Copy)]
struct Place {
    version: u32,
    meter: u32,
}

/// A set of a version's meters: a bit for each index.
type MeterSet = u16;
const _: () = assert!(VALUES_MAX <= MeterSet::BITS as usize);

/// For each of `versions`, the meters in which it counts. None may be a void.
pub(crate) fn counting_meters(versions: &[Version]) -> Vec<MeterSet> {
    let hasher = DefaultHashBuilder::default();
    let name = |place: &Place| {
        let mut meters = versions[place.version as usize].meters();
        meters.nth(place.meter as usize).unwrap_or_default()
    };
    let meters = versions.iter().map(|version| version.meters().count());
    let mut winners = HashTable::<Place>::with_capacity(meters.sum());
    let mut counting = vec![0; versions.len()];
    for (index, version) in (0..).zip(versions) {
        for (at, meter) in (0..MeterSet::BITS).zip(version.meters()) {
            let own = Place {
                version: index,
                meter: at,
            };
            let rehash = |place: &Place| hasher.hash_one(name(place));
            match winners.entry(hasher.hash_one(meter), |it| name(it) == meter, rehash) {
                Entry::Vacant(vacant) => _ = vacant.insert(own),
                Entry::Occupied(rival) if *version >= versions[rival.get().version as usize] => {
                    continue;
                }
                Entry::Occupied(mut rival) => {
                    let loser = std::mem::replace(rival.get_mut(), own);
                    counting[loser.version as usize] &= !(1 << loser.meter);
                }
            }
            counting[index as usize] |= 1 << at;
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
