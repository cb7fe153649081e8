//! All metrics: names, kinds, labels and help texts, each declared once.
//! `docs/reference/metrics.md` lists them; it is generated from here. Also what runs work in a span
//! of the log.
//!
//! Invariant: no label has a number of values that grows with tenants or items. Names follow the
//! conventions of Prometheus: base units, `_total` for counters.

use tracing::{Instrument, Span};

/// The kind of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A value that only increases.
    Counter,
    /// A value that increases and decreases.
    Gauge,
    /// A distribution of values.
    Histogram,
}

/// The declaration of a metric.
#[derive(Debug, Clone, Copy)]
struct Metric {
    /// Its name.
    name: &'static str,
    /// Its kind.
    kind: Kind,
    /// The names of its labels.
    labels: &'static [&'static str],
    /// Its help text.
    help: &'static str,
}

/// Declares metrics: each name as a constant, and all metrics in [`ALL`].
macro_rules! metrics {
    ($($constant:ident: $kind:ident $name:literal [$($label:literal),*], $help:literal;)*) => {
        $(#[doc = $help] pub const $constant: &str = $name;)*

        /// All metrics.
        const ALL: &[Metric] = &[$(Metric {
            name: $name,
            kind: Kind::$kind,
            labels: &[$($label),*],
            help: $help,
        }),*];
    };
}

metrics! {
    REQUESTS: Counter "headcount_http_requests_total" ["route", "method", "status"],
        "HTTP requests answered";
    REQUEST_SECONDS: Histogram "headcount_http_request_duration_seconds" ["route", "method"],
        "Seconds from the end of a request's headers to the start of its response";
    REQUESTS_UNAUTHORIZED: Counter "headcount_http_requests_unauthorized_total" [],
        "Requests with a wrong cluster secret or API key, or without one";
    CONNECTIONS: Gauge "headcount_http_connections" [],
        "Open HTTP connections";
    CERTIFICATE_EXPIRY: Gauge "headcount_tls_certificate_expiry_timestamp_seconds" [],
        "Earliest expiry in the chain of `tls-cert-file`, in seconds since the Unix epoch";
    KEY_EXPIRY: Gauge "headcount_api_key_expiry_timestamp_seconds" [],
        "Next expiry of a valid API key, in seconds since the Unix epoch; absent if none expires";
    LAST_BACKUP: Gauge "headcount_last_backup_timestamp_seconds" [],
        "Start of the last complete backup, in seconds since the Unix epoch; absent before one";
    FOLLOWED_BACKUP: Gauge "headcount_followed_backup_timestamp_seconds" [],
        "Time up to which `backup --follow` has copied, in seconds since the Unix epoch; absent \
         without a follower";
    READY: Gauge "headcount_ready" ["for"],
        "Whether the node is ready for `writes` and for `reads`, as in `GET /readyz`";
    ITEMS_ACCEPTED: Counter "headcount_items_accepted_total" [],
        "Items and readings in acknowledged requests, with duplicates";
    ITEMS_FLAGGED: Counter "headcount_items_flagged_total" ["outcome", "reason"],
        "Items that were `refused`, `left-out` or `warned` of, as in `GET /flagged`";
    POSTS_UNREAD: Counter "headcount_posts_unread_total" ["reason"],
        "Posts refused for their parameters, format or size, whose items are not known";
    POSTS_REJECTED: Counter "headcount_posts_rejected_total" ["reason"],
        "Posts rejected or failed before they were acknowledged";
    POSTS_WAITING: Gauge "headcount_posts_waiting" [],
        "Posts admitted but not durable yet";
    POSTS_WAITING_BYTES: Gauge "headcount_posts_waiting_bytes" [],
        "Bytes of the posts admitted but not durable yet";
    PACING_SECONDS: Histogram "headcount_pacing_wait_seconds" [],
        "Seconds that a post waited for a cluster's counters to apply earlier posts, if it waited";
    SPENDS: Counter "headcount_spends_total" ["outcome"],
        "Valid spends by outcome: admitted, repeat, refused, id_used, expired or failed";
    SPEND_SECONDS: Histogram "headcount_spend_duration_seconds" [],
        "Seconds from the arrival of a valid spend to its outcome";
    SPENDS_ABANDONED: Counter "headcount_spends_abandoned_total" [],
        "Spends whose caller left without the answer, as after its deadline";
    SPENDS_UNAVAILABLE: Gauge "headcount_spends_unavailable" [],
        "Whether this coordinator's spends cannot be decided; `headcount status` says why";
    SPEND_LOCK_HELD: Gauge "headcount_spend_lock_held" [],
        "Whether this coordinator holds the spend lock";
    SPEND_LOCK_LOSSES: Counter "headcount_spend_lock_losses_total" [],
        "Times that this coordinator lost or gave up the spend lock, except at a shutdown";
    READS: Counter "headcount_reads_total" ["consistency", "exact"],
        "Answers to reads";
    QUERIES_WAITING: Gauge "headcount_queries_waiting" [],
        "Queries that wait until a counter covers their requirement";
    REQUIREMENTS_DROPPED: Counter "headcount_requirements_dropped_total" [],
        "Batches that were read but never acknowledged, and lost with their only holder: reads no \
         longer wait for them";
    BATCH_ITEMS: Histogram "headcount_batch_items" [],
        "Items in each batch appended to the log";
    APPEND_SECONDS: Histogram "headcount_append_duration_seconds" [],
        "Seconds from the sealing of a batch to the end of its append";
    PUBLISHES_RETRIED: Counter "headcount_publishes_retried_total" [],
        "Retries of publishing a batch";
    PUBLISHES_RETURNED: Counter "headcount_publishes_returned_total" [],
        "Batches that the broker returned because no queue accepts them";
    CONFIRMS_TIMED_OUT: Counter "headcount_confirms_timed_out_total" [],
        "Publisher confirms that timed out";
    BROKER_RECONNECTS: Counter "headcount_broker_reconnects_total" [],
        "Connections to the broker after the first of each kind";
    BROKER_CONNECTED: Gauge "headcount_broker_connected" [],
        "Whether the node is connected to the broker, and everything is declared";
    BROKER_BLOCKED: Gauge "headcount_broker_blocked" [],
        "Whether the broker blocks publishing because of a memory or disk alarm";
    BROKER_NODES: Gauge "headcount_broker_nodes" [],
        "Nodes of the broker; requires `management-url`";
    ITEMS_COUNTED: Counter "headcount_items_counted_total" [],
        "Items and readings that this counter counted for the first time";
    ITEMS_DUPLICATE: Counter "headcount_items_duplicate_total" [],
        "Duplicates: items and readings that this counter had counted before, except corrections";
    ITEMS_ERASED: Counter "headcount_items_erased_total" [],
        "Items that this counter dropped because they arrived after the erasure of their tenant";
    READINGS_CORRECTED: Counter "headcount_readings_corrected_total" [],
        "Changes to stored readings: a greater revision, another meter, an earlier time or a void";
    READINGS_CONFLICTING: Counter "headcount_readings_conflicting_total" [],
        "Readings that repeated an id, a revision and a meter with other values or dimensions";
    CORRECTIONS_LOST: Counter "headcount_readings_outranked_total" [],
        "Corrections that do not count, because their id has a greater revision or is voided";
    READINGS_EXPIRED: Counter "headcount_readings_expired_total" [],
        "Posted readings that were dated before the horizon, and so do not count";
    COMMIT_SECONDS: Histogram "headcount_commit_duration_seconds" [],
        "Seconds that a commit took";
    DELIVERY_WAIT_SECONDS: Histogram "headcount_delivery_wait_duration_seconds" [],
        "Seconds from a commit to the next delivery: how long this counter waited for its log";
    BATCHES_SKIPPED: Counter "headcount_batches_skipped_total" [],
        "Redelivered batches that this counter skipped";
    FORKS: Counter "headcount_forks_total" [],
        "Batches with the id of an earlier batch but other content";
    SNAPSHOTS_INGESTED: Counter "headcount_snapshots_ingested_total" [],
        "Snapshots of other counters that this counter ingested";
    HOLES_UNFILLABLE: Gauge "headcount_holes_unfillable" [],
        "Missing batches that no reachable counter has";
    TENANTS: Gauge "headcount_tenants" [],
        "Tenants of this counter";
    ITEMS: Gauge "headcount_items" [],
        "Items of this counter";
    READINGS: Gauge "headcount_readings" [],
        "Readings of this counter, including voided readings";
    STORE_DISK_BYTES: Gauge "headcount_store_disk_bytes" [],
        "Bytes of the store's files";
    STORE_DISK_FREE_BYTES: Gauge "headcount_store_disk_free_bytes" [],
        "Free bytes on the store's file system; the minimum if partitions are on several";
    STORE_MEMORY_BYTES: Gauge "headcount_store_memory_bytes" [],
        "Bytes of the store's memtables, filters and indexes";
    STORE_RUNS: Gauge "headcount_store_runs" [],
        "Sorted runs in the store";
    STORE_LOOKUP_SECONDS: Histogram "headcount_store_lookup_duration_seconds" [],
        "Seconds that it took to look up the items of a batch in the store's sorted runs";
    STORE_FLUSH_SECONDS: Histogram "headcount_store_flush_duration_seconds" [],
        "Seconds that it took to flush a memtable to a sorted run";
    STORE_COMPACTION_SECONDS: Histogram "headcount_store_compaction_duration_seconds" [],
        "Seconds that it took to compact sorted runs";
    STORE_STALL_SECONDS: Histogram "headcount_store_stall_duration_seconds" [],
        "Seconds that a commit waited for a flush, because the disk is slower than the items";
    ROLLUP_BYTES: Gauge "headcount_store_rollup_bytes" [],
        "Memory of the running totals, which answer spends and repeated reads of a meter";
    ROLLUP_LOOKUPS: Counter "headcount_store_rollup_lookups_total" ["result"],
        "Lookups of a running total by a spend or a read of a meter; result is hit or miss";
    STORE_FULL: Gauge "headcount_store_full" [],
        "Whether the store accepts no changes because its disk has no room";
    COUNTER_UP: Gauge "headcount_counter_up" ["counter"],
        "Whether the counter answers, even if only that it is busy";
    COUNTER_SEEN: Gauge "headcount_counter_last_announcement_timestamp_seconds" ["counter"],
        "Time of the counter's last announcement, in seconds since the Unix epoch";
    COUNTER_COMPLETE: Gauge "headcount_counter_complete" ["counter"],
        "Whether the counter has everything that it should have";
    COUNTER_INCOMPLETE: Gauge "headcount_counter_incomplete_seconds" ["counter", "reason"],
        "Seconds since the counter reported that it may lack batches, and why; 0 if it is \
         complete";
    COUNTER_HALTED: Gauge "headcount_counter_halted" ["counter"],
        "Whether the counter has stopped consuming its queue";
    COUNTER_TENANTS: Gauge "headcount_counter_tenants" ["counter"],
        "Tenants of the counter";
    COUNTER_ITEMS: Gauge "headcount_counter_items" ["counter"],
        "Items of the counter";
    COUNTER_READINGS: Gauge "headcount_counter_readings" ["counter"],
        "Readings of the counter, including voided readings";
    COUNTER_EPOCHS: Gauge "headcount_counter_epochs" ["counter"],
        "Epochs in the counter's position";
    COUNTER_HOLES: Gauge "headcount_counter_holes" ["counter"],
        "Holes in the counter's position: ranges of missing sequences";
    COUNTER_LAG: Gauge "headcount_counter_lag_seconds" ["counter"],
        "Seconds that the counter is behind; grows while it stands still and batches wait";
    COUNTER_LAG_BATCHES: Gauge "headcount_counter_lag_batches" ["counter"],
        "Appended batches that the counter has not applied yet";
    COUNTER_QUEUE_MESSAGES: Gauge "headcount_counter_queue_messages" ["counter"],
        "Messages in the counter's queue that the counter does not hold";
    COUNTER_QUEUE_MEMBERS: Gauge "headcount_counter_queue_members" ["counter"],
        "Broker nodes with a member of the counter's queue; requires `management-url`";
    COUNTER_QUEUE_MEMBERS_ONLINE: Gauge "headcount_counter_queue_members_online" ["counter"],
        "Online members of the counter's queue; requires `management-url`";
    COUNTER_QUEUE_WARNING: Gauge "headcount_counter_queue_warning" ["counter"],
        "Whether `GET /counters` warns about the members or policies of the counter's queue";
    BUILD_INFO: Gauge "headcount_build_info" ["version"],
        "The release, as a label; the value is always 1";
}

/// The lines `HELP` and `TYPE` of a metric that the recorder does not render.
pub fn heading(name: &str) -> String {
    let declared = ALL.iter().find(|metric| metric.name == name);
    declared.map_or_else(String::new, |Metric { kind, help, .. }| {
        let kind = format!("{kind:?}").to_lowercase();
        format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
    })
}

/// The longest wait that a setting allows, in seconds. The histograms of durations reach it.
pub const WAIT_SECONDS_MAX: u64 = 3_600;

/// The buckets of durations, in seconds.
pub const SECONDS_BUCKETS: [f64; 20] = [
    0.000_1,
    0.000_25,
    0.000_5,
    0.001,
    0.002_5,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
    10.0,
    30.0,
    60.0,
    300.0,
    WAIT_SECONDS_MAX as f64,
];

/// Describes all metrics to the installed recorder.
pub fn describe() {
    for metric in ALL {
        match metric.kind {
            Kind::Counter => {
                metrics::describe_counter!(metric.name, metric.help);
                // A counter that starts at 0 makes its first increase visible.
                if metric.labels.is_empty() {
                    metrics::counter!(metric.name).absolute(0);
                }
            }
            Kind::Gauge => metrics::describe_gauge!(metric.name, metric.help),
            Kind::Histogram => metrics::describe_histogram!(metric.name, metric.help),
        }
    }
}

/// The part of a gauge that one component of the process sets. The gauge is the sum of all parts.
pub struct GaugeShare {
    gauge: metrics::Gauge,
    value: f64,
}

impl GaugeShare {
    /// A share of the gauge `name`, of 0.
    pub fn of(name: &'static str) -> Self {
        let gauge = metrics::gauge!(name);
        // Makes the gauge appear.
        gauge.increment(0.0);
        Self { gauge, value: 0.0 }
    }

    /// Sets the share.
    pub fn set(&mut self, value: f64) {
        self.gauge.increment(value - self.value);
        self.value = value;
    }
}

/// Increments a counter without labels.
pub fn count(name: &'static str, added: u64) {
    metrics::counter!(name).increment(added);
}

/// Runs `work` in `span`. A disabled span, which is the default for most, costs a comparison.
pub async fn traced<F: Future>(span: Span, work: impl FnOnce() -> F) -> F::Output {
    if span.is_disabled() {
        return work().await;
    }
    // Boxed because it is rare: unboxed, it would double the size of the caller's future.
    Box::pin(work().instrument(span)).await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fmt::Write;

    use super::*;

    /// Replace the table of the file by the one that a failure shows.
    #[test]
    fn the_documentation_lists_all_metrics() {
        let mut table = String::from("| metric | kind | labels | meaning |\n|---|---|---|---|\n");
        for metric in ALL {
            let kind = format!("{:?}", metric.kind).to_lowercase();
            let labels = metric.labels.join(", ");
            let name = metric.name;
            let help = metric.help;
            writeln!(table, "| `{name}` | {kind} | {labels} | {help} |").expect("a text");
        }
        let documented = include_str!("../../../docs/reference/metrics.md");
        assert!(
            documented.contains(&table),
            "docs/reference/metrics.md lacks:\n{table}"
        );
    }

    #[test]
    fn names_follow_the_conventions_of_prometheus() {
        let names: BTreeSet<&str> = ALL.iter().map(|metric| metric.name).collect();
        assert_eq!(names.len(), ALL.len(), "a name is declared twice");
        for Metric { name, kind, .. } in ALL {
            let is_total = name.ends_with("_total");
            assert_eq!(is_total, *kind == Kind::Counter, "{name}");
            assert!(name.starts_with("headcount_"), "{name}");
            for unit in ["_ms", "_ago", "_count", "_sum", "_kib"] {
                assert!(!name.ends_with(unit), "{name}");
            }
        }
    }
}
