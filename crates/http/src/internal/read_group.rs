//! Answers a group of reports, meter reads or listings, for any counters of this node.
//!
//! Invariant: a finished query waits only briefly for the rest of its group. A query that is too
//! slow or too large is deferred, and the client repeats it alone. No query is deferred for its
//! slowness before another has finished, because until then it delays nobody.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::{CounterApp, limit_wait};
use crate::body::message::{message, receive};
use crate::connection::caller::Caller;
use crate::error::Problem;
use headcount_rpc::messages::{GroupPart, GroupedQuery, Message, QueryOutcome, ReadGroup};
use headcount_rpc::sizes::SHORT_ROWS_MAX;
use headcount_rpc::{Answer, Grouping, ListedQuery, QueryError};
use headcount_runtime::workers::off_workers_if;

/// Maximum total size of the outcomes in one response.
const OUTCOMES_BYTES_MAX: usize = 4 << 20;

/// A group ends after this many ticks in which no query finished. The wait is counted in ticks
/// because an overloaded process misses ticks, and so gives its queries more time.
const IDLE_TICKS_MAX: u32 = 5;

/// A group ends this many ticks after its first outcome, even if queries keep finishing. That is
/// within the 250 ms that a coordinator waits beyond a read's deadline.
const TICKS_MAX: u32 = 10;

pub(super) async fn post_group<Q: ListedQuery>(
    grouping: Grouping,
    State(app): State<Arc<CounterApp>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let ReadGroup(queries) = receive(&app.bodies, &headers, body).await?;
    let app = &*app;
    let outcomes = queries.into_iter().map(|query| async move {
        let answer = answer::<Q>(app, query).await;
        let is_long = answer
            .as_ref()
            .is_ok_and(|answer| Q::rows(&answer.value) > SHORT_ROWS_MAX);
        off_workers_if(is_long, || GroupPart::new(&QueryOutcome::from(answer)))
    });
    let outcomes = caller
        .unless_gone(collect(grouping, outcomes.collect()))
        .await?;
    Ok(message(&ReadGroup(outcomes)))
}

async fn answer<Q: ListedQuery>(
    app: &CounterApp,
    part: GroupPart,
) -> Result<Answer<Q::Value>, QueryError> {
    let mut grouped = GroupedQuery::<Q>::decode(part.bytes())
        .map_err(|error| QueryError::Unreachable(format!("it can't decode the query: {error}")))?;
    let counter = app.named_counter(&grouped.counter)?;
    limit_wait(&mut grouped.requirement);
    Q::ask(&grouped.query, &*counter, &grouped.requirement).await
}

/// Runs the queries concurrently, and returns their outcomes in order. Stragglers are dropped.
async fn collect(
    grouping: Grouping,
    queries: Vec<impl Future<Output = GroupPart>>,
) -> Vec<GroupPart> {
    let started = Instant::now();
    let mut outcomes = vec![GroupPart::deferred(); queries.len()];
    let mut running: FuturesUnordered<_> = (queries.into_iter().enumerate())
        .map(|(index, query)| async move { (index, query.await) })
        .collect();
    let mut bytes_left = OUTCOMES_BYTES_MAX;
    let mut record = |(index, outcome): (usize, GroupPart)| {
        if let Some(left) = bytes_left.checked_sub(outcome.bytes().len()) {
            bytes_left = left;
            outcomes[index] = outcome;
        }
    };
    if let Some(first) = running.next().await {
        record(first);
    }
    let extension = started.elapsed().min(grouping.extension_max);
    let mut clock = interval_at(Instant::now() + extension + grouping.tick, grouping.tick);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ticks = 0;
    let mut idle_ticks = 0;
    while !running.is_empty() && ticks < TICKS_MAX && idle_ticks < IDLE_TICKS_MAX {
        tokio::select! {
            biased;
            Some(finished) = running.next() => {
                record(finished);
                idle_ticks = 0;
            }
            _ = clock.tick() => {
                ticks += 1;
                idle_ticks += 1;
            }
        }
    }
    outcomes
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{advance, sleep};

    use super::*;
    use headcount_rpc::{CountsQuery, ListQuery, MeterQuery};

    fn deferred(outcomes: &[GroupPart]) -> Vec<usize> {
        let indexes = 0..outcomes.len();
        indexes.filter(|&at| outcomes[at].is_deferred()).collect()
    }

    /// The indexes of the deferred queries, among queries that take these times.
    async fn stragglers(grouping: Grouping, times_ms: &[u64]) -> Vec<usize> {
        let queries = times_ms.iter().map(async |&ms| {
            sleep(Duration::from_millis(ms)).await;
            GroupPart::new(&ms)
        });
        deferred(&collect(grouping, queries.collect()).await)
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_waits_while_its_queries_keep_finishing() {
        assert_eq!(stragglers(MeterQuery::GROUPS, &[]).await, [0; 0]);
        assert_eq!(stragglers(MeterQuery::GROUPS, &[100, 0, 15, 30]).await, [0]);
        assert_eq!(
            stragglers(MeterQuery::GROUPS, &[500, 900, 2_000]).await,
            [2]
        );
        assert_eq!(
            stragglers(CountsQuery::GROUPS, &[500, 570, 640, 900]).await,
            [3]
        );
        let trickle = [0, 70, 140, 210];
        assert_eq!(stragglers(CountsQuery::GROUPS, &trickle).await, [3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_process_defers_nothing() {
        let (deferred, ()) = tokio::join!(stragglers(MeterQuery::GROUPS, &[0, 1_010]), async {
            sleep(Duration::from_millis(2)).await;
            advance(Duration::from_secs(1)).await;
        });
        assert_eq!(deferred, [0; 0]);
    }

    #[tokio::test]
    async fn outcomes_that_do_not_fit_are_deferred() {
        let sizes = [OUTCOMES_BYTES_MAX / 2, OUTCOMES_BYTES_MAX / 2, 1];
        let queries = sizes.map(|size| std::future::ready(GroupPart::new(&"x".repeat(size))));
        assert_eq!(
            deferred(&collect(ListQuery::GROUPS, queries.into()).await),
            [1]
        );
    }
}
