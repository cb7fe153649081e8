//! Checks the count of every tenant against the results of the run, and waits until all counters
//! have committed everything.
//!
//! Invariant: a count passes only if the coordinator reports it as exact, it is at least the count
//! before the run plus the acknowledged new ids, and it exceeds that by at most the ids in doubt.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::BenchError;
use super::stats::LoadStats;
use headcount_client::{ClientError, CounterStatus, CountsParams, PublicClient};
use headcount_model::plural::counted;

/// Number of tenants per request for counts.
const TENANTS_AT_ONCE: usize = 1_000;
/// Timeout for the coordinator to answer with exact counts.
const EXACT_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before a retry.
const PAUSE: Duration = Duration::from_millis(200);
/// Timeout for the counters to commit everything.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Polling interval of the counters, which is also the precision of the reported time.
const SETTLE_TICK: Duration = Duration::from_millis(20);

/// Result of the check.
#[derive(Debug, Default, Serialize)]
pub(super) struct CheckResult {
    /// Number of tenants whose counts were compared.
    pub(super) tenants: u64,
    /// Number of those tenants with an impossible count.
    pub(super) wrong: u64,
    /// Whether all counts equal the number of acknowledged ids. A correct count may exceed it by
    /// ids in doubt.
    pub(super) exact: bool,
    /// Description of the first wrong count.
    #[serde(skip)]
    pub(super) example: Option<String>,
}

impl CheckResult {
    /// Fails if a count is wrong.
    pub(super) fn verdict(self) -> Result<(), BenchError> {
        let wrong = self.wrong;
        let tenants = self.tenants;
        let wrong = |example| BenchError::Wrong {
            wrong,
            tenants,
            example,
        };
        self.example.map_or(Ok(()), |example| Err(wrong(example)))
    }
}

/// Reads the counts of `tenants` tenants with the prefix `prefix`.
pub(super) async fn counts(
    client: &PublicClient,
    prefix: &str,
    tenants: u32,
) -> Result<Vec<u64>, BenchError> {
    let mut found = Vec::with_capacity(tenants as usize);
    for start in (0..tenants).step_by(TENANTS_AT_ONCE) {
        let end = tenants.min(start + TENANTS_AT_ONCE as u32);
        let names = Vec::from_iter((start..end).map(|n| format!("{prefix}-t{n}")));
        found.extend(exact_counts(client, &names).await?);
    }
    Ok(found)
}

