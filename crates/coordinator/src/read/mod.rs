//! Reads: [`Coordinator::read`] is the one way through. It determines what the answer must cover
//! (`requirement.rs`), queries one counter and, if that is not enough, the others (`hedging.rs`,
//! `fanout.rs`), and combines their answers (`combine.rs`).
//!
//! Invariant: an answer is exact only if it covers everything that its consistency requires. Exact
//! answers of one coordinator never go backwards.

mod cold_epochs;
mod combine;
mod comparison;
mod fanout;
mod hedging;
mod requirement;

pub use combine::{Combine, Selection};
pub(super) use comparison::Comparison;
pub(super) use fanout::CounterReport;
pub(super) use hedging::{ListingTime, PreferredCounter};
pub(super) use requirement::{Floor, SessionRequirement};

use std::time::Duration;

use thiserror::Error;
use tokio::time::Instant;

use super::Coordinator;
use headcount_model::{Partition, Partitioning, Token};
use headcount_rpc::{Answers, Replica};
use hedging::HEDGE_DELAY;

/// What a read must include.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Everything that this coordinator acknowledged before, and everything that it has shown.
    #[default]
    Session,
    /// Everything that any coordinator acknowledged before.
    Strong,
    /// Whatever the counters have now, without waiting.
    Eventual,
}

impl Consistency {
    /// Its name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Session => "session",
            Self::Strong => "strong",
            Self::Eventual => "eventual",
        }
    }
}

/// Options of a read.
#[derive(Debug, Clone)]
pub struct ReadOptions {
    /// What the answer must include.
    pub consistency: Consistency,
    /// A token of a post. The answer must also include the items of that post.
    pub after: Option<Token>,
    /// How long to wait for such an answer.
    pub timeout: Duration,
}

/// An answer, and whether it is exact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read<T> {
    /// The answer.
    pub value: T,
    /// Whether the answer includes everything that it must include.
    pub exact: bool,
    /// Of several partitions, those whose items are not included, because none of their counters
    /// answered in time. There are none if the answer is exact.
    pub missing: Vec<Partition>,
}

/// Why a read has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ReadError {
    /// No counter answered in time.
    #[error("no counter answered in time")]
    NoCounter,
    /// A strong read did not reach the log, or a majority of the counters, in time.
    #[error("the log or a majority of the counters did not answer in time")]
    NoMajority,
    /// In time, no counter had everything that a strong read must include.
    #[error("no counter has everything that was acknowledged, or that the token names")]
    NotCovered,
    /// No counter covers the requirement, and the limit of waiting reads is reached.
    #[error("too many reads are waiting for data that the counters do not have yet")]
    TooManyWaiting,
    /// The limit of concurrent strong reads is reached.
    #[error("too many strong reads are running")]
    TooManyStrong,
}

impl Coordinator {
    /// How the items of the cluster are partitioned. A token names only these partitions.
    #[must_use]
    pub fn partitioning(&self) -> Partitioning {
        self.inner.partitioning
    }

    /// Answers a query, as of one moment.
    ///
    /// # Errors
    /// If no counter answers in time, or too many reads are waiting.
    pub async fn read<Q: Combine>(
        &self,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<Read<Q::Output>, ReadError>
    where
        dyn Replica: Answers<Q>,
    {
        let now = Instant::now();
        let mut deadline = now + options.timeout;
        let is_early = now < self.inner.startup_ends_at && !self.is_started();
        if is_early {
            // Boxed because it is rare.
            Box::pin(self.wait_for_start(options.consistency, deadline)).await;
        }
        let session = &self.inner.session;
        let mut requirement = self.requirement(options, deadline).await?;
        if is_early {
            requirement.wait = requirement.wait.min(deadline - Instant::now());
        }
        if options.consistency == Consistency::Strong {
            // Its barrier may have taken all the time, and the counters need some for their
            // answers.
            deadline = deadline.max(Instant::now());
        }
        let floor = match options.consistency {
            Consistency::Eventual => None,
            Consistency::Session | Consistency::Strong => session.floor(),
        };
        // A token from a client may require anything, so such a read shows nothing about the
        // session.
        let is_session = floor.is_some() && options.after.is_none();
        let members = self.inner.members.member_set();
        let ask = |member| self.ask(member, query, &requirement, floor.as_deref(), deadline);
        let timed = Q::IS_LISTING.then_some(&self.inner.listing_time);
        let left = || deadline.saturating_duration_since(Instant::now());
        let delay = timed.map_or(HEDGE_DELAY, |last| last.hedge_delay(left()));
        let gathered = self.hedged_query(&members, (delay, deadline), ask).await;
        timed.inspect(|last| last.note(now.elapsed()));
        let selection = match gathered {
            Ok(selection) => selection,
            Err(error) => {
                // Otherwise a requirement that no counter can meet would not be checked while other
                // reads use up the limit.
                if is_session && error == ReadError::TooManyWaiting {
                    session.note_exact(false);
                }
                return Err(error);
            }
        };
        let exact = floor.is_some() && selection.is_covered();
        if exact {
            session.note_shown(&selection.covered());
        }
        if is_session {
            session.note_exact(exact);
        }
        if !exact && options.consistency == Consistency::Strong {
            return Err(ReadError::NotCovered);
        }
        let value = query.combine(&selection);
        Ok(Read {
            value,
            exact,
            missing: Vec::new(),
        })
    }
}
