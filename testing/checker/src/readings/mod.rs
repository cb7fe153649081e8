//! Readings, corrections and voids of one tenant, and which measures and lists are right for them.
//!
//! Invariant: in each meter an id counts with a version that was attempted, and in an exact strong
//! answer with none that an acknowledged one displaces. Once all are acknowledged, one sum is left.

mod expiry;
mod hashed;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::{Dice, ORIGIN_S, QUARTER_S};
pub use expiry::{HORIZONS_S, Horizons};
pub use hashed::{add_digests, entry_digest};

/// The tenant. It has no items.
pub const METERED: &str = "with-readings";

/// The meters of that tenant.
pub const METERS: [&str; 2] = ["a", "b"];
const MODELS: [Option<&str>; 3] = [None, Some("l"), Some("s")];
/// The quarter-hours that have readings. Reads leave out the last.
const QUARTERS: u32 = 3;
/// How many ids are in use at a time, and after how many posts they move on by one.
const IDS_AT_ONCE: u64 = 12;
const POSTS_PER_ID: usize = 3;

#[derive(Debug, Clone, Copy)]
enum ReadKind {
    Sum,
    List,
    Distinct,
    Digest,
}

/// Lists precede digests, because a digest depends on which ids a list shows.
const READ_KINDS: [ReadKind; 4] = [
    ReadKind::Sum,
    ReadKind::List,
    ReadKind::Distinct,
    ReadKind::Digest,
];

/// The number of different reads: each meter's sum, then the lists, distinct users and digests.
pub const READ_TURNS: u64 = READ_KINDS.len() as u64 * SUM_TURNS;
/// The first turns, which ask for a sum or a list.
pub const LIST_TURNS: u64 = 2 * SUM_TURNS;
/// The first turns, which ask for a sum.
pub const SUM_TURNS: u64 = METERS.len() as u64;

/// Its fields are in the order of the rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Version {
    Void,
    Reading {
        revision: Reverse<u64>,
        quarter: u32,
        values: Vec<(&'static str, i64)>,
        dimensions: BTreeMap<&'static str, String>,
    },
}

impl Version {
    /// What it adds to a group of a read if it counts; `None` if it does not have the meter.
    fn share(&self, meter: &str, group: Option<&str>) -> Option<i64> {
        let Self::Reading { values, .. } = self else {
            return Some(0);
        };
        let (_, value) = values.iter().find(|(name, _)| *name == meter)?;
        let counts = self.is_in_period() && self.dimension("model") == group;
        Some(if counts { *value } else { 0 })
    }

    /// An earlier version still displaces others, but adds nothing, expired or not.
    fn seen_from(&self, from_s: u32) -> &Self {
        match self {
            Self::Reading { quarter, .. } if ORIGIN_S + quarter * QUARTER_S < from_s => &Self::Void,
            _ => self,
        }
    }

    fn is_in_period(&self) -> bool {
        matches!(self, Self::Reading { quarter, .. } if quarter + 1 < QUARTERS)
    }

    fn dimension(&self, name: &str) -> Option<&str> {
        match self {
            Self::Void => None,
            Self::Reading { dimensions, .. } => dimensions.get(name).map(String::as_str),
        }
    }
}

/// Only neighbouring ids share a user, so that one lost void or correction can change the count.
fn draw_dimensions(id: u64, dice: &mut Dice) -> BTreeMap<&'static str, String> {
    let model = dice.of(&MODELS).map(|model| ("model", model.to_owned()));
    let user = (dice.below(6) > 0).then(|| ("user", format!("u{}", id / 2 + dice.below(3))));
    model.into_iter().chain(user).collect()
}

/// What clients have sent.
#[derive(Debug, Default)]
pub struct Readings {
    pub horizons: Horizons,
    posts: Vec<Vec<(u64, Version)>>,
    acknowledged: BTreeSet<usize>,
    /// The ids that a list has shown. Any other id may be null: older releases store only hashes.
    listed: BTreeSet<u64>,
}

/// A strong read that has begun.
#[derive(Debug)]
pub struct MeterRead {
    pub path: String,
    meter: &'static str,
    kind: ReadKind,
    /// The start of the period, in Unix seconds.
    from_s: u32,
    /// Whether an acknowledged horizon is later than that start.
    must_be_refused: bool,
    required: BTreeSet<usize>,
    listed: BTreeSet<u64>,
}

