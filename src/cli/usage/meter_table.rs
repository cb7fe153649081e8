//! The amounts of a meter as tables with bars.
//!
//! Invariant: an amount keeps all its digits. Only positive amounts get bars, and only if all
//! amounts on the same scale are in one page.

use headcount_client::{MeterBucket, MeterGroup, MeterPage, MeterUsage};
use headcount_model::Aggregate;

use super::args::UsageArgs;
use super::table::{aligned, bar, date, span};
use crate::cli::counts::listing::visible;

/// The resolution of a bar's length, relative to the largest amount.
const SCALE: u32 = 1_000_000;

/// A line: its label, its amount, and whether it has a bar.
type Row<'r> = (String, Option<&'r str>, bool);

/// Writes the parts of one page.
pub(super) struct MeterTable<'a> {
    pub args: &'a UsageArgs,
    pub meter: &'a str,
    pub page: &'a MeterPage,
    pub terminal: bool,
}

impl MeterTable<'_> {
    /// The totals of the page's tenants.
    pub(super) fn of_totals(&self, is_first: bool) -> String {
        let has_bars = is_first && self.page.next_cursor.is_none();
        let tenants = self.page.tenants.iter();
        let rows = tenants.map(|usage| (usage.tenant.clone(), usage.total.as_deref(), has_bars));
        let heading = self.page.tenants.first().filter(|_| is_first);
        let heading = heading.map(|usage| self.heading(&self.period(usage)));
        heading.unwrap_or_default() + &self.lines(rows.collect())
    }

    /// A tenant's buckets, and its total.
    pub(super) fn of_tenant(&self, usage: &MeterUsage) -> String {
        let name = match &self.args.list.prefix {
            _ if !self.args.total => usage.tenant.clone(),
            Some(prefix) => format!("tenants with the prefix {prefix}"),
            None => "all tenants".to_owned(),
        };
        let heading = self.heading(&format!("{name}: {}", self.period(usage)));
        heading + &self.buckets(&usage.buckets, usage.total.as_deref())
    }

    /// A line per group, or a table per group with `--step`. `is_whole` means that these are all of
    /// the tenant's groups.
    pub(super) fn of_groups(&self, groups: &[MeterGroup], is_whole: bool) -> String {
        if self.args.period.step.is_none() {
            let rows = groups
                .iter()
                .map(|group| (self.label(group), group.total.as_deref(), is_whole));
            return self.lines(rows.collect());
        }
        let table = |group: &MeterGroup| {
            let lines = self.buckets(&group.buckets, group.total.as_deref());
            format!("\n{}{lines}", self.heading(&self.label(group)))
        };
        groups.iter().map(table).collect()
    }

    fn heading(&self, text: &str) -> String {
        format!("{}\n", visible(text, self.terminal))
    }

    /// The heading: the measure and the period.
    fn period(&self, usage: &MeterUsage) -> String {
        let from = usage.buckets.first().map_or("", |bucket| &bucket.from);
        let to = usage.buckets.last().map_or("", |bucket| &bucket.to);
        let span = span([from, to], self.args.period.step.as_deref(), &self.page.tz);
        match &self.args.of {
            Some(of) => format!("distinct values of {of} in {}{span}", self.meter),
            None => format!("{} of {}{span}", self.args.measure, self.meter),
        }
    }

    fn label(&self, group: &MeterGroup) -> String {
        let part = |name: &String| match group.dimensions.get(name) {
            Some(Some(text)) => format!("{name}={text}"),
            _ => format!("no {name}"),
        };
        Vec::from_iter(self.args.by.iter().map(part)).join(", ")
    }

    fn buckets(&self, buckets: &[MeterBucket], total: Option<&str>) -> String {
        let buckets = buckets.iter().filter(|_| self.args.period.step.is_some());
        let are_dates = buckets.clone().all(|bucket| date(&bucket.from).is_some());
        let rows = buckets.map(|bucket| {
            let label = date(&bucket.from)
                .filter(|_| are_dates)
                .unwrap_or(&bucket.from);
            (label.to_owned(), bucket.value.as_deref(), true)
        });
        // Buckets and groups add up only to a sum or a count.
        let label = match self.args.measure.as_str() {
            "sum" | "count" => "total",
            measure => measure,
        };
        self.lines(rows.chain([(label.to_owned(), total, false)]).collect())
    }

    /// A digest is not a quantity, so it gets neither commas nor a bar.
    fn digest_lines(&self, rows: &[Row<'_>]) -> String {
        let cells = rows.iter().map(|(label, digest, _)| {
            let digest = visible(digest.unwrap_or("none"), self.terminal).into_owned();
            (label.as_str(), digest, String::new())
        });
        aligned(cells, self.page.exact, self.terminal)
    }

    fn lines(&self, rows: Vec<Row<'_>>) -> String {
        if self.args.measure == Aggregate::Digest.as_str() {
            return self.digest_lines(&rows);
        }
        // A float is good enough for the length of a bar.
        let size = |(_, amount, has_bar): &Row<'_>| {
            let size = amount
                .filter(|_| *has_bar)
                .and_then(|text| text.parse().ok());
            f64::max(size.unwrap_or(0.0), 0.0)
        };
        let largest = rows.iter().map(size).fold(f64::MIN_POSITIVE, f64::max);
        let decimals = rows
            .iter()
            .map(|row| parts(row.1).1.len())
            .max()
            .unwrap_or(0);
        let cells = rows.iter().map(|row| {
            let (whole, fraction) = parts(row.1);
            let amount = format!("{}{fraction:<decimals$}", with_commas(whole));
            let share = (size(row) / largest * f64::from(SCALE)).ceil() as u64;
            let amount = visible(&amount, self.terminal).into_owned();
            (row.0.as_str(), amount, bar(share, SCALE.into()))
        });
        aligned(cells, self.page.exact, self.terminal)
    }
}

/// Splits an amount before its decimal point.
fn parts(amount: Option<&str>) -> (&str, &str) {
    let amount = amount.unwrap_or("none");
    amount.split_at(amount.find('.').unwrap_or(amount.len()))
}

pub(in crate::cli) fn with_commas(whole: &str) -> String {
    let mut text = String::new();
    for (at, char) in whole.char_indices() {
        if text.ends_with(|last: char| last.is_ascii_digit())
            && (whole.len() - at).is_multiple_of(3)
        {
            text.push(',');
        }
        text.push(char);
    }
    text
}
