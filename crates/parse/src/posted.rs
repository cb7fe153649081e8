//! The readings of a body in the order in which they were sent, which their groups do not keep.
//!
//! Invariant: only a reading with a rival is ranked. A rival has the same tenant and id, a meter in
//! common, and a greater revision.

use std::cmp::Reverse;
use std::collections::HashMap;

use headcount_model::{GroupName, ItemHash};

/// A valid reading of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostedReading {
    /// Its index in the array or, in NDJSON, that of its line.
    pub index: usize,
    /// Its tenant and version.
    pub group: GroupName,
    /// The hash of its id.
    pub hash: ItemHash,
    /// For a correction, where the body has a greater revision of it.
    pub rival: Option<Rival>,
}

/// Where a body has the greatest revision of a correction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rival {
    /// After the correction, which the sender has thus replaced.
    Later,
    /// Before the correction, which has thus lost.
    Earlier,
}

/// Sets the rival of each of `corrections`, which are in the order of their body.
pub(crate) fn find_rivals(mut corrections: Vec<&mut PostedReading>) {
    corrections.sort_by_key(|reading| reading.hash);
    for of_id in corrections.chunk_by_mut(|one, next| one.hash == next.hash) {
        if of_id.len() > 1 {
            let rivals = rivals(of_id);
            (of_id.iter_mut().zip(rivals)).for_each(|(reading, rival)| reading.rival = rival);
        }
    }
}

fn rivals<'r>(readings: &'r [&mut PostedReading]) -> Vec<Option<Rival>> {
    let meters = |reading: &'r PostedReading| {
        let tenant = reading.group.tenant().as_str();
        reading.group.parts().into_iter().flat_map(move |parts| {
            (parts.value_texts()).map(move |(meter, _)| ((tenant, meter), parts.revision))
        })
    };
    // A spool may hold a reading twice. Both copies rank as the first.
    let mut first = HashMap::new();
    let mut winners = HashMap::new();
    for reading in readings {
        first.entry(&reading.group).or_insert(reading.index);
        for (meter, revision) in meters(reading) {
            let rank = (revision, Reverse(reading.index));
            let winner = winners.entry(meter).or_insert(rank);
            *winner = rank.max(*winner);
        }
    }
    let rival = |reading: &'r PostedReading| {
        let of_meter = |(meter, revision)| {
            let (greatest, Reverse(index)) = winners[&meter];
            let is_later = index > first[&reading.group];
            (greatest > revision).then_some(if is_later {
                Rival::Later
            } else {
                Rival::Earlier
            })
        };
        meters(reading).filter_map(of_meter).max()
    };
    readings.iter().map(|reading| rival(reading)).collect()
}
