//! The text of a meter's amounts, in each format.
//!
//! Invariant: a tenant is written once, even if its groups span pages. Names and dimensions are
//! escaped; amounts are not, so that negative amounts stay numbers.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::mem;

use headcount_books::escape_lookalikes;
use headcount_client::{MeterBucket, MeterGroup, MeterPage, MeterUsage};
use headcount_model::Decimal;
use serde::Serialize;

use super::args::{UsageArgs, UsageFormat};
use super::meter_table::MeterTable;
use super::output::Output;

/// The fixed CSV columns before and after the dimension columns.
const COLUMNS: [[&str; 3]; 2] = [["tenant", "meter", "measure"], ["from", "to", "value"]];

/// The last tenant so far, whose groups may continue.
struct Open {
    tenant: String,
    has_groups: bool,
    exact: bool,
    missing: BTreeSet<u16>,
}

/// The JSON fields of a tenant that precede its groups.
#[derive(Serialize)]
struct Head<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<&'a str>,
    meter: &'a str,
    measure: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    of: Option<&'a str>,
    tz: &'a str,
    total: &'a Option<String>,
    buckets: &'a [MeterBucket],
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    erased: bool,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    warnings: &'a [String],
}

/// Writes the pages of one answer.
pub(super) struct MeterLayout<'a> {
    args: &'a UsageArgs,
    meter: &'a str,
    open: Option<Open>,
}

impl<'a> MeterLayout<'a> {
    pub(super) fn new(args: &'a UsageArgs, meter: &'a str) -> Self {
        let open = None;
        Self { args, meter, open }
    }

    pub(super) fn page(&mut self, page: &MeterPage, output: &mut Output) -> String {
        let mut text = output.head(|output| self.csv_header(output));
        let args = self.args;
        let is_list = args.lists_tenants() && args.period.step.is_none() && args.by.is_empty();
        if output.format == UsageFormat::Table && is_list {
            text += &self.table(page, output).of_totals(output.listed == 0);
            output.listed += page.tenants.len() as u64;
            return text;
        }
        // An inexact page may have omitted groups of the open tenant, even if it lists none.
        if let Some(open) = &mut self.open {
            open.exact &= page.exact;
            open.missing.extend(&page.missing_partitions);
        }
        if let Some((_, groups)) = &page.continued {
            text += &self.groups(page, groups, false, output);
        }
        for (at, usage) in page.tenants.iter().enumerate() {
            text += &self.close(output);
            text += output.next_tenant();
            text += &self.begin(page, usage, output);
            let is_whole = page.next_cursor.is_none() || at + 1 < page.tenants.len();
            text += &self.groups(page, &usage.groups, is_whole, output);
        }
        if args.by.is_empty() {
            text += &self.close(output);
        }
        text
    }

    fn begin(&mut self, page: &MeterPage, usage: &MeterUsage, output: &Output) -> String {
        self.open = Some(Open {
            tenant: usage.tenant.clone(),
            has_groups: false,
            exact: page.exact,
            missing: page.missing_partitions.iter().copied().collect(),
        });
        match output.format {
            UsageFormat::Table => self.table(page, output).of_tenant(usage),
            // Grouped CSV has no total rows, because summing the column would then count twice.
            UsageFormat::Csv if !self.args.by.is_empty() => String::new(),
            UsageFormat::Csv => self.csv(&usage.tenant, None, &usage.buckets, page.exact, output),
            UsageFormat::Json | UsageFormat::Ndjson => self.json_head(page, usage, output),
        }
    }

    /// Adds groups to the open tenant. `is_whole` means that these are all of its groups.
    fn groups(
        &mut self,
        page: &MeterPage,
        groups: &[MeterGroup],
        is_whole: bool,
        output: &Output,
    ) -> String {
        let Some(mut open) = self.open.take() else {
            return String::new();
        };
        let text = match output.format {
            UsageFormat::Table => self.table(page, output).of_groups(groups, is_whole),
            UsageFormat::Csv => {
                let rows = |group: &MeterGroup| {
                    self.csv(
                        &open.tenant,
                        Some(group),
                        &group.buckets,
                        page.exact,
                        output,
                    )
                };
                groups.iter().map(rows).collect()
            }
            UsageFormat::Json | UsageFormat::Ndjson => {
                let json = |group| {
                    if mem::replace(&mut open.has_groups, true) {
                        format!(",{}", output.json(group))
                    } else {
                        output.json(group)
                    }
                };
                groups.iter().map(json).collect()
            }
        };
        self.open = Some(open);
        text
    }

