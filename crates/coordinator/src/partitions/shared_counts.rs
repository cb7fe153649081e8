//! Concurrent reads of counts share one query to each partition.
//!
//! Invariant: a round (one shared query) starts after all its reads started, and has their
//! consistency. So it covers whatever any of these reads must cover.
//!
//! Most of the cost of a query does not depend on its number of tenants. Therefore the reads that
//! arrive while a round is in flight form the next round, as in a group commit. The first read is
//! the leader and sends the query. No background task is needed: if the leader is cancelled, each
//! follower sends its own query.
//!
//! Gain: with four partitions on three counters, 64 connections read 58,000 counts a second instead
//! of 21,000 (`headcount bench --work counts`, two cores). One partition does not come here.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Instant, timeout};

use super::PartitionedCoordinator;
use crate::{Consistency, Read, ReadError, ReadOptions};
use headcount_model::TenantName;
use headcount_rpc::{Counts, CountsQuery};

/// Maximum wait for the previous round, which may be stuck on a counter that is down.
const GATHERING_MAX: Duration = Duration::from_millis(5);

/// Reads join a round only up to this number of tenants, because counters read cold tenants from
/// disk sequentially.
const ROUND_TENANTS_MAX: usize = 256;

/// Maximum number of followers; further reads lead their own rounds. Followers bypass the counters'
/// limit of waiting queries, and must not use up a coordinator's connections while counters lag.
const FOLLOWERS_MAX: usize = 512;

type Outcome = Result<Read<Counts>, ReadError>;

/// Groups concurrent count reads into rounds.
pub(super) struct CountRounds {
    gathering: Mutex<Gathering>,
    /// Held by the round that is under way.
    turn: Semaphore,
    /// One permit per waiting follower.
    permits: Semaphore,
}

/// The rounds that have not begun.
#[derive(Default)]
struct Gathering {
    rounds: Vec<Round>,
    last_number: u64,
}

struct Round {
    number: u64,
    terms: (Consistency, Duration, bool),
    /// The leader's tenants, followed by each follower's tenants.
    tenants: Vec<TenantName>,
    /// For each follower, the index of its first tenant in `tenants`, and its reply channel.
    followers: Vec<(usize, oneshot::Sender<Outcome>)>,
}

enum Role<'a> {
    Leader(Lead<'a>),
    Follower(oneshot::Receiver<Outcome>, SemaphorePermit<'a>),
}

/// The leader's handle of a round. Dropping it before the round starts cancels the round.
struct Lead<'a> {
    rounds: &'a CountRounds,
    number: u64,
}

impl Lead<'_> {
    /// Takes the round, so that no further read joins it.
    fn close(&self) -> Option<Round> {
        let rounds = &mut self.rounds.gathering.lock().rounds;
        let at = rounds
            .iter()
            .position(|round| round.number == self.number)?;
        Some(rounds.swap_remove(at))
    }
}

impl Drop for Lead<'_> {
    fn drop(&mut self) {
        self.close();
    }
}

impl CountRounds {
    pub(super) fn new() -> Self {
        Self {
            gathering: Mutex::default(),
            turn: Semaphore::new(1),
            permits: Semaphore::new(FOLLOWERS_MAX),
        }
    }

    fn join(&self, tenants: &[TenantName], options: &ReadOptions) -> Role<'_> {
        let terms = (options.consistency, options.timeout, options.waits_in_doubt);
        let mut gathering = self.gathering.lock();
        let fits = |round: &&mut Round| {
            round.terms == terms && round.tenants.len() + tenants.len() <= ROUND_TENANTS_MAX
        };
        if let Some(round) = gathering.rounds.iter_mut().find(fits)
            && let Ok(permit) = self.permits.try_acquire()
        {
            let (answer, answered) = oneshot::channel();
            round.followers.push((round.tenants.len(), answer));
            round.tenants.extend_from_slice(tenants);
            return Role::Follower(answered, permit);
        }
        gathering.last_number += 1;
        let number = gathering.last_number;
        gathering.rounds.push(Round {
            number,
            terms,
            tenants: tenants.to_vec(),
            followers: Vec::new(),
        });
        Role::Leader(Lead {
            rounds: self,
            number,
        })
    }
}

impl PartitionedCoordinator {
    /// Reads counts, together with other reads if their options allow it.
    pub(super) async fn read_counts(&self, query: &CountsQuery, options: &ReadOptions) -> Outcome {
        // A token may require a batch that never arrives, which would stall the whole round. Strong
        // reads count individually against their limit.
        if !options.after.is_empty() || options.consistency == Consistency::Strong {
            return self.read_each(query, options).await;
        }
        let began = Instant::now();
        let shared = match self.rounds.join(&query.0, options) {
            Role::Leader(lead) => self.lead(lead, options).await,
            Role::Follower(answered, _permit) => answered.await.ok(),
        };
        if let Some(outcome) = shared {
            return outcome;
        }
        let options = ReadOptions {
            timeout: options.timeout.saturating_sub(began.elapsed()),
            ..options.clone()
        };
        self.read_each(query, &options).await
    }

    async fn lead(&self, lead: Lead<'_>, options: &ReadOptions) -> Option<Outcome> {
        let _turn = timeout(GATHERING_MAX, self.rounds.turn.acquire()).await;
        let round = lead.close()?;
        let query = CountsQuery(Arc::from(round.tenants));
        let mut outcome = self.read_each(&query, options).await;
        for (first, answer) in round.followers.into_iter().rev() {
            let own = outcome.as_mut().map_err(|error| *error).map(|all| Read {
                value: Counts(all.value.0.split_off(first)),
                exact: all.exact,
                missing: all.missing.clone(),
            });
            // The follower may have been cancelled.
            let _ = answer.send(own);
        }
        Some(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_so_many_reads_follow_others() {
        let rounds = CountRounds::new();
        let tenants = [TenantName::new("t").expect("valid")];
        let options = ReadOptions::new(Consistency::Session, Duration::ZERO);
        // The second pass checks that finished reads release their permits.
        for _ in 0..2 {
            let joined = (0..2 * FOLLOWERS_MAX).map(|_| rounds.join(&tenants, &options));
            let roles: Vec<_> = joined.collect();
            let followers = roles
                .iter()
                .filter(|role| matches!(role, Role::Follower(..)));
            assert_eq!(followers.count(), FOLLOWERS_MAX);
        }
    }
}
