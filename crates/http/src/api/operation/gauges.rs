//! Reports the state of counters as gauges of `/metrics`.
//!
//! Invariant: while a counter is unreachable, only `up` changes, and the lag if batches are
//! waiting. The other gauges keep their last known values. A removed counter has no gauges.

use crate::backlog;
use headcount_coordinator::CounterInfo;
use headcount_keys::Keys;
use headcount_rpc::Status;
use headcount_runtime::clock::now_ms;
use headcount_telemetry as telemetry;

/// Sets the gauges of a counter.
pub(crate) fn report(view: &CounterInfo) {
    let name = view.name.as_str();
    let set = |gauge: &'static str, value: f64| {
        metrics::gauge!(gauge, "counter" => name.to_owned()).set(value);
    };
    let is_up = view.status.is_ok() || backlog::is_busy(view);
    set(telemetry::COUNTER_UP, flag(is_up));
    if let Some(messages) = view.queue_messages {
        set(telemetry::COUNTER_QUEUE_MESSAGES, messages as f64);
    }
    if let Some(batches) = view.lag_batches {
        set(telemetry::COUNTER_LAG_BATCHES, batches as f64);
    }
    if let Some(ago_ms) = view.last_seen_ms_ago {
        set(
            telemetry::COUNTER_SEEN,
            seconds(now_ms().saturating_sub(ago_ms)),
        );
    }
    if let Some(placement) = &view.placement {
        let members = placement.members.len();
        let online = placement.online.len();
        set(telemetry::COUNTER_QUEUE_MEMBERS, members as f64);
        set(telemetry::COUNTER_QUEUE_MEMBERS_ONLINE, online as f64);
        metrics::gauge!(telemetry::BROKER_NODES).set(placement.nodes.len() as f64);
        let warned = placement.warning(name).is_some();
        set(telemetry::COUNTER_QUEUE_WARNING, flag(warned));
    }
    if let Some(lag_ms) = view.lag_ms {
        set(telemetry::COUNTER_LAG, seconds(lag_ms));
    }
    let Ok(status) = &view.status else {
        // An alert needs the series, whether or not the counter ever answered.
        metrics::gauge!(telemetry::COUNTER_COMPLETE, "counter" => name.to_owned()).increment(0.0);
        return;
    };
    set(telemetry::COUNTER_COMPLETE, flag(status.complete));
    set(telemetry::COUNTER_HALTED, flag(status.problem.is_some()));
    set(telemetry::COUNTER_TENANTS, status.tenants as f64);
    set(telemetry::COUNTER_ITEMS, status.items as f64);
    if let Some(readings) = status.readings {
        set(telemetry::COUNTER_READINGS, readings as f64);
    }
    set(telemetry::COUNTER_EPOCHS, status.epochs as f64);
    set(telemetry::COUNTER_HOLES, status.holes as f64);
}

/// Sets the process-wide gauges from the in-process counters, which have no URL. The tenant gauge
/// is the maximum rather than the sum, because most tenants occur in every partition.
pub(crate) fn report_process(counters: &[CounterInfo]) {
    let own = counters.iter().filter(|counter| counter.url.is_none());
    let own: Vec<&Status> = own
        .filter_map(|counter| counter.status.as_ref().ok())
        .collect();
    let Some(tenants) = own.iter().map(|status| status.tenants).max() else {
        return;
    };
    metrics::gauge!(telemetry::TENANTS).set(tenants as f64);
    let set_sum = |gauge: &'static str, value: fn(&Status) -> u64| {
        let sum: u64 = own.iter().map(|status| value(status)).sum();
        metrics::gauge!(gauge).set(sum as f64);
    };
    set_sum(telemetry::ITEMS, |status| status.items);
    set_sum(telemetry::STORE_DISK_BYTES, |status| status.disk_bytes);
    set_sum(telemetry::STORE_MEMORY_BYTES, |status| status.memory_bytes);
    set_sum(telemetry::STORE_RUNS, |status| status.runs);
    set_sum(telemetry::READINGS, |status| status.readings.unwrap_or(0));
    if let Some(free) = own.iter().filter_map(|status| status.disk_free_bytes).min() {
        metrics::gauge!(telemetry::STORE_DISK_FREE_BYTES).set(free as f64);
    }
}

/// Renders the next expiry of an API key. Bypasses the metrics recorder, which would keep a stale
/// value after a revocation.
pub(crate) fn key_expiry(keys: &Keys) -> String {
    let Some(at_ms) = keys.next_expiry_ms(now_ms()) else {
        return String::new();
    };
    let name = telemetry::KEY_EXPIRY;
    format!("{}{name} {}\n", telemetry::heading(name), seconds(at_ms))
}

