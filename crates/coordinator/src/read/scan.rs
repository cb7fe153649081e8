//! Scans: reads that may keep a counter busy for seconds.
//!
//! Invariant: unless something fails, only one counter scans. Hedging by latency would run a scan
//! on all counters. Instead, a cheap probe finds a counter that covers the requirement, and the
//! others are queried only if that counter fails or stops answering.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::hedging::HEDGE_DELAY;
use super::{Combine, ReadError, Reader, Selection};
use crate::membership::floor::Floor;
use crate::membership::member::Member;
use crate::membership::members::MemberSet;
use headcount_rpc::{CountsQuery, QueryError, ReadRequirement, ReplicaQuery};

/// The interval and the timeout of the liveness check on a scanning counter.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
const WATCH_TIMEOUT: Duration = Duration::from_secs(2);

impl Reader {
    /// Gathers answers to a query that takes long. `deadline` limits the wait for a counter that
    /// covers the requirement, not the work.
    pub(super) async fn scan<Q: Combine + ReplicaQuery>(
        &self,
        members: &MemberSet,
        query: &Q,
        requirement: &ReadRequirement,
        floor: Option<&Floor>,
        deadline: Instant,
    ) -> Result<Selection<Q::Value>, ReadError> {
        let empty_query = CountsQuery(Arc::new([]));
        let probe =
            |member| self.ask::<CountsQuery>(member, &empty_query, requirement, floor, deadline);
        // As a side effect, the probe makes a covering counter the preferred counter.
        self.hedged_query(members, HEDGE_DELAY, deadline, probe)
            .await?;
        let left = deadline.saturating_duration_since(Instant::now());
        let requirement = &ReadRequirement {
            wait: requirement.wait.min(left),
            ..requirement.clone()
        };
        // A large answer is requested from one counter at a time, until a request succeeds.
        let is_answered = &Mutex::new(false);
        let ask = |member| async move {
            let turn = if query.is_large() {
                Some(is_answered.lock().await)
            } else {
                None
            };
            if turn.as_deref() == Some(&true) {
                return Err(QueryError::Busy);
            }
            let answer = tokio::select! {
                biased;
                answer = self.ask(member, query, requirement, floor, deadline) => answer,
                error = until_silent(member) => Err(error),
            };
            if let Some(mut is_answered) = turn {
                *is_answered = answer.is_ok();
            }
            answer
        };
        let (delay, deadline) = (left + Q::WORK_TIME_MAX, deadline + Q::WORK_TIME_MAX);
        let gathered = self.hedged_query(members, delay, deadline, ask).await;
        gathered.map_err(|error| match error {
            ReadError::TooManyWaiting => ReadError::TooManyScans,
            other => other,
        })
    }
}

/// Resolves when a counter does not answer any more.
async fn until_silent(member: &Member) -> QueryError {
    loop {
        sleep(WATCH_INTERVAL).await;
        match timeout(WATCH_TIMEOUT, member.replica.status()).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return error,
            Err(_) => return QueryError::Unreachable("it fell silent during a scan".to_owned()),
        }
    }
}
