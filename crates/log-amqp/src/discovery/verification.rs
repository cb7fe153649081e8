//! Authenticates announcements and protects against replays.
//!
//! Invariant: in a sealed cluster, only a process with the cluster's secret can change a node's
//! view of its peers, and each announcement takes effect at most once.
//!
//! Anyone who can publish on the broker can forge or replay announcements. Announcements are
//! therefore signed, and numbered within each incarnation. That still allows replaying the messages
//! of a dead process, whose address may now belong to someone else. Timestamps would not help,
//! because clocks jump. Instead, each announcement lists the incarnations that the sender has heard
//! from. A sender that lists the receiver must be running now, and the two have *met*.
//!
//! A node never queries an unmet counter, and never exits over a conflict with an unmet node.
//! Information that exact answers depend on is accepted even from unmet nodes, because a live
//! process may fail to receive this node's announcements.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use tokio::time::Instant;

use super::signing::is_signed;
use crate::peers::Announcement;
use crate::peers::announcement::{AnnouncementMessage, LIVENESS_TIMEOUT, read};
use headcount_auth::ClusterSecret;

/// Maximum incarnations whose announcement numbers are remembered. Entries never expire by time, so
/// that even old replays of a known incarnation are rejected.
const LIVES_MAX: usize = 4_096;
/// Maximum incarnations that an announcement lists as heard.
const HEARD_MAX: usize = 256;
/// How many announcements a sender's view of this node may lag behind and still prove that the
/// sender is alive. A larger lag suggests a replay.
const HEARD_AGO_MAX: u64 = 64;
/// The time between two warnings of one kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Why an announcement was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rejected {
    /// The message does not decode.
    Unreadable,
    /// The message is not signed with the secret of this sealed cluster.
    Unsigned,
    /// The same or a later announcement from this incarnation has already arrived.
    Repeated,
}

/// The state kept for each incarnation that has sent a signed announcement.
#[derive(Debug, Clone, Copy)]
struct Life {
    /// The highest announcement number received.
    number: u64,
    heard_at: Instant,
    /// Whether the incarnation has heard from this process.
    is_met: bool,
}

/// Decides which announcements a node trusts.
#[derive(Debug)]
pub(super) struct Verifier {
    secret: Option<ClusterSecret>,
    scope: String,
    /// This process's incarnation id; `None` if it only listens, in which case no peer can list it.
    own: Option<u64>,
    lives: BTreeMap<u64, Life>,
    warned: BTreeMap<Rejected, Instant>,
}

impl Verifier {
    pub(crate) fn new(secret: Option<ClusterSecret>, scope: String, own: Option<u64>) -> Self {
        Self {
            secret,
            scope,
            own,
            lives: BTreeMap::new(),
            warned: BTreeMap::new(),
        }
    }

    /// Verifies and decodes an announcement that arrived at `now` with the MAC `given`.
    /// `own_number` is the number of this node's latest announcement.
    pub(crate) fn verify(
        &mut self,
        bytes: &[u8],
        given: Option<&[u8]>,
        own_number: u64,
        now: Instant,
    ) -> Result<AnnouncementMessage, Rejected> {
        let Some(secret) = &self.secret else {
            return read(bytes).ok_or(Rejected::Unreadable);
        };
        let is_signed = is_signed(secret, &self.scope, bytes, given);
        if !is_signed && !secret.is_open() {
            // Reject before parsing, so that untrusted messages stay cheap.
            return Err(Rejected::Unsigned);
        }
        let mut message = read(bytes).ok_or(Rejected::Unreadable)?;
        let node = &mut message.announcement;
        if !is_signed {
            // Prevent a downgrade: an incarnation that has signed once always signs.
            return if self.lives.contains_key(&node.life) {
                Err(Rejected::Unsigned)
            } else {
                Ok(message)
            };
        }
        if node.sealed && secret.seal() {
            tracing::info!("cluster is sealed: only what is signed with its secret is believed");
        }
        node.is_signed = true;
        node.is_unmet = !self.meet(node, own_number, now)?;
        Ok(message)
    }

