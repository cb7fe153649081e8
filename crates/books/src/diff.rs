//! The difference between a tenant's list and what the books have billed.
//!
//! Invariant: the books and the changes add up to the list, with each id once in a meter. Memory
//! does not grow with the entries: they are sorted by id to match those with ids, and the rest by
//! content to match those without.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;

use headcount_model::Version;
use serde::{Deserialize, Serialize};

use crate::entries::Line;
use crate::sort::{Record, Sorted, Sorter};

/// What the allocator adds to the two strings of a record.
const OVERHEAD_BYTES: usize = 32;

/// Where an entry was met.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Origin {
    Listed,
    Billed,
    Refunded,
    /// Refunded because its id was voided.
    Voided,
    /// The same in a period that is not listed, where only the void matters.
    VoidedElsewhere,
    /// Any other line of such a period. After a void, it shows that its loss was accepted.
    Elsewhere,
}

/// Why a change may show that the service has lost data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Doubt {
    /// It was billed, and the list has neither it nor a successor.
    Gone,
    /// It was refunded as voided, and is listed again.
    Unvoided,
}

/// An entry with an id. The order of the fields is that of the sort.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Met {
    id: String,
    /// How many were met before it.
    turn: u64,
    origin: Origin,
    version: String,
}

/// What a closing must enter. The order of the fields is that of the sort: equal content is
/// adjacent, and there entries without ids come first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Change {
    pub time_ms: u64,
    pub version: String,
    pub id: Option<String>,
    pub sign: i8,
    pub doubt: Option<Doubt>,
}

impl Record for Met {
    fn heap_bytes(&self) -> usize {
        self.id.len() + self.version.len() + OVERHEAD_BYTES
    }
}

impl Record for Change {
    fn heap_bytes(&self) -> usize {
        self.id.as_ref().map_or(0, String::len) + self.version.len() + OVERHEAD_BYTES
    }
}

impl Origin {
    /// What an entry adds to the difference.
    fn sign(self) -> i8 {
        match self {
            Self::Listed | Self::Refunded | Self::Voided => 1,
            Self::Billed => -1,
            Self::VoidedElsewhere | Self::Elsewhere => 0,
        }
    }
}

impl Change {
    fn new(id: Option<String>, version: &Version, sign: i8, doubt: Option<Doubt>) -> Self {
        Self {
            time_ms: version.parts().time_ms,
            version: version.as_str().to_owned(),
            id,
            sign,
            doubt,
        }
    }
}

/// A version's revision and time. The least wins.
pub(crate) fn rank(version: &Version) -> (Reverse<u64>, u64) {
    let parts = version.parts();
    (Reverse(parts.revision), parts.time_ms)
}

/// The changes of one id. `met` is in the order of meeting: the books first, the oldest first.
fn changes_of(id: &str, met: &[(Origin, Version)]) -> Vec<Change> {
    let in_meter = |version: &Version, meter: &str| version.only_in(|it| it == meter);
    // A version only ever gives way to one that wins, so the later page has the winner.
    let mut winners = BTreeMap::new();
    let mut surplus = HashMap::<_, i64>::new();
    for (origin, version) in met {
        for meter in version.meters() {
            if *origin == Origin::Listed
                && let Some(loser) = winners.insert(meter, version)
            {
                *surplus.entry(in_meter(loser, meter)).or_default() -= 1;
            }
            *surplus.entry(in_meter(version, meter)).or_default() += i64::from(origin.sign());
        }
    }
    let last_booked = met.iter().map(|it| it.0).rfind(|it| *it != Origin::Listed);
    let was_voided = matches!(last_booked, Some(Origin::Voided | Origin::VoidedElsewhere));
    let mut changes = Vec::new();
    for (origin, version) in met.iter().rev() {
        let sign = origin.sign();
        let take = |meter: &&str| {
            let left = surplus.entry(in_meter(version, meter)).or_default();
            let is_left = left.signum() == i64::from(sign) && sign != 0;
            *left -= i64::from(sign * i8::from(is_left));
            is_left
        };
        let taken = Vec::from_iter(version.meters().filter(take));
        let Some(changed) = version.only_in(|it| taken.contains(&it)) else {
            continue;
        };
        let has_successor = |meter| {
            winners
                .get(meter)
                .is_some_and(|it| rank(it) <= rank(version))
        };
        let doubt = match sign {
            1 => was_voided.then_some(Doubt::Unvoided),
            _ => (!taken.into_iter().all(has_successor)).then_some(Doubt::Gone),
        };
        changes.push(Change::new(Some(id.to_owned()), &changed, sign, doubt));
    }
    changes
}

