//! Concurrent reads of counts share one query to each partition.
//!
//! Invariant: a round begins after each of its reads began, and has their consistency. So it covers
//! whatever one of them must cover.
//!
//! Most of the cost of a query does not depend on its number of tenants. Therefore the reads that
//! arrive while a round is under way form the next one, as in a group commit. The first of them
//! leads it. No task is needed: if the leader's client leaves, the others read alone.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Instant, timeout};

use super::PartitionedCoordinator;
use crate::{Consistency, Read, ReadError, ReadOptions};
use headcount_model::TenantName;
use headcount_rpc::CountsQuery;

/// The longest that a round waits for the one before, which may wait for a counter that is down.
const GATHERING_MAX: Duration = Duration::from_millis(5);

/// Number of tenants up to which reads join a round. Counters read cold ones from their disks, one
/// after the other.
const ROUND_TENANTS_MAX: usize = 256;

/// Number of reads that may follow others. They wait without a place at a counter, and must not
/// take all connections of a coordinator while counters are behind. Further reads lead rounds.
const FOLLOWERS_MAX: usize = 512;

type Outcome = Result<Read<Vec<u64>>, ReadError>;

/// See the module documentation.
pub(super) struct Rounds {
    gathering: Mutex<Gathering>,
    /// Held by the round that is under way.
    turn: Semaphore,
    /// Places for followers.
    places: Semaphore,
}

/// The rounds that have not begun.
#[derive(Default)]
struct Gathering {
    rounds: Vec<Round>,
    last_number: u64,
}

struct Round {
    number: u64,
    terms: (Consistency, Duration),
    /// Those of the leader, then those of each follower.
    tenants: Vec<TenantName>,
    /// The place of each follower's first tenant, and where its answer goes.
    followers: Vec<(usize, oneshot::Sender<Outcome>)>,
}

enum Role<'a> {
    Leader(Lead<'a>),
    Follower(oneshot::Receiver<Outcome>, SemaphorePermit<'a>),
}

/// The duty to begin a round. If it is dropped before, so is the round.
struct Lead<'a> {
    rounds: &'a Rounds,
    number: u64,
}

impl Lead<'_> {
    /// Takes the round, so that no further read joins it.
    fn close(&self) -> Option<Round> {
        let rounds = &mut self.rounds.gathering.lock().rounds;
        let at = rounds.iter().position(|it| it.number == self.number)?;
        Some(rounds.swap_remove(at))
    }
}

impl Drop for Lead<'_> {
    fn drop(&mut self) {
        self.close();
    }
}

impl Rounds {
    pub(super) fn new() -> Self {
        Self {
            gathering: Mutex::default(),
            turn: Semaphore::new(1),
            places: Semaphore::new(FOLLOWERS_MAX),
        }
    }

    fn join(&self, tenants: &[TenantName], options: &ReadOptions) -> Role<'_> {
        let terms = (options.consistency, options.timeout);
        let mut gathering = self.gathering.lock();
        let fits = |round: &&mut Round| {
            round.terms == terms && round.tenants.len() + tenants.len() <= ROUND_TENANTS_MAX
        };
        if let Some(round) = gathering.rounds.iter_mut().find(fits)
            && let Ok(place) = self.places.try_acquire()
        {
            let (answer, answered) = oneshot::channel();
            round.followers.push((round.tenants.len(), answer));
            round.tenants.extend_from_slice(tenants);
            return Role::Follower(answered, place);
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
        // A token may require what never comes, and strong reads are limited one by one.
        if options.has_token() || options.consistency == Consistency::Strong {
            return self.read_each(query, options).await;
        }
        let began = Instant::now();
        let shared = match self.rounds.join(&query.0, options) {
            Role::Leader(lead) => self.lead(lead, options).await,
            Role::Follower(answered, _place) => answered.await.ok(),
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
                value: all.value.split_off(first),
                exact: all.exact,
                missing: all.missing.clone(),
                voided: false,
            });
            // Its client may have left.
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
        let (rounds, tenants) = (Rounds::new(), [TenantName::new("t").expect("valid")]);
        let options = ReadOptions {
            consistency: Consistency::Session,
            after: None,
            also_after: Vec::new(),
            timeout: Duration::ZERO,
        };
        // Places are free again once their reads have ended.
        for _ in 0..2 {
            let joined = (0..2 * FOLLOWERS_MAX).map(|_| rounds.join(&tenants, &options));
            let roles: Vec<_> = joined.collect();
            let followers = roles.iter().filter(|it| matches!(it, Role::Follower(..)));
            assert_eq!(followers.count(), FOLLOWERS_MAX);
        }
    }
}
