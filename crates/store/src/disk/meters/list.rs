//! Reads a page of a tenant's list of readings by merging its lines (signed entries by time).
//!
//! Invariant: a page seeks to the cursor and examines at most [`EXAMINED_MAX`] lines. So its cost
//! depends only on the lines read, and a selective filter gives a short page.

use std::sync::Arc;

use super::merge::ChunkMerge;
use super::work::{Stop, Work};
use crate::disk::chunk::{ChunkRow, Kind, SortKey, meters_of, names_of};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::run::Run;
use headcount_model::{Entry, EntryKey, EntryPage, ListOf, Order, texts_in};

/// The most lines that a page examines: about a tenth of a second.
const EXAMINED_MAX: usize = 250_000;
const BLOCKS_AHEAD: u64 = 4;

pub(super) fn page(
    asked: &ListOf,
    runs: &[Arc<Run>],
    memory: &[Excerpt],
    work: &Work<'_>,
) -> Result<EntryPage, Stop> {
    let (mut page, order) = (EntryPage::default(), asked.order);
    if asked.times_ms.is_empty() {
        return Ok(page);
    }
    let runs = runs
        .iter()
        .filter(|run| run.may_have_lines(&asked.times_ms));
    let mut merge = ChunkMerge::new(Kind::Line, runs, memory, BLOCKS_AHEAD);
    merge.seek(&asked.tenant, first_key(asked), order)?;
    let (mut examined, mut bytes, mut found) = (0, 0, Vec::new());
    while let Some((SortKey { time_ms, hash }, lines)) = merge.next()?
        && asked.times_ms.contains(&time_ms)
    {
        found.extend(lines.iter().filter_map(|line| entry_of(&line, asked)));
        found.sort_by(|one, other| order.of(one.version.meters().cmp(other.version.meters())));
        if let Some(after) = &asked.after
            && (after.time_ms, after.hash) == (time_ms, hash)
        {
            found.retain(|entry| entry.key().compare(after, order).is_gt());
        }
        for entry in found.drain(..) {
            let is_full = page.entries.len() >= asked.limit || bytes >= asked.bytes_max;
            if let Some(last) = page.entries.last().filter(|_| is_full) {
                page.end = Some(last.key());
                return Ok(page);
            }
            bytes += entry.bytes();
            page.entries.push(entry);
        }
        work.count(1)?;
        examined += 1;
        if examined == EXAMINED_MAX {
            page.end = Some(EntryKey {
                time_ms,
                hash,
                meter: None,
            });
            break;
        }
    }
    Ok(page)
}

/// Where the page begins: at the cursor, unless that is before the period.
fn first_key(asked: &ListOf) -> SortKey {
    let cursor = asked.after.as_ref().map(|after| SortKey {
        time_ms: after.time_ms,
        hash: after.hash,
    });
    match asked.order {
        Order::Asc => SortKey::first_at(asked.times_ms.start).max(cursor.unwrap_or(SortKey::MIN)),
        Order::Desc => {
            let last = SortKey::last_at(asked.times_ms.end - 1);
            cursor.map_or(last, |cursor| cursor.min(last))
        }
    }
}

/// The line as a list entry, if it matches the query's meters and filter.
#[inline]
fn entry_of(line: &ChunkRow<'_>, asked: &ListOf) -> Option<Entry> {
    let is_asked = |meter: &str| asked.meters.contains(meter);
    let passes = asked.filter.iter().all(|(name, wanted)| {
        let mut dimensions = names_of(line.shape).zip(texts_in(line.texts));
        wanted.contains(
            dimensions
                .find(|(other, _)| other == name)
                .map_or("", |(_, text)| text),
        )
    });
    if !passes {
        return None;
    }
    let version = if asked.meters.is_empty() {
        line.version()
    } else if meters_of(line.shape).any(is_asked) {
        line.version().only_in(is_asked)?
    } else {
        return None;
    };
    Some(Entry {
        hash: line.hash,
        id: (!line.id.is_empty()).then(|| line.id.into()),
        version,
    })
}
