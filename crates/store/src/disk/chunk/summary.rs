//! A summary: the counts, sums, maxima and digests of a time range of one tenant's
//! lines (signed list entries), grouped by shape and dimensions.
//!
//! Invariant: adding a summary equals adding its lines. Its size is bounded: with too many groups
//! it drops the dimension with the most values, one after the other. If that is not enough, it
//! groups by meters alone, and finally keeps no sums.
//!
//! A summary is stored as adjacent rows of a chunk, one per group:
//!
//! | column | content |
//! |---|---|
//! | shape, dimensions | the group's. A dropped dimension keeps its name, and has an empty text |
//! | time | the time of the range's last line |
//! | revision | 16 times the milliseconds since the first line, plus the [`Detail`], |
//! | | plus 2 for [`Detail::Meters`] if no line may be an estimate, |
//! | | plus 4 if no line is negative, plus 8 if there are digests |
//! | count | the signed number of the group's lines |
//! | amounts | each [`Field`] of each meter |

use std::collections::BTreeMap;
use std::ops::Range;

use hashbrown::{HashMap, HashSet};
use smallvec::SmallVec;

use super::ChunkKind;
use super::dimensions::SplitChunk;
use headcount_model::{
    Chunk, ChunkRow, Decimal, Digest, EntryHasher, NO_HASH, amounts, has_mark, meters_of, names_of,
    push_text, texts_in,
};

/// The number of lines from which a summary pays off.
pub(crate) const RANGE_LINES_MIN: usize = 256;
/// The maximum number of groups in a summary. A kept dimension's code must fit in a byte.
const GROUPS_MAX: usize = 128;
/// With fewer lines per group, a summary saves too little and is made coarser.
const LINES_PER_GROUP_MIN: usize = 4;
/// The most dimensions that are dropped one by one. Each drop regroups the summary.
const DROPPED_MAX: usize = 16;

const METERS_UNMARKED: u64 = 3;
const IS_POSITIVE: u64 = 4;
const HAS_DIGESTS: u64 = 8;
const FLAG_BITS: u32 = 4;

/// The amounts that a summary row has for each meter, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    /// The signed sum.
    Value,
    /// The greatest value. Valid if the range [is positive](SummaryRange::is_positive).
    Max,
    /// The digest of the whole range in the first row with the meter, and 0 in later rows. A
    /// digest per group would double a summary's size.
    Digest,
}

pub(super) fn put_fields(out: &mut Vec<u8>, sum: Decimal, max: Decimal, digest: Digest) {
    for amount in [sum, max, digest.into()] {
        amounts::put(out, amount);
    }
}

impl ChunkKind {
    pub(crate) fn amounts_per_meter(self) -> usize {
        match self {
            Self::Pointer => 0,
            Self::Record | Self::Line => 1,
            Self::Summary => Field::Digest as usize + 1,
        }
    }
}

/// Which queries a summary can answer. Each level includes the previous ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Detail {
    Nothing = 0,
    Meters = 1,
    /// Also queries by the dimensions that are not dropped.
    #[default]
    Dimensions = 2,
}

impl Detail {
    pub(super) fn of(revision: u64) -> Self {
        match revision & 3 {
            2 => Self::Dimensions,
            1 | METERS_UNMARKED => Self::Meters,
            _ => Self::Nothing,
        }
    }
}

/// The inclusive time range of a summary, which covers all the tenant's lines in that range in its
/// run or memtable chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SummaryRange {
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    pub(crate) detail: Detail,
    /// Whether it is known to have no negative line.
    pub(crate) is_positive: bool,
    pub(crate) has_digests: bool,
    /// Whether it has [`Detail::Meters`], and is known to have no estimate. With more detail, the
    /// rows' shapes show that.
    pub(crate) is_unmarked: bool,
}

impl SummaryRange {
    /// Lines within `times` that have no summary, as in a memtable.
    pub(crate) fn of_unsummed(times: &Range<u64>, is_positive: bool) -> Self {
        Self {
            first_ms: times.start,
            last_ms: times.end.saturating_sub(1),
            detail: Detail::Nothing,
            is_positive,
            has_digests: false,
            is_unmarked: false,
        }
    }