/// Reads the counts until they are exact: the counters may need some time to catch up.
async fn exact_counts(client: &PublicClient, tenants: &[String]) -> Result<Vec<u64>, BenchError> {
    let params = CountsParams::new(tenants);
    let started = Instant::now();
    loop {
        let answer = client.counts_with(&params).await;
        let error = match answer {
            Ok(rows) if rows.len() != tenants.len() => {
                let found = rows.len();
                let expected = tenants.len();
                let why = format!("{} for {expected}", counted(found, "count"));
                return Err(ClientError::Unexpected(why).into());
            }
            Ok(rows) if rows.iter().all(|(row, _)| row.exact) => {
                return Ok(rows.iter().map(|(row, _)| row.count).collect());
            }
            Ok(_) => BenchError::NeverExact(EXACT_TIMEOUT.as_secs()),
            Err(error) if error.is_retryable() => error.into(),
            Err(error) => return Err(error.into()),
        };
        if started.elapsed() >= EXACT_TIMEOUT {
            return Err(error);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Compares the counts after a run with those before it. An empty `before` means that all counts
/// were 0.
pub(super) fn compare(
    prefix: &str,
    before: &[u64],
    after: &[u64],
    stats: &LoadStats,
) -> CheckResult {
    let mut checked = CheckResult {
        exact: true,
        ..CheckResult::default()
    };
    for (tenant, &count) in after.iter().enumerate() {
        let of = |counts: &[u64]| counts.get(tenant).copied().unwrap_or(0);
        let least = of(before) + of(&stats.acked);
        let most = least + of(&stats.doubtful);
        checked.tenants += 1;
        checked.exact &= count == least;
        if !(least..=most).contains(&count) {
            checked.wrong += 1;
            checked.example.get_or_insert_with(|| {
                let items = counted(count, "item");
                if least == most {
                    format!("{prefix}-t{tenant} has {items}, not {least}")
                } else {
                    format!("{prefix}-t{tenant} has {items}, not {least} to {most}")
                }
            });
        }
    }
    checked
}

/// Waits until every counter that answered before the run has `items` more items than before it.
pub(super) async fn settle(
    client: &PublicClient,
    before: &[CounterStatus],
    items: u64,
) -> Result<Instant, BenchError> {
    let started = Instant::now();
    loop {
        let now = match client.counters().await {
            Ok(counters) => counters,
            Err(error) if error.is_retryable() => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        let Some(behind) = first_behind(before, &now, items) else {
            return Ok(Instant::now());
        };
        if started.elapsed() >= SETTLE_TIMEOUT {
            return Err(BenchError::NotSettled {
                counter: behind.to_owned(),
                waited_s: SETTLE_TIMEOUT.as_secs(),
            });
        }
        tokio::time::sleep(SETTLE_TICK).await;
    }
}

/// Returns the slowest counter, or `None` once the run has settled: the replicas of each partition
/// that answered before the run have grown equally, and the partitions' growth adds up to `items`.
fn first_behind<'a>(
    before: &'a [CounterStatus],
    now: &[CounterStatus],
    items: u64,
) -> Option<&'a str> {
    let gained = before.iter().filter_map(|counter| {
        let then = counter.items?;
        let found = now.iter().find(|found| found.name == counter.name);
        let has = found.and_then(|found| found.items).unwrap_or_default();
        let gained = has.saturating_sub(then);
        Some((counter.partition, (gained, counter.name.as_str())))
    });
    let mut slowest = BTreeMap::new();
    for (partition, counter) in gained {
        let least = slowest.entry(partition).or_insert(counter);
        *least = counter.min(*least);
    }
    let all: u64 = slowest.values().map(|(gained, _)| gained).sum();
    let behind = slowest.into_values().min().filter(|_| all < items);
    behind.map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stats(acked: &[u64], doubtful: &[u64]) -> LoadStats {
        let mut stats = LoadStats::new(acked.len() as u32).expect("statistics");
        stats.acked = acked.to_vec();
        stats.doubtful = doubtful.to_vec();
        stats
    }

    #[test]
    fn counts_equal_to_acknowledged_ids_are_exact() {
        let found = compare("p", &[], &[3, 0], &stats(&[3, 0], &[1, 0]));
        assert_eq!(found.wrong, 0);
        assert!(found.exact);
        assert_eq!(found.tenants, 2);
        let found = compare("p", &[10, 5], &[13, 5], &stats(&[3, 0], &[0, 0]));
        assert!(found.exact && found.wrong == 0);
    }

    #[test]
    fn unacknowledged_ids_may_count() {
        let found = compare("p", &[], &[5], &stats(&[3], &[2]));
        assert!(!found.exact);
        assert_eq!(found.wrong, 0);
    }

    #[test]
    fn too_few_and_too_many_are_wrong() {
        for (count, said) in [(2, "not 3 to 5"), (6, "not 3 to 5")] {
            let found = compare("p", &[], &[count], &stats(&[3], &[2]));
            assert_eq!(found.wrong, 1);
            assert!(!found.exact);
            let example = found.example.expect("an example");
            assert!(
                example.starts_with("p-t0 has") && example.ends_with(said),
                "{example}"
            );
        }
        let found = compare("p", &[1, 1], &[1, 2], &stats(&[0, 0], &[0, 0]));
        assert_eq!(found.example.as_deref(), Some("p-t1 has 2 items, not 1"));
    }

    #[test]
    fn counters_have_settled_once_each_has_grown() {
        let counter = |name: &str, items: Option<u64>| CounterStatus {
            name: name.to_owned(),
            items,
            ..CounterStatus::default()
        };
        let before = [
            counter("a", Some(5)),
            counter("b", None),
            counter("c", Some(0)),
        ];
        let now = |a, c| [counter("c", c), counter("b", None), counter("a", a)];
        assert_eq!(first_behind(&before, &now(Some(8), Some(3)), 3), None);
        assert_eq!(first_behind(&before, &now(Some(7), Some(3)), 3), Some("a"));
        assert_eq!(first_behind(&before, &now(Some(8), None), 3), Some("c"));
        assert_eq!(first_behind(&before, &[], 3), Some("a"));
    }

    #[test]
    fn partitions_have_settled_once_their_growth_adds_up() {
        let counter = |name: &str, partition, items| CounterStatus {
            name: name.to_owned(),
            partition: Some(partition),
            items: Some(items),
            ..CounterStatus::default()
        };
        let all = |a, b, c| [counter("a", 0, a), counter("b", 0, b), counter("c", 1, c)];
        assert_eq!(first_behind(&all(0, 0, 5), &all(3, 3, 12), 10), None);
        assert_eq!(first_behind(&all(0, 0, 5), &all(3, 2, 12), 10), Some("b"));
    }
}