/// Takes the lines of the books, then the entries of the list.
pub(crate) struct Diff<'a> {
    by_id: Sorter<'a, Met>,
    by_content: Sorter<'a, Change>,
    turn: u64,
}

impl<'a> Diff<'a> {
    /// Each of its two sorts keeps `bytes_max` in memory, and the rest in the folder `scratch`.
    pub(crate) fn new(scratch: &'a Path, bytes_max: usize) -> Self {
        Self {
            by_id: Sorter::new(scratch, bytes_max),
            by_content: Sorter::new(scratch, bytes_max),
            turn: 0,
        }
    }

    pub(crate) fn add(&mut self, line: Line, origin: Origin) -> io::Result<()> {
        self.turn += 1;
        match line.id {
            Some(id) => self.by_id.push(Met {
                id,
                turn: self.turn,
                origin,
                version: line.version.as_str().to_owned(),
            }),
            None => (self.by_content).push(Change::new(None, &line.version, origin.sign(), None)),
        }
    }

    /// The changes, by time.
    pub(crate) fn finish(mut self) -> io::Result<impl Iterator<Item = io::Result<Change>> + use<>> {
        let mut all = self.by_id.finish()?.peekable();
        while let Some(first) = all.next().transpose()? {
            let mut met = vec![(first.origin, Version::trusted(&first.version))];
            while let Some(Ok(it)) = all.next_if(|it| it.as_ref().is_ok_and(|it| it.id == first.id))
            {
                met.push((it.origin, Version::trusted(&it.version)));
            }
            match &met[..] {
                // Nearly all entries are new, or billed and unchanged.
                [(Origin::Listed, new)] => {
                    (self.by_content).push(Change::new(Some(first.id), new, 1, None))?;
                }
                [(Origin::Billed, billed), (Origin::Listed, listed)] if billed == listed => {}
                _ => (changes_of(&first.id, &met).into_iter())
                    .try_for_each(|it| self.by_content.push(it))?,
            }
        }
        Ok(MatchedByContent {
            changes: self.by_content.finish()?.peekable(),
            unnamed: None,
        })
    }
}

/// Cancels changes of equal content and opposite signs, if at least one has no id.
struct MatchedByContent {
    changes: std::iter::Peekable<Sorted<Change>>,
    /// A change without an id, and the sum of the signs of all that are like it.
    unnamed: Option<(Change, i64)>,
}

