//! The numbers of one tenant's rows in a memtable.
//!
//! Invariant: each line is in one sorted list, or among the open lines. Only the sorted lists have
//! counts by shape, so a tenant with few readings needs no allocation.
//!
//! The lists are sorted by time, so that a quota's window, or a page of readings, finds its lines
//! without a walk over those of a busy tenant.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;

use super::pages::{Pages, Selection};
use crate::disk::chunk::ChunkKind;
use headcount_model::{has_mark, meter_count, names_in, split_shape};

/// The lines of a sorted list. Tests reach many lists.
pub(crate) const LIST_LINES: usize = if cfg!(test) { 16 } else { 256 };
/// The memory of a counted shape, excluding its text.
const SHAPE_BYTES: usize = 64;
/// The bytes of a shape's row in a flush, excluding its names.
const SHAPE_ROW_BYTES: usize = 32;

/// [`LIST_LINES`] lines, sorted by time and hash.
#[derive(Clone)]
struct SortedList {
    times_ms: Range<u64>,
    numbers: Arc<[u32]>,
}

#[derive(Clone, Default)]
struct Sorted {
    lists: Vec<SortedList>,
    /// The signed number of their lines per shape. Entries that reach 0 are kept.
    shapes: BTreeMap<Box<str>, i64>,
}

/// The lines of a tenant; cheap to clone.
#[derive(Clone, Default)]
pub(super) struct TenantLines {
    sorted: Option<Arc<Sorted>>,
    open: SmallVec<u32, 4>,
}

/// The bytes of the rows that a flush makes of a tenant's shape: one for each meter.
fn shape_bytes(shape: &str, name_bytes: usize) -> usize {
    let (meters, names) = split_shape(shape);
    meters.len() + meter_count(shape) * (SHAPE_ROW_BYTES + names.len() + name_bytes)
}

/// Each series of adjacent lines that have the same shape, with its signed count.
fn series<'p>(pages: &'p Pages, lines: &[u32]) -> impl Iterator<Item = (&'p str, i64)> {
    let alike = lines.chunk_by(|one, next| pages.have_same_shape(*one, *next));
    alike.map(|alike| {
        let counts = alike.iter().map(|number| pages.slot(*number).count);
        (pages.shape(alike[0]), counts.sum())
    })
}

impl TenantLines {
    /// Adds the line with this number. Keeps `shapes_bytes` an upper bound on what the shapes take,
    /// for a tenant whose name has `name_bytes`.
    #[inline]
    pub(super) fn push(
        &mut self,
        (pages, number): (&Pages, u32),
        name_bytes: usize,
        shapes_bytes: &mut usize,
    ) {
        if (self.open.last()).is_none_or(|last| !pages.have_same_shape(*last, number)) {
            *shapes_bytes += shape_bytes(pages.shape(number), name_bytes);
        }
        self.open.push(number);
        if self.open.len() == LIST_LINES {
            self.sort_open(pages, name_bytes, shapes_bytes);
        }
    }

    /// Turns the open lines into a sorted list.
    fn sort_open(&mut self, pages: &Pages, name_bytes: usize, shapes_bytes: &mut usize) {
        let sorted = Arc::make_mut(self.sorted.get_or_insert_default());
        for (shape, count) in series(pages, &self.open) {
            if let Some(known) = sorted.shapes.get_mut(shape) {
                *known += count;
                *shapes_bytes -= shape_bytes(shape, name_bytes);
            } else {
                sorted.shapes.insert(shape.into(), count);
                *shapes_bytes += SHAPE_BYTES + shape.len();
            }
        }
        let numbers = Arc::<[u32]>::from(pages.sorted(&self.open, ChunkKind::Line).numbers);
        let [first_ms, last_ms] = [0, LIST_LINES - 1].map(|at| pages.slot(numbers[at]).time_ms);
        let times_ms = first_ms..last_ms + 1;
        sorted.lists.push(SortedList { times_ms, numbers });
        self.open.clear();
    }

    fn lists(&self) -> &[SortedList] {
        self.sorted.as_ref().map_or(&[], |sorted| &sorted.lists)
    }

    /// All lines, if they are too few for a sorted list.
    pub(super) fn few<'p>(&'p self, pages: &'p Pages) -> Option<Selection<'p>> {
        self.sorted.is_none().then(|| pages.select(&self.open[..]))
    }

    /// The lines within `times`, in no order, in parts that are not empty.
    pub(super) fn within<'p>(
        &'p self,
        pages: &'p Pages,
        times: Range<u64>,
    ) -> impl Iterator<Item = Selection<'p>> {
        let open = self.open.iter().copied();
        let open = Vec::from_iter(open.filter(|it| times.contains(&pages.slot(*it).time_ms)));
        let sorted = self.lists().iter().filter_map(move |list| {
            let overlaps = list.times_ms.start < times.end && times.start < list.times_ms.end;
            overlaps.then(|| Selection::cut_to(pages, &list.numbers, &times))
        });
        (sorted.chain([pages.select(open)])).filter(|lines| lines.len() > 0)
    }

    /// All lines, in parts that are each sorted.
    pub(super) fn sorted<'p>(&'p self, pages: &'p Pages) -> impl Iterator<Item = Selection<'p>> {
        let lists = self.lists().iter();
        let open = (!self.open.is_empty()).then(|| pages.sorted(&self.open, ChunkKind::Line));
        lists.map(|list| pages.select(&*list.numbers)).chain(open)
    }

    /// Each meter of each shape, with the names of its dimensions and a count. A shape may repeat.
    pub(super) fn meters<'p>(
        &'p self,
        pages: &'p Pages,
    ) -> impl Iterator<Item = (&'p str, &'p str, i64)> {
        let counted = self.sorted.iter().flat_map(|sorted| &sorted.shapes);
        let shapes = counted.map(|(shape, count)| (&**shape, *count));
        (shapes.chain(series(pages, &self.open))).flat_map(|(shape, count)| {
            let (meters, names) = split_shape(shape);
            names_in(meters).map(move |meter| (meter, names, count))
        })
    }

    /// Whether the lines with the mark of an estimate may not cancel out.
    pub(super) fn has_mark(&self, pages: &Pages) -> bool {
        (self.meters(pages)).any(|(_, names, count)| count != 0 && has_mark(names))
    }
}
