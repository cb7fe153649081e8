//! A batch of items from a file, as NDJSON, with the line of each item.
//!
//! Invariant: the body has exactly one line per item, so that an item's index in the body is its
//! index in a response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use headcount_import::{ImportedReading, NamedColumn};
use headcount_model::{Decimal, Horizon, JsonWriter, PostKind, Version};
use serde::Deserialize;

/// A batch of items from a file, ready to be posted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SourceBatch {
    /// The file's name.
    pub file: Arc<str>,
    /// The route that the batch is posted to.
    pub target: PostKind,
    /// Line of each item in the file, from 1; the first line of a CSV record.
    pub lines: Vec<u64>,
    /// NDJSON: one line per item, each with a line end.
    pub body: Bytes,
}

/// Appends the line of a valid item to a body. Its time is in Unix seconds.
pub(super) fn write_item(body: &mut Vec<u8>, id: &str, tenant: &str, time: Option<i64>) {
    write_keys(body, id, tenant, time);
    body.extend_from_slice(b"}\n");
}

/// Appends the line of a valid reading to a body.
pub(super) fn write_reading(body: &mut Vec<u8>, reading: &ImportedReading<'_>) {
    let options = reading.columns;
    write_keys(body, reading.id, reading.tenant, reading.time_ms);
    let mut json = JsonWriter::new(body);
    let values = reading.values.iter().copied();
    write_named(
        &mut json,
        r#","values":{"#,
        &options.values,
        values,
        |json, value| {
            json.amount(Some(value));
        },
    );
    let texts = reading.dimensions.iter();
    let texts = texts.map(|text| Some(text).filter(|text| !text.is_empty()));
    write_named(
        &mut json,
        r#","dimensions":{"#,
        &options.dimensions,
        texts,
        |json, text| {
            json.string(text);
        },
    );
    if let revision @ 1.. = reading.revision {
        body.extend_from_slice(format!(",\"revision\":{revision}").as_bytes());
    }
    body.extend_from_slice(b"}\n");
}

/// Appends an object of the values that are present, if any is. `opening` ends with its brace.
#[inline]
fn write_named<T>(
    json: &mut JsonWriter<'_>,
    opening: &str,
    columns: &[NamedColumn],
    values: impl Iterator<Item = Option<T>>,
    write: impl Fn(&mut JsonWriter<'_>, T),
) {
    let named = columns.iter().zip(values);
    let mut present = named
        .filter_map(|(column, value)| Some((&column.name, value?)))
        .peekable();
    if present.peek().is_some() {
        let member = |json: &mut JsonWriter<'_>, (name, value): (&String, T)| {
            write(json.string(name).raw(":"), value);
        };
        json.raw(opening).each(present, member).raw("}");
    }
}