/// Renders how long each counter has been incomplete, and why. Bypasses the metrics recorder, which
/// would keep a series for every past reason.
pub(crate) fn incomplete<'c>(views: impl IntoIterator<Item = &'c CounterInfo>) -> String {
    let name = telemetry::COUNTER_INCOMPLETE;
    let mut text = telemetry::heading(name);
    for view in views {
        let Ok(status) = &view.status else { continue };
        let reason = status.doubt.as_deref().unwrap_or_default();
        // Escape the label value as the Prometheus text format requires.
        let reason = reason.replace('\\', "\\\\").replace('"', "\\\"");
        let reason = reason.replace('\n', "\\n");
        let seconds = seconds(status.doubt_ms_ago.unwrap_or_default());
        let counter = &view.name;
        text += &format!("{name}{{counter=\"{counter}\",reason=\"{reason}\"}} {seconds}\n");
    }
    text
}

/// Removes the metrics of counters that are not among `known` from rendered metrics: they were
/// removed from the cluster, and the recorder keeps their last values.
pub(crate) fn without_others(rendered: &str, known: &[CounterInfo]) -> String {
    let is_known = |line: &&str| {
        let labels = line.split_once("{counter=\"").map(|(_, labels)| labels);
        let name = labels.and_then(|labels| labels.split('"').next());
        name.is_none_or(|name| known.iter().any(|counter| counter.name == name))
    };
    let lines = rendered.split_inclusive('\n');
    lines.filter(is_known).collect()
}

/// Sets the gauge of the connection to the broker.
pub(crate) fn report_connected(is_connected: bool) {
    metrics::gauge!(telemetry::BROKER_CONNECTED).set(flag(is_connected));
}

/// Sets the times of the last complete backup and of a follower's, if there are any.
pub(crate) fn report_backups(taken_at_ms: Option<u64>, followed_to_ms: Option<u64>) {
    if let Some(followed_to_ms) = followed_to_ms {
        metrics::gauge!(telemetry::FOLLOWED_BACKUP).set(seconds(followed_to_ms));
    }
    if let Some(taken_at_ms) = taken_at_ms {
        metrics::gauge!(telemetry::LAST_BACKUP).set(seconds(taken_at_ms));
    }
}

/// Sets the gauges of readiness.
pub(crate) fn report_ready(writes: bool, reads: bool) {
    for (purpose, is_ready) in [("writes", writes), ("reads", reads)] {
        metrics::gauge!(telemetry::READY, "for" => purpose).set(flag(is_ready));
    }
}

