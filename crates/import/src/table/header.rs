//! Distinguishes a table's header from title lines and data rows.
//!
//! Invariant: a record that could be a row is never dropped silently.

use std::borrow::Cow;
use std::collections::HashSet;

use headcount_model::BYTE_ORDER_MARK;

use super::{TableRecord, exported, is_like_time, without_marks};
use crate::columns::{ColumnMap, is_among};
use crate::hint::find_columns;
use crate::names::parts;
use crate::names::{NamePosition, is_named};
use crate::options::ColumnRole;
use crate::quote::{listed, shown};
use crate::row_id::Cells;
use crate::rows::{NO_EXPORT, RowValidator};
use crate::total::{is_like_id, says_total};
use crate::value::Value;
use crate::{FileReadError, Warning};

/// Maximum number of non-blank records that are searched for the header.
pub(crate) const SEARCHED_MAX: usize = 100;
/// Maximum number of row-like lines directly above the header that are still taken for titles.
const ROW_LIKE_TITLES_MAX: usize = 3;

/// The columns of a table, according to its latest header.
pub(crate) struct Header {
    pub places: ColumnMap,
    pub width: usize,
    /// The number of fields in each row, once a row has shown it. See [`Self::is_padded`].
    pub row_width: Option<usize>,
    /// The column of currencies that no flag selects.
    currency: Option<usize>,
    /// The names that identify a repeated header. Empty if the table has no header.
    wanted: Vec<String>,
    record: TableRecord,
}

/// Whether a record has every wanted name.
#[inline]
fn names_all(record: &TableRecord, wanted: &[String]) -> bool {
    wanted
        .iter()
        .all(|name| record.cells().any(|cell| is_named(cell, name)))
}

/// Whether a record names every wanted column that the path of the file does not have.
pub(crate) fn has_columns(record: &TableRecord, rows: &RowValidator<'_>) -> bool {
    if rows.names_nothing() {
        let filled = record.filled().count();
        return filled > 1 && filled * 2 > record.len();
    }
    (0..rows.wanted.len()).all(|index| is_among(record.cells(), index, rows))
}

/// The error for a table in which none of these records has every wanted name.
pub(crate) fn not_found<'r>(
    records: impl Iterator<Item = &'r TableRecord>,
    rows: &RowValidator<'_>,
) -> FileReadError {
    if rows.options.as_posted() {
        return FileReadError::File(NO_EXPORT.to_owned());
    }
    let likeliest = records.max_by_key(|record| {
        let wanted = rows
            .wanted
            .iter()
            .flat_map(|column| parts(column).chain([*column]));
        let names = wanted.filter(|name| record.cells().any(|cell| is_named(cell, name)));
        let names = names.count();
        (
            names,
            record.filled().count(),
            std::cmp::Reverse(record.line),
        )
    });
    let why = likeliest.and_then(|record| Header::named(record, rows).err());
    why.unwrap_or_else(|| FileReadError::Line(1, "there is no header".to_owned()))
}

impl Header {
    pub(super) fn named(
        record: &TableRecord,
        rows: &RowValidator<'_>,
    ) -> Result<Self, FileReadError> {
        let mut names = record.names();
        if let Some(first) = names.first_mut() {
            *first = first.trim_start_matches(BYTE_ORDER_MARK).to_owned();
        }
        let places =
            find_columns(&names, rows).map_err(|why| FileReadError::Line(record.line, why))?;
        let currency = rows.currency_column(&names);
        names.retain(|name| !name.is_empty());
        Ok(Self {
            currency,
            wanted: if rows.names_nothing() {
                names
            } else {
                places.names.clone()
            },
            places,
            width: record.len(),
            row_width: None,
            record: record.clone(),
        })
    }

