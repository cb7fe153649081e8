//! The difference between a tenant's list and what the books have billed.
//!
//! Invariant: the books and the changes add up to the list, with each id once per meter. Memory
//! does not grow with the number of entries: one external sort matches them by id, and a second
//! matches entries without ids by content.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::iter::Peekable;
use std::path::Path;

use headcount_model::{Precedence, Version, VersionParts};
use headcount_runtime::sort::RecordSorter;

use crate::format::line::{Line, LineFields};

/// Where an entry comes from: the service's list, or a line of the books.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Provenance {
    Listed,
    Billed,
    /// Refunded because another version had displaced it.
    Corrected,
    /// Refunded because it was voided or lost.
    Refunded,
}

impl Provenance {
    const ALL: [Self; 4] = [Self::Listed, Self::Billed, Self::Corrected, Self::Refunded];

    /// What an entry adds to the difference.
    fn sign(self) -> i8 {
        match self {
            Self::Listed | Self::Corrected | Self::Refunded => 1,
            Self::Billed => -1,
        }
    }
}

/// Why a change may show that the service has lost data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SignOfLoss {
    /// The entry was billed, but neither the entry nor a successor is listed.
    Gone,
    /// The entry was refunded as corrected, but is listed again.
    Uncorrected,
    /// The entry's id was refunded as voided, but is listed again.
    Unvoided,
}

impl SignOfLoss {
    const ALL: [Self; 3] = [Self::Gone, Self::Uncorrected, Self::Unvoided];
}

/// What an entry does to the books.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryEffect {
    /// 1 to bill the entry, -1 to refund it, 0 to write no line.
    pub sign: i8,
    /// Whether the entry counts in its period after this closing.
    pub is_kept: bool,
    pub doubt: Option<SignOfLoss>,
}

impl EntryEffect {
    pub(crate) const NEW: Self = Self {
        sign: 1,
        ..Self::KEPT
    };
    pub(crate) const KEPT: Self = Self {
        sign: 0,
        is_kept: true,
        doubt: None,
    };
}

/// An entry with its effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EntryChange {
    pub time_ms: u64,
    pub version: Version,
    pub id: Option<String>,
    pub effect: EntryEffect,
}

fn unreadable() -> io::Error {
    io::Error::other("a temporary file is damaged")
}

impl EntryChange {
    pub(crate) fn entry(&self) -> LineFields<'_> {
        LineFields::of(self.id.as_deref(), &self.version)
    }

    /// Adds a change to a sort in which equal content is adjacent, with entries without ids first.
    fn push(
        sorter: &mut RecordSorter<'_>,
        id: &str,
        version: &str,
        effect: EntryEffect,
    ) -> io::Result<()> {
        let time = VersionParts::of(version)
            .unwrap_or_default()
            .time_ms
            .to_be_bytes();
        let doubt = effect.doubt.map_or(u8::MAX, |doubt| doubt as u8);
        let effect = [0, effect.sign.cast_unsigned(), effect.is_kept.into(), doubt];
        sorter.push(&[&time, version.as_bytes(), &[0], id.as_bytes(), &effect])
    }

    fn read(sorted: &[u8]) -> Option<Self> {
        let (time, rest) = sorted.split_first_chunk()?;
        let (texts, &[_, sign, is_kept, doubt]) = rest.split_last_chunk()?;
        let (version, id) = str::from_utf8(texts).ok()?.split_once('\0')?;
        Some(Self {
            time_ms: u64::from_be_bytes(*time),
            version: Version::trusted(version),
            id: (!id.is_empty()).then(|| id.to_owned()),
            effect: EntryEffect {
                sign: sign.cast_signed(),
                is_kept: is_kept == 1,
                doubt: SignOfLoss::ALL.get(usize::from(doubt)).copied(),
            },
        })
    }
}

/// An entry in the sort by id: a hash of the id, which makes comparisons short; the id and a zero
/// byte; whether the entry is listed; a sequence number; the provenance; and the version.
struct IdEntry<'a> {
    /// The bytes up to the zero byte, which the entries of one id share.
    key: &'a [u8],
    id: &'a str,
    provenance: Provenance,
    version: &'a str,
}