    /// Decodes the range from the time and the revision of a summary row.
    #[inline]
    pub(crate) fn of(time_ms: u64, revision: u64) -> Self {
        Self {
            first_ms: time_ms.saturating_sub(revision >> FLAG_BITS),
            last_ms: time_ms,
            detail: Detail::of(revision),
            is_positive: revision & IS_POSITIVE != 0,
            has_digests: revision & HAS_DIGESTS != 0,
            is_unmarked: revision & 3 == METERS_UNMARKED,
        }
    }

    pub(super) fn revision(self) -> u64 {
        let detail = if self.is_unmarked {
            METERS_UNMARKED
        } else {
            self.detail as u64
        };
        (self.last_ms.wrapping_sub(self.first_ms) << FLAG_BITS)
            + detail
            + u64::from(self.is_positive) * IS_POSITIVE
            + u64::from(self.has_digests) * HAS_DIGESTS
    }
}

/// What a summary groups its lines by.
#[derive(Default)]
pub(crate) struct Grouping {
    pub(crate) detail: Detail,
    pub(crate) dropped: Vec<String>,
}

impl Grouping {
    fn keeps(&self, name: &str) -> bool {
        self.detail == Detail::Dimensions && !self.dropped.iter().any(|dropped| dropped == name)
    }

    /// The shape and the texts of the group that a line belongs to.
    pub(crate) fn group_of(&self, shape: &str, texts: &str) -> (String, String) {
        let mut kept = String::new();
        let shape = match self.detail {
            Detail::Nothing => "",
            Detail::Meters => shape.split_inclusive('/').next().unwrap_or_default(),
            Detail::Dimensions => shape,
        };
        for (name, text) in names_of(shape).zip(texts_in(texts)) {
            push_text(&mut kept, if self.keeps(name) { text } else { "" });
        }
        (shape.to_owned(), kept)
    }

    /// Numbers the groups of a chunk's lines in order of first appearance. Returns each line's
    /// number; `None` if dimensions make more than `groups_max` groups.
    fn number(&self, lines: &SplitChunk<'_>, groups_max: usize) -> Option<Vec<usize>> {
        let mut columns = Vec::new();
        for (name, column) in lines.schema.names.iter().zip(&lines.columns) {
            let is_kept = self.keeps(name);
            (!is_kept || column.dictionary.texts.len() <= groups_max).then_some(())?;
            columns.push(if is_kept {
                column.codes.iter()
            } else {
                [].iter()
            });
        }
        let mut known = HashMap::new();
        let mut numbers = Vec::with_capacity(lines.chunk.len());
        for slot in lines.chunk.slots() {
            let own = lines.schema.columns_of[slot.shape as usize].iter();
            let codes = own.fold(0, |codes, at| {
                codes << 8 | u128::from(*columns[*at].next().unwrap_or(&0))
            });
            let next = known.len();
            numbers.push(*known.entry((slot.shape, codes)).or_insert(next));
            (known.len() <= groups_max || self.detail < Detail::Dimensions).then_some(())?;
        }
        Some(numbers)
    }
}

/// The fields of one meter in one group.
#[derive(Clone, Copy)]
struct MeterTotals {
    sum: Decimal,
    max: Decimal,
    digest: Digest,
}

/// The signed count of a group's lines, and its totals per meter.
#[derive(Default)]
struct Totals {
    count: i64,
    meters: SmallVec<MeterTotals, 2>,
}

impl Totals {
    #[inline]
    fn add(&mut self, count: i64, meters: impl Iterator<Item = MeterTotals>) {
        self.count = self.count.wrapping_add(count);
        for (at, added) in meters.enumerate() {
            let Some(totals) = self.meters.get_mut(at) else {
                self.meters.push(added);
                continue;
            };
            totals.sum = totals.sum + added.sum;
            totals.max = totals.max.max(added.max);
            totals.digest += added.digest;
        }
    }
}

/// Whether the lines have too many groups even by their meters alone. Finding that out first halves
/// the time in which a memtable takes readings that each have meters of their own.
fn has_too_many_meters(lines: &Chunk) -> bool {
    let meters = lines.shapes().map(|shape| shape.split('/').next());
    meters.len() > GROUPS_MAX && HashSet::<_>::from_iter(meters).len() > GROUPS_MAX
}

/// A summary that is being built.
#[derive(Default)]
pub(crate) struct Summary {
    lines: usize,
    times_ms: Option<(u64, u64)>,
    has_negative: bool,
    has_mark: bool,
    /// `None` if the summary has no digests.
    hasher: Option<EntryHasher>,
    grouping: Grouping,
    /// For each kept dimension, the most values that one chunk had.
    cardinalities: BTreeMap<String, usize>,
    groups: BTreeMap<(String, String), Totals>,
}

