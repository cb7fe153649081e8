//! Describes the backlogs of a cluster's counters for operators.
//!
//! Invariant: this module is pure. Spends need a majority of each partition's counters, so the
//! backlog of a minority is never given as their cause.

use std::collections::BTreeMap;

use headcount_coordinator::CounterInfo;
use headcount_rpc::QueryError;

/// The lag at which a counter makes a spend slow.
const SLOW_SPEND_LAG_MS: u64 = 1_000;

/// Whether the counter runs, but its status is late because of a backlog.
pub(crate) fn is_busy(counter: &CounterInfo) -> bool {
    matches!(counter.status, Err(QueryError::Busy))
}

/// The size of a counter's backlog, as far as known.
pub(crate) fn size(counter: &CounterInfo) -> String {
    let lag_s = counter.lag_ms.unwrap_or(0) as f64 / 1e3;
    match counter.queue_messages {
        // The length of a queue omits the batches that its counter has prefetched.
        None | Some(0) => format!("{lag_s:.1} s behind"),
        Some(queued) => format!("{lag_s:.1} s behind, {queued} batches in its queue"),
    }
}

fn consumes(counter: &CounterInfo) -> bool {
    let status = counter.status.as_ref();
    status.is_ok_and(|status| status.problem.is_none() && status.disconnected.is_none())
}

/// A counter in this process has no queue: posts wait for its commits.
fn has_backlog(counter: &CounterInfo) -> bool {
    let lags = consumes(counter) && counter.lag_ms >= Some(SLOW_SPEND_LAG_MS);
    counter.url.is_some() && (lags || is_busy(counter))
}

/// Names a backlog for which spends wait: the shortest in a partition without a prompt majority.
pub(crate) fn delaying_spends(counters: &[CounterInfo]) -> Option<String> {
    let mut partitions = BTreeMap::<_, Vec<_>>::new();
    for counter in counters {
        let replicas = partitions.entry(counter.partition).or_default();
        replicas.push(counter);
    }
    let awaited = partitions.into_values().filter_map(|replicas| {
        let all = replicas.len();
        let (behind, others): (Vec<_>, Vec<_>) =
            replicas.into_iter().partition(|it| has_backlog(it));
        let prompt = others.into_iter().filter(|it| consumes(it)).count();
        let shortest = behind.into_iter().min_by_key(|counter| counter.lag_ms);
        shortest.filter(|_| prompt <= all / 2)
    });
    let counter = awaited.max_by_key(|counter| counter.lag_ms)?;
    Some(format!("{} ({})", counter.name, size(counter)))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use headcount_model::Partition;
    use headcount_rpc::Status;

    pub(crate) fn lagging(name: &str, lag_ms: u64) -> CounterInfo {
        CounterInfo {
            name: name.into(),
            partition: None,
            status: Ok(Status::default()),
            queue_messages: Some(7),
            lag_batches: Some(7),
            lag_ms: Some(lag_ms),
            last_seen_ms_ago: Some(0),
            url: Some(format!("http://{name}")),
            placement: None,
            moving: None,
        }
    }

    #[test]
    fn a_backlog_delays_spends_only_without_a_prompt_majority() {
        let mut all = [lagging("a", 999), lagging("b", 0), lagging("c", 9_000)];
        assert_eq!(delaying_spends(&all), None);
        let b = Some("b (2.0 s behind, 7 batches in its queue)".to_owned());
        all[1].lag_ms = Some(2_000);
        assert_eq!(delaying_spends(&all), b);
        all[1].status = Err(QueryError::Busy);
        assert_eq!(delaying_spends(&all), b);
        all[1].status = Err(QueryError::Unreachable("frozen".into()));
        assert!(delaying_spends(&all).is_some_and(|named| named.starts_with("c (")));
        all[2].status = all[1].status.clone();
        assert_eq!(delaying_spends(&all), None, "that is another cause");

        let mut all = [lagging("a", 0), lagging("a", 0), lagging("b", 2_000)];
        all[2].partition = Some(Partition(1));
        assert_eq!(delaying_spends(&all), b);
    }
}
