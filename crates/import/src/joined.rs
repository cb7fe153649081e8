//! Joins several cells into a composite id or a time.
//!
//! Invariant: different cells never make the same id. The encoding of a composite id is frozen:
//! changing it would count every id again.

use std::borrow::Borrow;

use crate::columns::{CellSource, ColumnMap};
use crate::options::ColumnRole;
use crate::rows::RowValidator;
use crate::suspect::Suspect;
use crate::time;
use crate::value::{Value, stored_text};
use crate::{FileReadError, RowProblem};

impl RowValidator<'_> {
    /// Processes a table row. `cell` returns the value for an index of [`ColumnMap::cells`].
    #[inline]
    pub(crate) fn table_row<'v, V: Borrow<Value<'v>>>(
        &mut self,
        line: u64,
        places: &ColumnMap,
        cell: impl Fn(usize) -> V,
    ) -> Result<(), FileReadError> {
        if !places.is_assembled {
            return self.row(line, cell);
        }
        let path = self.path;
        let mut values = Vec::new();
        for (index, parts) in places.values.iter().enumerate() {
            let parts = parts.iter().map(|place| match place {
                CellSource::Cell(index) => cell(*index).borrow().clone(),
                CellSource::Path(name) => path.value(name),
            });
            values.push(self.joined(line, index, parts.collect())?);
        }
        self.row(line, |index| &values[index])
    }

    /// Joins `parts` into the wanted value `index`. If a part has no value, returns that part. An
    /// id without parts is the row hash.
    pub(crate) fn joined<'v>(
        &mut self,
        line: u64,
        index: usize,
        mut parts: Vec<Value<'v>>,
    ) -> Result<Value<'v>, FileReadError> {
        if parts.is_empty() {
            return Ok(std::mem::replace(&mut self.row_hash, Value::Missing));
        }
        if parts.len() == 1 {
            return Ok(parts.swap_remove(0));
        }
        if self.options.time_index() == Some(index) {
            return Ok(joined_time(parts));
        }
        let null = parts.iter().position(|part| self.is_null(index, part));
        if let Some(at) = null.or_else(|| parts.iter().position(|part| part.filled().is_none())) {
            return Ok(parts.swap_remove(at));
        }
        // A part such as `NULL` may mean that the row has no discount, and the others still tell.
        let is_lost = |part: &Value<'_>| {
            let text = part.filled().and_then(|bytes| str::from_utf8(bytes).ok());
            let refused = text.and_then(|text| self.refuse_suspect(ColumnRole::Id, text).err());
            matches!(refused, Some(RowProblem::Suspect(.., kind)) if kind != Suspect::Null)
        };
        if let Some(at) = parts.iter().position(is_lost) {
            return Ok(parts.swap_remove(at));
        }
        let texts = parts.iter().filter_map(Value::filled);
        for text in texts.clone().filter_map(|bytes| str::from_utf8(bytes).ok()) {
            self.check_spelling(line, text)?;
        }
        Ok(joined_id(texts))
    }
}

/// Encodes a composite id as a CSV line: the texts are separated by commas, and quoted if they
/// contain a comma or a quote. Inner quotes are doubled.
fn joined_id<'t>(texts: impl Iterator<Item = &'t [u8]>) -> Value<'static> {
    let mut id = Vec::new();
    for text in texts {
        let quote = text
            .iter()
            .any(|byte| b",\"".contains(byte))
            .then_some(b'"');
        id.extend(quote);
        for &byte in text {
            id.extend((byte == b'"').then_some(byte));
            id.push(byte);
        }
        id.extend(quote);
        id.push(b',');
    }
    id.pop();
    Value::Joined(id)
}

/// Joins a date, a time of day and any further parts with spaces. If a part has no value, returns
/// that part.
fn joined_time(parts: Vec<Value<'_>>) -> Value<'_> {
    let is_stored = matches!(parts.first(), Some(Value::Time(_)));
    let mut texts: Vec<String> = Vec::new();
    for part in parts {
        texts.push(match part {
            Value::Time(moment) => stored_text(moment),
            Value::Text(ref text) => match str::from_utf8(text).map(str::trim) {
                Ok("") | Err(_) => return part,
                Ok(text) => text.to_owned(),
            },
            _ => return part,
        });
    }
    if let [date, clock, ..] = &mut texts[..] {
        // Strip the midnight from a date that was exported as a timestamp.
        let ends = [" 00:00:00", "T00:00:00"].into_iter();
        let length = ends
            .filter_map(|end| date.strip_suffix(end))
            .map(str::len)
            .next();
        date.truncate(length.filter(|_| clock.contains(':')).unwrap_or(date.len()));
    }
    let text = texts.join(" ");
    // `--time-format` applies only to text, so parse a typed date here.
    match is_stored.then(|| time::without_format(&text)) {
        Some(Ok(moment)) => Value::Time(moment),
        _ => Value::Text(text.into_bytes().into()),
    }
}
