//! What the dashboard shows: the last event, and the last hour of a node for its charts.
//!
//! Invariant: memory is bounded, and rates are never negative, even after restarts and deletions.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;

use headcount_model::Partition;
use headcount_rpc::Status;
use headcount_telemetry as telemetry;

/// Number of points that are kept: an hour of them.
const POINTS_MAX: usize = 720;

/// The values of a node at one moment.
#[derive(Debug, Clone)]
pub(crate) struct NodeSample {
    at: Instant,
    /// Items in acknowledged posts to this node.
    posted: f64,
    /// Items that are counted, over all tenants; none if no counter of a partition answered.
    pub(crate) items: Option<u64>,
    /// Readings of all tenants; none if no counter of a partition reports them.
    pub(crate) readings: Option<u64>,
    /// Each counter that answered.
    counters: Vec<CounterSample>,
    /// The histogram of append latency: upper bounds in seconds, with cumulative counts.
    appends: Vec<(f64, f64)>,
}

/// The values of a counter at one moment.
#[derive(Debug, Clone)]
struct CounterSample {
    partition: Option<Partition>,
    name: String,
    items: u64,
    readings: Option<u64>,
    /// Duplicates since the counter started.
    duplicates: u64,
    corrections: Option<u64>,
}

/// The activity between two samples. Rates are per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct Point {
    /// The end, in milliseconds since the Unix epoch.
    pub(crate) time_ms: u64,
    /// Items in posts that this node acknowledged, with duplicates.
    posted: f64,
    /// New items and readings across the cluster, minus voided and erased items.
    new: f64,
    /// Duplicate items across the cluster.
    duplicates: f64,
    /// Changes to stored readings across the cluster.
    corrections: f64,
    /// The p50 append latency, in milliseconds; `None` without appends.
    append_p50_ms: Option<f64>,
    /// The p99 append latency, in milliseconds.
    append_p99_ms: Option<f64>,
}

/// The last points, the oldest first.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
pub(crate) struct PointHistory(VecDeque<Point>);

impl PointHistory {
    pub(crate) fn add(&mut self, point: Point) {
        if self.0.len() == POINTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(point);
    }
}

impl NodeSample {
    /// Takes the values from the counters' status, if they answered, and from rendered metrics.
    pub(crate) fn new<'a>(
        at: Instant,
        counters: impl Iterator<Item = (Option<Partition>, Option<&'a Status>)> + Clone,
        rendered: &str,
    ) -> Self {
        let posted = rendered.lines().filter_map(|line| {
            line.strip_prefix(telemetry::ITEMS_ACCEPTED)?
                .trim()
                .parse::<f64>()
                .ok()
        });
        let buckets = rendered.lines().filter_map(|line| {
            let line = line.strip_prefix(telemetry::APPEND_SECONDS)?;
            let (bound, count) = line.strip_prefix("_bucket{le=\"")?.split_once("\"}")?;
            Some((bound.parse().ok()?, count.trim().parse().ok()?))
        });
        let items = counters.clone();
        let items = items.map(|(of, status)| (of, status.map(|status| status.items)));
        let readings = counters.clone();
        let readings = readings.map(|(of, status)| (of, status.and_then(|status| status.readings)));
        let counters = counters.filter_map(|(partition, status)| {
            status.map(|status| CounterSample {
                partition,
                name: status.name.clone(),
                items: status.items,
                readings: status.readings,
                duplicates: status.duplicates,
                corrections: status.corrections,
            })
        });
        Self {
            at,
            posted: posted.sum(),
            items: over_partitions(items),
            readings: over_partitions(readings),
            counters: counters.collect(),
            appends: buckets.collect(),
        }
    }

    /// What happened since `before`, ending at `time_ms`.
    pub(crate) fn since(&self, before: &Self, time_ms: u64) -> Point {
        let seconds = self.at.duration_since(before.at).as_secs_f64().max(1e-3);
        let before_appends = before.appends.iter().map(|(_, count)| count);
        let appends: Vec<(f64, f64)> = self
            .appends
            .iter()
            .zip(before_appends)
            .map(|((bound, count), before)| (*bound, count - before))
            .collect();
        let items = self.items.zip(before.items);
        let new = items.map(|(now, before)| now.saturating_sub(before));
        // A counter that rejoins may still count items that were deleted meanwhile. They are not
        // new.
        let new = new.min(self.growth(before, |counter| Some(counter.items)));
        let readings = self.readings.zip(before.readings);
        let readings = readings.map(|(now, before)| now.saturating_sub(before));
        let readings = readings.min(self.growth(before, |counter| counter.readings));
        let duplicates = self.growth(before, |counter| Some(counter.duplicates));
        let corrections = self.growth(before, |counter| counter.corrections);
        Point {
            time_ms,
            posted: (self.posted - before.posted).max(0.0) / seconds,
            new: (new.unwrap_or(0) + readings.unwrap_or(0)) as f64 / seconds,
            corrections: corrections.unwrap_or(0) as f64 / seconds,
            duplicates: duplicates.unwrap_or(0) as f64 / seconds,
            append_p50_ms: quantile_ms(&appends, 0.5),
            append_p99_ms: quantile_ms(&appends, 0.99),
        }
    }

    /// The increase of `value` since `before`. Ignores counters that are missing from either
    /// sample, or whose value has decreased.
    fn growth(&self, before: &Self, value: fn(&CounterSample) -> Option<u64>) -> Option<u64> {
        over_partitions(self.counters.iter().filter_map(|now| {
            let mut before = before.counters.iter();
            let before = before
                .find(|earlier| earlier.partition == now.partition && earlier.name == now.name)?;
            Some((
                now.partition,
                Some(value(now)?.checked_sub(value(before)?)?),
            ))
        }))
    }
}