impl Iterator for MatchedByContent {
    type Item = io::Result<Change>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let Some((unnamed, surplus)) = &mut self.unnamed else {
                match self.changes.next()? {
                    Ok(it) if it.id.is_none() => self.unnamed = Some((it.clone(), it.sign.into())),
                    named => return Some(named),
                }
                continue;
            };
            let is_alike =
                |it: &io::Result<Change>| it.as_ref().is_ok_and(|it| it.version == unnamed.version);
            match self.changes.next_if(is_alike) {
                Some(Ok(it)) if it.id.is_none() || surplus.signum() == -i64::from(it.sign) => {
                    *surplus += i64::from(it.sign);
                }
                Some(named) => return Some(named),
                None if *surplus == 0 => self.unnamed = None,
                None => {
                    unnamed.sign = surplus.signum() as i8;
                    unnamed.doubt = (*surplus < 0).then_some(Doubt::Gone);
                    *surplus -= surplus.signum();
                    return Some(Ok(unnamed.clone()));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Origin::*;
    use super::*;

    /// Entries are like `id revision time a=1 b=2`, and `-` is no id. So are the changes, after
    /// their signs and before their doubts.
    fn diff(met: &[(Origin, &str)]) -> Vec<String> {
        let run = |bytes_max| {
            let scratch = std::env::temp_dir();
            let mut diff = Diff::new(&scratch, bytes_max);
            for (origin, text) in met {
                let words = Vec::from_iter(text.split([' ', '=']));
                let number = |at: usize| words[at].parse::<u64>().unwrap();
                let value = |at: usize| (words[at], (number(at + 1) as i64).into());
                let mut values = Vec::from_iter((3..words.len()).step_by(2).map(value));
                let line = Line {
                    id: (words[0] != "-").then(|| words[0].to_owned()),
                    version: Version::new((number(1), number(2)), &mut values, &mut [("", ""); 0])
                        .unwrap(),
                    sign: 0,
                    voided: false,
                };
                diff.add(line, *origin).unwrap();
            }
            Vec::from_iter(diff.finish().unwrap().map(|it| shown(&it.unwrap())))
        };
        assert_eq!(run(200), run(1 << 20), "on disk and in memory");
        run(0)
    }

    fn shown(change: &Change) -> String {
        let version = Version::trusted(&change.version);
        let (parts, id) = (version.parts(), change.id.as_deref().unwrap_or("-"));
        let values = String::from_iter(parts.values().map(|it| format!(" {}={}", it.0, it.1)));
        let doubt = change
            .doubt
            .map(|it| format!(" {it:?}"))
            .unwrap_or_default();
        let (sign, revision, time) = (change.sign, parts.revision, parts.time_ms);
        format!("{sign:+} {id} {revision} {time}{values}{doubt}")
    }

    #[test]
    fn a_correction_refunds_only_the_meters_that_it_replaces() {
        let met = [
            (Billed, "x 0 5 a=1 b=2"),
            (Billed, "y 0 6 a=7"),
            (Listed, "x 0 5 a=1"),
            (Listed, "y 0 6 a=7"),
            (Listed, "x 1 9 b=3"),
        ];
        assert_eq!(diff(&met), ["-1 x 0 5 b=2", "+1 x 1 9 b=3"]);
        let later = [(Refunded, "x 0 5 b=2"), (Billed, "x 1 9 b=3")];
        assert_eq!(diff(&[&met[..2], &later, &met[2..]].concat()), [""; 0]);
    }

    #[test]
    fn of_an_id_that_is_listed_twice_the_winner_is_kept() {
        let met = [(Listed, "x 0 5 a=1 b=2"), (Listed, "x 1 9 a=1")];
        assert_eq!(diff(&met), ["+1 x 0 5 b=2", "+1 x 1 9 a=1"]);
    }

    #[test]
    fn what_has_no_successor_or_was_voided_is_in_doubt() {
        let met = [
            (Billed, "lost 1 1 a=1"),
            (Billed, "later 0 2 a=1"),
            (Billed, "earlier 0 6 a=1"),
            (Billed, "void 0 7 a=1"),
            (Voided, "void 0 7 a=1"),
            (VoidedElsewhere, "moved 0 0 a=1"),
            (VoidedElsewhere, "accepted 0 0 b=1"),
            (Elsewhere, "accepted 0 0 b=1"),
            (Listed, "accepted 0 9 a=1"),
            (Listed, "lost 0 3 a=1"),
            (Listed, "later 0 4 a=1"),
            (Listed, "earlier 0 5 a=1"),
            (Listed, "void 0 7 a=1"),
            (Listed, "moved 1 8 a=1"),
        ];
        let doubts = diff(&met).into_iter().filter(|it| !it.ends_with("a=1"));
        let expected = [
            "-1 lost 1 1 a=1 Gone",
            "-1 later 0 2 a=1 Gone",
            "+1 void 0 7 a=1 Unvoided",
            "+1 moved 1 8 a=1 Unvoided",
        ];
        assert_eq!(Vec::from_iter(doubts), expected);
    }

    #[test]
    fn entries_without_ids_are_matched_by_content() {
        let billed = [(Billed, "- 0 5 a=1"); 3];
        let with = |listed: &[&str]| {
            let listed = listed.iter().map(|it| (Listed, *it));
            diff(&Vec::from_iter(billed.into_iter().chain(listed)))
        };
        assert_eq!(with(&["x 0 5 a=1", "- 0 5 a=1", "y 0 5 a=1"]), [""; 0]);
        let gone = "-1 - 0 5 a=1 Gone";
        assert_eq!(
            with(&["x 0 5 a=1", "- 0 5 a=2"]),
            [gone, gone, "+1 - 0 5 a=2"]
        );
        let more = ["- 0 5 a=1", "- 0 5 a=1", "x 0 5 a=1", "y 0 5 a=1"];
        assert_eq!(with(&more), ["+1 y 0 5 a=1"]);
        assert_eq!(
            diff(&[(Billed, "x 0 5 a=1"), (Listed, "- 0 5 a=1")]),
            [""; 0]
        );
    }
}