impl<'a> IdEntry<'a> {
    fn read(sorted: &'a [u8]) -> Option<Self> {
        const NUMBER_BYTES: usize = size_of::<u64>();
        let id = std::ffi::CStr::from_bytes_until_nul(sorted.get(NUMBER_BYTES..)?)
            .ok()?
            .to_str()
            .ok()?;
        let (key, rest) = sorted.split_at(NUMBER_BYTES + id.len() + 1);
        let (provenance, version) = rest.get(1 + NUMBER_BYTES..)?.split_first()?;
        Some(Self {
            key,
            id,
            provenance: *Provenance::ALL.get(usize::from(*provenance))?,
            version: str::from_utf8(version).ok()?,
        })
    }
}

/// A version's precedence and its time. The lowest rank wins.
pub(crate) fn rank(version: &Version) -> (Reverse<Precedence>, u64) {
    let parts = version.parts();
    (Reverse(parts.precedence()), parts.time_ms)
}

fn in_meter(version: &Version, meter: &str) -> Option<Version> {
    version.only_in(|other| other == meter)
}

/// Whether the books last refunded a listed version as corrected. Versions of equal rank may
/// legitimately alternate, because an unbilled meter can break the tie.
fn was_corrected(entries: &[(Provenance, Version)], listed: &Version, meter: &str) -> bool {
    let booked = entries.iter().filter(|(provenance, version)| {
        *provenance != Provenance::Listed && rank(version) == rank(listed)
    });
    let mut booked =
        booked.filter_map(|(provenance, version)| Some((*provenance, in_meter(version, meter)?)));
    booked
        .clone()
        .all(|(_, version)| Some(version) == in_meter(listed, meter))
        && matches!(booked.next_back(), Some((Provenance::Corrected, _)))
}

/// Computes the effects of one id's entries, which must be in this order: the books (oldest
/// first), then the list.
fn effects_of(entries: &[(Provenance, Version)]) -> Vec<(Version, EntryEffect)> {
    // A version is only ever replaced by a better one, so the last listed version is the winner.
    let mut winners = BTreeMap::new();
    let mut surplus = HashMap::<_, i64>::new();
    for (provenance, version) in entries {
        for meter in version.meters() {
            if *provenance == Provenance::Listed
                && let Some(loser) = winners.insert(meter, version)
            {
                *surplus.entry(in_meter(loser, meter)).or_default() -= 1;
            }
            *surplus.entry(in_meter(version, meter)).or_default() += i64::from(provenance.sign());
        }
    }
    let kept = winners
        .iter()
        .filter_map(|(meter, version)| in_meter(version, meter));
    let mut effects = Vec::from_iter(kept.map(|version| (version, EntryEffect::KEPT)));
    for (provenance, version) in entries.iter().rev() {
        let sign = provenance.sign();
        let take = |meter: &&str| {
            let left = surplus.entry(in_meter(version, meter)).or_default();
            let is_left = left.signum() == i64::from(sign);
            *left -= i64::from(sign * i8::from(is_left));
            is_left
        };
        let taken = Vec::from_iter(version.meters().filter(take));
        let Some(changed) = version.only_in(|meter| taken.contains(&meter)) else {
            continue;
        };
        let has_successor = |meter| {
            winners
                .get(meter)
                .is_some_and(|winner| rank(winner) <= rank(version))
        };
        let mut taken = taken.into_iter();
        let doubt = match sign {
            1 => taken
                .any(|meter| was_corrected(entries, version, meter))
                .then_some(SignOfLoss::Uncorrected),
            _ => (!taken.all(has_successor)).then_some(SignOfLoss::Gone),
        };
        effects.push((
            changed,
            EntryEffect {
                sign,
                is_kept: false,
                doubt,
            },
        ));
    }
    effects
}

/// Computes the difference. Add the entries of the list in their order, and the lines of the books
/// that have the same time oldest first.
pub(crate) struct Diff<'a> {
    by_id: RecordSorter<'a>,
    by_content: RecordSorter<'a>,
    hasher: RandomState,
    sequence: u64,
}

impl<'a> Diff<'a> {
    /// Each of the two sorts keeps up to `bytes_max` in memory, and spills into `scratch`.
    pub(crate) fn new(scratch: &'a Path, bytes_max: usize) -> Self {
        Self {
            by_id: RecordSorter::new(scratch, bytes_max),
            by_content: RecordSorter::new(scratch, bytes_max),
            hasher: RandomState::new(),
            sequence: 0,
        }
    }

