//! Writes the rows of lists, and the tenants and groups of meters: most of these answers' cost.
//! Against serializing the schema's types, [`JsonWriter`] saves the server 25 % of the CPU time of
//! a list, and 22 % of the live totals of 10,000 tenants.
//!
//! Invariant: a row has the bytes that `serde_json` would write for the type that describes the row
//! in the OpenAPI description.

use bytes::Bytes;
use serde::Serialize;

use headcount_calendar::UtcTime;
use headcount_model::{
    Aggregate, BucketAggregate, GroupCells, JsonWriter, ListEntry, MeterPage, MeterPageQuery,
    Order, TenantLists, TenantName,
};

/// The JSON of a tenant or a group, without its buckets, dimensions and total.
const ROW_BYTES_USUAL: usize = 48;
/// The JSON of an amount or of a dimension's value.
const VALUE_BYTES_USUAL: usize = 16;

/// Serializes `answer`, and fills its empty array `field` with `rows`.
pub(super) fn with_rows<T>(
    answer: &impl Serialize,
    field: &str,
    rows: impl IntoIterator<Item = T>,
    write: impl FnMut(&mut JsonWriter<'_>, T),
) -> Bytes {
    with_array(answer, field, |json| _ = json.each(rows, write))
}

/// Serializes `answer`, and lets `fill` write the elements of its empty array `field`.
fn with_array(
    answer: &impl Serialize,
    field: &str,
    fill: impl FnOnce(&mut JsonWriter<'_>),
) -> Bytes {
    let answer = serde_json::to_string(answer).unwrap_or_default();
    // No string can contain this text, because the quotes would be escaped.
    let opening = format!("\"{field}\":[");
    let (before, after) = answer.split_once(&opening).unwrap_or_default();
    debug_assert!(after.starts_with(']'), "{field} must be an empty array");
    let mut bytes = Vec::new();
    let mut json = JsonWriter::new(&mut bytes);
    fill(json.raw(before).raw(&opening));
    json.raw(after);
    bytes.into()
}

/// Serializes `answer` with `entries` as its `readings`.
pub(super) fn with_entries(answer: &impl Serialize, entries: &[ListEntry]) -> Bytes {
    /// About what the names of the fields and the quotes add to an entry.
    const JSON_BYTES: usize = 96;
    let bytes = entries.iter().map(|entry| entry.bytes() + JSON_BYTES).sum();
    with_array(answer, "readings", |json| {
        json.reserve(bytes).each(entries, write_entry);
    })
}

/// Serializes `answer` with the lists that have entries as its `tenants`, each a
/// [`TenantReadings`](super::reading_lists::TenantReadings).
pub(super) fn with_lists(answer: &impl Serialize, lists: &TenantLists, order: Order) -> Bytes {
    let listed = lists.0.iter().filter(|(_, page)| !page.entries.is_empty());
    with_rows(answer, "tenants", listed, |json, (tenant, page)| {
        json.raw(r#"{"tenant":"#).string(tenant.as_str());
        json.raw(r#","readings":["#)
            .each(&page.entries, write_entry);
        json.raw("]");
        if let Some(end) = &page.end {
            json.raw(r#","next_cursor":"#).string(&end.cursor(order));
        }
        json.raw("}");
    })
}

/// Writes a [`ListedReading`](super::reading_list::ListedReading).
fn write_entry(json: &mut JsonWriter<'_>, entry: &ListEntry) {
    let id = entry.id.as_deref();
    let parts = entry.version.parts();
    json.raw("{")
        .reading(id, &UtcTime(parts.time_ms), &parts)
        .raw("}");
}

/// Writes the tenants and the groups of a meter.
pub(super) struct MeterRows<'a> {
    aggregate: Aggregate,
    /// The last tenant of the previous page.
    continued: Option<&'a TenantName>,
    /// The JSON of each bucket, up to the value.
    bucket_heads: Vec<String>,
    /// For each name in `by`, ascending: its JSON up to the value, and its index in a group's key.
    dimension_heads: Vec<(String, usize)>,
}

impl<'a> MeterRows<'a> {
    pub(super) fn new(asked: &'a MeterPageQuery, boundaries: &[String]) -> Self {
        let head = |[from, to]: &[String; 2]| format!(r#"{{"from":"{from}","to":"{to}","value":"#);
        let mut dimensions: Vec<_> = asked.by.iter().map(String::as_str).zip(0..).collect();
        dimensions.sort_unstable();
        let named = |(name, index)| (format!("{}:", serde_json::Value::from(name)), index);
        Self {
            aggregate: asked.aggregate,
            continued: asked.after.as_ref().map(|end| &end.tenant),
            bucket_heads: boundaries.array_windows().map(head).collect(),
            dimension_heads: dimensions.into_iter().map(named).collect(),
        }
    }

    /// Serializes `answer` with the tenants of `page`.
    pub(super) fn with_tenants(&self, answer: &impl Serialize, page: &MeterPage) -> Bytes {
        let rows = page.tenants.values().map(|cells| 1 + cells.groups.len());
        with_array(answer, "tenants", |json| {
            json.reserve(self.bytes_of(rows.sum()));
            json.each(&page.tenants, |json, (name, cells)| {
                let groups = (!self.dimension_heads.is_empty()).then_some(&cells.groups);
                self.write_tenant(json, name, &cells.buckets, groups);
            });
        })
    }

    /// Serializes `answer` with `groups`.
    pub(super) fn with_groups(&self, answer: &impl Serialize, groups: &GroupCells) -> Bytes {
        with_array(answer, "groups", |json| {
            self.write_groups(json.reserve(self.bytes_of(groups.len())), groups);
        })
    }

    /// The usual size of `rows` tenants and groups. A buffer that grows by doubling would be
    /// copied, and would often get fresh pages from the kernel.
    fn bytes_of(&self, rows: usize) -> usize {
        let heads = self.dimension_heads.iter().map(|(head, _)| head);
        let values = heads
            .chain(&self.bucket_heads)
            .map(|head| head.len() + VALUE_BYTES_USUAL);
        rows * (ROW_BYTES_USUAL + VALUE_BYTES_USUAL + values.sum::<usize>())
    }

    /// Writes a [`TenantMeter`](super::meters::TenantMeter).
    pub(super) fn write_tenant(
        &self,
        json: &mut JsonWriter<'_>,
        tenant: &TenantName,
        cells: &[BucketAggregate],
        groups: Option<&GroupCells>,
    ) {
        json.raw(r#"{"tenant":"#).string(tenant.as_str());
        if self.continued == Some(tenant) {
            json.raw(r#","continued":true"#);
        } else {
            self.write_measured(json, cells);
        }
        if let Some(groups) = groups {
            self.write_groups(json.raw(r#","groups":["#), groups);
            json.raw("]");
        }
        json.raw("}");
    }

    fn write_groups(&self, json: &mut JsonWriter<'_>, groups: &GroupCells) {
        json.each(groups.iter(), |json, (key, cells)| {
            self.write_group(json, key, cells)
        });
    }

    /// Writes a [`MeterGroup`](super::meters::MeterGroup).
    fn write_group(&self, json: &mut JsonWriter<'_>, key: &str, cells: &[BucketAggregate]) {
        json.raw(r#"{"dimensions":{"#);
        json.each(&self.dimension_heads, |json, (head, index)| {
            let text = match self.dimension_heads.len() {
                1 => Some(key),
                _ => key.split('\0').nth(*index),
            };
            json.raw(head)
                .string_or_null(text.filter(|text| !text.is_empty()));
        });
        json.raw("}");
        self.write_measured(json, cells);
        json.raw("}");
    }

    fn write_measured(&self, json: &mut JsonWriter<'_>, cells: &[BucketAggregate]) {
        let total = self.aggregate.value(cells);
        let place = json.raw(r#","total":"#).place_of(|json| json.amount(total));
        json.raw(r#","buckets":["#);
        json.each(self.bucket_heads.iter().enumerate(), |json, (at, head)| {
            let value = self.aggregate.value(cells.get(at..=at).unwrap_or_default());
            // Most periods have one bucket.
            if value == total {
                json.raw(head).repeat(place.clone()).raw("}");
            } else {
                json.raw(head).amount(value).raw("}");
            }
        });
        json.raw("]");
    }
}
