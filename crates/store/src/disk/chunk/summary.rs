//! A summary: the pre-aggregated counts and sums, per label set, of a stretch (a time range) of one
//! tenant's lines (signed list entries).
//!
//! Invariant: adding a summary equals adding its lines. Its size is bounded: with too many distinct
//! label sets it drops the dimensions, and if there are still too many it keeps no sums.
//!
//! A summary is stored as one or more adjacent rows of a chunk, each with a label set, its count
//! and its signed sums. The time column holds the time of the stretch's last line. The revision
//! column holds 4 times the milliseconds since the first line, plus the [`Detail`].

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::disk::chunk::{Chunk, ChunkRow, NO_HASH, amounts};
use headcount_model::{Decimal, Labels};

/// The maximum number of label sets in a summary.
const LABELS_MAX: usize = 128;
/// With fewer lines per label set, a summary saves too little and is made coarser.
const LINES_PER_LABELS_MIN: usize = 4;

/// Which queries a summary can answer. Each level includes the previous ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Detail {
    Nothing = 0,
    Meters = 1,
    #[default]
    Dimensions = 2,
}

impl Detail {
    /// Strips `labels` down to this level of detail.
    pub(crate) fn reduce(self, labels: &str) -> String {
        match self {
            Self::Nothing => String::new(),
            Self::Meters => format!("{}//", Labels::of(labels).meters),
            Self::Dimensions => labels.to_owned(),
        }
    }
}

/// The inclusive time range of a summary, which covers all the tenant's lines in that range in its
/// run or memtable chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stretch {
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    pub(crate) detail: Detail,
}

impl Stretch {
    /// Decodes the stretch from a summary row.
    #[inline]
    pub(crate) fn of(row: &ChunkRow<'_>) -> Self {
        Self {
            first_ms: row.time_ms.saturating_sub(row.revision >> 2),
            last_ms: row.time_ms,
            detail: match row.revision & 3 {
                2 => Detail::Dimensions,
                1 => Detail::Meters,
                _ => Detail::Nothing,
            },
        }
    }
}

/// The signed count of lines with the same meters, and their sum per meter.
#[derive(Clone, Default)]
struct Totals {
    count: i64,
    sums: SmallVec<[Decimal; 2]>,
}

impl Totals {
    #[inline]
    fn add(&mut self, count: i64, amounts: impl Iterator<Item = Decimal>) {
        self.count = self.count.wrapping_add(count);
        for (at, amount) in amounts.enumerate() {
            match self.sums.get_mut(at) {
                Some(sum) => *sum = *sum + amount,
                None => self.sums.push(amount),
            }
        }
    }
}

/// A summary that is being built.
#[derive(Default)]
pub(crate) struct Summary {
    lines: usize,
    times_ms: Option<(u64, u64)>,
    detail: Detail,
    totals: BTreeMap<String, Totals>,
}

impl Summary {
    /// The number of its lines.
    pub(crate) fn lines(&self) -> usize {
        self.lines
    }

    /// Adds a sorted chunk of lines. Chunks must be added in time order.
    pub(crate) fn add(&mut self, lines: &Chunk) {
        let Some(last) = lines.len().checked_sub(1) else {
            return;
        };
        let first_ms = self.times_ms.map_or(lines.time_ms(0), |(first, _)| first);
        self.times_ms = Some((first_ms, lines.time_ms(last)));
        self.lines += lines.len();
        let mut by_labels = vec![Totals::default(); lines.labels_len()];
        for at in 0..lines.len() {
            let (labels, count, packed) = lines.addend(at);
            let signed = amounts::all(packed).map(|it| if count < 0 { -it } else { it });
            by_labels[labels].add(count, signed);
        }
        for (index, totals) in by_labels.into_iter().enumerate() {
            self.add_totals(lines.labels(index), totals);
            if self.totals.len() > LABELS_MAX {
                self.coarsen();
            }
        }
    }

    fn add_totals(&mut self, labels: &str, Totals { count, sums }: Totals) {
        if self.detail > Detail::Nothing {
            let totals = self.totals.entry(self.detail.reduce(labels)).or_default();
            totals.add(count, sums.into_iter());
        }
    }

    fn coarsen(&mut self) {
        self.detail = match self.detail {
            Detail::Dimensions => Detail::Meters,
            Detail::Meters | Detail::Nothing => Detail::Nothing,
        };
        for (labels, totals) in std::mem::take(&mut self.totals) {
            self.add_totals(&labels, totals);
        }
    }

    /// Appends its rows to a chunk of summaries, unless it has no lines.
    pub(crate) fn write_to(mut self, out: &mut Chunk) {
        let Some((first_ms, last_ms)) = self.times_ms else {
            return;
        };
        while self.totals.len() > LABELS_MAX.min(self.lines / LINES_PER_LABELS_MIN) {
            self.coarsen();
        }
        if self.totals.is_empty() {
            self.totals.insert(String::new(), Totals::default());
        }
        let mut packed = Vec::new();
        for (labels, Totals { count, sums }) in &self.totals {
            packed.clear();
            sums.iter().for_each(|sum| amounts::put(&mut packed, *sum));
            out.push(&ChunkRow {
                hash: NO_HASH,
                id: "",
                labels,
                revision: last_ms.wrapping_sub(first_ms) << 2 | self.detail as u64,
                time_ms: last_ms,
                amounts: &packed,
                count: *count,
            });
        }
    }
}