    /// Whether only signed announcements are trusted.
    pub(crate) fn is_sealed(&self) -> bool {
        self.secret.as_ref().is_some_and(ClusterSecret::is_sealed)
    }

    /// Records a signed announcement, rejecting repeats. Returns whether the sender has heard from
    /// this process.
    fn meet(
        &mut self,
        node: &Announcement,
        own_number: u64,
        now: Instant,
    ) -> Result<bool, Rejected> {
        let life = match self.lives.entry(node.life) {
            Entry::Occupied(known) if known.get().number >= node.number => {
                return Err(Rejected::Repeated);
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

    /// Returns the recently heard incarnations and their latest numbers, for this node to announce.
    pub(crate) fn heard(&self, now: Instant) -> Vec<(u64, u64)> {
        let lives = self.lives.iter();
        let recent = lives.filter(|(_, life)| now.duration_since(life.heard_at) < LIVENESS_TIMEOUT);
        let listed = recent.map(|(&of, life)| (of, life.number));
        listed.take(HEARD_MAX).collect()
    }

    /// Logs a rejected announcement, at most once a minute for each reason.
    pub(crate) fn warn(&mut self, why: Rejected, bytes: &[u8], now: Instant) {
        let what = match why {
            Rejected::Unsigned => {
                "announcement is not signed with this cluster's secret; ignoring it. If it is of a \
                 node of this cluster, give that node the cluster's secret and this release"
            }
            Rejected::Repeated => "announcement was received before; ignoring it",
            // Later releases may have other messages.
            Rejected::Unreadable => return,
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
mod tests {
    use super::*;
    use crate::discovery::signing::scope;
    use crate::options::AmqpOptions;
    use crate::peers::{Announcement, Role};
    use headcount_auth::MacPurpose;

    const OWN: u64 = 1;

    fn secret() -> ClusterSecret {
        ClusterSecret::new("the-cluster-secret").expect("valid")
    }

    fn of_counter(life: u64, number: u64, heard: &[(u64, u64)]) -> AnnouncementMessage {
        AnnouncementMessage {
            node: format!("c1-{life}"),
            announcement: Announcement {
                role: Role::Counter,
                name: "c1".to_owned(),
                life,
                number,
                heard: heard.to_vec(),
                ..Announcement::default()
            },
        }
    }

    fn written(message: &AnnouncementMessage) -> Vec<u8> {
        serde_json::to_vec(message).expect("JSON")
    }

    const SCOPE: &str = "v1/headcount";

    fn verifier(secret: &ClusterSecret, own: Option<u64>) -> Verifier {
        Verifier::new(Some(secret.clone()), SCOPE.to_owned(), own)
    }

    /// Signs `message` with the secret `by` in `scope` and verifies it. Returns whether the two
    /// processes have met.
    fn signed(
        verifier: &mut Verifier,
        by: &ClusterSecret,
        scope: &str,
        message: &AnnouncementMessage,
    ) -> Result<bool, Rejected> {
        let bytes = written(message);
        let code = by
            .key()
            .mac(MacPurpose::Announcement, &[scope.as_bytes(), &bytes]);
        let verified = verifier.verify(&bytes, Some(code.as_bytes()), 100, Instant::now())?;
        assert!(verified.announcement.is_signed);
        Ok(!verified.announcement.is_unmet)
    }

    #[test]
    fn a_sealed_cluster_trusts_only_signed_announcements() {
        let secret = secret();
        let mut verifier = verifier(&secret, Some(OWN));
        secret.open();
        let message = of_counter(2, 1, &[(OWN, 100)]);
        let bytes = written(&message);
        let now = Instant::now();
        let early = verifier.verify(&bytes, None, 0, now).expect("believed");
        assert!(!verifier.is_sealed());
        assert!(!early.announcement.is_signed, "of an earlier release");
        secret.seal();
        assert!(verifier.is_sealed());
        for code in [None, Some(&[0; 32][..]), Some(b"short")] {
            let denied = verifier.verify(&bytes, code, 0, now).err();
            assert_eq!(denied, Some(Rejected::Unsigned));
        }
        let other = ClusterSecret::new("some-other-secret").expect("valid");
        for (by, scope) in [(&other, SCOPE), (&secret, "v2/headcount")] {
            let denied = signed(&mut verifier, by, scope, &message);
            assert_eq!(denied, Err(Rejected::Unsigned));
        }
        assert!(verifier.lives.is_empty(), "strangers take no memory");
    }

    /// Clusters on one broker may have the same secret.
    #[test]
    fn a_signature_is_bound_to_the_virtual_host_and_the_prefix() {
        let options = |url: &str, prefix: &str| AmqpOptions {
            prefix: prefix.to_owned(),
            ..AmqpOptions::new(vec![url.parse().expect("valid")])
        };
        let scope = |url, prefix| scope(&options(url, prefix));
        let of_one = scope("amqp://a/v1", "headcount");
        assert_eq!(of_one, SCOPE);
        assert_eq!(of_one, scope("amqp://b/v1", "headcount"), "another node");
        assert_ne!(of_one, scope("amqp://a/v2", "headcount"));
        assert_ne!(of_one, scope("amqp://a/v1", "other"));
    }

    #[test]
    fn a_signing_process_cannot_revert_to_unsigned() {
        let secret = secret();
        let mut verifier = verifier(&secret, Some(OWN));
        assert_eq!(
            signed(&mut verifier, &secret, SCOPE, &of_counter(2, 1, &[])),
            Ok(false)
        );
        let unsigned = written(&of_counter(2, 2, &[]));
        let denied = verifier.verify(&unsigned, None, 0, Instant::now()).err();
        assert_eq!(denied, Some(Rejected::Unsigned));
    }

    #[test]
    fn a_process_that_has_heard_this_one_runs_now() {
        let secret = secret();
        let mut verifier = verifier(&secret, Some(OWN));
        let mut say = |life, number, heard| {
            let message = of_counter(life, number, heard);
            signed(&mut verifier, &secret, SCOPE, &message)
        };
        assert_eq!(say(2, 1, &[]), Ok(false));
        assert_eq!(say(2, 2, &[(7, 100)]), Ok(false));
        assert_eq!(say(2, 3, &[(OWN, 99)]), Ok(true));
        assert_eq!(say(2, 3, &[(OWN, 99)]), Err(Rejected::Repeated));
        assert_eq!(say(2, 4, &[]), Ok(true), "it is known");
        // A replay: the message refers to a much older announcement of this process.
        let recorded = [(OWN, 100 - HEARD_AGO_MAX - 1)];
        assert_eq!(say(3, 900, &recorded), Ok(false));
        assert_eq!(say(OWN, 1, &[]), Ok(true), "itself");
        let listed = verifier.heard(Instant::now());
        assert_eq!(listed, [(OWN, 1), (2, 4), (3, 900)]);
        assert!(verifier.heard(Instant::now() + LIVENESS_TIMEOUT).is_empty());
        let mut operator = self::verifier(&secret, None);
        let heard = signed(&mut operator, &secret, SCOPE, &of_counter(2, 1, &[]));
        assert_eq!(heard, Ok(true), "nobody hears an operator's command");
    }

    #[test]
    fn a_signed_announcement_of_a_sealed_cluster_seals() {
        let secret = secret();
        let mut verifier = verifier(&secret, Some(OWN));
        secret.open();
        let mut message = of_counter(2, 1, &[]);
        message.announcement.sealed = true;
        let unsigned = verifier.verify(&written(&message), None, 0, Instant::now());
        assert!(unsigned.is_ok() && !secret.is_sealed());
        let by = self::secret();
        signed(&mut verifier, &by, SCOPE, &message).expect("believed");
        assert!(secret.is_sealed());
    }

    #[test]
    fn memory_is_bounded() {
        let secret = secret();
        let mut verifier = verifier(&secret, Some(OWN));
        for life in 2..LIVES_MAX as u64 + 50 {
            let heard = signed(&mut verifier, &secret, SCOPE, &of_counter(life, 1, &[]));
            assert_eq!(heard, Ok(false));
        }
        assert_eq!(verifier.lives.len(), LIVES_MAX);
        assert_eq!(verifier.heard(Instant::now()).len(), HEARD_MAX);
    }
}
