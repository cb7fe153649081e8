//! Scans: reads that may keep a counter busy for seconds.
//!
//! Invariant: unless a counter fails or falls behind, only one counter scans. Hedging by latency
//! would run a scan on all counters. Instead, a cheap probe finds a counter that covers the
//! requirement, and the others are queried only if that counter fails or stops answering.
//!
//! The probe only selects a counter: an answer is exact by its own coverage. So a query that is
//! normally quick is sent at once, and the probe follows only if the answer is late.

use std::future::pending;
use std::ptr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::hedging::HEDGE_DELAY;
use super::{Candidates, ReadDeadlines, ReadError, Reader};
use crate::membership::floor::Floor;
use crate::membership::member::Member;
use crate::membership::members::MemberSet;
use headcount_rpc::{CountsQuery, ListedQuery, QueryError, ReadRequirement};

/// The interval and the timeout of the liveness check on a scanning counter.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
const WATCH_TIMEOUT: Duration = Duration::from_secs(2);

impl Reader {
    /// Gathers answers to a query that takes long. `deadlines` limit the wait for a counter that
    /// covers the requirement, not the work.
    pub(super) async fn scan<Q: ListedQuery>(
        &self,
        members: &MemberSet,
        query: &Q,
        requirement: &ReadRequirement,
        floor: Option<&Arc<Floor>>,
        deadlines: ReadDeadlines,
    ) -> Result<Candidates<Q::Value>, ReadError> {
        let deadline = deadlines.coverage;
        let probe = async || {
            let nothing = CountsQuery(Arc::new([]));
            let requirement = until(deadline, requirement);
            let ask = |member| self.ask(member, &nothing, &requirement, floor, deadline);
            // As a side effect, the probe makes a covering counter the preferred counter.
            Box::pin(self.hedged_query(members, HEDGE_DELAY, deadlines.answer, ask)).await
        };
        let gather = || self.ask_preferred(members, query, requirement, floor, deadline);
        let gathered = if query.is_quick() {
            let preferred = || self.preferred.first_of(members.iter());
            let first = preferred();
            self.late_probes.note_read();
            let elsewhere = async {
                self.late_probes.wait(HEDGE_DELAY, deadline).await;
                probe().await?;
                if preferred().map(ptr::from_ref) == first.map(ptr::from_ref) {
                    pending::<()>().await;
                }
                Box::pin(gather()).await
            };
            let gathered = tokio::select! {
                biased;
                gathered = gather() => gathered,
                gathered = elsewhere => gathered,
            };
            if matches!(gathered, Err(ReadError::TooManyWaiting)) {
                // A busy counter does not say whether its waiting reads or its scans are too many.
                probe().await?;
            }
            gathered
        } else {
            probe().await?;
            gather().await
        };
        gathered.map_err(|error| match error {
            ReadError::TooManyWaiting => ReadError::TooManyScans,
            other => other,
        })
    }

    /// Queries the preferred counter, and the others only if it fails or covers too little.
    async fn ask_preferred<Q: ListedQuery>(
        &self,
        members: &MemberSet,
        query: &Q,
        requirement: &ReadRequirement,
        floor: Option<&Arc<Floor>>,
        deadline: Instant,
    ) -> Result<Candidates<Q::Value>, ReadError> {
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
            let requirement = &until(deadline, requirement);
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
        let left = deadline.saturating_duration_since(Instant::now());
        let delay = left + Q::WORK_TIME_MAX;
        let deadline = deadline + Q::WORK_TIME_MAX;
        self.hedged_query(members, delay, deadline, ask).await
    }
}

/// `requirement` for a query that is sent now, and must not wait beyond `deadline`.
fn until(deadline: Instant, requirement: &ReadRequirement) -> ReadRequirement {
    let left = deadline.saturating_duration_since(Instant::now());
    ReadRequirement {
        wait: requirement.wait.min(left),
        ..requirement.clone()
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
