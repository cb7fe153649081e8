//! Checks the summaries of a run against the lines (signed entries by time) that they summarize.
//!
//! Invariant: it holds one summary at a time, and shares no arithmetic with the code that builds
//! summaries.

use std::collections::BTreeMap;

use crate::StoreError;
use crate::disk::chunk::codec::Columns;
use crate::disk::chunk::summary::{Field, Grouping, SummaryRange};
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::meters::merge::BLOCKS_AHEAD;
use crate::disk::run::Run;
use crate::disk::run::chunk_reader::ChunkReader;
use headcount_model::{
    Chunk, ChunkRow, Decimal, Digest, EntryHasher, TenantName, amounts, has_mark, meters_of,
    names_of, texts_in,
};

/// A count, a sum and a maximum.
type Totals = (i64, Decimal, Option<Decimal>);

/// What a summary says, or should say.
#[derive(Default, PartialEq)]
struct Contents {
    /// By group, the totals of each meter.
    groups: BTreeMap<(String, String), Vec<Totals>>,
    digests: BTreeMap<String, Digest>,
}

impl Contents {
    fn add_digest(&mut self, meter: &str, digest: Digest) {
        match self.digests.get_mut(meter) {
            Some(sum) => *sum += digest,
            None => _ = self.digests.insert(meter.to_owned(), digest),
        }
    }
}

/// A stored summary, and the same computed from the lines so far.
struct Comparison {
    range: SummaryRange,
    grouping: Grouping,
    stored: Contents,
    computed: Contents,
    hasher: EntryHasher,
}

impl Comparison {
    /// Reads the summary that covers `time_ms`; `None` if there is none, or its rows disagree.
    fn at(summaries: &Chunk, time_ms: u64) -> Option<Self> {
        let first = (summaries.slots()).partition_point(|slot| slot.time_ms < time_ms);
        let mut rows = (first..summaries.len())
            .map(|at| summaries.row(at))
            .peekable();
        let range = rows
            .peek()
            .map(|row| SummaryRange::of(row.time_ms, row.revision))?;
        let mut grouping = Grouping {
            detail: range.detail,
            dropped: Vec::new(),
        };
        let mut stored = Contents::default();
        for row in rows.take_while(|row| row.time_ms == range.last_ms) {
            (SummaryRange::of(row.time_ms, row.revision) == range).then_some(())?;
            let dimensions = names_of(row.shape).zip(texts_in(row.texts));
            let dropped = dimensions.filter(|(_, text)| text.is_empty());
            grouping
                .dropped
                .extend(dropped.map(|(name, _)| name.to_owned()));
            let mut meters = Vec::new();
            for (at, meter) in meters_of(row.shape).enumerate() {
                let first = at * ChunkKind::Summary.amounts_per_meter();
                let field = |field: Field| amounts::nth(row.amounts, first + field as usize);
                let max = range.is_positive.then(|| field(Field::Max));
                meters.push((row.count, field(Field::Value), max));
                if range.has_digests {
                    stored.add_digest(meter, field(Field::Digest).into());
                }
            }
            let group = (row.shape.to_owned(), row.texts.to_owned());
            stored
                .groups
                .insert(group, meters)
                .is_none()
                .then_some(())?;
        }
        grouping.dropped.sort_unstable();
        grouping.dropped.dedup();
        (range.first_ms == time_ms).then(|| Self {
            range,
            grouping,
            stored,
            computed: Contents::default(),
            hasher: EntryHasher::default(),
        })
    }

    /// Adds a line. Returns `false` if the summary cannot be right.
    fn add(&mut self, line: &ChunkRow<'_>) -> bool {
        let group = self.grouping.group_of(line.shape, line.texts);
        let meters = meters_of(&group.0).count();
        if self.range.has_digests {
            let dimensions = names_of(line.shape).zip(texts_in(line.texts));
            self.hasher
                .start(line.id, (line.revision, line.time_ms), dimensions);
            for (meter, value) in meters_of(&group.0).zip(amounts::all(line.amounts)) {
                self.computed
                    .add_digest(meter, self.hasher.digest(value).signed(line.count));
            }
        }
        let totals = self.computed.groups.entry(group).or_default();
        totals.resize(meters, Default::default());
        for ((count, sum, max), value) in totals.iter_mut().zip(amounts::all(line.amounts)) {
            *count = count.wrapping_add(line.count);
            *sum = *sum + if line.count < 0 { -value } else { value };
            *max = self.range.is_positive.then_some(value).max(*max);
        }
        self.computed.groups.len() <= self.stored.groups.len()
            && (line.count > 0 || !self.range.is_positive)
            && !(self.range.is_unmarked && has_mark(line.shape))
    }
}

/// Whether each line of a run is within the time range in its index, and counted in its summary.
pub(super) fn are_summaries_right(run: &Run) -> Result<bool, StoreError> {
    let [mut lines, mut summaries] = [ChunkKind::Line, ChunkKind::Summary]
        .map(|kind| ChunkReader::new(run, kind, &Columns::Ids, BLOCKS_AHEAD));
    let mut last = None;
    while let Some(tenant) = lines.tenant_after(last.as_ref())? {
        if !is_tenant_right(&tenant, &mut lines, &mut summaries)? {
            return Ok(false);
        }
        last = Some(tenant);
    }
    Ok(true)
}

fn is_tenant_right(
    tenant: &TenantName,
    lines: &mut ChunkReader<'_>,
    summaries: &mut ChunkReader<'_>,
) -> Result<bool, StoreError> {
    let mut summary_rows = 0;
    let mut next = summaries.seek(tenant, SortKey::MIN)?;
    while let Some(chunk) = next {
        summary_rows += chunk.len();
        next = summaries.next()?;
    }
    let mut matched_rows = 0;
    let mut open = None::<Comparison>;
    let mut close = |ended: Option<Comparison>| {
        let matching = ended.filter(|ended| ended.stored == ended.computed);
        matched_rows += matching.map_or(0, |ended| ended.stored.groups.len());
    };
    next = lines.seek(tenant, SortKey::MIN)?;
    while let Some(chunk) = next {
        for line in chunk.rows() {
            close(open.take_if(|open| open.range.last_ms < line.time_ms));
            if summary_rows > 0 && open.is_none() {
                let found = summaries.seek(tenant, SortKey::first_at(line.time_ms))?;
                open = found.and_then(|found| Comparison::at(&found, line.time_ms));
            }
            let is_summed = open
                .as_mut()
                .map_or(summary_rows == 0, |open| open.add(&line));
            if !is_summed
                || !lines
                    .run
                    .may_have_lines(&(line.time_ms..line.time_ms.saturating_add(1)))
            {
                return Ok(false);
            }
        }
        next = lines.next()?;
    }
    close(open);
    Ok(matched_rows == summary_rows)
}
