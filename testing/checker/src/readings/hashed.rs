//! Which distinct counts and digests are right for the readings that clients have sent.
//!
//! Invariant: once all posts are acknowledged and a list has shown their ids, one answer is left.
//! The digest follows docs/guides/meters.md, and shares only the hash function with the product.

use std::collections::BTreeSet;

use serde_json::Value;
use twox_hash::XxHash3_128;

use super::{MODELS, MeterRead, Readings, Version};
use crate::{ORIGIN_S, QUARTER_S};

const DIGEST_MODULUS: u128 = 1 << 96;
/// The most possible digests that are enumerated. Beyond that, any digest is accepted.
const CANDIDATES_MAX: usize = 1 << 10;

/// The digest of one list entry. `id` is empty for null, and `dimensions` ascend by name.
pub fn entry_digest<'d>(
    id: &str,
    (time_ms, revision): (u64, u64),
    dimensions: impl Iterator<Item = (&'d str, &'d str)>,
    value: &str,
) -> u128 {
    let dimensions =
        String::from_iter(dimensions.flat_map(|(name, text)| [name, "\0", text, "\0"]));
    let text = format!("{id}\0{time_ms}\0{revision}\0{dimensions}{value}");
    XxHash3_128::oneshot(text.as_bytes()) % DIGEST_MODULUS
}

/// The digest of two disjoint sets of entries together.
pub fn add_digests(one: u128, other: u128) -> u128 {
    (one + other) % DIGEST_MODULUS
}

fn total(measured: &Value) -> Option<u128> {
    measured["total"].as_str()?.parse().ok()
}

impl Version {
    /// The version's share of a read's digest, if it has one.
    fn digest(&self, id: &str, meter: &str) -> Option<u128> {
        let Self::Reading {
            revision,
            quarter,
            values,
            dimensions,
        } = self
        else {
            return None;
        };
        let (_, value) = values.iter().find(|(name, _)| *name == meter)?;
        let time_ms = 1_000 * u64::from(ORIGIN_S + quarter * QUARTER_S);
        let dimensions = dimensions.iter().map(|(name, text)| (*name, text.as_str()));
        self.is_in_period()
            .then(|| entry_digest(id, (time_ms, revision.0), dimensions, &value.to_string()))
    }
}

impl Readings {
    pub(super) fn judge_distinct(&self, read: &MeterRead, answer: &Value) -> Result<(), String> {
        let groups = answer["groups"]
            .as_array()
            .filter(|_| answer["exact"] == true);
        let groups = groups.ok_or_else(|| format!("{} answers {answer}", read.path))?;
        let possible = self.possible(read);
        let judge = |models: &[Option<&str>], shown: Option<u128>| {
            let mut certain = BTreeSet::new();
            let mut allowed = BTreeSet::new();
            for versions in possible.values() {
                let users = BTreeSet::from_iter(versions.iter().map(|version| {
                    let counts =
                        version.is_in_period() && models.contains(&version.dimension("model"));
                    version.dimension("user").filter(|_| counts)
                }));
                if users.len() == 1 {
                    certain.extend(users.iter().copied().flatten());
                }
                allowed.extend(users.into_iter().flatten());
            }
            let bounds = certain.len() as u128..=allowed.len() as u128;
            shown
                .is_some_and(|count| bounds.contains(&count))
                .ok_or_else(|| format!("{models:?} must have {bounds:?} users in {answer}"))
        };
        for model in MODELS {
            let group = groups
                .iter()
                .find(|group| group["dimensions"]["model"].as_str() == model);
            judge(&[model], group.map_or(Some(0), total))?;
        }
        judge(&MODELS, total(answer))
    }