    pub(crate) fn add(&mut self, line: &Line, provenance: Provenance) -> io::Result<()> {
        let version = line.version.as_str();
        let Some(id) = &line.id else {
            let effect = EntryEffect {
                sign: provenance.sign(),
                is_kept: provenance == Provenance::Listed,
                doubt: None,
            };
            return EntryChange::push(&mut self.by_content, "", version, effect);
        };
        self.sequence += 1;
        let [hash, sequence] = [self.hasher.hash_one(id), self.sequence].map(u64::to_be_bytes);
        self.by_id.push(&[
            &hash,
            id.as_bytes(),
            &[0, u8::from(provenance == Provenance::Listed)],
            &sequence,
            &[provenance as u8],
            version.as_bytes(),
        ])
    }

    /// Returns the changes and the kept entries in time order, for [`matched_by_content`].
    pub(crate) fn finish(
        mut self,
    ) -> io::Result<impl Iterator<Item = io::Result<EntryChange>> + use<>> {
        let mut all = self.by_id.finish()?.peekable();
        while let Some(first) = all.next().transpose()? {
            let first = IdEntry::read(&first).ok_or_else(unreadable)?;
            let has_same_id = |next: &io::Result<Vec<u8>>| {
                next.as_ref().is_ok_and(|next| next.starts_with(first.key))
            };
            let later = Vec::from_iter(std::iter::from_fn(|| all.next_if(has_same_id)?.ok()));
            let later: Option<Vec<_>> = later.iter().map(|sorted| IdEntry::read(sorted)).collect();
            let mut push = |version: &str, effect| {
                EntryChange::push(&mut self.by_content, first.id, version, effect)
            };
            match (first.provenance, &later.ok_or_else(unreadable)?[..]) {
                // Nearly all entries are new, or billed and unchanged.
                (Provenance::Listed, []) => push(first.version, EntryEffect::NEW)?,
                (Provenance::Billed, [now])
                    if (now.provenance, now.version) == (Provenance::Listed, first.version) =>
                {
                    push(first.version, EntryEffect::KEPT)?;
                }
                (_, later) => {
                    let entries = [&first]
                        .into_iter()
                        .chain(later)
                        .map(|entry| (entry.provenance, Version::trusted(entry.version)));
                    for (version, effect) in effects_of(&Vec::from_iter(entries)) {
                        push(version.as_str(), effect)?;
                    }
                }
            }
        }
        Ok(self
            .by_content
            .finish()?
            .map(|sorted| EntryChange::read(&sorted?).ok_or_else(unreadable)))
    }
}

/// The changes that need a line. Changes of equal content and opposite signs cancel, if at least
/// one has no id.
pub(crate) fn matched_by_content(
    changes: impl Iterator<Item = io::Result<EntryChange>>,
) -> impl Iterator<Item = io::Result<EntryChange>> {
    let signed =
        changes.filter(|change| !change.as_ref().is_ok_and(|change| change.effect.sign == 0));
    MatchedByContent {
        changes: signed.peekable(),
        unnamed: None,
    }
}

struct MatchedByContent<I: Iterator> {
    changes: Peekable<I>,
    /// A change without an id, and the net sign of the changes with the same content.
    unnamed: Option<(EntryChange, i64)>,
}

impl<I: Iterator<Item = io::Result<EntryChange>>> Iterator for MatchedByContent<I> {
    type Item = io::Result<EntryChange>;

