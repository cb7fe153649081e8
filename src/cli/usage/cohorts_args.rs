//! The arguments of `headcount cohorts`.
//!
//! Invariant: a flag that `headcount usage` has too means the same there.

use clap::{Args, ValueEnum};
use headcount_model::TenantName;

use super::args::{PeriodArgs, steps};
use crate::cli::client::consistency::ConsistencyArgs;
use crate::cli::{KeyArgs, RetryArgs, UrlArgs};

/// The arguments of `headcount cohorts`.
#[derive(Debug, Args)]
pub(crate) struct CohortsArgs {
    /// Tenant whose cohorts to print.
    #[arg(value_name = "TENANT", allow_negative_numbers = true, value_parser = TenantName::new)]
    pub tenant: TenantName,
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// How to read.
    #[command(flatten)]
    pub consistency: ConsistencyArgs,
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
pub(crate) enum CohortsFormat {
    /// A table of percentages, with one row per cohort.
    Table,
    /// A header, and a row for each cohort and bucket; the column later counts the buckets after
    /// the cohort's own.
    Csv,
    /// One JSON object, on one line.
    #[value(aliases = ["ndjson", "jsonl"])]
    Json,
}
