//! The text of usage, in each of its formats.
//!
//! Invariant: every count says whether it is exact. Names are escaped as in a list of tenants.

use std::fmt::Write;

use headcount_client::{TenantUsage, UsagePage};
use serde::Serialize;

use super::args::{UsageArgs, UsageFormat};
use super::output::Output;
use super::table;

/// The CSV has no total rows, because summing the column would then count twice.
const CSV_HEADER: &str = "tenant,measure,from,to,count,exact\n";
/// The window comes last, so that the other columns keep their positions.
const ROLLING_CSV_HEADER: &str = "tenant,measure,from,to,count,exact,window\n";

/// Usage in rolling windows, as the API answers.
#[derive(Serialize)]
struct Rolling<'a> {
    window: u32,
    #[serde(flatten)]
    usage: &'a TenantUsage,
}

pub(super) fn page(args: &UsageArgs, page: &UsagePage, output: &mut Output) -> String {
    let step = args.period.step.as_deref();
    let window = args.window;
    let mut text = output.head(|_| window.map_or(CSV_HEADER, |_| ROLLING_CSV_HEADER).to_owned());
    if output.format == UsageFormat::Table && args.tenant.is_none() && step.is_none() {
        text += &table::of_totals(page, output.listed == 0, output.terminal);
        output.listed += page.tenants.len() as u64;
        return text;
    }
    for usage in &page.tenants {
        text += output.next_tenant();
        let json = || match window {
            Some(window) => output.json(&Rolling { window, usage }),
            None => output.json(usage),
        };
        text += &match output.format {
            UsageFormat::Table => table::of_tenant(usage, step, window, output.terminal),
            UsageFormat::Csv => csv(args, usage, output),
            UsageFormat::Json => json(),
            UsageFormat::Ndjson => json() + "\n",
        };
    }
    text
}

fn csv(args: &UsageArgs, usage: &TenantUsage, output: &Output) -> String {
    let field = |text| output.csv_field(text);
    let tenant = field(&usage.tenant);
    let measure = field(&usage.measure);
    let exact = usage.exact;
    let window = args
        .window
        .map(|steps| format!(",{steps}"))
        .unwrap_or_default();
    let mut text = String::new();
    for bucket in &usage.buckets {
        let from = field(&bucket.from);
        let to = field(&bucket.to);
        let count = bucket.count;
        let _ = writeln!(
            text,
            "{tenant},{measure},{from},{to},{count},{exact}{window}"
        );
    }
    text
}