    /// The text that closes the open tenant.
    pub(super) fn close(&mut self, output: &Output) -> String {
        let (open, line) = match (self.open.take(), output.format) {
            (Some(open), UsageFormat::Json) => (open, ""),
            (Some(open), UsageFormat::Ndjson) => (open, "\n"),
            _ => return String::new(),
        };
        let end = if self.args.by.is_empty() { "" } else { "]" };
        let missing = if open.missing.is_empty() {
            String::new()
        } else {
            format!(",\"missing_partitions\":{}", output.json(&open.missing))
        };
        format!("{end},\"exact\":{}{missing}}}{line}", open.exact)
    }

    fn table<'p>(&'p self, page: &'p MeterPage, output: &Output) -> MeterTable<'p> {
        MeterTable {
            args: self.args,
            meter: self.meter,
            page,
            terminal: output.terminal,
        }
    }

    /// The start of a tenant's JSON object, left open for the groups.
    fn json_head(&self, page: &MeterPage, usage: &MeterUsage, output: &Output) -> String {
        let mut head = output.json(&Head {
            tenant: (!self.args.total).then_some(usage.tenant.as_str()),
            meter: self.meter,
            measure: &self.args.measure,
            of: self.args.of.as_deref(),
            tz: &page.tz,
            total: &usage.total,
            buckets: &usage.buckets,
            erased: usage.erased,
            warnings: &usage.warnings,
        });
        head.pop();
        head + if self.args.by.is_empty() {
            ""
        } else {
            ",\"groups\":["
        }
    }

    /// A total has no column for the tenant.
    fn first_column(&self) -> usize {
        usize::from(self.args.total)
    }

    fn csv_header(&self, output: &Output) -> String {
        let before = COLUMNS[0][self.first_column()..].join(",");
        let after = COLUMNS[1].join(",");
        let of = if self.args.of.is_some() { ",of" } else { "" };
        let after = format!("{after},exact{of}");
        // No dimension has a colon in its name, so no two columns have one name.
        let column = |name: &String| {
            let mut fixed = before.split(',').chain(after.split(','));
            if fixed.any(|column| column == name) {
                format!("dimension:{name},")
            } else {
                format!("{},", output.csv_field(name))
            }
        };
        let dimensions: String = self.args.by.iter().map(column).collect();
        format!("{before},{dimensions}{after}\n")
    }

    fn csv(
        &self,
        tenant: &str,
        group: Option<&MeterGroup>,
        buckets: &[MeterBucket],
        exact: bool,
        output: &Output,
    ) -> String {
        let dimension = |name: &String| group?.dimensions.get(name)?.as_deref();
        let dimensions = self
            .args
            .by
            .iter()
            .map(|name| escape_lookalikes(dimension(name).unwrap_or_default()));
        let names = [tenant, self.meter, &self.args.measure]
            .map(Cow::from)
            .into_iter()
            .skip(self.first_column())
            .chain(dimensions);
        let mut head = String::with_capacity(64);
        names.for_each(|name| head.extend([&*output.csv_field(&name), ","]));
        let of = self.args.of.as_deref();
        let of = of.map_or_else(String::new, |name| format!(",{}", output.csv_field(name)));
        let exact = if exact { ",true" } else { ",false" };
        let mut text = String::with_capacity(buckets.len() * (head.len() + 96));
        for bucket in buckets {
            let from = output.csv_field(&bucket.from);
            let to = output.csv_field(&bucket.to);
            text.extend([&*head, &from, ",", &to, ","]);
            let value = bucket.value.as_deref().unwrap_or_default();
            match Decimal::sum(value) {
                Ok(sum) => _ = write!(text, "{sum}"),
                Err(_) => text += &output.csv_field(value),
            }
            text.extend([exact, &of, "\n"]);
        }
        text
    }
}
