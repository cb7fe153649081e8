//! Reads the totals and the ids of a turn.
//!
//! Invariant: the totals are exact, and include the reading of every repeat and of no other spend
//! of the turn. One question normally gives that, because each partition answers from one commit.
//! Totals that a counter declines are read as pages. A former holder's append or a plain post may
//! store a spend's id meanwhile, so pages count only if no id has appeared since before them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::backend::Backend;
use super::decide::{TurnState, scopes_of};
use super::limit::Spend;
use super::reads::{self, TotalsRead};
use super::turn::SpendError;
use crate::Read;
use headcount_model::{
    Decimal, ItemHash, LimitMeasure, MeterAnswer, MeterQuestion, Scope, TenantName, TotalsOf,
};

/// The most pages of a turn of several spends. Pages are read one after the other, so that an
/// expensive tenant holds only one of the permits that it shares with other tenants.
const PAGES_MAX: usize = 16;
/// How often a turn reads. Up to two attempts find out which totals need pages, and each further
/// attempt follows an id that has appeared.
const ATTEMPTS_MAX: usize = 7;

type Scopes = BTreeSet<Arc<Scope>>;

/// Where a turn reads, and in the share of which API key.
pub(super) struct TurnReader<'a, B> {
    pub(super) backend: &'a B,
    pub(super) key: Option<&'a str>,
}

/// What a turn has read.
pub(super) struct Gathered {
    /// How many of the oldest spends the turn decides. The others would need too many pages.
    pub(super) taken: usize,
    pub(super) state: TurnState,
    pub(super) unreadable: Unreadable,
}

/// The totals that could not be read, each with the reason.
pub(super) struct Unreadable(BTreeMap<Arc<Scope>, SpendError>);

impl Unreadable {
    /// Why `spend` cannot be decided, if one of its limits is among these totals.
    pub(super) fn error_of(&self, spend: &Spend) -> Option<SpendError> {
        let mut limits = spend.limits.iter();
        limits.find_map(|limit| self.0.get(&limit.scope).cloned())
    }

