//! One turn of a tenant: reads what its oldest spends need, decides them, and appends the result.
//!
//! Invariant: no decision rests on an inexact read, and none is reported unless the turn's append
//! has succeeded. A refusal may depend on a spend that the same turn admitted.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use super::decide::{Decision, State, scopes_of};
use super::limit::{Spend, scope_bytes};
use super::reads::{self, TotalsRead};
use crate::{Read, ReadError, Receipt, WriteError};
use headcount_model::{
    Decimal, GroupName, GroupedItems, MeterAnswer, MeterQuestion, Scope, TenantItems, TenantName,
    Token,
};
use headcount_rpc::messages::Verdict;

/// The most reads of totals in a turn of several spends. Reads run one after the other, so that an
/// expensive tenant holds only one of the permits that it shares with other tenants.
const READS_MAX: usize = 16;
/// How often a turn reads its totals. One attempt suffices for new ids, and two for repeats.
const READ_ATTEMPTS_MAX: usize = 5;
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
    /// The strong read that begins a turn in a cluster failed. Nothing was stored.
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

/// The totals that could not be read, each with the reason.
pub(super) struct Unreadable<E>(BTreeMap<Arc<Scope>, SpendError<E>>);

impl<E: Clone> Unreadable<E> {
    /// Why `spend` cannot be decided, if one of its limits is among these totals.
    pub(super) fn error_of(&self, spend: &Spend) -> Option<SpendError<E>> {
        let mut limits = spend.limits.iter();
        limits.find_map(|limit| self.0.get(&limit.scope).cloned())
    }

    /// Takes over the distinct counts that the turn cannot update, because it is unknown whether a
    /// spend's value is new.
    fn take_dependents(&mut self, state: &mut State, spends: &[&Spend]) {
        state.totals.retain(|scope, _| {
            let readings = spends.iter().map(|spend| spend.version.parts());
            let mut needed = readings.filter_map(|reading| scope.occurrences(reading));
            let Some(error) = needed.find_map(|needed| self.0.get(&needed).cloned()) else {
                return true;
            };
            self.0.insert(Arc::clone(scope), error);
            false
        });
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
) -> Result<MeterAnswer, SpendError<B::Error>> {
    let Read { value, exact, .. } = backend.read(question).await.map_err(SpendError::Read)?;
    let is_complete = value.page.end.is_none() && value.page.too_large.is_none();
    (exact && is_complete)
        .then_some(value)
        .ok_or(SpendError::Inexact)
}

/// Reads totals that include the reading of every repeat, and of no other spend. A former holder's
/// append, or a plain post, may store a spend's id between two reads.
pub(super) async fn read<B: Backend>(
    backend: &B,
    tenant: &TenantName,
    spends: &[&Spend],
    mut reads: Vec<TotalsRead>,
) -> Result<(State, Unreadable<B::Error>), SpendError<B::Error>> {
    let mut known_before = 0;
    for _ in 0..READ_ATTEMPTS_MAX {
        let (totals, mut unreadable) = read_totals(backend, tenant, reads).await;
        let mut state = read_ids(backend, tenant, spends).await?;
        if state.known() == known_before {
            state.totals = totals;
            if !unreadable.0.is_empty() {
                unreadable.take_dependents(&mut state, spends);
            }
            return Ok((state, unreadable));
        }
        (known_before, reads) = (state.known(), reads::plan(&scopes_of(spends)));
    }
    Err(SpendError::Inexact)
}

async fn read_ids<B: Backend>(
    backend: &B,
    tenant: &TenantName,
    spends: &[&Spend],
) -> Result<State, SpendError<B::Error>> {
    let mut state = State::default();
    let mut unread: BTreeSet<_> = spends.iter().map(|spend| spend.hash).collect();
    // An answer omits ids when it grows too large, but never its first id.
    while !unread.is_empty() {
        let question = MeterQuestion::ById(tenant.clone(), std::mem::take(&mut unread));
        let MeterAnswer { by_id, expired, .. } = read_exactly(backend, question).await?;
        for spend in spends {
            if let Some(expired) = expired.get(&spend.hash) {
                state.learn_expired(spend, expired);
            }
            match by_id.get(&spend.hash) {
                Some(Some(versions)) => state.learn(spend, versions),
                Some(None) => _ = unread.insert(spend.hash),
                None => {}
            }
        }
    }
    Ok(state)
}

async fn read_totals<B: Backend>(
    backend: &B,
    tenant: &TenantName,
    reads: Vec<TotalsRead>,
) -> (BTreeMap<Arc<Scope>, Decimal>, Unreadable<B::Error>) {
    let (mut totals, mut unreadable) = (BTreeMap::new(), Unreadable(BTreeMap::new()));
    for read in reads {
        let found = match read.page(tenant) {
            Some(asked) => read_exactly(backend, asked.into()).await,
            None => Err(SpendError::Inexact),
        };
        match found {
            Ok(found) => totals.extend(read.totals(found.page.tenants.get(tenant))),
            Err(error) => unreadable
                .0
                .extend(read.into_scopes().map(|scope| (scope, error.clone()))),
        }
    }
    (totals, unreadable)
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
