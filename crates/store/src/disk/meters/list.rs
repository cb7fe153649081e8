//! Reads a page of a tenant's list of readings by merging its lines (signed entries by time).
//!
//! Invariant: a page seeks to the cursor and examines at most [`EXAMINED_MAX`] lines. So its cost
//! depends only on the lines read, and a selective filter gives a short page. A list of
//! estimates passes over the times that have none.
//!
//! One id can have many pages of lines at one time. No seek leads into them, so each of those pages
//! passes over them all, but sorts, cancels and builds only its own.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;
use std::sync::Arc;

use super::estimates::marked_times;
use super::merge::{ChunkMerge, MergedRows, cancel};
use super::scanner::intersection;
use super::work::{ReadStop, Work};
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::run::Run;
use headcount_model::{EntryKey, EntryPage, ListEntry, ListOf, Order, RESERVED_DIMENSION, texts_in, ChunkRow, meters_of, names_of};

/// The most lines that a page examines: about a tenth of a second.
const EXAMINED_MAX: usize = 250_000;
const BLOCKS_AHEAD: u64 = 4;

pub(super) fn page(
    asked: &ListOf,
    runs: &[Arc<Run>],
    memory: &[Excerpt],
    work: &Work<'_>,
) -> Result<EntryPage, ReadStop> {
    let runs = runs
        .iter()
        .filter(|run| run.may_have_lines(&asked.times_ms));
    let marks = asked.filter.get(RESERVED_DIMENSION);
    let mut spans = vec![asked.times_ms.clone()];
    if marks.is_some_and(|allowed| !allowed.contains("")) {
        spans = marked_times((&asked.tenant, &asked.times_ms), runs.clone(), memory, work)?;
    }
    if asked.order == Order::Desc {
        spans.reverse();
    }
    let mut merge = ChunkMerge::new(ChunkKind::Line, runs, memory, BLOCKS_AHEAD);
    let mut filling = Filling::default();
    for times in spans.iter().map(|it| intersection(it, &asked.times_ms)) {
        if !times.is_empty() && filling.page.end.is_none() {
            filling.add(&mut merge, asked, times, work)?;
        }
    }
    Ok(filling.page)
}

/// A page that is being read.
#[derive(Default)]
struct Filling {
    page: EntryPage,
    examined: usize,
    bytes: usize,
    buffer: String,
}

impl Filling {
    /// Adds the entries within `times` that follow the cursor, until the page has its end.
    fn add(
        &mut self,
        merge: &mut ChunkMerge<'_>,
        asked: &ListOf,
        times: Range<u64>,
        work: &Work<'_>,
    ) -> Result<(), ReadStop> {
        let page = &mut self.page;
        let first = first_key(asked, &times);
        if !times.contains(&first.time_ms) {
            return Ok(());
        }
        merge.seek(&asked.tenant, first, asked.order)?;
        while let Some((SortKey { time_ms, hash }, lines)) = merge.next_signed()?
            && times.contains(&time_ms)
        {
            let after = asked.after.as_ref();
            let after = after.filter(|after| (after.time_ms, after.hash) == (time_ms, hash));
            for line in listed(lines, asked, after) {
                let Some(entry) = entry_of(&line, asked, &mut self.buffer) else {
                    continue;
                };
                let is_full = page.entries.len() >= asked.limit || self.bytes >= asked.bytes_max;
                if let Some(last) = page.entries.last().filter(|_| is_full) {
                    page.end = Some(last.key());
                    return Ok(());
                }
                self.bytes += entry.bytes();
                page.entries.push(entry);
            }
            work.count(1)?;
            self.examined += 1;
            if self.examined == EXAMINED_MAX {
                page.end = Some(EntryKey {
                    time_ms,
                    hash,
                    meter: None,
                });
                break;
            }
        }
        Ok(())
    }
}

/// Where the page begins within `times`: at the cursor, unless that is before them.
fn first_key(asked: &ListOf, times: &Range<u64>) -> SortKey {
    let cursor = asked.after.as_ref().map(|after| SortKey {
        time_ms: after.time_ms,
        hash: after.hash,
    });
    match asked.order {
        Order::Asc => SortKey::first_at(times.start).max(cursor.unwrap_or(SortKey::MIN)),
        Order::Desc => {
            let last = SortKey::last_at(times.end - 1);
            cursor.map_or(last, |cursor| cursor.min(last))
        }
    }
}

/// An entry's first meter. Of the entries with one id and time, the greatest rank is listed first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank<'m> {
    Asc(Reverse<&'m str>),
    Desc(&'m str),
}

impl<'m> Rank<'m> {
    fn new(meter: &'m str, order: Order) -> Self {
        match order {
            Order::Asc => Self::Asc(Reverse(meter)),
            Order::Desc => Self::Desc(meter),
        }
    }

    /// `None` unless the line matches the query's meters and filter.
    #[inline]
    fn of(line: &ChunkRow<'m>, asked: &ListOf) -> Option<Self> {
        let passes = asked.filter.iter().all(|(name, wanted)| {
            let mut dimensions = names_of(line.shape).zip(texts_in(line.texts));
            wanted.contains(
                dimensions
                    .find(|(other, _)| other == name)
                    .map_or("", |(_, text)| text),
            )
        });
        passes.then_some(())?;
        let is_asked = |meter: &&str| asked.meters.is_empty() || asked.meters.contains(*meter);
        let first = meters_of(line.shape).find(is_asked)?;
        Some(Self::new(first, asked.order))
    }
}

/// The matching live lines of one id and time, in the list's order. `after` is a cursor among them.
fn listed<'m>(
    lines: MergedRows<'m>,
    asked: &ListOf,
    after: Option<&EntryKey>,
) -> impl Iterator<Item = ChunkRow<'m>> + use<'m> {
    let is_ahead = |rank: Rank<'_>| {
        after.is_none_or(|after| {
            (after.meter.as_deref()).is_some_and(|meter| rank < Rank::new(meter, asked.order))
        })
    };
    let mut ranked = lines.iter().enumerate().filter_map(|(at, line)| {
        let rank = Rank::of(&line, asked)?;
        is_ahead(rank).then_some((rank, at))
    });
    // Nearly every id has one line at a time, which needs no heap.
    let only = (lines.iter().len() == 1).then(|| ranked.next()).flatten();
    let only = only.map(|(_, at)| lines.get(at));
    let mut ranked: BinaryHeap<_> = ranked.collect();
    let of_next_rank = move || {
        let (rank, at) = ranked.pop()?;
        // Lines that cancel each other have the same meters, and so the same rank.
        let mut same = vec![lines.get(at)];
        while let Some(next) = ranked.peek_mut().filter(|next| next.0 == rank) {
            same.push(lines.get(PeekMut::pop(next).1));
        }
        if same.len() > 1 {
            cancel(&mut same, |line| *line);
        }
        Some(same)
    };
    (only.into_iter()).chain(std::iter::from_fn(of_next_rank).flatten())
}

/// The line as a list entry, reduced to the query's meters.
#[inline]
fn entry_of(line: &ChunkRow<'_>, asked: &ListOf, buffer: &mut String) -> Option<ListEntry> {
    let is_asked = |meter: &str| asked.meters.is_empty() || asked.meters.contains(meter);
    let version = line.version_in(is_asked, buffer)?;
    Some(ListEntry {
        hash: line.hash,
        id: (!line.id.is_empty()).then(|| line.id.into()),
        version,
    })
}
