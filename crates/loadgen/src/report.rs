//! The report of a run, as a table or as one JSON object.
//!
//! Invariant: the fields of the JSON object keep their meaning; a change of meaning needs a new
//! `version`.

use std::time::Duration;

use indicatif::HumanCount;
use serde::Serialize;

use super::check::CheckResult;
use super::engine::LoadResult;
use super::options::BenchOptions;
use super::options::RequestKind;
use super::stats::LoadStats;
use headcount_model::plural::counted;

/// Version of the JSON object.
const VERSION: u32 = 1;

/// The report of a run.
#[derive(Debug, Serialize)]
pub(super) struct BenchReport<'a> {
    version: u32,
    url: &'a str,
    prefix: &'a str,
    #[serde(flatten)]
    options: &'a BenchOptions,
    /// Duration of the measurement.
    seconds: f64,
    #[serde(flatten)]
    stats: &'a LoadStats,
    requests_per_s: f64,
    items_per_s: f64,
    /// Number of scheduled requests that were not sent before the end.
    unsent: u64,
    latency_us: Latency,
    checked: Option<&'a CheckResult>,
    /// Time from the first request until all counters had committed everything, including warm-up.
    settled_seconds: Option<f64>,
    /// New ids per second in that time, including warm-up.
    settled_items_per_s: Option<f64>,
}

/// Latencies in microseconds.
#[derive(Debug, Serialize)]
struct Latency {
    mean: f64,
    p50: u64,
    p90: u64,
    p99: u64,
    p999: u64,
    max: u64,
}

/// `count` per second.
fn per_second(count: u64, seconds: f64) -> f64 {
    if seconds > 0.0 {
        tenths(count as f64 / seconds)
    } else {
        0.0
    }
}

/// A number with commas between thousands.
fn grouped(number: u64) -> String {
    HumanCount(number).to_string()
}

fn tenths(number: f64) -> f64 {
    (number * 10.0).round() / 10.0
}

/// The result of the check, in one sentence.
fn check_summary(checked: &CheckResult) -> String {
    const IN_DOUBT: &str = "all acknowledged items and some of those in doubt";
    let tenants = grouped(checked.tenants);
    let wrong = grouped(checked.wrong);
    match (checked.tenants, checked.wrong, checked.exact) {
        (1, 0, true) => "The tenant's count is exact.".to_owned(),
        (1, 0, false) => format!("The tenant's count includes {IN_DOUBT}."),
        (1, _, _) => "The tenant's count is WRONG.".to_owned(),
        (_, 0, true) => format!("The counts of all {tenants} tenants are exact."),
        (_, 0, false) => format!("The counts of all {tenants} tenants include {IN_DOUBT}."),
        (_, 1, _) => format!("The count of 1 of {tenants} tenants is WRONG."),
        _ => format!("The counts of {wrong} of {tenants} tenants are WRONG."),
    }
}

/// A warning for a run whose reads all came back empty, which is much cheaper than real reads.
pub(super) fn empty_reads_warning(options: &BenchOptions, stats: &LoadStats) -> Option<String> {
    if options.work.posts() || stats.requests == 0 || stats.found_items {
        return None;
    }
    let advice = match &options.prefix {
        None => "without --prefix, the tenants have new, random names; post with `headcount bench \
                 --prefix demo`, then read with the same --prefix"
            .to_owned(),
        Some(_) if options.work == RequestKind::Listings && options.tenants == 1 => {
            "each page begins after the only tenant; post and read with more --tenants".to_owned()
        }
        Some(prefix) => format!(
            "the tenants {prefix}-t… that were read have no items; first post with `headcount \
             bench --prefix {prefix} --tenants {}`",
            options.tenants
        ),
    };
    Some(format!("only empty reads were measured: {advice}"))
}

/// Seconds, rounded down to milliseconds.
fn seconds(time: Duration) -> f64 {
    time.as_millis() as f64 / 1_000.0
}

