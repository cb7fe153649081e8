//! The text of a meter's amounts, in each format.
//!
//! Invariant: a tenant is written once, although its groups come in pages. Dimensions are data, as
//! names are, and an amount is a number, also if it is negative.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::mem;

use headcount_client::{MeterBucket, MeterGroup, MeterPage, MeterUsage};
use headcount_model::Decimal;
use serde::Serialize;

use super::args::{UsageArgs, UsageFormat};
use super::meter_table::MeterTable;
use crate::cli::listing::{csv_field, visible};

/// The columns of CSV before those of the dimensions, and after them.
const COLUMNS: [[&str; 3]; 2] = [["tenant", "meter", "measure"], ["from", "to", "value"]];

/// The last tenant so far, whose groups may continue.
struct Open {
    tenant: String,
    has_groups: bool,
    exact: bool,
    missing: BTreeSet<u16>,
}

/// A tenant in JSON, up to its groups.
#[derive(Serialize)]
struct Head<'a> {
    tenant: &'a str,
    meter: &'a str,
    measure: &'a str,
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
    format: UsageFormat,
    terminal: bool,
    /// The tenants so far.
    listed: u64,
    has_begun: bool,
    open: Option<Open>,
    text: String,
}

impl<'a> MeterLayout<'a> {
    pub(super) fn new(args: &'a UsageArgs, meter: &'a str, terminal: bool) -> Self {
        Self {
            args,
            meter,
            format: args.layout(),
            terminal,
            listed: 0,
            has_begun: false,
            open: None,
            text: String::new(),
        }
    }

    pub(super) fn listed(&self) -> u64 {
        self.listed
    }

    /// The next page. The first has the head, so that a failure leaves no empty list.
    pub(super) fn page(&mut self, page: &MeterPage) -> String {
        match (mem::replace(&mut self.has_begun, true), self.format) {
            (false, UsageFormat::Csv) => self.csv_header(),
            (false, UsageFormat::Json) => self.text += "{\"tenants\":[",
            _ => {}
        }
        let UsageArgs {
            tenant, step, by, ..
        } = self.args;
        if self.format == UsageFormat::Table && tenant.is_none() && step.is_none() && by.is_empty()
        {
            let table = self.table(page).of_totals(self.listed == 0);
            self.listed += page.tenants.len() as u64;
            return table;
        }
        // A page that is not exact may lack groups of this tenant, also if it has none of them.
        if let Some(open) = &mut self.open {
            open.exact &= page.exact;
            open.missing.extend(&page.missing_partitions);
        }
        if let Some((_, groups)) = &page.continued {
            self.groups(page, groups, false);
        }
        for (at, usage) in page.tenants.iter().enumerate() {
            self.close();
            self.begin(page, usage);
            let is_whole = page.next_cursor.is_none() || at + 1 < page.tenants.len();
            self.groups(page, &usage.groups, is_whole);
        }
        if by.is_empty() {
            self.close();
        }
        mem::take(&mut self.text)
    }

    /// What comes after the last page of a complete answer.
    pub(super) fn tail(&mut self, exact: bool) -> String {
        self.close();
        if self.format == UsageFormat::Json {
            let _ = writeln!(self.text, "],\"exact\":{exact}}}");
        }
        mem::take(&mut self.text)
    }

    fn begin(&mut self, page: &MeterPage, usage: &MeterUsage) {
        let joint = |joint| if self.listed == 0 { "" } else { joint };
        let text = match self.format {
            UsageFormat::Table => joint("\n").to_owned() + &self.table(page).of_tenant(usage),
            // With groups it has no rows of totals, which a spreadsheet would add to theirs.
            UsageFormat::Csv if !self.args.by.is_empty() => String::new(),
            UsageFormat::Csv => self.csv(&usage.tenant, None, &usage.buckets, page.exact),
            UsageFormat::Json => joint(",").to_owned() + &self.json_head(page, usage),
            UsageFormat::Ndjson => self.json_head(page, usage),
        };
        self.text += &text;
        self.listed += 1;
        self.open = Some(Open {
            tenant: usage.tenant.clone(),
            has_groups: false,
            exact: page.exact,
            missing: page.missing_partitions.iter().copied().collect(),
        });
    }

