//! One turn of a tenant: which spends it takes, what it decides, and how it can fail.
//!
//! Invariant: no decision rests on an inexact read, and none is reported unless the turn's append
//! has succeeded. A refusal may depend on a spend that the same turn admitted.

use std::collections::{BTreeSet, HashSet};

use super::decide::{Decision, TurnState};
use super::limit::{Spend, scope_bytes};
use crate::plan::PlanError;
use crate::{ReadError, WriteError};
use headcount_model::{GroupedItems, ReadingBatch};
use headcount_replication::Token;
use headcount_rpc::messages::SpendVerdict;

/// The most memory for the scopes of a turn of several spends. It also bounds the time of planning.
const SCOPES_BYTES_MAX: usize = 512 << 10;

/// Why a spend has no decision. Sending the spend again is safe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SpendError {
    /// A read failed. Nothing was stored.
    Read(PlanError),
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
    /// The way to the holder failed, for this reason. The outcome is unknown.
    Unreachable(String),
    /// The holder has found the tenant erased.
    Erased,
    /// The holder has failed with this problem, which says whether the outcome is unknown.
    Relayed {
        /// The last part of the problem's `type`.
        kind: String,
        /// The problem's `detail`.
        detail: String,
    },
}

impl SpendError {
    pub(super) fn not_holder() -> Self {
        Self::NoHolder("this coordinator has lost or released the lock".to_owned())
    }
}

/// A decision whose reading, if it counts, is durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decided {
    /// The decision.
    pub decision: Decision,
    /// What a read must cover to include the reading.
    pub token: Token,
}

/// How many of the oldest `spends` fit into [`SCOPES_BYTES_MAX`]; at least one. Each distinct count
/// needs a further scope for each spend of the turn.
pub(super) fn fitting(spends: &[&Spend]) -> usize {
    let mut distinct = BTreeSet::new();
    let mut distinct_bytes = 0;
    let mut own_bytes = 0;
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
pub(super) fn decide(mut state: TurnState, spends: &[&Spend]) -> (Vec<Decision>, GroupedItems) {
    let mut decisions = Vec::new();
    let mut items = ReadingBatch::new();
    let mut appended = HashSet::new();
    for spend in spends {
        let decision = state.decide(spend);
        if let SpendVerdict::Admitted | SpendVerdict::Repeat = decision.verdict {
            let id = if spend.keeps_id {
                spend.id.as_str()
            } else {
                ""
            };
            for (_, version) in state.counting(spend) {
                if appended.insert((spend.hash, id, version.clone())) {
                    items.add(spend.tenant.tenant(), spend.hash, id, version);
                }
            }
        }
        decisions.push(decision);
    }
    (decisions, items.into())
}
