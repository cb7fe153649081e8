//! Readings, corrections and voids of one tenant, and which sums are right for them.
//!
//! Invariant: in each meter an id counts with a version that was attempted, and in an exact strong
//! answer with none that an acknowledged one displaces. Once all are acknowledged, one sum is left.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::{Dice, ORIGIN_S, QUARTER_S};

/// The tenant. It has no items.
pub const METERED: &str = "with-readings";

const METERS: [&str; 2] = ["a", "b"];
const MODELS: [Option<&str>; 3] = [None, Some("l"), Some("s")];
/// The quarter-hours that have readings. Reads leave out the last.
const QUARTERS: u32 = 3;
/// How many ids are in use at a time, and after how many posts they move on by one.
const IDS_AT_ONCE: u64 = 12;
const POSTS_PER_ID: usize = 3;

/// Its fields are in the order of the rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Version {
    Void,
    Reading {
        revision: Reverse<u64>,
        quarter: u32,
        values: Vec<(&'static str, i64)>,
        model: Option<&'static str>,
    },
}

impl Version {
    /// What it adds to a group of a read if it counts; `None` if it does not have the meter.
    fn share(&self, meter: &str, group: Option<&str>) -> Option<i64> {
        let Self::Reading {
            quarter,
            values,
            model,
            ..
        } = self
        else {
            return Some(0);
        };
        let (_, value) = values.iter().find(|(name, _)| *name == meter)?;
        Some(if *quarter + 1 < QUARTERS && *model == group {
            *value
        } else {
            0
        })
    }
}

/// What clients have sent.
#[derive(Debug, Default)]
pub struct Readings {
    posts: Vec<Vec<(u64, Version)>>,
    acknowledged: BTreeSet<usize>,
}

/// A strong read that has begun.
#[derive(Debug)]
pub struct MeterRead {
    pub path: String,
    meter: &'static str,
    required: BTreeSet<usize>,
}

impl Readings {
    /// Draws a post, which counts as attempted. Returns its number.
    pub fn draw(&mut self, dice: &mut Dice) -> usize {
        let (first, voids) = (
            (self.posts.len() / POSTS_PER_ID) as u64,
            dice.below(12) == 0,
        );
        let post = (0..=dice.below(3)).map(|_| {
            let meters = dice.of(&[&METERS[..1], &METERS[1..], &METERS]);
            let version = Version::Reading {
                revision: Reverse(dice.below(3)),
                quarter: dice.below(QUARTERS.into()) as u32,
                values: meters
                    .iter()
                    .map(|it| (*it, dice.below(2_000) as i64 - 500))
                    .collect(),
                model: dice.of(&MODELS),
            };
            // Some are late, so that their ids are in runs.
            let id = dice.of(&[first, first, first / 2]) + dice.below(IDS_AT_ONCE);
            (id, if voids { Version::Void } else { version })
        });
        let post = post.collect();
        self.posts.push(post);
        self.posts.len() - 1
    }

    /// The path and the body of a post.
    pub fn request(&self, post: usize) -> (&'static str, Value) {
        let body = self.posts[post].iter().map(|(id, version)| match version {
            Version::Void => json!({"tenant": METERED, "id": id}),
            Version::Reading {
                revision,
                quarter,
                values,
                model,
            } => json!({
                "tenant": METERED,
                "id": id,
                "revision": revision.0,
                "time": ORIGIN_S + quarter * QUARTER_S,
                "values": BTreeMap::from_iter(values.iter().copied()),
                "dimensions": {"model": model},
            }),
        });
        let voids = self.posts[post][0].1 == Version::Void;
        (
            if voids {
                "/readings/voids"
            } else {
                "/readings"
            },
            body.collect(),
        )
    }

    pub fn acknowledge(&mut self, post: usize) {
        self.acknowledged.insert(post);
    }

    /// The posts that are not acknowledged.
    pub fn open(&self) -> Vec<usize> {
        (0..self.posts.len())
            .filter(|it| !self.acknowledged.contains(it))
            .collect()
    }

    /// Call this before a read is sent. Its `turn` chooses the meter.
    pub fn begin(&self, turn: u64) -> MeterRead {
        let (meter, to) = (
            METERS[turn as usize % METERS.len()],
            ORIGIN_S + (QUARTERS - 1) * QUARTER_S,
        );
        let query = format!("from={ORIGIN_S}&to={to}&by=model&consistency=strong");
        MeterRead {
            path: format!("/items/{METERED}/meters/{meter}?{query}"),
            meter,
            required: self.acknowledged.clone(),
        }
    }

    /// The least and the greatest sum of a group.
    fn bounds(&self, read: &MeterRead, group: Option<&str>) -> (i64, i64) {
        let mut ids = BTreeMap::<u64, Vec<_>>::new();
        for (number, post) in self.posts.iter().enumerate() {
            for (id, version) in post {
                let is_required = read.required.contains(&number);
                let share = version.share(read.meter, group);
                ids.entry(*id)
                    .or_default()
                    .extend(share.map(|it| (version, is_required, it)));
            }
        }
        ids.into_values()
            .fold((0, 0), |(least, most), mut versions| {
                versions.sort();
                let shares = versions.iter().map(|it| it.2).chain([0]);
                let last = versions
                    .iter()
                    .position(|it| it.1)
                    .unwrap_or(versions.len());
                let shares = shares.take(last + 1);
                (
                    least + shares.clone().min().unwrap_or(0),
                    most + shares.max().unwrap_or(0),
                )
            })
    }

    /// Checks the body of an answer with the status 200.
    pub fn judge(&self, read: &MeterRead, answer: &Value) -> Result<(), String> {
        let total = |of: &Value| of["total"].as_str().and_then(|it| it.parse::<i64>().ok());
        let groups = answer["groups"]
            .as_array()
            .filter(|_| answer["exact"] == true);
        let (groups, mut sum) = (groups.ok_or(format!("{} answers {answer}", read.path))?, 0);
        for model in MODELS {
            let group = groups
                .iter()
                .find(|it| it["dimensions"]["model"] == json!(model));
            let (shown, (least, most)) = (group.map_or(Some(0), total), self.bounds(read, model));
            let shown = shown.filter(|it| (least..=most).contains(it));
            sum += shown.ok_or(format!("{model:?} must be {least} to {most} in {answer}"))?;
        }
        (total(answer) == Some(sum))
            .then_some(())
            .ok_or(format!("groups do not add up in {answer}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_may_lack_a_correction_only_until_that_is_acknowledged() {
        let reading = |revision, value| Version::Reading {
            revision: Reverse(revision),
            quarter: 0,
            values: vec![("a", value)],
            model: None,
        };
        let mut readings = Readings {
            posts: vec![vec![(1, reading(0, 7))], vec![(1, reading(1, 5))]],
            acknowledged: [0].into(),
        };
        let right = |readings: &Readings| {
            let is_right = |sum: &i64| {
                let group = json!({"dimensions": {"model": null}, "total": sum.to_string()});
                let answer = json!({"exact": true, "total": sum.to_string(), "groups": [group]});
                readings.judge(&readings.begin(0), &answer).is_ok()
            };
            Vec::from_iter([0, 5, 7, 12].into_iter().filter(is_right))
        };
        assert_eq!(right(&readings), [5, 7]);
        readings.acknowledge(1);
        assert_eq!(right(&readings), [5]);
    }
}
