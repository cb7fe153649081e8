//! The text of usage, in each of its formats.
//!
//! Invariant: every count says whether it is exact. A name is data, as in a list of tenants.

use std::fmt::Write;

use headcount_client::{Rolling, TenantUsage, UsagePage};

use super::args::{UsageArgs, UsageFormat};
use super::table;
use crate::cli::listing::{csv_field, visible};

/// It has no rows of totals, which a spreadsheet would add to the buckets.
const CSV_HEADER: &str = "tenant,measure,from,to,count,exact\n";
/// The window is last, so that the other columns are where they are without one.
const ROLLING_CSV_HEADER: &str = "tenant,measure,from,to,count,exact,window\n";

/// Writes the pages of one answer.
pub(super) struct Layout<'a> {
    args: &'a UsageArgs,
    format: UsageFormat,
    terminal: bool,
    /// The tenants so far.
    listed: u64,
    has_begun: bool,
}

impl<'a> Layout<'a> {
    pub(super) fn new(args: &'a UsageArgs, terminal: bool) -> Self {
        Self {
            args,
            format: args.layout(),
            terminal,
            listed: 0,
            has_begun: false,
        }
    }

    pub(super) fn listed(&self) -> u64 {
        self.listed
    }

    /// The next page. The first has the head, so that a failure leaves no empty list.
    pub(super) fn page(&mut self, page: &UsagePage) -> String {
        let (step, window) = (self.args.step.as_deref(), self.args.window);
        let mut text = String::from(match self.format {
            UsageFormat::Csv if !self.has_begun && window.is_some() => ROLLING_CSV_HEADER,
            UsageFormat::Csv if !self.has_begun => CSV_HEADER,
            UsageFormat::Json if !self.has_begun => "{\"tenants\":[",
            _ => "",
        });
        let is_list = self.args.tenant.is_none() && step.is_none();
        for (usage, index) in page.tenants.iter().zip(self.listed..) {
            // Serializing fails only for maps with keys that are not strings.
            let json = || match window {
                Some(window) => serde_json::to_string(&Rolling { window, usage }),
                None => serde_json::to_string(usage),
            };
            let json = || json().unwrap_or_default();
            let joint = |joint| if index == 0 { "" } else { joint };
            let _ = match self.format {
                UsageFormat::Table if is_list => break,
                UsageFormat::Table => {
                    let table = table::of_tenant(usage, step, window, self.terminal);
                    write!(text, "{}{table}", joint("\n"))
                }
                UsageFormat::Csv => self.csv(usage, &mut text),
                UsageFormat::Json => {
                    write!(text, "{}{}", joint(","), visible(&json(), self.terminal))
                }
                UsageFormat::Ndjson => writeln!(text, "{}", visible(&json(), self.terminal)),
            };
        }
        if self.format == UsageFormat::Table && is_list {
            text += &table::of_totals(page, self.listed == 0, self.terminal);
        }
        self.listed += page.tenants.len() as u64;
        self.has_begun = true;
        text
    }

    /// What comes after the last page of a complete answer.
    pub(super) fn tail(&self, exact: bool) -> String {
        match self.format {
            UsageFormat::Json => format!("],\"exact\":{exact}}}\n"),
            UsageFormat::Table | UsageFormat::Csv | UsageFormat::Ndjson => String::new(),
        }
    }

    fn csv(&self, usage: &TenantUsage, text: &mut String) -> std::fmt::Result {
        let field = |text: &str| csv_field(&visible(text, self.terminal)).into_owned();
        let (tenant, measure, exact) = (field(&usage.tenant), field(&usage.measure), usage.exact);
        let window = self.args.window.map(|it| format!(",{it}"));
        let window = window.unwrap_or_default();
        usage.buckets.iter().try_for_each(|bucket| {
            let (from, to, count) = (field(&bucket.from), field(&bucket.to), bucket.count);
            writeln!(
                text,
                "{tenant},{measure},{from},{to},{count},{exact}{window}"
            )
        })
    }
}
