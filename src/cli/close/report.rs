//! What a closing bills, as text.
//!
//! Invariant: amounts are never rounded. Each table streams its rows from the closing's file.

use std::collections::BTreeMap;
use std::io::IsTerminal;

use headcount_books::{BilledTotal, Closing, ClosingManifest, Error};
use headcount_client::command::first_names;
use headcount_model::Decimal;

use crate::cli::client::retry::warn;
use crate::cli::counts::listing::visible;
use crate::cli::output::print::print;
use crate::cli::usage::{date, with_commas};

/// Size of the output buffer.
const CHUNK_BYTES: usize = 64 << 10;
/// The most characters to which a column is padded: one long name must not widen all lines.
const COLUMN_CHARS_MAX: usize = 48;

/// Tenant, meter, group, period, the amount's integer and fractional parts, and the count.
type Cells = [String; 7];

pub(super) fn caution(text: &str, json: bool) {
    let prefix = if json { "" } else { "warning: " };
    warn(&format!("{prefix}{text}"), json);
}

/// Warnings about the tenants that the manifest lists as busy or missing data.
pub(super) fn warnings(manifest: &ClosingManifest) -> Vec<String> {
    let ClosingManifest { busy, missing, .. } = manifest;
    let busy = (!busy.is_empty()).then(|| {
        let busy = first_names(busy.iter());
        format!("still changing, so closed as last read; the next closing has the rest: {busy}")
    });
    let missing = (!missing.is_empty()).then(|| {
        let missing = first_names(missing.iter());
        format!("billed as the service has it now, by --refund-missing: {missing}")
    });
    [busy, missing].into_iter().flatten().collect()
}

/// Says from when the closing's new meters are billed, if it has any.
pub(super) fn added(closing: &Closing) -> Option<String> {
    let from = &closing.manifest.period.from;
    let from = date(from).unwrap_or(from);
    let meters = first_names(closing.added.iter());
    (!closing.added.is_empty()).then(|| format!("Billed from {from} on, and not before: {meters}"))
}

/// Prints lines until one can't be read or written. Returns whether all were written.
fn print_lines(lines: impl Iterator<Item = Result<String, Error>>) -> Result<bool, Error> {
    let mut text = String::new();
    for line in lines {
        text.extend([&line?, "\n"]);
        if text.len() >= CHUNK_BYTES && !print(&std::mem::take(&mut text)) {
            return Ok(false);
        }
    }
    Ok(print(&text))
}

pub(super) fn print_ndjson(closing: &Closing) -> Result<bool, Error> {
    // Serializing fails only for maps with keys that are not strings.
    let json = |total: BilledTotal| serde_json::to_string(&total).unwrap_or_default();
    print_lines(closing.totals()?.map(|total| total.map(json)))
}

fn span(from: &str, to: &str) -> String {
    match (date(from), date(to)) {
        (Some(from), Some(to)) => format!("{from} to {to}"),
        _ => format!("{from} to {to}"),
    }
}

fn cells(texts: [String; 4], value: Decimal, count: i64) -> Cells {
    let terminal = std::io::stdout().is_terminal();
    let [tenant, meter, group, period] = texts.map(|text| visible(&text, terminal).into_owned());
    let value = value.to_string();
    let (whole, fraction) = value.split_at(value.find('.').unwrap_or(value.len()));
    let [whole, count] = [whole, &count.to_string()].map(with_commas);
    [tenant, meter, group, period, whole, fraction.into(), count]
}

fn cells_of(total: BilledTotal) -> Cells {
    let part = |(name, text): (&String, &Option<String>)| match text {
        Some(text) => format!("{name}={text}"),
        None => format!("no {name}"),
    };
    let group = Vec::from_iter(total.dimensions.iter().map(part)).join(", ");
    let period = total.adjustment.then(|| span(&total.from, &total.to));
    let texts = [total.tenant, total.meter, group, period.unwrap_or_default()];
    cells(texts, total.value, total.count)
}

/// The widths of a table's columns.
#[derive(Default)]
struct Widths([usize; 7]);

impl Widths {
    fn fit(&mut self, cells: &Cells) {
        for (width, cell) in self.0.iter_mut().zip(cells) {
            *width = cell.chars().count().clamp(*width, COLUMN_CHARS_MAX);
        }
    }

    fn line(&self, cells: &Cells) -> String {
        let [texts @ .., whole, fraction, count] = cells;
        let [widths @ .., left, right, last] = self.0;
        let texts = texts.iter().zip(widths).filter(|(_, width)| *width > 0);
        let texts = String::from_iter(texts.map(|(text, width)| format!("{text:<width$}  ")));
        let noun = if count.trim_start_matches('-') == "1" {
            ""
        } else {
            "s"
        };
        format!("  {texts}{whole:>left$}{fraction:<right$}  {count:>last$} reading{noun}")
    }
}

/// Prints the totals of the period, or the adjustments; after several tenants, their sums.
fn print_table(closing: &Closing, heading: &str, is_adjustment: bool) -> Result<bool, Error> {
    let is_shown = |total: &Result<BilledTotal, _>| {
        !total
            .as_ref()
            .is_ok_and(|total| total.adjustment != is_adjustment)
    };
    let mut widths = Widths::default();
    let mut sums = BTreeMap::<_, (Decimal, i64)>::new();
    let mut first = None;
    let mut has_several = false;
    for total in closing.totals()?.filter(is_shown) {
        let total = total?;
        has_several |= *first.get_or_insert_with(|| total.tenant.clone()) != total.tenant;
        let (value, count) = sums.entry(total.meter.clone()).or_default();
        (*value, *count) = (*value + total.value, *count + total.count);
        widths.fit(&cells_of(total));
    }
    let sums = sums
        .into_iter()
        .filter(|_| has_several)
        .map(|(meter, (value, count))| {
            let texts = ["all tenants".into(), meter, String::new(), String::new()];
            cells(texts, value, count)
        });
    let sums = Vec::from_iter(sums);
    sums.iter().for_each(|row| widths.fit(row));
    let none = if first.is_none() { " none" } else { "" };
    let rows = closing
        .totals()?
        .filter(is_shown)
        .map(|total| total.map(cells_of));
    let rows = rows.chain(sums.into_iter().map(Ok));
    Ok(print(&format!("{heading}:{none}\n"))
        && print_lines(rows.map(|row| Ok(widths.line(&row?))))?)
}

pub(super) fn print_tables(closing: &Closing, is_dry_run: bool) -> Result<bool, Error> {
    let ClosingManifest {
        period, tz, erased, ..
    } = &closing.manifest;
    // Point out a first closing, because a mistyped path starts new books.
    let first = closing
        .manifest
        .previous
        .is_none()
        .then_some(", the folder's first closing");
    let place = format!(
        "Closed in {}{}\n",
        closing.dir.display(),
        first.unwrap_or("")
    );
    let heading = format!(
        "Totals of {} (excluded), {tz}",
        span(&period.from, &period.to)
    );
    let final_before = closing.manifest.final_before.as_deref();
    let footer =
        final_before.map(|end| format!("Periods before {} are final.\n", date(end).unwrap_or(end)));
    let erased = (!erased.is_empty()).then(|| {
        let erased = first_names(erased.iter());
        format!("Erased, so what is billed is final, and nothing is refunded: {erased}\n")
    });
    Ok((is_dry_run || print(&place))
        && print_table(closing, &heading, false)?
        && print_table(closing, "Adjustments", true)?
        && print(&added(closing).map_or_else(String::new, |text| text + "\n"))
        && print(&erased.unwrap_or_default())
        && print(&footer.unwrap_or_default()))
}
