//! A projection: the columns of a chunk that one query needs.
//!
//! Invariant: a chunk gives the same rows whether it is projected from memory or from disk.
//!
//! The filter is tested first, once per dictionary entry, and only matching rows get their amounts.

use std::ops::Range;

use hashbrown::HashSet;

use super::ChunkKind;
use super::codec::{Columns, DecodedChunk, Decoder, FixedColumns, decode_dimension, is_legacy};
use super::dimensions::{Column, Schema};
use super::numbers::{Short, take_bytes};
use super::summary::{Detail, Field, SummaryRange};
use super::texts::Texts;
use crate::util::bytes::ByteCursor;
use headcount_model::{
    Chunk, Decimal, EntryHasher, Precedence, Slot, Subset, amounts, has_mark, meters_of, names_of,
    texts_in,
};

/// The columns that a query needs.
#[derive(Default)]
pub(crate) struct WantedColumns<'q> {
    pub(crate) meter: &'q str,
    /// The dimensions, each once.
    pub(crate) names: Vec<&'q str>,
    /// The allowed texts of some dimensions, which are given as indexes of `names`.
    pub(crate) filter: Vec<(usize, HashSet<&'q str>)>,
    /// The lines that may match. Summaries are not tested: see [`Projection::estimates`].
    pub(crate) subset: Subset,
    /// What to put into [`Projection::values`], if anything.
    pub(crate) field: Option<Field>,
}

/// One dimension of all rows.
pub(crate) struct Dimension {
    /// The last text is empty, and stands for a missing dimension. Texts may repeat.
    pub(crate) texts: Texts,
    /// For each row, an index of `texts`.
    pub(crate) codes: Short<usize>,
}

impl Dimension {
    /// Spreads the codes of the rows that have the dimension over all rows.
    fn new(
        mut texts: Texts,
        codes: Short<usize>,
        is_present: impl ExactSizeIterator<Item = bool>,
    ) -> Self {
        let missing = texts.len();
        texts.push("");
        if codes.len() == is_present.len() {
            return Self { texts, codes };
        }
        let mut codes = codes.into_iter();
        let code = |is_present: bool| {
            is_present
                .then(|| codes.next())
                .flatten()
                .unwrap_or(missing)
        };
        Self {
            texts,
            codes: is_present.map(code).collect(),
        }
    }

    #[inline]
    pub(crate) fn text(&self, at: usize) -> &str {
        self.texts.get(self.codes[at])
    }

    /// Whether a summary row stands for lines that have the dimension, but lacks their values.
    #[inline]
    pub(crate) fn is_dropped(&self, at: usize) -> bool {
        self.codes[at] + 1 < self.texts.len() && self.text(at).is_empty()
    }
}

/// Which lines of a row are estimates, as far as its shape shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Estimates {
    None,
    /// The row has only the mark that a sender can set, or is a summary without dimensions.
    Unknown,
    All,
}

/// See the module documentation. Each column has one element per row.
pub(crate) struct Projection {
    pub(crate) kind: ChunkKind,
    pub(crate) times_ms: Short<u64>,
    revisions: Short<u64>,
    pub(crate) counts: Short<i64>,
    pub(crate) has_meter: Short<bool>,
    pub(crate) estimates: Short<Estimates>,
    /// Whether the row has the meter, passes the filter, and is in the subset.
    pub(crate) matches: Short<bool>,
    /// Ends at the last row that [has a value](Self::has_value), and is 0 for the other rows. A
    /// negative line has the value of the line that it cancels.
    pub(crate) values: Vec<Decimal>,
    /// In the order of [`WantedColumns::names`].
    pub(crate) dimensions: Vec<Dimension>,
}