impl Summary {
    /// A summary for a run. The default has no digests, so that commits do not pay for hashing.
    pub(crate) fn with_digests() -> Self {
        Self {
            hasher: Some(EntryHasher::default()),
            ..Self::default()
        }
    }

    /// The number of its lines.
    pub(crate) fn lines(&self) -> usize {
        self.lines
    }

    /// Adds a sorted chunk of lines. Chunks must be added in time order.
    pub(crate) fn add(&mut self, lines: &SplitChunk<'_>) {
        let slots = lines.chunk.slots();
        let Some((first, last)) = slots.first().zip(slots.last()) else {
            return;
        };
        let first_ms = self
            .times_ms
            .map_or(first.time_ms, |(first_ms, _)| first_ms);
        self.times_ms = Some((first_ms, last.time_ms));
        self.lines += slots.len();
        self.has_negative |= slots.iter().any(|slot| slot.count < 0);
        self.has_mark |= lines.chunk.shapes().any(has_mark);
        let groups_max = GROUPS_MAX.min(self.lines.max(RANGE_LINES_MIN) / LINES_PER_GROUP_MIN);
        if lines.chunk.shapes().len() > groups_max && self.grouping.detail == Detail::Dimensions {
            // Each shape is a group, so dropping dimensions one by one cannot be enough.
            self.grouping.detail = Detail::Meters;
            self.regroup();
        }
        if has_too_many_meters(lines.chunk) {
            self.grouping.detail = Detail::Nothing;
            self.groups.clear();
        }
        for (name, column) in lines.schema.names.iter().zip(&lines.columns) {
            if self.grouping.keeps(name) {
                let most = self.cardinalities.entry((*name).to_owned()).or_default();
                *most = column.dictionary.texts.len().max(*most);
            }
        }
        while self.grouping.detail > Detail::Nothing {
            if let Some(numbers) = self.grouping.number(lines, groups_max) {
                self.add_numbered(lines, &numbers);
                break;
            }
            self.coarsen();
        }
        self.shrink_to(GROUPS_MAX);
    }

    /// Adds up the lines by their group numbers first, so that only a group costs a map lookup.
    fn add_numbered(&mut self, lines: &SplitChunk<'_>, numbers: &[usize]) {
        let SplitChunk { chunk, schema, .. } = lines;
        let mut groups = Vec::new();
        for ((line, slot), &number) in chunk.rows().zip(chunk.slots()).zip(numbers) {
            if number == groups.len() {
                groups.push((line, Totals::default()));
            }
            if let Some(hasher) = &mut self.hasher {
                let names = schema.columns_of[slot.shape as usize]
                    .iter()
                    .map(|at| schema.names[*at]);
                hasher.start(
                    line.id,
                    (line.revision, line.time_ms),
                    names.zip(texts_in(line.texts)),
                );
            }
            let meters = amounts::all(line.amounts).map(|value| {
                let digest = self.hasher.as_mut().map(|hasher| hasher.digest(value));
                MeterTotals {
                    sum: if line.count < 0 { -value } else { value },
                    max: value,
                    digest: digest.unwrap_or_default().signed(line.count),
                }
            });
            groups[number].1.add(line.count, meters);
        }
        for (line, totals) in groups {
            self.add_totals(line.shape, line.texts, totals);
        }
    }

    fn add_totals(&mut self, shape: &str, texts: &str, Totals { count, meters }: Totals) {
        if self.grouping.detail > Detail::Nothing {
            let group = self.groups.entry(self.grouping.group_of(shape, texts));
            group.or_default().add(count, meters.into_iter());
        }
    }

    fn shrink_to(&mut self, groups_max: usize) {
        while self.groups.len() > groups_max {
            self.coarsen();
        }
    }

    fn coarsen(&mut self) {
        let kept = self
            .cardinalities
            .iter()
            .filter(|(name, _)| self.grouping.keeps(name));
        let widest = kept.max_by_key(|(_, values)| **values);
        let Grouping { detail, dropped } = &mut self.grouping;
        match widest {
            Some((name, _)) if dropped.len() < DROPPED_MAX => dropped.push(name.clone()),
            _ if *detail == Detail::Dimensions => *detail = Detail::Meters,
            _ => *detail = Detail::Nothing,
        }
        self.regroup();
    }