impl<'a> BenchReport<'a> {
    /// The report of `run`. `settled` is the time until all counters had committed everything.
    pub(super) fn new(
        url: &'a str,
        prefix: &'a str,
        options: &'a BenchOptions,
        run: &'a LoadResult,
        settled: Option<Duration>,
        checked: Option<&'a CheckResult>,
    ) -> Self {
        let stats = &run.stats;
        let measured = run.measured.as_secs_f64();
        let at = |quantile| stats.latency.value_at_quantile(quantile);
        let settled_rate = |time: Duration| per_second(stats.acked_in_all(), time.as_secs_f64());
        Self {
            version: VERSION,
            url,
            prefix,
            options,
            seconds: seconds(run.measured),
            stats,
            requests_per_s: per_second(stats.requests, measured),
            items_per_s: per_second(stats.items, measured),
            unsent: run.unsent,
            latency_us: Latency {
                mean: tenths(stats.latency.mean()),
                p50: at(0.5),
                p90: at(0.9),
                p99: at(0.99),
                p999: at(0.999),
                max: stats.latency.max(),
            },
            checked,
            settled_seconds: settled.map(seconds),
            settled_items_per_s: settled.map(settled_rate),
        }
    }

    /// One line of JSON.
    pub(super) fn json(&self) -> String {
        // Serialization fails only for maps with keys that are not strings; the report has none.
        let text = serde_json::to_string(self).unwrap_or_default();
        text + "\n"
    }

    /// A table for people.
    pub(super) fn text(&self) -> String {
        let mut text = self.conditions();
        let line = |what: &str, count: u64, rate: f64| {
            format!(
                "  {what:<10}{:>14}{:>14}/s\n",
                grouped(count),
                grouped(rate as u64)
            )
        };
        text += &line("requests", self.stats.requests, self.requests_per_s);
        if self.options.work.posts() {
            text += &line("items", self.stats.items, self.items_per_s);
            text += &format!("  {:<10}{:>14}\n", "new ids", grouped(self.stats.distinct));
        }
        text += &self.latencies();
        text += &self.oddities();
        if let (Some(seconds), Some(rate)) = (self.settled_seconds, self.settled_items_per_s) {
            let rate = grouped(rate as u64);
            text += &format!(
                "\n  All counters had committed everything after {seconds:.2} s: {rate} new \
                 items/s.\n"
            );
        }
        if let Some(checked) = &self.checked {
            text += &format!("\n  {}\n", check_summary(checked));
        }
        text
    }

    fn conditions(&self) -> String {
        let options = &self.options;
        let what = match (options.work, options.items_per_request) {
            (RequestKind::Items, 1) => "single items".to_owned(),
            (RequestKind::Items, items) => format!("{} items per request", grouped(items)),
            (RequestKind::Events, 1) => "single events".to_owned(),
            (RequestKind::Events, items) => format!("{} events per request", grouped(items)),
            (RequestKind::Counts, _) => "counts".to_owned(),
            (RequestKind::Listings, _) => "listings".to_owned(),
        };
        let pace = match options.rate {
            Some(rate) => format!(", {rate} requests/s requested"),
            None => String::new(),
        };
        format!(
            "{}: {what}, {:.1} s, {}, {} ({}-t…){pace}\n\n",
            self.url,
            self.seconds,
            counted(grouped(options.connections.into()), "connection"),
            counted(grouped(options.tenants.into()), "tenant"),
            self.prefix,
        )
    }

    fn latencies(&self) -> String {
        let Latency {
            mean,
            p50,
            p90,
            p99,
            p999,
            max,
        } = self.latency_us;
        let ms = |us: f64| format!("{:.2}", us / 1_000.0);
        let columns = [
            ("mean", mean),
            ("50%", p50 as f64),
            ("90%", p90 as f64),
            ("99%", p99 as f64),
            ("99.9%", p999 as f64),
            ("max", max as f64),
        ];
        let names: String = columns
            .iter()
            .map(|(name, _)| format!("{name:>10}"))
            .collect();
        let values: String = columns
            .iter()
            .map(|(_, us)| format!("{:>10}", ms(*us)))
            .collect();
        format!("\n  latency {names}\n  ms      {values}\n")
    }