    /// Takes over the distinct counts that the turn cannot update, because it is unknown whether a
    /// spend's value is new.
    fn take_dependents(&mut self, state: &mut TurnState, spends: &[&Spend]) {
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

/// The answer to a turn's question.
#[derive(Default)]
struct Answered {
    state: TurnState,
    declined: Scopes,
    /// Whether some ids did not fit into the answer, and so come from a later commit.
    has_later_ids: bool,
}

/// Reads what deciding the oldest of `spends` needs.
pub(super) async fn gather(
    reader: &TurnReader<'_, impl Backend>,
    tenant: &TenantName,
    mut spends: &[&Spend],
) -> Result<Gathered, SpendError> {
    let mut asked = scopes_of(spends);
    let mut paged = Scopes::new();
    let mut before = TurnState::default();
    if reader.backend.coordinator().is_partitioned() {
        // Only pages have the values, whose union is the count.
        paged.extend(asked.extract_if(.., |scope| scope.is_distinct()));
    }
    for attempt in 0..ATTEMPTS_MAX {
        let mut totals = BTreeMap::new();
        let mut unreadable = Unreadable(BTreeMap::new());
        if !paged.is_empty() {
            let pages = plan_pages(&mut spends, &mut asked, &mut paged);
            // Boxed, so that this rare path does not enlarge the future.
            (totals, unreadable) = Box::pin(read_pages(reader, tenant, pages)).await;
        }
        let Answered {
            mut state,
            declined,
            has_later_ids,
        } = match ask(reader, tenant, spends, &asked).await {
            // Pages show which spends have the total that cannot be read.
            Err(SpendError::Read(_)) if spends.len() > 1 && !asked.is_empty() => {
                paged.append(&mut asked);
                continue;
            }
            answered => answered?,
        };
        let is_one_commit = paged.is_empty() && !has_later_ids;
        if !declined.is_empty() {
            // A distinct count must not be read after the occurrences of its values: see `reads`.
            let has_count = declined
                .iter()
                .any(|scope| scope.measure == LimitMeasure::Count);
            paged.extend(asked.extract_if(.., |scope| {
                attempt > 0 || declined.contains(scope) || has_count && scope.is_distinct()
            }));
        } else if is_one_commit || state.known(spends) == before.known(spends) {
            state.totals.append(&mut totals);
            if !unreadable.0.is_empty() {
                unreadable.take_dependents(&mut state, spends);
            }
            return Ok(Gathered {
                taken: spends.len(),
                state,
                unreadable,
            });
        }
        before = state;
    }
    Err(SpendError::Inexact)
}

/// The pages for `paged`. First halves the turn, with its scopes, until few pages suffice.
fn plan_pages(spends: &mut &[&Spend], asked: &mut Scopes, paged: &mut Scopes) -> Vec<TotalsRead> {
    loop {
        let pages = reads::plan(paged);
        if pages.len() <= PAGES_MAX || spends.len() == 1 {
            return pages;
        }
        *spends = &spends[..spends.len() / 2];
        let needed = scopes_of(spends);
        (*asked, *paged) = (&*asked & &needed, &*paged & &needed);
    }
}

async fn read_exactly(
    reader: &TurnReader<'_, impl Backend>,
    question: MeterQuestion,
) -> Result<MeterAnswer, SpendError> {
    let read = reader.backend.ask(reader.key, question).await;
    let Read { value, exact, .. } = read.map_err(SpendError::Read)?;
    let is_complete = value.page.end.is_none() && value.page.too_large.is_none();
    (exact && is_complete)
        .then_some(value)
        .ok_or(SpendError::Inexact)
}

/// Asks for the totals of `scopes`, and for the ids of `spends`.
async fn ask(
    reader: &TurnReader<'_, impl Backend>,
    tenant: &TenantName,
    spends: &[&Spend],
    scopes: &Scopes,
) -> Result<Answered, SpendError> {
    let ids = spends.iter().map(|spend| spend.hash).collect();
    let asked = TotalsOf::new(tenant.clone(), scopes.iter().cloned().collect(), ids);
    let answer = read_exactly(reader, MeterQuestion::Totals(Arc::new(asked))).await?;
    let mut answered = Answered::default();
    answered.state.horizon = answer.horizon;
    for (at, scope) in scopes.iter().cloned().enumerate() {
        match answer.totals.get(at) {
            Some(&Some(total)) => _ = answered.state.totals.insert(scope, total),
            _ => _ = answered.declined.insert(scope),
        }
    }
    let mut omitted = learn_ids(&mut answered.state, spends, &answer);
    // An answer omits ids when it grows too large, but never its first id.
    while !omitted.is_empty() {
        let answer = read_exactly(reader, MeterQuestion::ById(tenant.clone(), omitted)).await?;
        omitted = learn_ids(&mut answered.state, spends, &answer);
        answered.has_later_ids = true;
    }
    Ok(answered)
}

/// Keeps what `answer` says about the ids of `spends`, and returns the ids that it omits.
fn learn_ids(state: &mut TurnState, spends: &[&Spend], answer: &MeterAnswer) -> BTreeSet<ItemHash> {
    let mut omitted = BTreeSet::new();
    for spend in spends {
        if let Some(expired) = answer.expired.get(&spend.hash) {
            state.learn_expired(spend, expired);
        }
        match answer.by_id.get(&spend.hash) {
            Some(Some(versions)) => state.learn(spend, versions),
            Some(None) => _ = omitted.insert(spend.hash),
            None => {}
        }
    }
    omitted
}

async fn read_pages(
    reader: &TurnReader<'_, impl Backend>,
    tenant: &TenantName,
    reads: Vec<TotalsRead>,
) -> (BTreeMap<Arc<Scope>, Decimal>, Unreadable) {
    let mut totals = BTreeMap::new();
    let mut unreadable = Unreadable(BTreeMap::new());
    for read in reads {
        let found = match read.page(tenant) {
            Some(asked) => read_exactly(reader, asked.into()).await,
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