impl Projection {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.times_ms.len()
    }

    /// Whether a query can use the row's amount. A summary that lacks a wanted dimension is
    /// useless.
    #[inline]
    fn has_value(&self, at: usize) -> bool {
        let is_dropped = |dimension: &Dimension| dimension.is_dropped(at);
        self.matches[at]
            && (self.kind != ChunkKind::Summary || !self.dimensions.iter().any(is_dropped))
    }

    /// What a row adds to a sum; 0 if no field is wanted. A summary's sums have their signs
    /// already.
    #[inline]
    pub(crate) fn signed_value(&self, at: usize) -> Decimal {
        let value = self.values.get(at).copied().unwrap_or_default();
        if self.kind == ChunkKind::Line && self.counts[at] < 0 {
            -value
        } else {
            value
        }
    }

    /// The range of a summary row.
    pub(crate) fn range(&self, at: usize) -> SummaryRange {
        SummaryRange::of(self.times_ms[at], self.revisions[at])
    }
}

impl DecodedChunk for Projection {
    fn part(&self, rows: Range<usize>) -> Self {
        // A dictionary with the texts of other tenants would be searched for each of them.
        let dimension = |whole: &Dimension| {
            let is_present = rows.clone().map(|at| !whole.text(at).is_empty());
            let mut texts = Texts::default();
            let present = rows.clone().map(|at| whole.text(at));
            (present.filter(|text| !text.is_empty())).for_each(|text| texts.push(text));
            let codes = (0..texts.len()).collect();
            Dimension::new(texts, codes, is_present)
        };
        let valued = rows.start..rows.end.min(self.values.len());
        Self {
            kind: self.kind,
            times_ms: Short::from(&self.times_ms[rows.clone()]),
            revisions: Short::from(&self.revisions[rows.clone()]),
            counts: Short::from(&self.counts[rows.clone()]),
            has_meter: Short::from(&self.has_meter[rows.clone()]),
            estimates: Short::from(&self.estimates[rows.clone()]),
            matches: Short::from(&self.matches[rows.clone()]),
            values: self.values.get(valued).unwrap_or_default().to_vec(),
            dimensions: self.dimensions.iter().map(dimension).collect(),
        }
    }
}