    fn regroup(&mut self) {
        for ((shape, texts), totals) in std::mem::take(&mut self.groups) {
            self.add_totals(&shape, &texts, totals);
        }
    }

    /// Appends its rows to a chunk of summaries, unless it has no lines.
    pub(crate) fn write_to(mut self, out: &mut Chunk) {
        let Some((first_ms, last_ms)) = self.times_ms else {
            return;
        };
        self.shrink_to(self.lines / LINES_PER_GROUP_MIN);
        if self.groups.is_empty() {
            self.groups.insert(Default::default(), Totals::default());
        }
        let range = SummaryRange {
            first_ms,
            last_ms,
            detail: self.grouping.detail,
            is_positive: !self.has_negative,
            has_digests: self.hasher.is_some(),
            is_unmarked: self.grouping.detail == Detail::Meters && !self.has_mark,
        };
        let mut digests = BTreeMap::<_, Digest>::new();
        let mut packed = Vec::new();
        for ((shape, _), totals) in &self.groups {
            for (meter, totals) in meters_of(shape).zip(&totals.meters) {
                *digests.entry(meter).or_default() += totals.digest;
            }
        }
        for ((shape, texts), Totals { count, meters }) in &self.groups {
            packed.clear();
            for (meter, totals) in meters_of(shape).zip(meters) {
                let digest = digests.remove(meter).unwrap_or_default();
                put_fields(&mut packed, totals.sum, totals.max, digest);
            }
            out.push(&ChunkRow {
                hash: NO_HASH,
                id: "",
                shape,
                texts,
                revision: range.revision(),
                time_ms: last_ms,
                amounts: &packed,
                count: *count,
                is_first: false,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use headcount_model::Version;

    /// Summarizes chunks of 256 lines. Returns the detail, the number of groups, and the names of
    /// the dropped dimensions.
    fn summarized(
        chunks: u64,
        dimensions: impl Fn(u64) -> Vec<(String, u64)>,
    ) -> (Detail, usize, String) {
        let mut summary = Summary::default();
        let mut out = Chunk::default();
        let mut buffer = Vec::new();
        for first in (0..chunks).map(|chunk| 256 * chunk) {
            let mut lines = Chunk::default();
            for line in first..first + 256 {
                let texts = dimensions(line)
                    .into_iter()
                    .map(|(name, value)| (name, value.to_string()));
                let version = Version::new(
                    (0, line),
                    &mut [("m", 1.into())],
                    &mut Vec::from_iter(texts),
                );
                lines.push(&ChunkRow::new(
                    NO_HASH,
                    "",
                    &version.expect("valid"),
                    &mut buffer,
                ));
            }
            summary.add(&SplitChunk::of(&lines));
        }
        summary.write_to(&mut out);
        assert_eq!(
            out.rows().map(|row| row.count as u64).sum::<u64>(),
            256 * chunks
        );
        let all = out
            .rows()
            .flat_map(|row| names_of(row.shape).zip(texts_in(row.texts)));
        let dropped = BTreeSet::from_iter(
            all.filter(|(_, text)| text.is_empty())
                .map(|(name, _)| name),
        );
        (
            Detail::of(out.row(0).revision),
            out.len(),
            Vec::from_iter(dropped).join(","),
        )
    }

    #[test]
    fn only_the_dimensions_that_rarely_repeat_are_dropped() {
        let with_user = |chunks, user: fn(u64) -> u64| {
            summarized(chunks, |line| {
                let all = [
                    ("model", line % 4),
                    ("user", user(line)),
                    ("zone", line % 3),
                ];
                all.map(|(name, value)| (name.to_owned(), value)).into()
            })
        };
        let without_user = (Detail::Dimensions, 12, "user".to_owned());
        assert_eq!(
            with_user(1, |line| line % 5),
            (Detail::Dimensions, 60, String::new())
        );
        assert_eq!(with_user(1, |line| line % 7), without_user);
        assert_eq!(with_user(3, |line| line), without_user);
        assert_eq!(
            with_user(3, |line| line / 52),
            without_user,
            "few in each chunk"
        );
        let own_names = summarized(2, |line| vec![(format!("name {line}"), 1)]);
        assert_eq!(own_names, (Detail::Meters, 1, String::new()));
    }
}