    /// Adds groups to the open tenant; `is_whole` if it has no others.
    fn groups(&mut self, page: &MeterPage, groups: &[MeterGroup], is_whole: bool) {
        let Some(mut open) = self.open.take() else {
            return;
        };
        let text: String = match self.format {
            UsageFormat::Table => self.table(page).of_groups(groups, is_whole),
            UsageFormat::Csv => {
                let rows =
                    |it: &MeterGroup| self.csv(&open.tenant, Some(it), &it.buckets, page.exact);
                groups.iter().map(rows).collect()
            }
            UsageFormat::Json | UsageFormat::Ndjson => {
                let mut joint = || {
                    if mem::replace(&mut open.has_groups, true) {
                        ","
                    } else {
                        ""
                    }
                };
                groups
                    .iter()
                    .map(|it| joint().to_owned() + &self.json(it))
                    .collect()
            }
        };
        self.text += &text;
        self.open = Some(open);
    }

    fn close(&mut self) {
        let (Some(open), UsageFormat::Json | UsageFormat::Ndjson) = (self.open.take(), self.format)
        else {
            return;
        };
        let end = if self.args.by.is_empty() { "" } else { "]" };
        let missing = match open.missing.is_empty() {
            true => String::new(),
            false => format!(",\"missing_partitions\":{}", self.json(&open.missing)),
        };
        let line = if self.format == UsageFormat::Ndjson {
            "\n"
        } else {
            ""
        };
        let _ = write!(self.text, "{end},\"exact\":{}{missing}}}{line}", open.exact);
    }

    fn table<'p>(&'p self, page: &'p MeterPage) -> MeterTable<'p> {
        MeterTable {
            args: self.args,
            meter: self.meter,
            page,
            terminal: self.terminal,
        }
    }

    /// An object that is not closed yet.
    fn json_head(&self, page: &MeterPage, usage: &MeterUsage) -> String {
        let mut head = self.json(&Head {
            tenant: &usage.tenant,
            meter: self.meter,
            measure: &self.args.measure,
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

    fn json(&self, value: &impl Serialize) -> String {
        // Serializing fails only for maps with keys that are not strings.
        let json = serde_json::to_string(value).unwrap_or_default();
        visible(&json, self.terminal).into_owned()
    }

    fn csv_header(&mut self) {
        // No dimension has a colon in its name, so no two columns have one name.
        let column =
            |name: &String| match name == "exact" || COLUMNS.as_flattened().contains(&&**name) {
                true => format!("dimension:{name},"),
                false => self.field(name) + ",",
            };
        let dimensions: String = self.args.by.iter().map(column).collect();
        let [before, after] = COLUMNS.map(|it| it.join(","));
        let _ = writeln!(self.text, "{before},{dimensions}{after},exact");
    }

    fn csv(
        &self,
        tenant: &str,
        group: Option<&MeterGroup>,
        buckets: &[MeterBucket],
        exact: bool,
    ) -> String {
        let dimension = |name: &String| group?.dimensions.get(name)?.as_deref();
        let dimensions = self
            .args
            .by
            .iter()
            .map(|name| dimension(name).unwrap_or_default());
        let names = [tenant, self.meter, &self.args.measure]
            .into_iter()
            .chain(dimensions);
        let names = Vec::from_iter(names.map(|it| self.field(it))).join(",");
        let mut text = String::new();
        for bucket in buckets {
            let (from, to) = (self.field(&bucket.from), self.field(&bucket.to));
            let value = bucket.value.as_deref().unwrap_or_default();
            let value = Decimal::sum(value).map_or_else(|_| self.field(value), |it| it.to_string());
            let _ = writeln!(text, "{names},{from},{to},{value},{exact}");
        }
        text
    }

    fn field(&self, text: &str) -> String {
        csv_field(&visible(text, self.terminal)).into_owned()
    }
}
