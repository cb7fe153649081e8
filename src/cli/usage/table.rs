//! Usage as a table with bars.
//!
//! Invariant: the bars of a table have one scale, and only 0 has none. Each line whose count is not
//! exact says so.

use std::fmt::Write;

use headcount_client::{TenantUsage, UsagePage};
use headcount_model::plural::counted;
use indicatif::HumanCount;

use crate::cli::counts::listing::visible;

/// Columns of the longest bar.
const BAR_COLUMNS: u128 = 40;
/// Block characters that are zero to seven eighths of a column wide.
const PARTS: [&str; 8] = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"];
/// Columns to which labels are padded at most, so that one long name does not move all counts.
const LABEL_COLUMNS_MAX: usize = 40;

/// A line: its label, its count, and whether it has a bar.
type Row = (String, u64, bool);

/// A tenant's buckets, and its total.
pub(super) fn of_tenant(
    usage: &TenantUsage,
    step: Option<&str>,
    window: Option<u32>,
    terminal: bool,
) -> String {
    let buckets = usage.buckets.iter().filter(|_| step.is_some());
    let are_dates = buckets.clone().all(|bucket| date(&bucket.from).is_some());
    let mut rows: Vec<Row> = Vec::new();
    for bucket in buckets {
        let label = date(&bucket.from).filter(|_| are_dates);
        rows.push((label.unwrap_or(&bucket.from).to_owned(), bucket.count, true));
    }
    let sum = rows
        .iter()
        .fold(0, |sum: u64, row| sum.saturating_add(row.1));
    let label = if window.is_some() {
        "the period"
    } else if sum > usage.total {
        "each once"
    } else {
        "total"
    };
    rows.push((label.to_owned(), usage.total, false));
    let rolling = window.zip(step).map(|(window, step)| {
        let length = in_steps(window as usize, step);
        format!(" of the last {length},")
    });
    let rolling = rolling.unwrap_or_default();
    let heading = format!("{}: {}", usage.tenant, period(usage, step, &rolling));
    let lines = lines(&rows, usage.exact, terminal);
    format!("{}\n{lines}", visible(&heading, terminal))
}

/// The totals of a page of tenants. Only single-page lists get bars, because the scale depends on
/// the largest count of all pages.
pub(super) fn of_totals(page: &UsagePage, is_first: bool, terminal: bool) -> String {
    let has_bars = is_first && page.next_cursor.is_none();
    let row = |usage: &TenantUsage| (usage.tenant.clone(), usage.total, has_bars);
    let rows: Vec<Row> = page.tenants.iter().map(row).collect();
    let heading = page.tenants.first().filter(|_| is_first);
    let heading =
        heading.map(|usage| visible(&period(usage, None, ""), terminal).into_owned() + "\n");
    heading.unwrap_or_default() + &lines(&rows, page.exact, terminal)
}

/// The heading: the measure and the period.
fn period(usage: &TenantUsage, step: Option<&str>, rolling: &str) -> String {
    let from = usage.buckets.first().map_or("", |bucket| &bucket.from);
    let to = usage.buckets.last().map_or("", |bucket| &bucket.to);
    let span = span([from, to], step, &usage.tz);
    format!("{} ids{rolling}{span}", usage.measure)
}

/// A number of steps, such as `30 days`.
pub(super) fn in_steps(count: usize, step: &str) -> String {
    let unit = if step == "15m" { "quarter-hour" } else { step };
    counted(count, unit)
}

/// The end of a heading: the step, the period and the zone.
pub(super) fn span(ends: [&str; 2], step: Option<&str>, tz: &str) -> String {
    let [from, to] = ends.map(|time| date(time).unwrap_or(time));
    let by = step.map(|step| format!(" by {step}")).unwrap_or_default();
    format!("{by} from {from} to {to} (excluded), {tz}")
}

/// The date of a boundary that is at midnight.
pub(in crate::cli) fn date(boundary: &str) -> Option<&str> {
    let (date, rest) = boundary.split_once("T00:00:00")?;
    (!rest.starts_with('.')).then_some(date)
}

fn lines(rows: &[Row], exact: bool, terminal: bool) -> String {
    let with_bars = rows.iter().filter(|(.., has_bar)| *has_bar);
    let largest = with_bars.map(|(_, count, _)| *count).max().unwrap_or(0);
    let cells = rows.iter().map(|(label, count, has_bar)| {
        let bar = has_bar.then(|| bar(*count, largest)).unwrap_or_default();
        (label.as_str(), HumanCount(*count).to_string(), bar)
    });
    aligned(cells, exact, terminal)
}

/// Lines of a label, a number and a bar.
pub(super) fn aligned<'l>(
    cells: impl Iterator<Item = (&'l str, String, String)>,
    exact: bool,
    terminal: bool,
) -> String {
    let cells = cells.map(|(label, count, bar)| (visible(label, terminal), count, bar));
    let cells: Vec<_> = cells.collect();
    let labels = cells.iter().map(|(label, ..)| label.chars().count()).max();
    let labels = labels.unwrap_or(0).min(LABEL_COLUMNS_MAX);
    let counts = cells.iter().map(|(_, count, _)| count.len()).max();
    let counts = counts.unwrap_or(0);
    let mark = if exact { "" } else { "  not exact" };
    let mut text = String::new();
    for (label, count, bar) in cells {
        let line = format!("{label:<labels$}  {count:>counts$}{mark}  {bar}");
        let _ = writeln!(text, "{}", line.trim_end());
    }
    text
}

pub(super) fn bar(count: u64, largest: u64) -> String {
    let eighths = (u128::from(count) * BAR_COLUMNS * 8).div_ceil(largest.max(1).into()) as usize;
    "█".repeat(eighths / 8) + PARTS[eighths % 8]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_zero_has_no_bar() {
        assert_eq!(bar(0, 0), "");
        assert_eq!(bar(1, u64::MAX), "▏");
        assert_eq!(bar(3, 80), "█▌");
        assert_eq!(bar(u64::MAX, u64::MAX), "█".repeat(40));
    }
}