/// Opens an object with id, tenant and time. The service infers the time's unit from its magnitude.
#[inline]
fn write_keys(body: &mut Vec<u8>, id: &str, tenant: &str, time: Option<i64>) {
    let mut json = JsonWriter::new(body);
    json.raw(r#"{"id":"#).string(id);
    json.raw(r#","tenant":"#).string(tenant);
    if let Some(time) = time {
        body.extend_from_slice(b",\"time\":");
        let _ = serde_json::to_writer(&mut *body, &time);
    }
}

impl SourceBatch {
    /// Splits the batch in two. The second half is empty if there is only one item.
    pub(super) fn halves(mut self) -> (Self, Self) {
        let first_items = self.lines.len().div_ceil(2);
        let first_bytes = self.items().take(first_items).map(|item| item.len()).sum();
        let second = Self {
            file: Arc::clone(&self.file),
            target: self.target,
            lines: self.lines.split_off(first_items),
            body: self.body.split_off(first_bytes),
        };
        (self, second)
    }

    /// Returns the batch without the items at these indexes.
    pub(super) fn without(&self, indexes: &BTreeSet<usize>) -> Self {
        let mut lines = Vec::new();
        let mut body = BytesMut::new();
        for (index, (item, line)) in self.items().zip(&self.lines).enumerate() {
            if !indexes.contains(&index) {
                lines.push(*line);
                body.extend_from_slice(&item);
            }
        }
        Self {
            file: Arc::clone(&self.file),
            target: self.target,
            lines,
            body: body.freeze(),
        }
    }

    /// The readings that are [corrections](headcount_model::VersionParts::is_correction).
    pub(super) fn corrections(&self) -> Self {
        #[derive(Deserialize)]
        struct Revised {
            #[serde(default)]
            revision: u64,
            values: BTreeMap<String, Decimal>,
            #[serde(default)]
            dimensions: BTreeMap<String, String>,
        }
        let corrects = |item: &Bytes| {
            serde_json::from_slice(item).is_ok_and(|row: Revised| {
                let values = &mut Vec::from_iter(row.values);
                let dimensions = &mut Vec::from_iter(row.dimensions);
                let version = Version::new((row.revision, 0), values, dimensions);
                version.is_ok_and(|version| version.parts().is_correction())
            })
        };
        let others = self.items().enumerate().filter(|(_, item)| !corrects(item));
        self.without(&others.map(|(index, _)| index).collect())
    }

    /// The line and the tenant of the items at these indexes.
    pub(super) fn tenants_at(&self, indexes: &BTreeSet<&usize>) -> Vec<(u64, String)> {
        #[derive(Deserialize)]
        struct Owned {
            tenant: String,
        }
        let end = indexes.last().map_or(0, |last| *last + 1);
        let items = self.items().zip(&self.lines).take(end).enumerate();
        let wanted = items.filter(|(index, _)| indexes.contains(index));
        let tenant = |item: &Bytes| Some(serde_json::from_slice::<Owned>(item).ok()?.tenant);
        Vec::from_iter(wanted.filter_map(|(_, (item, line))| Some((*line, tenant(&item)?))))
    }

    /// The number of readings that are dated before `horizon`.
    pub(super) fn readings_before(&self, horizon: Horizon) -> u64 {
        #[derive(Deserialize)]
        struct Dated {
            time: u64,
        }
        let is_expired = |item: &Bytes| {
            serde_json::from_slice(item).is_ok_and(|dated: Dated| dated.time < horizon.ms())
        };
        self.items().filter(is_expired).count() as u64
    }

    /// The lines of the items in the body, with their line ends.
    fn items(&self) -> impl Iterator<Item = Bytes> + '_ {
        let mut rest = self.body.clone();
        std::iter::from_fn(move || {
            let end = rest.iter().position(|&byte| byte == b'\n')?;
            Some(rest.split_to(end + 1))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(lines: &[u64]) -> SourceBatch {
        let body: String = lines.iter().map(|line| format!("item {line}\n")).collect();
        SourceBatch {
            file: "a".into(),
            target: PostKind::Items,
            lines: lines.to_vec(),
            body: body.into(),
        }
    }

    #[test]
    fn halves_together_equal_the_batch() {
        let (first, second) = batch(&[1, 20, 300]).halves();
        assert_eq!(first.body, batch(&[1, 20]).body);
        assert_eq!(second.body, batch(&[300]).body);
        assert_eq!((first.lines, second.lines), (vec![1, 20], vec![300]));
        let (first, second) = batch(&[7]).halves();
        assert_eq!(first.lines, [7]);
        assert_eq!((second.lines.len(), second.body.len()), (0, 0));
    }

    #[test]
    fn removing_an_item_removes_its_line_number() {
        let whole = batch(&[1, 20, 300, 4]);
        assert_eq!(whole.without(&[0, 2].into()), batch(&[20, 4]));
        assert_eq!(whole.without(&[].into()), whole);
        assert_eq!(whole.without(&[0, 1, 2, 3].into()), batch(&[]));
    }
}
