//! Reads a page of one or many tenants' readings by merging their lines (signed entries by time).
//!
//! Invariant: a page seeks to the cursor and examines at most [`EXAMINED_MAX`] lines. So its cost
//! depends only on the lines read, and a selective filter gives a short page. A list of
//! estimates passes over the times that have none.
//!
//! One id can have many pages of lines at one time. No seek leads into them, so a page passes over
//! them all, and [reads ahead](crate::disk::totals::wide_lists) for the next pages.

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
use crate::disk::totals::wide_lists::{WideList, WideLists};
use headcount_model::{
    ChunkRow, EntryKey, EntryPage, ErasedTenants, LISTED_TENANTS_MAX, ListEntry, ListOf, ListsOf,
    Order, RESERVED_DIMENSION, TenantLists, TenantName, meters_of, names_of, texts_in,
};

/// The most lines that a page examines: about a tenth of a second.
const EXAMINED_MAX: usize = 250_000;
const BLOCKS_AHEAD: u64 = 4;
/// An id is wide for a list if it has more lines at one time than this many pages have entries.
const NARROW_PAGES_MAX: usize = 4;

/// What lists are read from.
#[derive(Clone, Copy)]
pub(super) struct ListSources<'r> {
    pub(super) runs: &'r [Arc<Run>],
    pub(super) memory: &'r [Excerpt],
    pub(super) work: &'r Work<'r>,
    pub(super) wide_lists: Option<&'r WideLists>,
    /// The list that the page continues.
    pub(super) wide_list: Option<&'r WideList>,
}

impl ListSources<'_> {
    /// The page, if it continues a wide list and also ends within it.
    fn wide_page(self, asked: &ListOf) -> Result<Option<EntryPage>, ReadStop> {
        let Some((list, all)) = self.wide_list.zip(self.wide_lists) else {
            return Ok(None);
        };
        let page = list.page(asked, |larger| Filling::new(larger, self).page(larger))?;
        if page.is_none() {
            all.end(list);
        }
        Ok(page)
    }
}

pub(super) fn page(asked: &ListOf, from: ListSources<'_>) -> Result<EntryPage, ReadStop> {
    (from.wide_page(asked)?).map_or_else(|| Filling::new(asked, from).page(asked), Ok)
}

/// Reads the lists of many tenants, until the page is full.
pub(super) fn pages(
    asked: &ListsOf,
    erased: &ErasedTenants,
    from: ListSources<'_>,
) -> Result<TenantLists, ReadStop> {
    let first = &asked.list.tenant;
    if asked.tenants.iter().any(|span| span.has(first.as_str()))
        && !erased.hides(first)
        && let Some(page) = from.wide_page(&asked.list)?
    {
        return Ok(TenantLists([(first.clone(), page)].into()));
    }
    let mut filling = Filling::new(&asked.list, from);
    let mut lists = TenantLists::default();
    let mut own = asked.list.clone();
    let mut visited = 0;
    for span in &asked.tenants {
        let mut next = least_name(asked.start_in(span));
        while let Some(tenant) = next.filter(|tenant| span.has(tenant.as_str())) {
            if !erased.hides(&tenant) {
                own.after = (asked.list.after.clone()).filter(|_| tenant == asked.list.tenant);
                own.tenant = tenant.clone();
                let mut page = EntryPage::default();
                if own.limit == 0 || filling.bytes >= own.bytes_max || visited == LISTED_TENANTS_MAX
                {
                    page.end = Some(EntryKey::before_all(own.order));
                } else {
                    page = filling.page(&own)?;
                }
                visited += 1;
                own.limit -= page.entries.len();
                lists
                    .0
                    .extend((!page.is_blank()).then(|| (tenant.clone(), page)));
                if lists.end().is_some() {
                    return Ok(lists);
                }
            }
            from.work.count(1)?;
            next = filling.merge.tenant_after(Some(&tenant))?;
        }
    }
    Ok(lists)
}

/// The least name of a tenant from `start` on; `None` if no name begins with `start`.
fn least_name(start: &str) -> Option<TenantName> {
    // "." and ".." are no names, but begin some.
    let longer = || TenantName::new(&format!("{start} ")).ok();
    TenantName::new(start).ok().or_else(longer)
}

/// A page that is being read.
struct Filling<'r> {
    /// The runs that may have lines in the period.
    runs: Vec<&'r Arc<Run>>,
    from: ListSources<'r>,
    merge: ChunkMerge<'r>,
    examined: usize,
    bytes: usize,
    buffer: String,
}

impl<'r> Filling<'r> {
    fn new(asked: &ListOf, from: ListSources<'r>) -> Self {
        let ListSources { runs, memory, .. } = from;
        let runs = Vec::from_iter((runs.iter()).filter(|run| run.may_have_lines(&asked.times_ms)));
        Self {
            merge: ChunkMerge::new(ChunkKind::Line, runs.iter().copied(), memory, BLOCKS_AHEAD),
            runs,
            from,
            examined: 0,
            bytes: 0,
            buffer: String::new(),
        }
    }

    /// Reads the entries of one tenant. Tenants must ascend.
    fn page(&mut self, asked: &ListOf) -> Result<EntryPage, ReadStop> {
        let marks = asked.filter.get(RESERVED_DIMENSION);
        let mut spans = vec![asked.times_ms.clone()];
        if marks.is_some_and(|allowed| !allowed.contains("")) {
            let period = (&asked.tenant, &asked.times_ms);
            let ListSources { memory, work, .. } = self.from;
            spans = marked_times(period, self.runs.iter().copied(), memory, work)?;
        }
        if asked.order == Order::Desc {
            spans.reverse();
        }
        let mut page = EntryPage::default();
        for times in spans.iter().map(|it| intersection(it, &asked.times_ms)) {
            if !times.is_empty() && page.end.is_none() {
                self.add(&mut page, asked, times)?;
            }
        }
        Ok(page)
    }

    /// Adds the entries within `times` that follow the cursor, until the page has its end.
    fn add(
        &mut self,
        page: &mut EntryPage,
        asked: &ListOf,
        times: Range<u64>,
    ) -> Result<(), ReadStop> {
        let merge = &mut self.merge;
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
                    if lines.iter().len() > NARROW_PAGES_MAX * page.entries.len()
                        && let Some(wide_lists) = self.from.wide_lists
                    {
                        wide_lists.note(asked, time_ms);
                    }
                    return Ok(());
                }
                self.bytes += entry.bytes();
                page.entries.push(entry);
            }
            self.from.work.count(1)?;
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
