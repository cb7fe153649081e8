//! Where each reading is in its body, and which corrections the body itself outranks.
//!
//! Invariant: only a reading with a rival is ranked. A rival has the same tenant and id, a meter in
//! common, and a greater revision.

use std::cmp::Reverse;
use std::collections::HashMap;

use headcount_model::{ReadingBatch, meters_of};

/// A valid reading of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostedReading {
    /// Its index in the array or, in NDJSON, that of its line.
    pub index: usize,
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

/// Describes each of `readings`, whose indexes in their body are `places`.
pub(crate) fn posted_readings(readings: &ReadingBatch, places: &[usize]) -> Vec<PostedReading> {
    let slots = readings.chunk().slots();
    let unranked = |&index: &usize| PostedReading { index, rival: None };
    let mut posted = Vec::from_iter(places.iter().map(unranked));
    let mut corrections = Vec::from_iter((0..slots.len()).filter(|at| slots[*at].revision > 0));
    corrections.sort_by_key(|at| slots[*at].hash);
    for of_id in corrections.chunk_by(|one, next| slots[*one].hash == slots[*next].hash) {
        if of_id.len() > 1 {
            for (at, rival) in of_id.iter().zip(rivals(readings, of_id)) {
                posted[*at].rival = rival;
            }
        }
    }
    posted
}

/// The rival of each of the readings with these ascending indexes, which have one hash.
fn rivals(readings: &ReadingBatch, indexes: &[usize]) -> Vec<Option<Rival>> {
    let meters = |at: usize| {
        let (tenant, row) = readings.get(at);
        meters_of(row.shape).map(move |meter| ((tenant.as_str(), meter), row.revision))
    };
    let content = |at: usize| {
        let (tenant, row) = readings.get(at);
        (tenant.as_str(), row.version())
    };
    // A spool may hold a reading twice. Both copies rank as the first.
    let mut first = HashMap::new();
    let mut winners = HashMap::new();
    for &at in indexes {
        first.entry(content(at)).or_insert(at);
        for (meter, revision) in meters(at) {
            let rank = (revision, Reverse(at));
            let winner = winners.entry(meter).or_insert(rank);
            *winner = rank.max(*winner);
        }
    }
    let rival = |&at: &usize| {
        let own = first[&content(at)];
        let of_meter = |(meter, revision)| {
            let (greatest, Reverse(winner)) = winners[&meter];
            (greatest > revision).then_some(if winner > own {
                Rival::Later
            } else {
                Rival::Earlier
            })
        };
        meters(at).filter_map(of_meter).max()
    };
    indexes.iter().map(rival).collect()
}