    /// The header of a table: the first record with every wanted name, below the records `above`.
    pub(crate) fn first(
        record: &TableRecord,
        above: &[TableRecord],
        rows: &mut RowValidator<'_>,
    ) -> Result<Self, FileReadError> {
        let names = record.names();
        rows.note_names(record.line, &names)?;
        let header = Self::named(record, rows)?;
        let cells = &header.places.cells;
        let first = cells.first().copied().unwrap_or_default();
        let is_row = |earlier: &&TableRecord| {
            earlier.len() == header.width && cells.iter().all(|&at| !earlier.cell(at).is_empty())
        };
        let upwards = above.iter().rev().zip((1..record.line).rev());
        let attached = upwards
            .take_while(|(earlier, line)| earlier.line == *line && is_row(earlier))
            .count();
        // A single matching name may be a value, such as the country code ID.
        let may_be_value = header.wanted.len() == 1
            && above
                .last()
                .is_some_and(|previous| previous.filled().count() > 1)
            && (has_numbers(record) || record.cell(first) != header.wanted[0].as_bytes());
        let titles_max = if may_be_value { 0 } else { ROW_LIKE_TITLES_MAX };
        let is_reading =
            |earlier: &TableRecord| is_row(&earlier) && header.has_time_and_amounts(earlier);
        if !rows.names_nothing() && (attached > titles_max || above.iter().any(is_reading)) {
            let why = format!(
                "this could be the header, but rows come before it. If it is, use --skip-lines {}, \
                 which leaves them out; if not, see {}",
                record.line - 1,
                not_found(above.iter(), rows)
            );
            return Err(FileReadError::Line(record.line, why));
        }
        if let Some(title) = above.iter().find(is_row).filter(|_| !rows.names_nothing()) {
            rows.warn(title.line, Warning::Title, title.cell(first))?;
        }
        rows.name_columns(header.places.labels(|at| names[at].clone()));
        if rows.names_nothing() {
            rows.warn(
                record.line,
                Warning::GuessedHeader,
                names.join(",").as_bytes(),
            )?;
        }
        rows.detected.header_line = Some(record.line);
        Ok(header)
    }

    /// Whether a record has a time and amounts in their columns, as a sorted file has above its
    /// header, and no title has.
    fn has_time_and_amounts(&self, record: &TableRecord) -> bool {
        let cells = |role| self.places.cells_of(role).map(|at| record.cell(at));
        cells(ColumnRole::Amount).next().is_some()
            && cells(ColumnRole::Amount).all(|cell| cell.last().is_some_and(u8::is_ascii_digit))
            && cells(ColumnRole::Time).any(is_like_time)
    }

    /// The columns of a table without a header, whose first row is `first`.
    pub(crate) fn numbered(
        first: &TableRecord,
        rows: &mut RowValidator<'_>,
    ) -> Result<Self, FileReadError> {
        let width = first.len();
        let place = |wanted: &str| match wanted.parse::<usize>() {
            Ok(number) if (1..=width).contains(&number) => NamePosition::At(number - 1),
            _ if width == 1 && wanted == "id" => NamePosition::At(0),
            _ => NamePosition::Nowhere,
        };
        let Ok(places) = ColumnMap::by(place, rows) else {
            let flags = match rows.options.time {
                _ if rows.options.meters() > 0 => {
                    "--id-column, --tenant-column, --time-column and the other columns"
                }
                Some(_) => "--id-column, --tenant-column and --time-column",
                None => "--id-column and --tenant-column",
            };
            let why = format!(
                "with --no-header, {flags} need numbers from 1 to {width} (--tenant NAME replaces \
                 the second); the first row has {}",
                listed(&first.names())
            );
            return Err(FileReadError::Line(first.line, why));
        };
        let id = places.cells.first().map_or(&[][..], |&at| first.cell(at));
        if is_named(id, "id") || id.ends_with(b"_id") {
            rows.warn(first.line, Warning::Header, id)?;
        }
        rows.name_columns(places.labels(|at| (at + 1).to_string()));
        Ok(Self {
            places,
            width,
            row_width: Some(width),
            currency: None,
            wanted: Vec::new(),
            record: TableRecord::default(),
        })
    }