    /// All digests that a read may show; `None` if there are too many.
    fn possible_digests(&self, read: &MeterRead) -> Option<BTreeSet<u128>> {
        let mut choices = Vec::from_iter(self.possible(read).into_iter().map(|(id, versions)| {
            let null = (!read.listed.contains(&id)).then(String::new);
            let mut shares = BTreeSet::new();
            for text in null.into_iter().chain([id.to_string()]) {
                let digests = versions
                    .iter()
                    .map(|version| version.digest(&text, read.meter));
                shares.extend(digests.map(Option::unwrap_or_default));
            }
            shares
        }));
        // Most ids have one choice. They are added while there is only one sum.
        choices.sort_by_key(BTreeSet::len);
        choices
            .iter()
            .try_fold(BTreeSet::from([0]), |sums, shares| {
                let next = sums
                    .iter()
                    .flat_map(|sum| shares.iter().map(|share| add_digests(*sum, *share)));
                (sums.len() * shares.len() <= CANDIDATES_MAX).then(|| next.collect())
            })
    }

    pub(super) fn judge_digest(&self, read: &MeterRead, answer: &Value) -> Result<(), String> {
        let shown =
            total(answer).filter(|digest| *digest < DIGEST_MODULUS && answer["exact"] == true);
        let shown = shown.ok_or_else(|| format!("{} answers {answer}", read.path))?;
        self.possible_digests(read)
            .is_none_or(|digests| digests.contains(&shown))
            .ok_or_else(|| format!("no possible versions have the digest in {answer}"))
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use serde_json::json;

    use super::*;
    use crate::SUM_TURNS;

    fn reading(revision: u64, user: &str) -> Version {
        Version::Reading {
            revision: Reverse(revision),
            quarter: 0,
            values: vec![("a", 7)],
            dimensions: [("user", user.to_owned())].into(),
        }
    }

    /// Id 1 is ann's. An unacknowledged correction gives id 2 from bob to ann.
    fn with_open_correction() -> Readings {
        Readings {
            posts: vec![
                vec![(1, reading(0, "ann")), (2, reading(0, "bob"))],
                vec![(2, reading(1, "ann"))],
            ],
            acknowledged: [0].into(),
            ..Readings::default()
        }
    }

    #[test]
    fn a_wrong_number_of_users_is_refused_in_the_total_and_in_a_group() {
        let accepted = |readings: &mut Readings| {
            [["1", "1"], ["2", "2"], ["0", "1"], ["1", "3"]].map(|[total, in_group]| {
                let group = json!({"dimensions": {"model": null}, "total": in_group});
                let answer = json!({"exact": true, "total": total, "groups": [group]});
                readings
                    .judge(&readings.begin(2 * SUM_TURNS), &answer)
                    .is_ok()
            })
        };
        let mut readings = with_open_correction();
        assert_eq!(accepted(&mut readings), [true, true, false, false]);
        readings.acknowledge(1);
        assert_eq!(accepted(&mut readings), [true, false, false, false]);
    }

    #[test]
    fn one_digest_is_left_once_all_posts_are_acknowledged_and_listed() {
        let share = |id, revision, user| reading(revision, user).digest(id, "a").expect("counts");
        let accepted = |readings: &mut Readings| {
            [
                share("2", 1, "ann"),
                share("", 1, "ann"),
                share("2", 0, "bob"),
                0,
            ]
            .map(|second| {
                let total = add_digests(share("1", 0, "ann"), second).to_string();
                let answer = json!({"exact": true, "total": total});
                readings
                    .judge(&readings.begin(3 * SUM_TURNS), &answer)
                    .is_ok()
            })
        };
        let mut readings = with_open_correction();
        assert_eq!(accepted(&mut readings), [true, true, true, false]);
        readings.acknowledge(1);
        assert_eq!(accepted(&mut readings), [true, true, false, false]);
        let entries = [("1", 0), ("2", 1)].map(|(id, revision)| {
            let dimensions = json!({"user": "ann"});
            json!({"id": id, "revision": revision, "values": {"a": "7"}, "dimensions": dimensions})
        });
        let list = json!({"exact": true, "readings": entries});
        assert_eq!(readings.judge(&readings.begin(SUM_TURNS), &list), Ok(()));
        assert_eq!(accepted(&mut readings), [true, false, false, false]);
    }
}