impl Readings {
    /// Draws a post, which counts as attempted. Returns its number.
    pub fn draw(&mut self, dice: &mut Dice) -> usize {
        let first = (self.posts.len() / POSTS_PER_ID) as u64;
        let voids = dice.below(12) == 0;
        let post = (0..=dice.below(3)).map(|_| {
            // Some are late, so that their ids are in runs.
            let id = dice.of(&[first, first, first / 2]) + dice.below(IDS_AT_ONCE);
            let meters = dice.of(&[&METERS[..1], &METERS[1..], &METERS]);
            let version = Version::Reading {
                revision: Reverse(dice.below(3)),
                quarter: dice.below(QUARTERS.into()) as u32,
                values: meters
                    .iter()
                    .map(|meter| (*meter, dice.below(2_000) as i64 - 500))
                    .collect(),
                dimensions: draw_dimensions(id, dice),
            };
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
                dimensions,
            } => json!({
                "tenant": METERED,
                "id": id,
                "revision": revision.0,
                "time": ORIGIN_S + quarter * QUARTER_S,
                "values": BTreeMap::from_iter(values.iter().copied()),
                "dimensions": {"model": dimensions.get("model"), "user": dimensions.get("user")},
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
            .filter(|post| !self.acknowledged.contains(post))
            .collect()
    }

    /// Call this before a read is sent. Its `turn` is one of [`READ_TURNS`].
    pub fn begin(&self, turn: u64) -> MeterRead {
        self.begin_at(turn, 0)
    }

    /// The same for a period that begins with the quarter-hour 0 or 1.
    pub fn begin_at(&self, turn: u64, quarter: u32) -> MeterRead {
        let from_s = ORIGIN_S + quarter * QUARTER_S;
        let meter = METERS[(turn % SUM_TURNS) as usize];
        let kind = READ_KINDS[(turn / SUM_TURNS) as usize];
        let to = ORIGIN_S + (QUARTERS - 1) * QUARTER_S;
        let query = format!("from={from_s}&to={to}&consistency=strong");
        let measured = format!("/items/{METERED}/meters/{meter}?{query}");
        MeterRead {
            path: match kind {
                ReadKind::Sum => format!("{measured}&by=model"),
                ReadKind::List => {
                    format!("/items/{METERED}/readings?{query}&meter={meter}&limit=10000")
                }
                ReadKind::Distinct => format!("{measured}&by=model&measure=distinct&of=user"),
                ReadKind::Digest => format!("{measured}&measure=digest"),
            },
            meter,
            kind,
            from_s,
            must_be_refused: from_s < self.horizons.acknowledged_s,
            listed: self.listed.clone(),
            required: self.acknowledged.clone(),
        }
    }

    /// For each id, the versions that may count in the meter of a read. A void stands for none.
    fn possible(&self, read: &MeterRead) -> BTreeMap<u64, Vec<&Version>> {
        let mut ids = BTreeMap::<u64, Vec<_>>::new();
        for (number, post) in self.posts.iter().enumerate() {
            for (id, version) in post
                .iter()
                .filter(|(_, version)| version.share(read.meter, None).is_some())
            {
                let is_required = read.required.contains(&number);
                ids.entry(*id).or_default().push((version, is_required));
            }
        }
        let possible = ids.into_iter().map(|(id, mut versions)| {
            versions.sort();
            let last = versions.iter().position(|(_, is_required)| *is_required);
            let count = last.unwrap_or(versions.len()) + 1;
            let versions = versions
                .iter()
                .map(|(version, _)| version.seen_from(read.from_s))
                .chain([&Version::Void]);
            (id, versions.take(count).collect())
        });
        possible.collect()
    }

    /// The least and the greatest sum of a group.
    fn bounds(&self, read: &MeterRead, group: Option<&str>) -> (i64, i64) {
        let possible = self.possible(read).into_values();
        possible.fold((0, 0), |(least, most), versions| {
            let shares = versions
                .iter()
                .filter_map(|version| version.share(read.meter, group));
            (
                least + shares.clone().min().unwrap_or(0),
                most + shares.max().unwrap_or(0),
            )
        })
    }

    /// Checks the body of an answer with the status 200.
    pub fn judge(&mut self, read: &MeterRead, answer: &Value) -> Result<(), String> {
        match read.kind {
            _ if read.must_be_refused => Err(format!("{} has expired: {answer}", read.path)),
            ReadKind::Sum => self.judge_sum(read, answer),
            ReadKind::List => {
                self.judge_list(read, answer)?;
                let entries = answer["readings"].as_array().into_iter().flatten();
                let ids = entries.filter_map(|entry| entry["id"].as_str()?.parse::<u64>().ok());
                self.listed.extend(ids);
                Ok(())
            }
            ReadKind::Distinct => self.judge_distinct(read, answer),
            ReadKind::Digest => self.judge_digest(read, answer),
        }
    }

    /// An entry without an id is one that an earlier release took. It only counts in the sums.
    fn judge_list(&self, read: &MeterRead, answer: &Value) -> Result<(), String> {
        let entries = answer["readings"].as_array();
        let entries = entries.filter(|_| answer["exact"] == true);
        let entries = entries.ok_or(format!("{} answers {answer}", read.path))?;
        if !entries.is_sorted_by_key(|entry| entry["time"].as_str()) {
            return Err(format!("the times do not ascend in {answer}"));
        }
        let mut possible = self.possible(read);
        let mut sums = BTreeMap::new();
        for entry in entries {
            let value = entry["values"][read.meter].as_str();
            let value = value.and_then(|text| text.parse::<i64>().ok());
            let model = entry["dimensions"]["model"].as_str();
            *sums.entry(model).or_insert(0) += value.ok_or(format!("{entry} has no value"))?;
            let Some(id) = entry["id"].as_str() else {
                continue;
            };
            let matches_entry = |version: &&Version| {
                let Version::Reading { revision, .. } = version else {
                    return false;
                };
                entry["revision"] == revision.0
                    && version.share(read.meter, model) == value
                    && version.dimension("user") == entry["dimensions"]["user"].as_str()
            };
            let versions = id.parse().ok().and_then(|id| possible.remove(&id));
            if !versions.is_some_and(|versions| versions.iter().any(matches_entry)) {
                return Err(format!(
                    "{entry} is repeated, displaced or was never posted"
                ));
            }
        }
        let is_wrong = |model: &Option<&str>| {
            let (least, most) = self.bounds(read, *model);
            !(least..=most).contains(sums.get(model).unwrap_or(&0))
        };
        match MODELS.into_iter().find(is_wrong) {
            Some(model) if answer["next_cursor"].is_null() => {
                Err(format!("{model:?} has a wrong sum in {answer}"))
            }
            _ => Ok(()),
        }
    }

    fn judge_sum(&self, read: &MeterRead, answer: &Value) -> Result<(), String> {
        let total = |of: &Value| {
            of["total"]
                .as_str()
                .and_then(|text| text.parse::<i64>().ok())
        };
        let groups = answer["groups"]
            .as_array()
            .filter(|_| answer["exact"] == true);
        let groups = groups.ok_or(format!("{} answers {answer}", read.path))?;
        let mut sum = 0;
        for model in MODELS {
            let group = groups
                .iter()
                .find(|group| group["dimensions"]["model"] == json!(model));
            let shown = group.map_or(Some(0), total);
            let (least, most) = self.bounds(read, model);
            let shown = shown.filter(|sum| (least..=most).contains(sum));
            sum += shown.ok_or(format!("{model:?} must be {least} to {most} in {answer}"))?;
        }
        (total(answer) == Some(sum)).ok_or(format!("groups do not add up in {answer}"))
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
            dimensions: BTreeMap::new(),
        };
        let mut readings = Readings {
            posts: vec![vec![(1, reading(0, 7))], vec![(1, reading(1, 5))]],
            acknowledged: [0].into(),
            ..Readings::default()
        };
        let right = |readings: &mut Readings| {
            let is_right = |sum: &i64| {
                let group = json!({"dimensions": {"model": null}, "total": sum.to_string()});
                let answer = json!({"exact": true, "total": sum.to_string(), "groups": [group]});
                readings.judge(&readings.begin(0), &answer).is_ok()
            };
            Vec::from_iter([0, 5, 7, 12].into_iter().filter(is_right))
        };
        assert_eq!(right(&mut readings), [5, 7]);
        readings.acknowledge(1);
        assert_eq!(right(&mut readings), [5]);
        let mut is_list = |entries: &[(u64, &str)]| {
            let entry = |(revision, value): &(u64, &str)| {
                let values = json!({"a": value});
                json!({"id": "1", "revision": revision, "values": values})
            };
            let entries = Value::from_iter(entries.iter().map(entry));
            let answer = json!({"exact": true, "readings": entries});
            readings.judge(&readings.begin(SUM_TURNS), &answer).is_ok()
        };
        assert!(is_list(&[(1, "5")]));
        assert!(!is_list(&[]) && !is_list(&[(0, "5")]) && !is_list(&[(1, "5"), (1, "0")]));
    }
}
