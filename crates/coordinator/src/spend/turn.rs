//! One turn of a tenant: reads what its oldest spends need, decides them, and appends the result.
//!
//! Invariant: no decision rests on an inexact read, and none is reported unless the turn's append
//! has succeeded. A refusal may depend on a spend that the same turn admitted.

use std::collections::{BTreeSet, HashSet};

use super::decide::{Decision, State, Verdict, scopes_of};
use super::limit::{LimitMeasure, Spend};
use super::reads::{self, TotalsRead};
use crate::{Read, Receipt, WriteError};
use headcount_model::{
    GroupName, GroupedItems, MeterQuestion, Metered, TenantItems, TenantName, Token,
};

/// The most reads of totals in a turn of several spends. Reads run one after the other, so that an
/// expensive tenant holds only one of the permits that it shares with other tenants.
const READS_MAX: usize = 16;
/// The most memory for the scopes of a turn of several spends. It also bounds the time of planning.
const SCOPES_BYTES_MAX: usize = 512 << 10;

/// Reads and writes on behalf of one caller. A turn uses the backend of its oldest spend.
pub trait Backend: Send + Sync + 'static {
    /// Why a read failed.
    type Error: Clone + Send + Sync + 'static;

    /// Answers a question, with distinct values counted. An exact answer must include everything
    /// that was acknowledged before the call.
    fn read(
        &self,
        question: MeterQuestion,
    ) -> impl Future<Output = Result<Read<Metered>, Self::Error>> + Send;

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
            if matches!(scope.measure, LimitMeasure::Distinct(_)) && distinct.insert(scope) {
                distinct_bytes += scope.bytes();
            }
        }
        own_bytes += spend.bytes();
        own_bytes + count * distinct_bytes <= SCOPES_BYTES_MAX
    });
    fits.count().max(1)
}

/// How many of the oldest `spends` share a turn, and the reads of their totals.
pub(super) fn plan(mut spends: &[&Spend]) -> (usize, Vec<TotalsRead>) {
    spends = &spends[..fitting(spends)];
    loop {
        let reads = reads::plan(&scopes_of(spends));
        if reads.len() <= READS_MAX || spends.len() == 1 {
            return (spends.len(), reads);
        }
        spends = &spends[..spends.len() / 2];
    }
}

async fn read_exactly<B: Backend>(
    backend: &B,
    question: MeterQuestion,
) -> Result<Metered, SpendError<B::Error>> {
    let Read { value, exact, .. } = backend.read(question).await.map_err(SpendError::Read)?;
    let is_complete = value.page.end.is_none() && value.page.too_large.is_none();
    (exact && is_complete)
        .then_some(value)
        .ok_or(SpendError::Inexact)
}

/// Reads the ids before the totals, so that the totals include the reading of every repeat.
pub(super) async fn read<B: Backend>(
    backend: &B,
    tenant: &TenantName,
    spends: &[&Spend],
    reads: Vec<TotalsRead>,
) -> Result<State, SpendError<B::Error>> {
    let mut state = State::default();
    let mut unread: BTreeSet<_> = spends.iter().map(|spend| spend.hash).collect();
    // An answer omits ids when it grows too large, but never its first id.
    while !unread.is_empty() {
        let question = MeterQuestion::ById(tenant.clone(), std::mem::take(&mut unread));
        let by_id = read_exactly(backend, question).await?.by_id;
        for spend in spends {
            match by_id.get(&spend.hash) {
                Some(Some(versions)) => state.learn(spend, versions),
                Some(None) => _ = unread.insert(spend.hash),
                None => {}
            }
        }
    }
    for read in reads {
        let asked = read.page(tenant).ok_or(SpendError::Inexact)?;
        let found = read_exactly(backend, asked.into()).await?;
        state
            .totals
            .extend(read.totals(found.page.tenants.get(tenant)));
    }
    Ok(state)
}

/// Decides `spends` in order. Also returns what to append: the admitted readings, and the stored
/// versions of repeats, which the repeats' tokens must cover.
pub(super) fn decide(mut state: State, spends: &[&Spend]) -> (Vec<Decision>, GroupedItems) {
    let (mut decisions, mut items, mut appended) = (Vec::new(), Vec::new(), HashSet::new());
    for spend in spends {
        let decision = state.decide(spend);
        if let Verdict::Admitted | Verdict::Repeat = decision.verdict {
            for (_, version) in state.counting(spend) {
                if appended.insert((spend.hash, version.clone())) {
                    items.push(TenantItems {
                        tenant: GroupName::of_reading(
                            spend.tenant.tenant(),
                            version,
                            Some(&spend.id),
                        ),
                        hashes: [spend.hash].into(),
                    });
                }
            }
        }
        decisions.push(decision);
    }
    (decisions, items.into())
}
