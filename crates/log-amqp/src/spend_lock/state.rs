//! What a coordinator knows about its own tenure, and about its spends that fail.
//!
//! Invariant: this module is pure. No outage is reported for long after its cause has ended, even
//! if no further spend arrives.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::obstacle::Obstacle;
use super::rivals::Rivals;
use super::silence::LastHolder;
use headcount_model::{GroupedItems, TenantName};

/// How long a request may stay without a holder before that is an outage and not a handover.
const HANDOVER_MAX: Duration = Duration::from_secs(2);
/// How long a spend's failure is reported if no spend succeeds.
const FAILURE_SHOWN: Duration = Duration::from_secs(60);

/// The uninterrupted possession of the lock.
pub(super) struct Tenure {
    pub number: u64,
    /// When the last successful confirmation began.
    pub confirmed_at: Instant,
    /// The callers that wait for the next confirmation: at most one for each running turn.
    pub waiting: Vec<oneshot::Sender<u64>>,
    /// The readings of each running turn, from its decision until its append has ended.
    pub pledges: BTreeMap<TenantName, GroupedItems>,
    /// Whether `pledges` differ from the last record.
    pub is_changed: bool,
}

impl Tenure {
    /// All pledged readings, if they have changed since the last call, or are wanted `anyway`.
    pub(super) fn next_record(&mut self, anyway: bool) -> Option<GroupedItems> {
        let is_due = std::mem::take(&mut self.is_changed) || anyway;
        is_due.then(|| GroupedItems::merge(self.pledges.values().cloned()).0)
    }
}

/// Why a spend failed although the lock had a holder.
pub(super) struct HolderFailure {
    pub why: String,
    pub at: Instant,
    /// The holder's incarnation id.
    pub holder: u64,
}

#[derive(Default)]
pub(super) struct SpendLockState {
    pub tenure: Option<Tenure>,
    /// Since when this coordinator has needed a holder, without hearing or becoming one.
    pub requested_at: Option<Instant>,
    /// What ended the last attempt or tenure, until there is a holder again.
    pub obstacle: Option<Obstacle>,
    pub failure: Option<HolderFailure>,
    /// The incarnation id of the rival that announced the lock at the last look.
    pub other_holder: Option<u64>,
    pub last_holder: LastHolder,
}

/// Why a coordinator's spends cannot be decided.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outage {
    NoHolder,
    Failed(String),
}

impl SpendLockState {
    pub(super) fn request(&mut self, now: Instant) {
        self.requested_at.get_or_insert(now);
    }

    /// A holder that falls silent needs a successor at once, so that the next spend does not wait,
    /// and so that an obstacle shows. A holder that released the lock is still heard.
    pub(super) fn observe(&mut self, rivals: &Rivals, now: Instant) {
        if let Some(holder) = rivals.holder() {
            self.note_holder(holder.seen_at);
            self.other_holder = Some(holder.announcement.life);
        } else if self
            .other_holder
            .take()
            .is_some_and(|life| !rivals.has(life))
        {
            self.request(now);
        }
    }

    /// Notes that the lock had a holder at `at`. A later request stays, because the announcement
    /// of a holder outlives its process.
    pub(super) fn note_holder(&mut self, at: Instant) {
        if self.requested_at.is_none_or(|since| since <= at) {
            (self.requested_at, self.obstacle) = (None, None);
        }
    }

    /// `holder` is the incarnation id of the current holder, which may be this process.
    pub(super) fn outage(&self, holder: Option<u64>, now: Instant) -> Option<Outage> {
        let Some(holder) = holder else {
            let is_late = now.duration_since(self.requested_at?) >= HANDOVER_MAX;
            return (is_late || self.obstacle.is_some()).then_some(Outage::NoHolder);
        };
        let failure = self.failure.as_ref()?;
        (failure.holder == holder && now.duration_since(failure.at) < FAILURE_SHOWN)
            .then(|| Outage::Failed(failure.why.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_becomes_an_outage_until_a_holder_is_heard_after_it() {
        let mut state = SpendLockState::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(state.outage(None, at(9)), None);
        state.requested_at = Some(at(1));
        state.note_holder(at(0));
        assert_eq!(state.outage(None, at(2)), None);
        assert_eq!(state.outage(None, at(9_000)), Some(Outage::NoHolder));
        state.obstacle = Some(Obstacle::Resigned);
        assert_eq!(state.outage(None, at(1)), Some(Outage::NoHolder));
        state.note_holder(at(2));
        assert_eq!((state.outage(None, at(9)), state.obstacle), (None, None));
    }

    #[test]
    fn a_failure_is_reported_for_a_minute_or_until_the_holder_changes() {
        let why = "refused".to_owned();
        let at = Instant::now();
        let state = SpendLockState {
            failure: Some(HolderFailure { why, at, holder: 1 }),
            ..SpendLockState::default()
        };
        let outage = |holder, age_s| state.outage(Some(holder), at + Duration::from_secs(age_s));
        assert_eq!(outage(1, 59), Some(Outage::Failed("refused".into())));
        assert_eq!((outage(1, 60), outage(2, 0)), (None, None));
    }
}
