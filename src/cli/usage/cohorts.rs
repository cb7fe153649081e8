//! `headcount cohorts`: how many of a tenant's new ids come back.
//!
//! Invariant: CSV and JSON have every count of the answer. The exit status is as for usage.

use std::fmt::Write;
use std::io::IsTerminal;

use clap::{Args, ValueEnum};
use headcount_client::{PublicClient, TenantCohorts, UsageRequest};
use headcount_model::TenantName;
use jiff::Timestamp;

use super::UsageError;
use super::args::{PeriodArgs, steps};
use super::cohort_table::Triangle;
use super::ids::ERASED;
use super::pager::verdict;
use crate::cli::client::meter_hint::MeterHint;
use crate::cli::client::retry::{retried, warn};
use crate::cli::counts::listing::{csv_field, visible};
use crate::cli::output::print::print;
use crate::cli::{KeyArgs, RetryArgs, UrlArgs};

/// A row for each count, so that the columns do not depend on the period.
const CSV_HEADER: &str = "tenant,from,to,size,later,active,exact\n";

const NO_IDS: &str = "no id has its first event in this period";
const POST_EVENTS: &str = "Items without a time are in no cohort: post to /events, or use load \
    --time-column or add --time";
const NO_STEP: &str = "without --step, the period is one cohort; add one such as --step week";

/// The arguments of `headcount cohorts`.
#[derive(Debug, Args)]
pub struct CohortsArgs {
    /// Tenant whose cohorts to print.
    #[arg(value_name = "TENANT", allow_negative_numbers = true, value_parser = TenantName::new)]
    pub tenant: TenantName,
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// Which acknowledged posts the counts must include: session (this coordinator's; the default),
    /// strong (every coordinator's) or eventual (no guarantee, no waiting). Except with eventual,
    /// the exit status is 1 if the result is not exact.
    #[arg(long, value_name = "LEVEL", value_parser = ["session", "strong", "eventual"])]
    pub consistency: Option<String>,
    /// Wait until the counts include a post: pass the token from that post's response.
    #[arg(long, value_name = "TOKEN")]
    pub after: Option<String>,
    /// How long to retry.
    #[command(flatten)]
    pub retry: RetryArgs,
    /// Format of the output.
    #[arg(
        long,
        value_name = "FORMAT",
        default_value = "table",
        ignore_case = true
    )]
    pub format: CohortsFormat,
    /// Like --format json, with warnings and errors in JSON too.
    #[arg(long, conflicts_with = "format")]
    pub json: bool,
    /// Show counts in the table instead of percentages. The other formats always have counts.
    #[arg(long)]
    pub counts: bool,
    /// Maximum number of columns (+1, +2, …) in the table. CSV and JSON always have all buckets.
    #[arg(long, value_name = "N", default_value = "12", allow_negative_numbers = true,
          value_parser = steps)]
    pub columns: u32,
    /// The period.
    #[command(flatten)]
    pub period: PeriodArgs,
}

/// A format of `headcount cohorts`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum CohortsFormat {
    /// A table of percentages, with one row per cohort.
    Table,
    /// A header, and a row for each cohort and bucket.
    Csv,
    /// One JSON object, on one line.
    #[value(aliases = ["ndjson", "jsonl"])]
    Json,
}

/// Prints the cohorts of a tenant. Returns whether they were written.
///
/// # Errors
/// The cohorts cannot be read, or are less exact than requested.
pub async fn cohorts(args: &CohortsArgs) -> Result<bool, UsageError> {
    let client = PublicClient::new(&args.node.url)?.with_key(&args.key.key)?;
    let now = Timestamp::now();
    let request = UsageRequest {
        consistency: args.consistency.clone(),
        after: args.after.clone(),
        ..args.period.request(now)
    };
    let tell = |text: &str| warn(text, args.json);
    let read = async || client.cohorts(args.tenant.as_str(), &request).await;
    let answer = retried(args.retry, tell, read).await?;
    answer.warnings.iter().for_each(|warning| tell(warning));
    let terminal = std::io::stdout().is_terminal();
    let is_table = args.format == CohortsFormat::Table && !args.json;
    let text = if is_table {
        Triangle::new(args, &answer, now).text(terminal)
    } else if args.format == CohortsFormat::Csv {
        csv(&answer, terminal)
    } else {
        // Serializing fails only for maps with keys that are not strings.
        let json = serde_json::to_string(&answer).unwrap_or_default();
        format!("{}\n", visible(&json, terminal))
    };
    if !print(&text) {
        return Ok(false);
    }
    let mut counts = answer.cohorts.iter().flat_map(|cohort| &cohort.active);
    if answer.erased {
        tell(ERASED);
    } else if is_table && answer.exact && counts.all(|count| *count == 0) {
        let meters = MeterHint::new(&client, &args.node).with_period(&request);
        tell(&match meters.for_tenants(&[args.tenant.as_str()]).await {
            Some(hint) => format!("{NO_IDS}; {hint}"),
            None => format!("{NO_IDS}. {POST_EVENTS}"),
        });
    } else if is_table && args.period.step.is_none() {
        tell(NO_STEP);
    }
    let missing = answer.missing_partitions.iter().copied().collect();
    verdict(args.consistency.as_deref(), answer.exact, missing).map(|()| true)
}

fn csv(answer: &TenantCohorts, terminal: bool) -> String {
    let field = |text: &str| csv_field(&visible(text, terminal)).into_owned();
    let (tenant, exact) = (field(&answer.tenant), answer.exact);
    let mut text = CSV_HEADER.to_owned();
    for cohort in &answer.cohorts {
        let (from, to) = (field(&cohort.from), field(&cohort.to));
        let size = cohort.active.first().unwrap_or(&0);
        for (later, active) in cohort.active.iter().enumerate() {
            let _ = writeln!(text, "{tenant},{from},{to},{size},{later},{active},{exact}");
        }
    }
    text
}