    /// Processes a data record. `cell` returns the value of a column for a role: amounts and
    /// dimensions get the format's typed numbers and booleans.
    #[inline]
    pub(crate) fn row<'v>(
        &self,
        record: &TableRecord,
        cell: impl Fn(usize, ColumnRole) -> Value<'v>,
        rows: &mut RowValidator<'_>,
    ) -> Result<(), FileReadError> {
        let line = record.line;
        let options = rows.options;
        let places = &self.places;
        let name = |at: usize| match self.record.cell(at) {
            _ if options.no_header => Cow::from((at + 1).to_string()),
            name => String::from_utf8_lossy(name),
        };
        if options.has_id_from_row() {
            let mut cells = Cells::default();
            (0..record.len())
                .for_each(|at| cells.add(name(at).as_bytes(), &cell(at, ColumnRole::Dimension)));
            rows.hash_row(cells);
        } else if options.as_posted()
            && let Err(problem) = exported::note_row(&cell, rows)
        {
            return rows.invalid(line, &problem);
        }
        if options.meters() > 0 && !options.has_id_from_row() {
            rows.context.says_total = record.cells().any(says_total);
        }
        if let Some(at) = self.currency {
            rows.note_currency(&cell(at, ColumnRole::Dimension));
        }
        if rows.searches_left > 0 {
            let others = (0..self.width).filter(|at| !self.places.cells.contains(at));
            let others =
                Vec::from_iter(others.map(|at| (name(at).into_owned(), cell(at, ColumnRole::Id))));
            rows.search_times(line, others.into_iter())?;
        }
        if rows.reads_shown() {
            rows.note_shown(|wanted, role| {
                let at = (0..self.width).find(|&at| is_named(name(at).as_bytes(), wanted));
                at.map_or(Value::Missing, |at| cell(at, role))
            });
        }
        // The hash above keeps a byte order mark: ids from rows must never change.
        rows.table_row(line, places, |index| {
            match cell(places.cells[index], places.roles[index]) {
                Value::Text(Cow::Borrowed(text))
                    if record.is_marked && places.cells[index] == 0 =>
                {
                    Value::Text(without_marks(text).into())
                }
                value => value,
            }
        })
    }

    /// Whether to skip a record below the header: a blank line, an SQL console's rule or footer, or
    /// the header of a concatenated file, whose columns then apply.
    #[inline]
    pub(crate) fn absorbs(
        &mut self,
        record: &TableRecord,
        rows: &mut RowValidator<'_>,
    ) -> Result<bool, FileReadError> {
        if record.is_blank() || self.wanted.is_empty() {
            return Ok(record.is_blank());
        }
        let kind = if rows.is_own_export && has_numbers(record) {
            // Its tenant and id may be called like the columns.
            return Ok(false);
        } else if names_all(record, &self.wanted) {
            self.judge(record, rows.has_any)
        } else if self.is_decoration(record) {
            return Ok(true);
        } else if self.has_name_as_value(record) {
            Kind::Suspect
        } else {
            return Ok(false);
        };
        let text = record.names().join(",");
        match kind {
            Kind::Row | Kind::SameHeader => {}
            Kind::Suspect => rows.warn(record.line, Warning::Header, text.as_bytes())?,
            Kind::OtherHeader => rows.warn(record.line, Warning::OtherHeader, text.as_bytes())?,
            Kind::Ambiguous => {
                let why = format!(
                    "{} may be a row or the header of a file with other columns; give such files \
                     as separate arguments, or use --skip-lines and --no-header if it is a row",
                    shown(text)
                );
                return Err(FileReadError::Line(record.line, why));
            }
        }
        let is_header = matches!(kind, Kind::SameHeader | Kind::OtherHeader);
        if is_header {
            rows.end_table()?;
            rows.note_names(record.line, &record.names())?;
            *self = Self::named(record, rows)?;
        }
        Ok(is_header)
    }

    /// Whether a row has a time, or needs none. `cell` is as for [`Self::row`].
    pub(crate) fn is_dated<'v>(&self, cell: impl Fn(usize, ColumnRole) -> Value<'v>) -> bool {
        (self.places.cells_of(ColumnRole::Time)).all(|at| cell(at, ColumnRole::Time).has_digit())
    }

    /// Whether a record with too few fields is a name and at most a value, as in `Row_Count,2`,
    /// and no part of a row.
    pub(super) fn is_footer(&self, record: &TableRecord) -> bool {
        let cells = |role| self.places.cells_of(role).map(|at| record.cell(at));
        let is_usage = cells(ColumnRole::Id).any(is_like_id)
            || cells(ColumnRole::Time).any(is_like_time)
            || cells(ColumnRole::Amount).flatten().any(u8::is_ascii_digit);
        let is_total = record.filled().next().is_some_and(says_total);
        record.filled().count() <= 2 && (is_total || !is_usage)
    }

    pub(super) fn is_repeated(&self, record: &TableRecord) -> bool {
        names_all(record, &self.wanted)
    }

    /// Whether a record differs from the header only by delimiters at the end of one of them.
    pub(super) fn is_padded(&self, record: &TableRecord) -> bool {
        let mut rest = record.len().min(self.width)..record.len().max(self.width);
        !rest.is_empty()
            && rest.all(|at| record.cell(at).is_empty() && self.record.cell(at).is_empty())
    }

    /// Whether a record is the rule under the header, or a footer such as `(2 rows)`.
    fn is_decoration(&self, record: &TableRecord) -> bool {
        if record.line == self.record.line + 1 {
            // One dash is a value, except in Markdown, whose lines begin with the delimiter.
            let least = 1 + usize::from(!record.cell(0).is_empty());
            let is_rule =
                |cell: &[u8]| cell.len() >= least && cell.iter().all(|byte| b"-+:".contains(byte));
            return record.filled().all(is_rule);
        }
        let ends = [
            " row)",
            " rows)",
            " affected)",
            " row selected.",
            " rows selected.",
        ];
        let text = record.cell(0);
        matches!(text, [b'(', b'0'..=b'9', ..] | [b'0'..=b'9', .., b'.'])
            && record.filled().count() == 1
            && ends.iter().any(|end| text.ends_with(end.as_bytes()))
    }

    fn has_name_as_value(&self, record: &TableRecord) -> bool {
        let mut values = self.places.cells.iter().map(|&at| record.cell(at));
        values.any(|value| self.wanted.iter().any(|name| name.as_bytes() == value))
    }

    /// Classifies a record that contains all wanted names, which may be a header or data.
    fn judge(&self, record: &TableRecord, is_after_rows: bool) -> Kind {
        let plain = |cell| {
            String::from_utf8_lossy(cell)
                .trim_start_matches(BYTE_ORDER_MARK)
                .to_owned()
        };
        let folded = |cell| plain(cell).trim().to_lowercase();
        let known: HashSet<String> = self.record.filled().map(folded).collect();
        let found: HashSet<String> = record.filled().map(folded).collect();
        let names = self
            .places
            .cells
            .iter()
            .filter(|&&at| known.contains(&folded(record.cell(at))));
        let is_same = |&at: &usize| plain(record.cell(at)) == plain(self.record.cell(at));
        let is_in_place = self.places.cells.iter().all(is_same);
        match (known.intersection(&found).count(), names.count()) {
            (shared, _) if known == found && (shared > 1 || is_in_place) => Kind::SameHeader,
            (_, names) if names >= 2 || is_in_place || known == found => Kind::OtherHeader,
            // The supposed first header was a title that equals the column's name.
            _ if known.len() == 1 && !is_after_rows => Kind::OtherHeader,
            _ if has_numbers(record) && !has_numbers(&self.record) => Kind::Row,
            (2.., _) if record.len() != self.width => Kind::OtherHeader,
            (2.., 1..) => Kind::Ambiguous,
            _ => Kind::Suspect,
        }
    }
}

/// What a record below a header is.
#[derive(Clone, Copy)]
enum Kind {
    Row,
    /// A row, with a warning.
    Suspect,
    Ambiguous,
    /// A header with other names, with a warning.
    OtherHeader,
    /// The header again, in any order.
    SameHeader,
}

/// Whether a cell begins with a digit, as values often do and names seldom.
fn has_numbers(record: &TableRecord) -> bool {
    record.filled().any(|cell| cell[0].is_ascii_digit())
}