impl WantedColumns<'_> {
    /// Whether the values must be computed from whole rows.
    fn hashes_rows(&self, kind: ChunkKind) -> bool {
        self.field == Some(Field::Digest) && kind != ChunkKind::Summary
    }

    /// Whether the subset may lack some lines of a chunk, which then are tested as whole rows.
    fn may_lack_lines<'s>(
        &self,
        mut shapes: impl Iterator<Item = &'s str>,
        revisions: &[u64],
        kind: ChunkKind,
    ) -> bool {
        let may_lack = |shape: &str| {
            let (_, names) = shape.split_once('/').unwrap_or_default();
            (self.subset.may_lack_names(names))
                && (revisions.iter()).any(|revision| self.subset.may_lack(*revision, names))
        };
        kind == ChunkKind::Line && !self.subset.is_all() && shapes.any(may_lack)
    }

    /// For each shape that has the meter, the index of the wanted amount.
    fn indexes<'s>(
        &self,
        shapes: impl Iterator<Item = &'s str>,
        kind: ChunkKind,
    ) -> Short<Option<usize>> {
        let field = self
            .field
            .filter(|_| kind == ChunkKind::Summary)
            .map_or(0, |field| field as usize);
        let meters = shapes.map(|shape| meters_of(shape).position(|meter| meter == self.meter));
        meters
            .map(|meter| Some(meter? * kind.amounts_per_meter() + field))
            .collect()
    }

    /// Computes [`Projection::matches`].
    fn matches(&self, has_meter: &[bool], dimensions: &[Dimension]) -> Short<bool> {
        let mut matches = Short::from(has_meter);
        for (column, allowed) in &self.filter {
            let Dimension { texts, codes } = &dimensions[*column];
            let passes: Vec<_> = texts.iter().map(|text| allowed.contains(text)).collect();
            for (matches, code) in matches.iter_mut().zip(codes) {
                *matches &= passes[*code];
            }
        }
        matches
    }

    /// The length of [`Projection::values`].
    fn valued_rows(&self, rows: &Projection) -> usize {
        let last = |_| (0..rows.len()).rfind(|at| rows.has_value(*at));
        self.field.and_then(last).map_or(0, |last| last + 1)
    }

    /// Projects a chunk in memory.
    pub(crate) fn project(&self, chunk: &Chunk, kind: ChunkKind) -> Projection {
        let part = chunk.slots();
        let slots = part.iter();
        let indexes = self.indexes(chunk.shapes(), kind);
        let has_meter = slots
            .clone()
            .map(|slot| indexes[slot.shape as usize].is_some());
        let has_meter: Short<_> = has_meter.collect();
        let dimensions = self
            .names
            .iter()
            .map(|name| dimension_of(chunk, part, name));
        let dimensions: Vec<_> = dimensions.collect();
        let shapes_and_revisions = part.iter().map(|it| (it.shape as usize, it.revision));
        let mut rows = Projection {
            kind,
            times_ms: slots.clone().map(|slot| slot.time_ms).collect(),
            revisions: slots.clone().map(|slot| slot.revision).collect(),
            counts: slots.map(|slot| slot.count).collect(),
            matches: self.matches(&has_meter, &dimensions),
            has_meter,
            estimates: estimates_of(chunk.shapes(), shapes_and_revisions, kind),
            values: Vec::new(),
            dimensions,
        };
        if self.may_lack_lines(chunk.shapes(), &rows.revisions, kind) {
            for (at, matches) in rows.matches.iter_mut().enumerate() {
                let row = chunk.row(at);
                let entry = (row.revision, row.labels());
                *matches &= (self.subset).has_entry(self.meter, entry, amounts::all(row.amounts));
            }
        }
        let mut hasher = self.hashes_rows(kind).then(EntryHasher::default);
        let value = |at: usize| {
            let index = indexes[part[at].shape as usize].filter(|_| rows.has_value(at))?;
            let row = chunk.row(at);
            let value = amounts::nth(row.amounts, index);
            Some(hasher.as_mut().map_or(value, |hasher| {
                let dimensions = names_of(row.shape).zip(texts_in(row.texts));
                hasher.start(row.id, (row.revision, row.time_ms), dimensions);
                hasher.digest(value).into()
            }))
        };
        let values = (0..self.valued_rows(&rows)).map(value);
        rows.values = values.map(Option::unwrap_or_default).collect();
        rows
    }

    fn take_dimensions(
        &self,
        cursor: &mut ByteCursor<'_>,
        fixed: &FixedColumns,
    ) -> Option<Vec<Dimension>> {
        if self.names.is_empty() {
            return Some(Vec::new());
        }
        let schema = Schema::of(fixed.shapes.iter());
        let stored = schema
            .names
            .iter()
            .map(|_| take_bytes(cursor))
            .collect::<Option<Short<_>>>()?;
        let decode = |name: &&str| {
            let column = schema.names.iter().position(|stored| stored == name);
            let shapes = schema.columns_of.iter();
            let in_shape =
                Short::from_iter(shapes.map(|own| column.is_some_and(|at| own.contains(&at))));
            let is_present = fixed.shape_of.iter().map(|shape| in_shape[*shape]);
            let (texts, codes) = match column {
                Some(at) => {
                    decode_dimension(stored[at], is_present.clone().map(usize::from).sum())?
                }
                None => Default::default(),
            };
            Some(Dimension::new(texts, codes, is_present))
        };
        self.names.iter().map(decode).collect()
    }
}

