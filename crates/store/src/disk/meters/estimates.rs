//! Finds the open estimates of reservations without reading a tenant's other lines.
//!
//! Invariant: the result may have too much, but lacks nothing: shapes name every tenant with an
//! estimate, and a summary shows whether its range may have one.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use super::backlog::{BLOCKS_AHEAD, each_chunk};
use super::tenant_list::next_tenant;
use super::work::{ReadStop, Work};
use crate::disk::chunk::ChunkKind;
use crate::disk::chunk::projection::{Estimates, Projection, WantedColumns};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::run::Run;
use crate::disk::run::chunk_reader::ChunkReader;
use crate::disk::run::row_merge::RowMerge;
use crate::disk::run::section::{SEPARATOR, Section, past};
use headcount_model::{ErasedTenants, Precedence, RESERVING_TENANTS_MAX, TenantName, TenantSpan};

/// The first tenants of `span` after `after` that have an estimate with a deadline.
pub(super) fn reserving_tenants(
    mut shapes: RowMerge<'_>,
    (span, after): (&TenantSpan, Option<&TenantName>),
    erased: &ErasedTenants,
    work: &Work<'_>,
) -> Result<BTreeSet<TenantName>, ReadStop> {
    let past_tenant = |tenant: &TenantName| past(Section::Shapes.prefix(&[tenant.as_str()]));
    let start = [&[Section::Shapes as u8], span.start().as_bytes()].concat();
    shapes.seek(&after.map(past_tenant).unwrap_or_default().max(start))?;
    let mut found = BTreeSet::new();
    while found.len() < RESERVING_TENANTS_MAX
        && let Some(tenant) = next_tenant(&shapes)?.filter(|tenant| span.has(tenant.as_str()))
    {
        work.count(1)?;
        let names = shapes.row().and_then(|(key, _)| {
            let names = key.rsplit(|byte| *byte == SEPARATOR).next()?;
            str::from_utf8(names).ok()
        });
        let names = names.ok_or_else(|| shapes.bad_row())?;
        if Precedence::of(0, names) == Precedence::Estimate && !erased.hides(&tenant) {
            shapes.seek(&past_tenant(&tenant))?;
            found.insert(tenant);
        } else {
            shapes.advance()?;
        }
    }
    Ok(found)
}

/// The disjoint times, ascending, at which a tenant may have estimates within `period`.
pub(super) fn marked_times<'r>(
    (tenant, period): (&TenantName, &Range<u64>),
    runs: impl Iterator<Item = &'r Arc<Run>>,
    memory: &[Excerpt],
    work: &Work<'_>,
) -> Result<Vec<Range<u64>>, ReadStop> {
    let wanted = WantedColumns::default();
    let mut found = Vec::new();
    let mut note = |lines: &Projection| {
        let times = marked_rows(lines).map(|at| lines.times_ms[at]);
        let bounds = times.clone().min().zip(times.max());
        found.extend(bounds.map(|(first, last)| first..last + 1));
        work.count(lines.len())
    };
    for excerpt in memory {
        for lines in excerpt.lines_within(tenant, period) {
            note(&wanted.project(&lines.to_chunk(), ChunkKind::Line))?;
        }
    }
    for run in runs {
        let reader = |kind| ChunkReader::new(run, kind, &wanted, BLOCKS_AHEAD);
        let mut summaries = reader(ChunkKind::Summary);
        let mut ranges = None::<Vec<_>>;
        each_chunk(&mut summaries, tenant, period, |rows| {
            let marked = marked_rows(rows).map(|at| rows.range(at));
            let ranges = ranges.get_or_insert_default();
            ranges.extend(marked.map(|range| range.first_ms..range.last_ms + 1));
            ranges.dedup();
            work.count(rows.len())
        })?;
        let mut lines = reader(ChunkKind::Line);
        // A tenant with few lines has no summaries.
        for times in ranges.unwrap_or_else(|| vec![period.clone()]) {
            each_chunk(&mut lines, tenant, &times, |lines| note(lines))?;
        }
    }
    found.sort_unstable_by_key(|times| times.start);
    found.dedup_by(|next, kept| {
        let overlaps = next.start <= kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
    Ok(found)
}

fn marked_rows(rows: &Projection) -> impl Iterator<Item = usize> + Clone {
    (0..rows.len()).filter(|at| rows.estimates[*at] != Estimates::None)
}