fn flag(is: bool) -> f64 {
    f64::from(u8::from(is))
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1_000.0
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;
    use headcount_coordinator::QueuePlacement;
    use headcount_rpc::{QueryError, Status};

    fn status() -> Status {
        Status {
            name: "c1".into(),
            complete: true,
            tenants: 2,
            items: 30,
            epochs: 4,
            last_applied: None,
            holes: 5,
            lag_ms: 1_500,
            redeliveries: 6,
            snapshots: 7,
            forks: 8,
            disk_bytes: 9,
            memory_bytes: 10,
            runs: 11,
            doubt: None,
            problem: Some("it can't read a batch".into()),
            ..Status::default()
        }
    }

    fn remote(name: &str, status: Result<Status, QueryError>) -> CounterInfo {
        CounterInfo {
            name: name.into(),
            partition: None,
            status,
            queue_messages: Some(12),
            lag_batches: Some(13),
            lag_ms: Some(1_500),
            last_seen_ms_ago: Some(250),
            url: Some("http://c".into()),
            placement: None,
            moving: None,
        }
    }

    fn rendered(views: &[CounterInfo]) -> String {
        let recorder = PrometheusBuilder::new().build_recorder();
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || {
            views.iter().for_each(report);
            report_process(views);
        });
        handle.render()
    }

    fn assert_lines(text: &str, lines: &[&str]) {
        for line in lines {
            assert!(
                text.lines().any(|given| given == *line),
                "{line} in\n{text}"
            );
        }
    }

    #[test]
    fn each_counter_has_its_gauges() {
        let gone = Err(QueryError::Unreachable("gone".into()));
        let text = rendered(&[remote("c1", Ok(status())), remote("c2", gone)]);
        assert_lines(
            &text,
            &[
                r#"headcount_counter_up{counter="c1"} 1"#,
                r#"headcount_counter_up{counter="c2"} 0"#,
                r#"headcount_counter_complete{counter="c1"} 1"#,
                r#"headcount_counter_halted{counter="c1"} 1"#,
                r#"headcount_counter_tenants{counter="c1"} 2"#,
                r#"headcount_counter_items{counter="c1"} 30"#,
                r#"headcount_counter_epochs{counter="c1"} 4"#,
                r#"headcount_counter_holes{counter="c1"} 5"#,
                r#"headcount_counter_lag_seconds{counter="c1"} 1.5"#,
                r#"headcount_counter_queue_messages{counter="c2"} 12"#,
                r#"headcount_counter_lag_batches{counter="c2"} 13"#,
            ],
        );
        let seen = r#"headcount_counter_last_announcement_timestamp_seconds{counter="c2"} "#;
        let seen_at = text
            .lines()
            .find_map(|line| line.strip_prefix(seen)?.parse::<f64>().ok());
        let now = now_ms() as f64 / 1_000.0;
        assert!(
            seen_at.is_some_and(|at| at < now && at > now - 60.0),
            "{text}"
        );
        assert!(!text.contains(r#"items{counter="c2"}"#), "{text}");
        assert!(!text.contains("readings"), "unknown is not 0:\n{text}");
        assert!(
            !text.contains("headcount_store"),
            "its store is on another node:\n{text}"
        );
    }

    #[test]
    fn why_a_counter_is_not_complete_is_a_label() {
        let doubt = Some("no \"q\"".to_owned());
        let incomplete_one = Status {
            doubt,
            doubt_ms_ago: Some(2_500),
            ..status()
        };
        let views = [remote("c1", Ok(status())), remote("c2", Ok(incomplete_one))];
        let lines = [
            r#"headcount_counter_incomplete_seconds{counter="c1",reason=""} 0"#,
            r#"headcount_counter_incomplete_seconds{counter="c2",reason="no \"q\""} 2.5"#,
        ];
        assert_lines(&incomplete(&views), &lines);
    }

    #[test]
    fn a_counter_that_was_removed_has_no_gauges() {
        let [stays, goes] = ["c1", "c10"].map(|name| remote(name, Ok(status())));
        let text = rendered(&[stays.clone(), goes.clone()]);
        assert_eq!(without_others(&text, &[stays.clone(), goes]), text);
        let left = without_others(&text, &[stays]);
        assert!(
            left.contains("counter=\"c1\"") && !left.contains("c10"),
            "{left}"
        );
        assert_eq!(
            left.matches("# TYPE").count(),
            text.matches("# TYPE").count()
        );
    }

    #[test]
    fn where_a_queue_is_has_gauges_once_it_is_known() {
        let text = rendered(&[remote("c1", Ok(status()))]);
        assert!(!text.contains("members"), "{text}");
        let set = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        let view = CounterInfo {
            placement: Some(QueuePlacement {
                queue: "q".into(),
                vhost: "/".into(),
                queues: vec!["q".into()],
                harmful_settings: Vec::new(),
                spend_lock: None,
                quorum: true,
                members: set(&["r@a", "r@b"]),
                online: set(&["r@a"]),
                nodes: set(&["r@a", "r@b", "r@c"]),
                running: set(&["r@a"]),
            }),
            ..remote("c1", Ok(status()))
        };
        assert_lines(
            &rendered(&[view]),
            &[
                r#"headcount_counter_queue_members{counter="c1"} 2"#,
                r#"headcount_counter_queue_members_online{counter="c1"} 1"#,
                r#"headcount_counter_queue_warning{counter="c1"} 1"#,
                "headcount_broker_nodes 3",
            ],
        );
    }

    #[test]
    fn a_counter_of_this_process_shows_its_store_and_no_queue() {
        let here = CounterInfo {
            queue_messages: None,
            lag_batches: None,
            last_seen_ms_ago: None,
            url: None,
            ..remote("local", Ok(status()))
        };
        let text = rendered(&[here]);
        assert_lines(
            &text,
            &[
                "headcount_items 30",
                "headcount_store_disk_bytes 9",
                "headcount_store_memory_bytes 10",
                "headcount_store_runs 11",
                r#"headcount_counter_items{counter="local"} 30"#,
            ],
        );
        for absent in ["queue_messages", "lag_batches", "last_announcement"] {
            assert!(!text.contains(absent), "{absent} in\n{text}");
        }
    }
}
