//! One turn of a tenant: which spends it takes, what it decides, and how it can fail.
//!
//! Invariant: no decision rests on an inexact read, and none is reported unless the turn's append
//! has succeeded. A refusal may depend on a spend that the same turn admitted.

use std::collections::{BTreeSet, HashSet};

use super::decide::{Decision, State};
use super::limit::{Spend, scope_bytes};
use crate::{Read, ReadError, Receipt, Sender, WriteError};
use headcount_model::{GroupName, GroupedItems, MeterAnswer, MeterQuestion, TenantItems, Token};
use headcount_rpc::messages::Verdict;

/// The most memory for the scopes of a turn of several spends. It also bounds the time of planning.
const SCOPES_BYTES_MAX: usize = 512 << 10;

/// Reads and writes on behalf of one caller. A turn uses the backend of its oldest spend.
pub trait Backend: Send + Sync + 'static {
    /// Why a read failed.
    type Error: Clone + Send + Sync + 'static;

    /// Answers a question with session consistency, and with distinct values counted.
    fn read(
        &self,
        question: MeterQuestion,
    ) -> impl Future<Output = Result<Read<MeterAnswer>, Self::Error>> + Send;

    /// Whether the readings are in several partitions. Knowing this saves a turn with a distinct
    /// count one read.
    fn is_partitioned(&self) -> bool {
        false
    }

    /// Whose share of the limits on waiting posts the caller's spend uses, if anybody's.
    fn sender(&self) -> Option<Sender> {
        None
    }

    /// Makes readings durable. Must not return while an append may still succeed, except with
    /// [`WriteError::LogEnded`]: see [`crate::PartitionedCoordinator::write_without_timeout`].
    fn write(
        &self,
        items: GroupedItems,
    ) -> impl Future<Output = Result<Receipt, WriteError>> + Send;
}

/// Why a spend has no decision. Sending the spend again is safe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SpendError<E> {
    /// A read failed. Nothing was stored.
    Read(E),
    /// A total is not known exactly. Nothing was stored.
    Inexact,
    /// The spend was rejected, or its outcome is unknown.
    Write(WriteError),
    /// The barrier that begins a turn in a cluster failed. Nothing was stored.
    Barrier(ReadError),
    /// No holder of the lock took the spend, for this reason. Nothing was stored.
    NoHolder(String),
    /// The holder lost the lock, or fell silent. The outcome is unknown.
    LockLost,
    /// The holder, or the way there, failed. The error says whether the outcome is unknown.
    Forward(E),
}

impl<E> SpendError<E> {
    pub(super) fn not_holder() -> Self {
        Self::NoHolder("this coordinator has lost or released the lock".to_owned())
    }
}

/// A decision whose reading, if it counts, is durable.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decided {
    /// The decision.
    pub decision: Decision,
    /// What a read must cover to include the reading.
    pub token: Token,
}

/// How many of the oldest `spends` fit into [`SCOPES_BYTES_MAX`]; at least one. Each distinct count
/// needs a further scope for each spend of the turn.
pub(super) fn fitting(spends: &[&Spend]) -> usize {
    let (mut distinct, mut distinct_bytes, mut own_bytes) = (BTreeSet::new(), 0, 0);
    let fits = spends.iter().zip(1..).take_while(|&(spend, count)| {
        for scope in spend.limits.iter().map(|limit| &limit.scope) {
            if scope.is_distinct() && distinct.insert(scope) {
                distinct_bytes += scope_bytes(scope);
            }
        }
        own_bytes += spend.bytes();
        own_bytes + count * distinct_bytes <= SCOPES_BYTES_MAX
    });
    fits.count().max(1)
}

/// Decides `spends` in order. Also returns what to append: the admitted readings, and the stored
/// versions of repeats, which the repeats' tokens must cover.
pub(super) fn decide(mut state: State, spends: &[&Spend]) -> (Vec<Decision>, GroupedItems) {
    let (mut decisions, mut items, mut appended) = (Vec::new(), Vec::new(), HashSet::new());
    for spend in spends {
        let decision = state.decide(spend);
        if let Verdict::Admitted | Verdict::Repeat = decision.verdict {
            let id = spend.keeps_id.then_some(spend.id.as_str());
            for (_, version) in state.counting(spend) {
                if appended.insert((spend.hash, id, version.clone())) {
                    items.push(TenantItems {
                        tenant: GroupName::of_reading(spend.tenant.tenant(), version, id),
                        hashes: [spend.hash].into(),
                    });
                }
            }
        }
        decisions.push(decision);
    }
    (decisions, items.into())
}
