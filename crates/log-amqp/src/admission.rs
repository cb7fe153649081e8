//! Which announcements a node believes.
//!
//! Invariant: in a sealed cluster, only a process that knows the cluster's secret changes what a
//! node knows of others, and each of its announcements does so at most once.
//!
//! Whoever may publish on the broker can send announcements, and can repeat recorded ones. So an
//! announcement is signed, and its number grows within a life. That alone would not tell a process
//! that runs from the recorded messages of an earlier one, which may name an address that somebody
//! else has now. Clocks jump, so no time helps. Instead, each announcement lists whom its node has
//! heard: a process that has heard this one runs now, and the two have *met*.
//!
//! A node asks nothing of a counter that it has not met, and does not end because of a node that it
//! has not met. Whatever could make an answer inexact if it is ignored is believed of all: a
//! process that runs may fail to hear this one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use tokio::time::Instant;

use super::AmqpOptions;
use super::announcement::{Announcement, AnnouncementMessage, LIVES_FOR, read};
use headcount_auth::{ClusterSecret, Mac, Purpose};

/// The most processes whose numbers are remembered. They are not forgotten earlier, so that a
/// recorded announcement proves nothing to a node that heard its process.
const LIVES_MAX: usize = 4_096;
/// The most processes that an announcement lists.
const HEARD_MAX: usize = 256;
/// How many of this node's announcements ago a process must have heard it. A recorded announcement
/// is older.
const HEARD_AGO_MAX: u64 = 64;
/// The time between two warnings of one kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Why an announcement is not believed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unbelieved {
    /// It is not an announcement.
    Unreadable,
    /// It is not signed with the secret of this sealed cluster.
    Unsigned,
    /// It, or a later one of the same life, has arrived before.
    Repeated,
}

/// What is remembered of a process that knows the secret.
#[derive(Debug, Clone, Copy)]
struct Life {
    /// The highest number that it announced.
    number: u64,
    heard_at: Instant,
    /// Whether it has heard this process.
    is_met: bool,
}

/// What signatures of announcements are bound to, so that those of one cluster are worth nothing in
/// another one with the same secret.
pub(super) fn scope(options: &AmqpOptions) -> String {
    format!("{}/{}", options.vhost(), options.prefix)
}

/// Whether `given` is the code of an announcement with these bytes in `scope`.
pub(super) fn is_signed(
    secret: &ClusterSecret,
    scope: &str,
    bytes: &[u8],
    given: Option<&[u8]>,
) -> bool {
    let (message, given) = ([scope.as_bytes(), bytes], given.and_then(Mac::from_bytes));
    given.is_some_and(|given| secret.has_signed(Purpose::Announcement, &message, &given))
}

/// Decides which announcements a node believes.
#[derive(Debug)]
pub(super) struct Admission {
    secret: Option<ClusterSecret>,
    scope: String,
    /// The life of this process; none if it does not announce itself. Then it can't be heard.
    own: Option<u64>,
    lives: BTreeMap<u64, Life>,
    warned: BTreeMap<Unbelieved, Instant>,
}

impl Admission {
    pub(crate) fn new(secret: Option<ClusterSecret>, scope: String, own: Option<u64>) -> Self {
        Self {
            secret,
            scope,
            own,
            lives: BTreeMap::new(),
            warned: BTreeMap::new(),
        }
    }

    /// Decides about an announcement that arrives at `now` with the code `given`. `own_number` is
    /// the number of this node's last announcement.
    pub(crate) fn admit(
        &mut self,
        bytes: &[u8],
        given: Option<&[u8]>,
        own_number: u64,
        now: Instant,
    ) -> Result<AnnouncementMessage, Unbelieved> {
        let Some(secret) = &self.secret else {
            return read(bytes).ok_or(Unbelieved::Unreadable);
        };
        let is_signed = is_signed(secret, &self.scope, bytes, given);
        if !is_signed && !secret.is_open() {
            // Strangers cost no more than this.
            return Err(Unbelieved::Unsigned);
        }
        let mut message = read(bytes).ok_or(Unbelieved::Unreadable)?;
        let node = &mut message.announcement;
        if !is_signed {
            // A process that signs does not stop to do so.
            return match self.lives.contains_key(&node.life) {
                true => Err(Unbelieved::Unsigned),
                false => Ok(message),
            };
        }
        if node.sealed && secret.seal() {
            tracing::info!("cluster is sealed: only what is signed with its secret is believed");
        }
        node.is_signed = true;
        node.is_unmet = !self.meet(node, own_number, now)?;
        Ok(message)
    }

    /// Whether only what is signed is believed.
    pub(crate) fn is_sealed(&self) -> bool {
        self.secret.as_ref().is_some_and(ClusterSecret::is_sealed)
    }

    /// Notes an announcement of a process that knows the secret. Returns whether the process has
    /// heard this one.
    fn meet(
        &mut self,
        node: &Announcement,
        own_number: u64,
        now: Instant,
    ) -> Result<bool, Unbelieved> {
        let life = match self.lives.entry(node.life) {
            Entry::Occupied(known) if known.get().number >= node.number => {
                return Err(Unbelieved::Repeated);
            }
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(Life {
                number: 0,
                heard_at: now,
                is_met: false,
            }),
        };
        (life.number, life.heard_at) = (node.number, now);
        let has_heard = |&(whom, number): &(u64, u64)| {
            Some(whom) == self.own && number.saturating_add(HEARD_AGO_MAX) >= own_number
        };
        // An operator's command announces nothing, so nobody can hear it.
        life.is_met |= self.own.is_none_or(|own| own == node.life);
        life.is_met |= node.heard.iter().any(has_heard);
        let is_met = life.is_met;
        if self.lives.len() > LIVES_MAX {
            let oldest = self.lives.iter().min_by_key(|(_, life)| life.heard_at);
            let oldest = oldest.map(|(life, _)| *life);
            oldest.and_then(|oldest| self.lives.remove(&oldest));
        }
        Ok(is_met)
    }

    /// The lives that were heard, with their last numbers, for this node's announcements.
    pub(crate) fn heard(&self, now: Instant) -> Vec<(u64, u64)> {
        let lives = self.lives.iter();
        let recent = lives.filter(|(_, life)| now.duration_since(life.heard_at) < LIVES_FOR);
        let listed = recent.map(|(&of, life)| (of, life.number));
        listed.take(HEARD_MAX).collect()
    }

    /// Warns of an announcement that is not believed, at most once a minute for each reason.
    pub(crate) fn warn(&mut self, why: Unbelieved, bytes: &[u8], now: Instant) {
        let what = match why {
            Unbelieved::Unsigned => {
                "announcement is not signed with this cluster's secret; ignoring it. If it is of a \
                 node of this cluster, give that node the cluster's secret and this release"
            }
            Unbelieved::Repeated => "announcement was received before; ignoring it",
            // Later releases may have other messages.
            Unbelieved::Unreadable => return,
        };
        let last = self.warned.get(&why);
        if last.is_some_and(|last| now.duration_since(*last) < WARNING_INTERVAL) {
            return;
        }
        self.warned.insert(why, now);
        let node = read(bytes).map(|message| message.announcement);
        let node = node.unwrap_or_default();
        tracing::warn!(
            name = node.name,
            url = node.url,
            release = node.version,
            "{what}"
        );
    }
}

#[cfg(test)]
#[path = "admission_tests.rs"]
mod tests;