    fn next(&mut self) -> Option<Self::Item> {
        let sign = |change: &EntryChange| i64::from(change.effect.sign);
        loop {
            let Some((unnamed, surplus)) = &mut self.unnamed else {
                match self.changes.next()? {
                    Ok(first) if first.id.is_none() => {
                        self.unnamed = Some((first.clone(), sign(&first)))
                    }
                    named => return Some(named),
                }
                continue;
            };
            let is_alike = |next: &io::Result<EntryChange>| {
                next.as_ref()
                    .is_ok_and(|next| next.version == unnamed.version)
            };
            match self.changes.next_if(is_alike) {
                Some(Ok(next)) if next.id.is_none() || surplus.signum() == -sign(&next) => {
                    *surplus += sign(&next)
                }
                Some(named) => return Some(named),
                None if *surplus == 0 => self.unnamed = None,
                None => {
                    unnamed.effect.sign = surplus.signum() as i8;
                    unnamed.effect.doubt = (*surplus < 0).then_some(SignOfLoss::Gone);
                    *surplus -= surplus.signum();
                    return Some(Ok(unnamed.clone()));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Provenance::*;
    use super::*;

    /// Entries are written as `id revision time a=1 b=2`, with `-` for a missing id. The returned
    /// changes also have a leading sign, and a trailing doubt if any.
    fn diff(entries: &[(Provenance, &str)]) -> Vec<String> {
        let run = |bytes_max| {
            let scratch = std::env::temp_dir();
            let mut diff = Diff::new(&scratch, bytes_max);
            for (provenance, text) in entries {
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
                    missing: false,
                };
                diff.add(&line, *provenance).unwrap();
            }
            Vec::from_iter(
                matched_by_content(diff.finish().unwrap()).map(|change| shown(&change.unwrap())),
            )
        };
        assert_eq!(run(200), run(1 << 20), "on disk and in memory");
        run(200)
    }

    fn shown(change: &EntryChange) -> String {
        let version = &change.version;
        let parts = version.parts();
        let id = change.id.as_deref().unwrap_or("-");
        let values = String::from_iter(
            parts
                .values()
                .map(|(meter, value)| format!(" {meter}={value}")),
        );
        let doubt = change
            .effect
            .doubt
            .map(|doubt| format!(" {doubt:?}"))
            .unwrap_or_default();
        let sign = change.effect.sign;
        let revision = parts.revision;
        let time = parts.time_ms;
        format!("{sign:+} {id} {revision} {time}{values}{doubt}")
    }

    #[test]
    fn a_correction_refunds_only_the_meters_that_it_replaces() {
        let entries = [
            (Billed, "x 0 5 a=1 b=2"),
            (Billed, "y 0 6 a=7"),
            (Listed, "x 0 5 a=1"),
            (Listed, "y 0 6 a=7"),
            (Listed, "x 1 9 b=3"),
        ];
        assert_eq!(diff(&entries), ["-1 x 0 5 b=2", "+1 x 1 9 b=3"]);
        let later = [(Corrected, "x 0 5 b=2"), (Billed, "x 1 9 b=3")];
        assert_eq!(
            diff(&[&entries[..2], &later, &entries[2..]].concat()),
            [""; 0]
        );
    }

    #[test]
    fn of_an_id_that_is_listed_twice_the_winner_is_kept() {
        let entries = [(Listed, "x 0 5 a=1 b=2"), (Listed, "x 1 9 a=1")];
        assert_eq!(diff(&entries), ["+1 x 0 5 b=2", "+1 x 1 9 a=1"]);
    }

    #[test]
    fn the_books_may_be_added_after_the_list() {
        let listed = (Listed, "x 0 5 a=1");
        let booked = [Billed, Corrected];
        let [billed, corrected] = booked.map(|provenance| (provenance, listed.1));
        assert_eq!(diff(&[listed, billed]), [""; 0]);
        assert_eq!(
            diff(&[billed, listed, corrected]),
            ["+1 x 0 5 a=1 Uncorrected"]
        );
    }

    #[test]
    fn billed_readings_without_a_successor_or_with_a_correction_are_in_doubt() {
        let entries = [
            (Billed, "lost 1 1 a=1"),
            (Billed, "later 0 2 a=1"),
            (Billed, "earlier 0 6 a=1"),
            (Billed, "old 0 7 a=1"),
            (Corrected, "old 0 7 a=1"),
            (Billed, "found 0 8 a=1"),
            (Refunded, "found 0 8 a=1"),
            (Billed, "tie 0 9 a=1"),
            (Corrected, "tie 0 9 a=1"),
            (Billed, "tie 0 9 a=11"),
            (Listed, "tie 0 9 a=1"),
            (Listed, "lost 0 3 a=1"),
            (Listed, "later 0 4 a=1"),
            (Listed, "earlier 0 5 a=1"),
            (Listed, "old 0 7 a=1"),
            (Listed, "found 0 8 a=1"),
        ];
        let doubts = diff(&entries)
            .into_iter()
            .filter(|change| !change.ends_with('1'));
        let expected = [
            "-1 lost 1 1 a=1 Gone",
            "-1 later 0 2 a=1 Gone",
            "+1 old 0 7 a=1 Uncorrected",
        ];
        assert_eq!(Vec::from_iter(doubts), expected);
    }

    #[test]
    fn entries_without_ids_are_matched_by_content() {
        let billed = [(Billed, "- 0 5 a=1"); 3];
        let with = |listed: &[&str]| {
            let listed = listed.iter().map(|text| (Listed, *text));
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
