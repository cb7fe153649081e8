//! What the announcements of the other coordinators say about the lock.
//!
//! Invariant: this module is pure, and decides only who tries to take the lock. A lost or late
//! announcement can cost a tenure, but cannot let two tenures overlap.

use std::time::Duration;

use tokio::time::Instant;

use crate::peers::{Announcement, HeardNode, Nodes, Role};

/// How long an announcement is believed. A holder that is silent for longer is challenged.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The other coordinators that were heard lately, unless they may be forged or replayed.
pub(super) struct Rivals(Vec<HeardNode>);

impl Rivals {
    pub(super) fn new(nodes: &Nodes, own: Option<u64>, has_secret: bool, now: Instant) -> Self {
        let is_rival = |peer: &&HeardNode| {
            let node = &peer.announcement;
            let is_authentic = !node.is_unmet && (node.is_signed || !has_secret);
            let is_recent = now.duration_since(peer.seen_at) < SILENCE_MAX;
            node.role == Role::Coordinator && Some(node.life) != own && is_authentic && is_recent
        };
        Self(nodes.values().filter(is_rival).cloned().collect())
    }

    fn announcements(&self) -> impl Iterator<Item = &Announcement> {
        self.0.iter().map(|peer| &*peer.announcement)
    }

    pub(super) fn has(&self, life: u64) -> bool {
        self.announcements().any(|node| node.life == life)
    }

    /// The latest announcement of the lock.
    pub(super) fn holder(&self) -> Option<&HeardNode> {
        let claims = self.0.iter();
        let claims = claims.filter(|peer| peer.announcement.holds_spend_lock);
        claims.max_by_key(|peer| peer.seen_at)
    }

    /// Whether a rival holds the lock, or is about to take it.
    pub(super) fn has_contender(&self) -> bool {
        let mut rivals = self.announcements();
        rivals.any(|node| node.holds_spend_lock || node.spend_bid.is_some())
    }

    /// Whether a rival could take over from this coordinator.
    pub(super) fn has_successor(&self) -> bool {
        !self.0.is_empty()
    }

    /// Why spends fail at a rival.
    pub(super) fn outage(&self) -> Option<String> {
        self.announcements().find_map(|node| {
            let why = node.spend_outage.as_ref()?;
            Some(format!("at coordinator {}, {why}", node.name))
        })
    }

    /// Whether spends need a holder, here or at a rival, and there is none. `is_requested` says
    /// whether this coordinator itself needs one.
    pub(super) fn has_demand(&self, is_requested: bool) -> bool {
        self.holder().is_none() && (is_requested || self.outage().is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spend_lock::SpendLock;
    use crate::spend_lock::state::SpendLockState;

    /// One signed coordinator of this release, which was heard `age_s` ago.
    fn heard(age_s: u64, change: impl Fn(&mut Announcement)) -> Rivals {
        let mut node = Announcement {
            role: Role::Coordinator,
            life: 2,
            is_signed: true,
            spend_lock_version: SpendLock::VERSION,
            ..Announcement::default()
        };
        change(&mut node);
        let peer = HeardNode {
            announcement: node.into(),
            seen_at: Instant::now(),
        };
        let now = peer.seen_at + Duration::from_secs(age_s);
        Rivals::new(&[("n".to_owned(), peer)].into(), Some(1), true, now)
    }

    #[test]
    fn only_a_recent_and_authentic_holder_prevents_a_challenge() {
        let demand = |age_s, change: fn(&mut Announcement)| {
            let holder = heard(age_s, |node| {
                node.holds_spend_lock = true;
                change(node);
            });
            holder.has_demand(true)
        };
        assert!(!demand(4, |_| ()));
        let challenges = [
            demand(5, |_| ()),
            demand(0, |node| node.is_signed = false),
            demand(0, |node| node.is_unmet = true),
            demand(0, |node| node.life = 1),
        ];
        assert_eq!(challenges, [true; 4]);
    }

    #[test]
    fn a_silent_holder_is_replaced_without_a_spend_but_a_released_lock_stays_free() {
        let holder = |age_s| heard(age_s, |node| node.holds_spend_lock = true);
        for (later, is_requested) in [(holder(5), true), (heard(0, |_| ()), false)] {
            let mut state = SpendLockState::default();
            state.observe(&holder(0), Instant::now());
            state.observe(&later, Instant::now());
            assert_eq!(state.requested_at.is_some(), is_requested);
        }
    }

    #[test]
    fn without_a_request_the_lock_is_taken_only_for_a_rival_that_cannot_take_it() {
        assert!(!heard(0, |_| ()).has_demand(false));
        let failing = heard(0, |node| node.spend_outage = Some("why".into()));
        assert!(failing.has_demand(false));
        assert!(failing.has_successor() && !heard(5, |_| ()).has_successor());
    }
}
