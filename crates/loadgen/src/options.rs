//! The arguments of `headcount bench`.
//!
//! Invariant: all values in [`BenchOptions`] are within the limits declared here.

use std::time::Duration;

use clap::{ArgAction, Args, ValueEnum};
use headcount_units::{decimal, time, whole};
use serde::Serialize;

/// Maximum length of a prefix. With the rest of a name, it stays far below the limits on tenants
/// and ids.
const PREFIX_CHARS_MAX: usize = 64;

const MS: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3600);

/// Kind of the requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum RequestKind {
    /// Post items.
    Items,
    /// Read counts.
    Counts,
    /// Read pages of 100 tenants, each after a random one.
    Listings,
    /// Post events: items with times, which advance through 1 May 2025.
    Events,
}

impl RequestKind {
    /// Whether its requests add ids.
    pub(super) fn posts(self) -> bool {
        matches!(self, Self::Items | Self::Events)
    }
}
const DAY: Duration = Duration::from_secs(86_400);

/// Examples for the help of the command.
pub const EXAMPLES: &str = "\
How many single items a second, and how fast:
  headcount bench
Big requests, a few tenants with most of the items, a tenth of them duplicates:
  headcount bench --items-per-request 1000 --tenants 100000 --zipf 1.1 --duplicates 0.1
Latency at 2,000 requests a second:
  headcount bench --rate 2000 --duration-s 30
Reads of counts that an earlier run with --prefix demo made:
  headcount bench --work counts --prefix demo";

/// What load to generate, and how. The report repeats what describes the load.
#[derive(Debug, Clone, Args, Serialize)]
pub struct BenchOptions {
    /// Post items or events, or read the counts or the list of tenants.
    #[arg(long, value_enum, value_name = "WORK", default_value = "items")]
    pub work: RequestKind,
    /// Number of connections, each with one request in flight.
    #[arg(long, value_name = "N", default_value = "64", value_parser = whole::<u32>(1..=10_000))]
    pub connections: u32,
    /// Number of sender threads; one sends about 100,000 requests/s.
    #[arg(long, value_name = "N", default_value = "1", value_parser = whole::<u32>(1..=64))]
    pub threads: u32,
    /// Items per request (1 sends an object, not an array).
    #[arg(long, value_name = "N", default_value = "1", value_parser = whole::<u64>(1..=100_000))]
    pub items_per_request: u64,
    /// Number of tenants.
    #[arg(long, value_name = "N", default_value = "1000",
          value_parser = whole::<u32>(1..=10_000_000))]
    pub tenants: u32,
    /// Skew of tenants: the n-th gets 1/n^EXPONENT as many items as the first.
    #[arg(long, value_name = "EXPONENT", default_value = "0", value_parser = decimal(0.0..=10.0))]
    pub zipf: f64,
    /// Fraction of items that repeat an id posted before.
    #[arg(long, value_name = "FRACTION", default_value = "0", value_parser = decimal(0.0..=1.0))]
    pub duplicates: f64,
    /// Requests per second over all connections, at fixed times; by default as fast as responses
    /// arrive.
    #[arg(long, value_name = "N", value_parser = decimal(0.001..=10_000_000.0))]
    pub rate: Option<f64>,
    /// Also send an unmeasured GET /readyz before every N requests of a connection, as a proxy
    /// mixes requests.
    #[arg(long, value_name = "N", value_parser = whole::<u64>(1..=u64::MAX))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probe_every: Option<u64>,
    /// Duration of the measurement.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time("s", MS..=DAY))]
    #[serde(skip)]
    pub duration_s: Duration,
    /// Number of requests to measure, instead of a duration.
    #[arg(long, value_name = "N", value_parser = whole::<u64>(1..=u64::MAX),
          conflicts_with = "duration_s")]
    #[serde(skip)]
    pub requests: Option<u64>,
    /// Duration of the warm-up before the measurement.
    #[arg(long, value_name = "TIME", default_value = "1s",
          value_parser = time("s", Duration::ZERO..=HOUR))]
    #[serde(skip)]
    pub warmup_s: Duration,
    /// Prefix of tenant names: TEXT-t0, TEXT-t1…; random by default.
    #[arg(long, value_name = "TEXT", value_parser = prefix)]
    #[serde(skip)]
    pub prefix: Option<String>,
    /// Consistency level of reads; not with --work items or events.
    #[arg(long, value_name = "LEVEL", value_parser = ["session", "strong", "eventual"])]
    #[serde(skip)]
    pub consistency: Option<String>,
    /// Timeout of a request.
    #[arg(long, value_name = "TIME", default_value = "30s",
          value_parser = time("ms", MS..=HOUR / 6))]
    #[serde(skip)]
    pub timeout_ms: Duration,
    /// Seed of the random tenants and duplicates.
    #[arg(long, value_name = "N", default_value = "1", value_parser = whole::<u64>(0..=u64::MAX))]
    #[serde(skip)]
    pub seed: u64,
    /// Compare the counts of all tenants with the acknowledged ids afterwards.
    #[arg(long, value_name = "BOOL", default_value = "true", action = ArgAction::Set)]
    #[serde(skip)]
    pub check: bool,
    /// Wait until every counter has committed everything, and report the time.
    #[arg(long)]
    #[serde(skip)]
    pub settle: bool,
    /// Print one JSON object instead of a table.
    #[arg(long)]
    #[serde(skip)]
    pub json: bool,
}

fn prefix(text: &str) -> Result<String, String> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !text.is_empty() && text.len() <= PREFIX_CHARS_MAX && text.chars().all(allowed) {
        Ok(text.to_owned())
    } else {
        Err(format!(
            "it must be 1 to {PREFIX_CHARS_MAX} letters, digits, -, _ and ."
        ))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    pub(crate) fn parse(args: &[&str]) -> Result<BenchOptions, clap::Error> {
        let command = BenchOptions::augment_args(Command::new("bench").no_binary_name(true));
        BenchOptions::from_arg_matches(&command.try_get_matches_from(args)?)
    }

    #[test]
    fn defaults_match_the_help() {
        let options = parse(&[]).expect("valid");
        assert_eq!(options.connections, 64);
        assert_eq!(options.tenants, 1_000);
        assert_eq!(options.duration_s, Duration::from_secs(10));
        assert_eq!(options.requests, None);
        assert_eq!(options.rate, None);
        assert!(options.check && !options.settle && !options.json);
    }

    #[test]
    fn invalid_options_are_refused() {
        for args in [
            ["--duplicates", "1.1"],
            ["--rate", "0"],
            ["--rate", "NaN"],
            ["--zipf", "-1"],
            ["--prefix", "a\"b"],
            ["--prefix", ""],
            ["--connections", "0"],
            ["--check", "maybe"],
            ["--duration-s", "x"],
        ] {
            assert!(parse(&args).is_err(), "{args:?}");
        }
        assert!(parse(&["--requests", "1", "--duration-s", "1"]).is_err());
    }
}