    /// Counters of unusual events, if there were any.
    fn oddities(&self) -> String {
        let lines: String = [
            ("not exact", self.stats.not_exact),
            ("refused", self.stats.refused),
            ("in doubt", self.stats.in_doubt),
            ("unsent", self.unsent),
            ("reconnects", self.stats.reconnects),
        ]
        .iter()
        .filter(|(_, count)| *count > 0)
        .map(|(what, count)| format!("  {what:<10}{:>14}\n", grouped(*count)))
        .collect();
        if lines.is_empty() {
            lines
        } else {
            format!("\n{lines}")
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use serde_json::Value;

    use super::*;
    use crate::options::tests::parse;

    /// Passes the report of a run to `read`.
    fn report(read: impl Fn(&BenchReport<'_>) -> String) -> String {
        let mut stats = LoadStats::new(1).expect("statistics");
        for us in 1..=1_000 {
            stats.took(Duration::from_micros(us));
        }
        (stats.requests, stats.items, stats.distinct) = (1_000, 1_000, 900);
        stats.in_doubt = 3;
        let run = LoadResult {
            stats,
            origin: Instant::now(),
            measured: Duration::from_secs(2),
            unsent: 0,
        };
        let checked = CheckResult {
            tenants: 1_000,
            exact: true,
            ..CheckResult::default()
        };
        let options = parse(&[]).expect("valid");
        read(&BenchReport::new(
            "http://a",
            "p",
            &options,
            &run,
            None,
            Some(&checked),
        ))
    }

    #[test]
    fn json_is_one_line_with_every_field() {
        let text = report(|report| report.json());
        assert_eq!(text.lines().count(), 1);
        let json: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(json["requests_per_s"], 500.0);
        assert_eq!(json["rate"], Value::Null);
        assert_eq!(json["settled_seconds"], Value::Null);
        assert_eq!(json["latency_us"]["p90"], 900);
        assert_eq!(json["checked"]["exact"], true);
    }

    #[test]
    fn the_table_lists_only_anomalies_that_occurred() {
        let text = report(|report| report.text());
        assert!(
            text.contains("requests           1,000           500/s"),
            "{text}"
        );
        assert!(text.contains("in doubt"), "{text}");
        assert!(!text.contains("refused"), "{text}");
        assert!(text.contains("all 1,000 tenants are exact"), "{text}");
    }

    #[test]
    fn the_warning_of_empty_reads_names_their_cause() {
        let warning = |flags: &str, requests, found_items| {
            let options = parse(&flags.split(' ').collect::<Vec<_>>()).expect("valid");
            let mut stats = LoadStats::new(1).expect("statistics");
            (stats.requests, stats.found_items) = (requests, found_items);
            empty_reads_warning(&options, &stats)
        };
        for (flags, words) in [
            ("--work counts", "without --prefix"),
            ("--work listings --prefix p", "--prefix p --tenants 1000"),
            ("--work listings --prefix p --tenants 1", "more --tenants"),
        ] {
            assert!(warning(flags, 1, false).expect(flags).contains(words));
            assert_eq!(warning(flags, 1, true), None);
            assert_eq!(warning(flags, 0, false), None);
        }
        assert_eq!(warning("--work items", 1, false), None);
    }

    #[test]
    fn one_tenant_is_singular() {
        let summary = |tenants, wrong| {
            check_summary(&CheckResult {
                tenants,
                wrong,
                exact: wrong == 0,
                example: None,
            })
        };
        assert_eq!(summary(1, 0), "The tenant's count is exact.");
        assert_eq!(summary(3, 1), "The count of 1 of 3 tenants is WRONG.");
        assert_eq!(summary(3, 2), "The counts of 2 of 3 tenants are WRONG.");
    }

    #[test]
    fn zero_duration_gives_a_zero_rate() {
        assert_eq!(per_second(5, 0.0), 0.0);
        assert_eq!(per_second(1, 3.0), 0.3);
    }
}