/// Sums each partition's maximum, because the counters of a partition are replicas. Returns `None`
/// if a partition has no value.
fn over_partitions(values: impl Iterator<Item = (Option<Partition>, Option<u64>)>) -> Option<u64> {
    let mut greatest = BTreeMap::<_, Option<u64>>::new();
    for (partition, value) in values {
        let known = greatest.entry(partition).or_default();
        *known = value.max(*known);
    }
    let sum: Option<u64> = greatest.values().copied().sum();
    sum.filter(|_| !greatest.is_empty())
}

/// The quantile `part` of a histogram, in milliseconds. Interpolates linearly within a bucket, like
/// Prometheus's `histogram_quantile`.
fn quantile_ms(buckets: &[(f64, f64)], part: f64) -> Option<f64> {
    let (_, all) = buckets.last().filter(|(_, all)| *all > 0.0)?;
    let rank = all * part;
    let mut lower = 0.0;
    let mut below = 0.0;
    for &(upper, count) in buckets {
        if count >= rank && count > below {
            let upper = if upper.is_finite() { upper } else { lower };
            let within = (rank - below) / (count - below);
            return Some((lower + (upper - lower) * within) * 1e3);
        }
        (lower, below) = (upper, count);
    }
    None
}

/// The dashboard's event channel and chart history.
#[derive(Debug)]
pub(crate) struct Live {
    /// The last event; empty before the first one.
    pub event: watch::Sender<Bytes>,
    pub history: Mutex<PointHistory>,
}

impl Default for Live {
    fn default() -> Self {
        Self {
            event: watch::Sender::new(Bytes::new()),
            history: Mutex::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn rendered(posted: u64, fast: u64, slow: u64) -> String {
        let [name, appends] = [telemetry::ITEMS_ACCEPTED, telemetry::APPEND_SECONDS];
        let all = fast + slow;
        format!(
            "# TYPE {name} counter\n{name} {posted}\n{appends}_bucket{{le=\"0.001\"}} {fast}\n\
             {appends}_bucket{{le=\"0.01\"}} {all}\n{appends}_bucket{{le=\"+Inf\"}} {all}\n\
             {appends}_sum 1\n"
        )
    }

    #[test]
    fn rates_and_times_are_those_between_two_readings() {
        let begun = Instant::now();
        let status = |name: &str, items, duplicates| Status {
            name: name.to_owned(),
            items,
            duplicates,
            ..Status::default()
        };
        let counters = [status("c1", 100, 500), status("c2", 90, 3)];
        let first = NodeSample::new(
            begun,
            counters.iter().map(|status| (None, Some(status))),
            &rendered(1_000, 7, 9),
        );
        let at = begun + Duration::from_secs(2);
        // The first counter has restarted, and a third one was away.
        let counters = [
            status("c1", 150, 0),
            status("c2", 140, 63),
            status("c3", 150, 900),
        ];
        let second = NodeSample::new(
            at,
            counters.iter().map(|status| (None, Some(status))),
            &rendered(1_400, 57, 59),
        );
        let point = second.since(&first, 5);
        assert_eq!(
            (point.posted, point.new, point.duplicates),
            (200.0, 25.0, 30.0)
        );
        assert_eq!(point.append_p50_ms, Some(1.0));
        let slowest = point.append_p99_ms.expect("there were appends");
        assert!((9.8..9.9).contains(&slowest), "{slowest}");
        let unknown = NodeSample::new(begun, [].into_iter(), &rendered(1_000, 7, 9));
        assert_eq!(second.since(&unknown, 5).new, 0.0, "not all at once");
        let restarted = first.since(&second, 6);
        assert_eq!((restarted.posted, restarted.new), (0.0, 0.0));
        assert_eq!(second.since(&second, 7).append_p99_ms, None);
    }

    #[test]
    fn deletions_do_not_affect_rates() {
        let begun = Instant::now();
        let reading = |second: u64, items: &[u64]| {
            let status = |(name, &items): (&str, &u64)| Status {
                name: name.to_owned(),
                items,
                ..Status::default()
            };
            let counters: Vec<_> = ["c1", "c2"].into_iter().zip(items).map(status).collect();
            let at = begun + Duration::from_secs(second);
            NodeSample::new(at, counters.iter().map(|status| (None, Some(status))), "")
        };
        let full = reading(0, &[900]);
        let erased = reading(1, &[10]);
        assert_eq!(erased.since(&full, 1).new, 0.0);
        let outdated_returns = reading(2, &[15, 900]);
        assert_eq!(outdated_returns.since(&erased, 2).new, 5.0);
    }

    #[test]
    fn readings_are_new_unless_an_upgrade_reveals_them() {
        let begun = Instant::now();
        let sample = |second, readings, corrections| {
            let status = Status {
                readings,
                corrections,
                ..Status::default()
            };
            let at = begun + Duration::from_secs(second);
            NodeSample::new(at, [(None, Some(&status))].into_iter(), "")
        };
        let upgraded = sample(1, Some(900), Some(0));
        assert_eq!(upgraded.since(&sample(0, None, None), 1).new, 0.0);
        let point = sample(2, Some(907), Some(3)).since(&upgraded, 2);
        assert_eq!((point.new, point.corrections), (7.0, 3.0));
    }

    #[test]
    fn an_hour_is_kept() {
        let mut history = PointHistory::default();
        for time_ms in 0..2 * POINTS_MAX as u64 {
            history.add(Point {
                time_ms,
                ..Point::default()
            });
        }
        assert_eq!(history.0.len(), POINTS_MAX);
        assert_eq!(history.0[0].time_ms, POINTS_MAX as u64);
    }
}