/// Computes [`Projection::estimates`] from the shape and the revision of each row.
fn estimates_of<'s>(
    shapes: impl Iterator<Item = &'s str>,
    rows: impl Iterator<Item = (usize, u64)>,
    kind: ChunkKind,
) -> Short<Estimates> {
    let of_shape = |shape: &str| match shape.split_once('/') {
        _ if !has_mark(shape) => Estimates::None,
        Some((_, names)) if Precedence::of(0, names) == Precedence::Estimate => Estimates::All,
        _ => Estimates::Unknown,
    };
    let of_shapes = Short::from_iter(shapes.map(of_shape));
    if kind != ChunkKind::Summary {
        return rows.map(|(shape, _)| of_shapes[shape]).collect();
    }
    let of_summary = |(shape, revision): (usize, u64)| match SummaryRange::of(0, revision) {
        range if range.detail == Detail::Dimensions || range.is_unmarked => of_shapes[shape],
        _ => Estimates::Unknown,
    };
    rows.map(of_summary).collect()
}

fn dimension_of(chunk: &Chunk, part: &[Slot], name: &str) -> Dimension {
    let position = |shape| names_of(shape).position(|other| other == name);
    let positions = Short::from_iter(chunk.shapes().map(position));
    let mut column = Column::with_capacity(part.len());
    let mut texts = Texts::default();
    for slot in part {
        if let Some(position) = positions[slot.shape as usize] {
            column.push(
                texts_in(chunk.texts_of(slot))
                    .nth(position)
                    .unwrap_or_default(),
            );
        }
    }
    column
        .dictionary
        .texts
        .iter()
        .for_each(|text| texts.push(text));
    let codes = column.codes.into_iter().map(|code| code as usize).collect();
    let is_present = part
        .iter()
        .map(|slot| positions[slot.shape as usize].is_some());
    Dimension::new(texts, codes, is_present)
}

impl Decoder for WantedColumns<'_> {
    type Output = Projection;

    fn decode(&self, bytes: &[u8], kind: ChunkKind) -> Option<Projection> {
        if self.hashes_rows(kind) {
            return Some(self.project(&Columns::Ids.decode(bytes, kind)?, kind));
        } else if is_legacy(bytes) {
            return Some(self.project(&Columns::Versions.decode(bytes, kind)?, kind));
        }
        let cursor = &mut ByteCursor::new(bytes);
        let fixed = FixedColumns::take(cursor, kind)?;
        let mut packed = take_bytes(cursor)?;
        if self.may_lack_lines(fixed.shapes.iter(), &fixed.revisions, kind) {
            return Some(self.project(&Columns::Versions.decode(bytes, kind)?, kind));
        }
        let indexes = self.indexes(fixed.shapes.iter(), kind);
        let has_meter = fixed.shape_of.iter().map(|shape| indexes[*shape].is_some());
        let has_meter: Short<_> = has_meter.collect();
        let dimensions = self.take_dimensions(cursor, &fixed)?;
        let amounts_per_row = fixed.amounts_per_row(kind);
        let shapes_and_revisions =
            (fixed.shape_of.iter().copied()).zip(fixed.revisions.iter().copied());
        let mut rows = Projection {
            kind,
            matches: self.matches(&has_meter, &dimensions),
            has_meter,
            estimates: estimates_of(fixed.shapes.iter(), shapes_and_revisions, kind),
            dimensions,
            times_ms: fixed.times_ms,
            revisions: fixed.revisions,
            counts: fixed.counts,
            values: Vec::new(),
        };
        let shapes = &fixed.shape_of[..self.valued_rows(&rows)];
        rows.values.reserve_exact(shapes.len());
        let mut skipped = 0;
        for (at, &shape) in shapes.iter().enumerate() {
            if let Some(index) = indexes[shape].filter(|_| rows.has_value(at)) {
                rows.values
                    .push(amounts::take_nth(&mut packed, skipped + index)?);
                skipped = amounts_per_row[shape] - index - 1;
            } else {
                rows.values.push(Decimal::ZERO);
                skipped += amounts_per_row[shape];
            }
        }
        Some(rows)
    }

    fn convert(&self, chunk: Chunk, kind: ChunkKind) -> Projection {
        self.project(&chunk, kind)
    }
}
