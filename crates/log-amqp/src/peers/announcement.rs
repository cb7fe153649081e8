//! Announcements of nodes, and what a node concludes from them.
//!
//! Invariant: unknown fields from other releases are ignored, and no announcement changes a count.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use headcount_log::StoreStatus;
use headcount_replication::{CounterName, Epoch, Origin, Sequence, Service};

/// How long a silent node is remembered while the broker is connected.
const SILENCE_MAX: Duration = Duration::from_secs(600);
/// How long a silent node is presumed alive. Allows for a few missed announcements and a process
/// pause.
pub(crate) const LIVENESS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node must listen to receive an announcement from every live node.
pub(crate) const HEARD_ALL_AFTER: Duration = Duration::from_secs(3);
/// Maximum size of an announcement; longer ones are ignored.
const ANNOUNCEMENT_BYTES_MAX: usize = 32 * 1024;
/// Maximum nodes to remember. Without a secret, anyone who can publish on the broker can invent
/// nodes.
const NODES_MAX: usize = 512;

/// The role of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Accepts posts and answers reads.
    Coordinator,
    /// Counts items.
    Counter,
    /// A role of a later release.
    #[default]
    #[serde(other)]
    Other,
}

/// What a node announces about itself. Unknown fields are ignored, and missing fields have their
/// defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcement {
    /// The release.
    pub version: String,
    /// The role.
    pub role: Role,
    /// The name of the counter or coordinator.
    pub name: String,
    /// The cluster id.
    pub cluster: String,
    /// When the process started, in milliseconds since the Unix epoch.
    pub started_at_ms: u64,
    /// The incarnation id, chosen at random at every start.
    pub life: u64,
    /// The URL of the node's internal endpoint.
    pub url: String,
    /// Whether a counter holds one of several partitions, and its node answers queries for all of
    /// its counters in one request.
    #[serde(skip_serializing_if = "is_default")]
    pub shares_requests: bool,
    /// Whether a counter is complete.
    pub complete: bool,
    /// Whether a counter has ever applied anything, or consumed from a broker.
    pub holds_position: bool,
    /// Whether a counter's `started` marker is on this broker; absent until it has checked.
    pub started: Option<bool>,
    /// A digest of a counter's position.
    pub position_digest: u64,
    /// The counters that the node's settings name.
    pub named: Vec<String>,
    /// The counters that have been replaced, according to a coordinator's settings. The coordinator
    /// keeps publishing to them until they are removed.
    #[serde(skip_serializing_if = "is_default")]
    pub former: Vec<String>,
    /// The number of a counter's tenants.
    pub tenants: u64,
    /// The number of a counter's items.
    pub items: u64,
    /// How long the last batch waited in the counter, in milliseconds.
    pub lag_ms: u64,
    /// The newest batch format that the node can read.
    pub wire_version: u8,
    /// The counters to which a coordinator publishes every batch from now on. No batch that omitted
    /// any of these counters is still in flight. `None` for a counter.
    pub reaches: Option<Vec<String>>,
    /// The epoch of a coordinator, as 32 hex digits.
    #[serde(skip_serializing_if = "Option::is_none", with = "epoch")]
    pub epoch: Option<Epoch>,
    /// The last confirmed batch of a coordinator, or those of coordinators that a counter lacks.
    #[serde(skip_serializing_if = "is_default")]
    pub confirmed: Vec<Confirmed>,
    /// How long a coordinator had run when it sent this, in milliseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub uptime_ms: u64,
    /// A counter's own service claim, or the claims that a coordinator relays from all partitions.
    #[serde(skip_serializing_if = "is_default")]
    pub services: Vec<ServiceClaim>,
    /// Whether a coordinator requires API keys.
    #[serde(skip_serializing_if = "is_default")]
    pub has_keys: bool,
    /// Whether a coordinator holds the [lock](crate::SpendLock) for deciding spends.
    #[serde(skip_serializing_if = "is_default")]
    pub holds_spend_lock: bool,
    /// The kind of spend lock that a coordinator uses; 0 for a counter. Release 0.11 reads it.
    #[serde(skip_serializing_if = "is_default")]
    pub spend_lock_version: u8,
    /// A random number, while a coordinator is about to take the spend lock.
    #[serde(skip_serializing_if = "is_default")]
    pub spend_bid: Option<u64>,
    /// Why a coordinator's spends cannot be decided.
    #[serde(skip_serializing_if = "is_default")]
    pub spend_outage: Option<String>,
    /// A sequence number that increases with each announcement of an incarnation.
    #[serde(skip_serializing_if = "is_default")]
    pub number: u64,
    /// The incarnations that the node has heard from, as pairs of `life` and latest `number`.
    #[serde(skip_serializing_if = "is_default")]
    pub heard: Vec<(u64, u64)>,
    /// Whether the node trusts only messages signed with the cluster's secret.
    #[serde(skip_serializing_if = "is_default")]
    pub sealed: bool,
    /// Whether this announcement was signed with the cluster's secret. The receiver sets it.
    #[serde(skip)]
    pub is_signed: bool,
    /// Whether this announcement could be a replay: it is signed, but the sender has not yet listed
    /// the receiver in `heard`. Set by the receiver.
    #[serde(skip)]
    pub is_unmet: bool,
}

impl Announcement {
    /// Whether the node is a counter whose restored history has not been admitted to the cluster
    /// yet.
    pub fn is_arriving(&self) -> bool {
        self.role == Role::Counter && self.services.iter().any(|claim| claim.arriving)
    }
}

/// States that the broker has confirmed an epoch's batches up to a sequence.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Confirmed {
    /// The epoch; absent if the text is none.
    #[serde(with = "epoch")]
    pub epoch: Option<Epoch>,
    /// The sequence.
    pub sequence: Sequence,
}

/// What a counter announces about its service.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceClaim {
    /// The service.
    pub service: Service,
    /// The time of the backup that the store was restored from, if the backup identified its
    /// service.
    pub backup_ms: Option<u64>,
    /// Whether the store has restored history that is not admitted yet. Such a store serves no
    /// reads.
    pub arriving: bool,
    /// Whether the store is complete.
    pub complete: bool,
}

impl ServiceClaim {
    /// Builds a store's claim. A restored store counts as admitted once it has a generation.
    pub fn of(origin: &Origin, status: StoreStatus) -> Self {
        let identified = origin.restored.filter(|backup| backup.is_identified);
        Self {
            service: origin.service.clone(),
            backup_ms: identified.map(|backup| backup.taken_at_ms),
            arriving: origin.restored.is_some() && status.generation.is_none(),
            complete: status.complete,
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// An epoch in JSON. Text that is not an epoch is treated as absent.
mod epoch {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use headcount_replication::Epoch;

    const HEX_DIGITS: usize = 32;

    pub(super) fn serialize<S: Serializer>(
        epoch: &Option<Epoch>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        epoch.map(|epoch| epoch.to_string()).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Epoch>, D::Error> {
        let text = Option::<String>::deserialize(from)?;
        let text = text.filter(|text| {
            text.len() == HEX_DIGITS && text.bytes().all(|digit| digit.is_ascii_hexdigit())
        });
        Ok(text.and_then(|text| u128::from_str_radix(&text, 16).ok().map(Epoch)))
    }
}

/// A node's last announcement and its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeardNode {
    /// The announcement, in an `Arc` because every incoming announcement clones the map of nodes.
    pub announcement: Arc<Announcement>,
    /// When the announcement arrived, by the runtime's clock.
    pub seen_at: Instant,
}

/// The nodes that announced themselves, by their unique names.
pub type Nodes = BTreeMap<String, HeardNode>;

/// The last batch of each epoch that `nodes` announce as confirmed. A possible replay may come from
/// an earlier cluster with the same secret.
pub fn confirmed(nodes: &Nodes) -> impl Iterator<Item = (Epoch, Sequence)> {
    let met = nodes.values().filter(|node| !node.announcement.is_unmet);
    let all = met.flat_map(|node| &node.announcement.confirmed);
    all.filter_map(|last| {
        last.epoch
            .zip(Some(last.sequence).filter(|sequence| *sequence > 0))
    })
}

/// The counters among `nodes`, sorted.
pub(crate) fn known_counters(nodes: &Nodes) -> Vec<CounterName> {
    let counters = nodes
        .values()
        .map(|peer| &peer.announcement)
        .filter(|announcement| announcement.role == Role::Counter);
    let mut names: Vec<_> = counters
        .filter_map(|announcement| CounterName::new(&announcement.name))
        .collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Returns why some coordinator's future batches might not reach the queue of `counter`. The
/// counter must not consider itself complete until this returns `None`.
///
/// `nodes` holds the announcements received since `listening_since`. `lost_at` is when the counter
/// lost or first checked its queue. Earlier announcements do not refer to the current queue, and so
/// prove nothing.
pub fn not_reached(
    nodes: &Nodes,
    counter: &CounterName,
    (listening_since, lost_at): (Option<Instant>, Instant),
    now: Instant,
) -> Option<String> {
    let since = listening_since.map(|since| since.max(lost_at));
    let Some(since) = since.filter(|&since| now.duration_since(since) >= HEARD_ALL_AFTER) else {
        return Some("still listening for announcements of coordinators".to_owned());
    };
    for HeardNode {
        announcement: node,
        seen_at,
    } in coordinators_alive(nodes, now)
    {
        let reaches = |names: &Vec<String>| includes(names, counter);
        let name = &node.name;
        if !node.reaches.as_ref().is_none_or(reaches) {
            return Some(format!(
                "coordinator {name} does not publish to this counter's queue yet"
            ));
        }
        if *seen_at < since {
            return Some(format!(
                "coordinator {name} has not yet announced whether it publishes to this counter's \
                 queue"
            ));
        }
    }
    None
}

/// Whether some live coordinator lists `counter` as neither a current nor a former counter. While
/// the counter was offline, that coordinator may have acknowledged batches without publishing them
/// to the counter.
pub(crate) fn is_unnamed(nodes: &Nodes, counter: &CounterName, now: Instant) -> bool {
    coordinators_alive(nodes, now)
        .map(|peer| &peer.announcement)
        .any(|node| !includes(&node.named, counter) && !includes(&node.former, counter))
}

/// The coordinators that are presumed alive at `now`.
pub(crate) fn coordinators_alive(nodes: &Nodes, now: Instant) -> impl Iterator<Item = &HeardNode> {
    nodes.values().filter(move |peer| {
        now.duration_since(peer.seen_at) < LIVENESS_TIMEOUT
            && peer.announcement.role == Role::Coordinator
    })
}

fn includes(names: &[String], counter: &CounterName) -> bool {
    names.iter().any(|name| name == counter.as_str())
}

/// The message that is sent: an announcement and the name of its node.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AnnouncementMessage {
    pub node: String,
    #[serde(flatten)]
    pub announcement: Announcement,
}

/// Decodes a message; none if `bytes` are too long or not a message.
pub(crate) fn read(bytes: &[u8]) -> Option<AnnouncementMessage> {
    if bytes.len() > ANNOUNCEMENT_BYTES_MAX {
        return None;
    }
    serde_json::from_slice(bytes).ok()
}

/// Records a message that arrived at `now`. Silence is measured only from `since`, when the
/// receiver began to listen. A counter's new incarnation replaces the previous one as soon as its
/// announcement is known not to be a replay.
pub(crate) fn note(nodes: &mut Nodes, message: AnnouncementMessage, since: Instant, now: Instant) {
    nodes.retain(|node, peer| {
        let known = &peer.announcement;
        let new = &message.announcement;
        let before = (known.role, new.role) == (Role::Counter, Role::Counter)
            && known.name == new.name
            && *node != message.node
            && !new.is_unmet;
        !before && now.duration_since(peer.seen_at.max(since)) < SILENCE_MAX
    });
    if nodes.len() >= NODES_MAX && !nodes.contains_key(&message.node) {
        let silent = nodes.iter().min_by_key(|(_, peer)| peer.seen_at);
        let silent = silent.map(|(node, _)| node.clone());
        silent.and_then(|node| nodes.remove(&node));
    }
    let peer = HeardNode {
        announcement: Arc::new(message.announcement),
        seen_at: now,
    };
    nodes.insert(message.node, peer);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn message(node: &str, role: Role, name: &str) -> AnnouncementMessage {
        AnnouncementMessage {
            node: node.to_owned(),
            announcement: Announcement {
                role,
                name: name.to_owned(),
                ..Announcement::default()
            },
        }
    }

    #[test]
    fn announcements_of_other_releases_are_read() {
        let later = br#"{"node":"n","role":"oracle","name":"c9","started":true,"new":[1]}"#;
        let read_later = read(later).expect("read");
        assert_eq!(read_later.announcement.role, Role::Other);
        assert_eq!(read_later.announcement.started, Some(true));
        assert_eq!(read_later.announcement.epoch, None);
        let odd =
            br#"{"node":"n","role":"coordinator","epoch":"+0000000000000000000000000000007"}"#;
        assert_eq!(read(odd).expect("read").announcement.epoch, None);
        assert!(read(b"{}").is_none(), "a message without a node");
        assert!(read(b"nonsense").is_none());
        assert!(read(&vec![b' '; ANNOUNCEMENT_BYTES_MAX + 1]).is_none());
        let sent = serde_json::to_vec(&message("n", Role::Counter, "c1")).expect("JSON");
        let back = read(&sent).expect("read");
        assert_eq!(
            back.announcement,
            message("n", Role::Counter, "c1").announcement
        );
        assert_eq!(back.node, "n");
    }

    fn numbers() -> impl Strategy<Value = u64> {
        prop_oneof![Just(0), Just(u64::MAX), any::<u64>()]
    }

    proptest! {
        /// An announcement survives the round trip unchanged, including the extremes of its
        /// numbers.
        #[test]
        fn announcements_survive_the_round_trip(
            numbers in [numbers(), numbers(), numbers(), numbers(), numbers()],
            flags: [bool; 2],
            started: Option<bool>,
            wire_version: u8,
            epoch: Option<u128>,
            reaches in prop::option::of(prop::collection::vec("[a-z0-9-]{1,9}", 0..3)),
            name in "[a-z0-9-]{1,9}",
            named in prop::collection::vec("[a-z0-9-]{1,9}", 0..3),
        ) {
            let [life, position_digest, tenants, items, lag_ms] = numbers;
            let [complete, holds_position] = flags;
            let said = message("n", Role::Counter, &name);
            let announcement = Announcement {
                version: "0".into(), url: "http://c1:3000".into(), life, position_digest, tenants,
                items, lag_ms, complete, holds_position, started, wire_version, reaches, named,
                epoch: epoch.map(Epoch), ..said.announcement
            };
            let said = AnnouncementMessage { announcement, ..said };
            let heard = read(&serde_json::to_vec(&said).expect("JSON")).expect("read");
            prop_assert_eq!(&heard.announcement, &said.announcement);
            let mut nodes = Nodes::default();
            let now = Instant::now();
            note(&mut nodes, heard, now, now);
            prop_assert_eq!(&*nodes["n"].announcement, &said.announcement);
        }
    }

    /// Records announcements of counters, each given by its node and name.
    fn hear(nodes: &mut Nodes, counters: &[(&str, &str)], since: Instant, now: Instant) {
        for (node, name) in counters {
            note(nodes, message(node, Role::Counter, name), since, now);
        }
    }

    #[test]
    fn the_silent_are_forgotten_only_after_long() {
        let start = Instant::now();
        let mut nodes = Nodes::default();
        let coordinator = message("c", Role::Coordinator, "k");
        note(&mut nodes, coordinator, start, start);
        hear(&mut nodes, &[("a", "c2"), ("b", "c1")], start, start);
        let names = known_counters(&nodes);
        let names: Vec<_> = names.iter().map(CounterName::as_str).collect();
        assert_eq!(names, ["c1", "c2"]);
        hear(&mut nodes, &[("a", "c2")], start, start + SILENCE_MAX / 2);
        assert_eq!(nodes.len(), 3);
        hear(&mut nodes, &[("a", "c2")], start, start + SILENCE_MAX);
        assert_eq!(nodes.keys().collect::<Vec<_>>(), ["a"]);
    }

    #[test]
    fn nobody_is_silent_while_the_broker_is_away() {
        let start = Instant::now();
        let mut nodes = Nodes::default();
        hear(&mut nodes, &[("b", "c1")], start, start);
        // After a long outage of the broker, the first announcement arrives.
        let since = start + SILENCE_MAX * 2;
        hear(&mut nodes, &[("a", "c2")], since, since);
        assert_eq!(nodes.len(), 2);
        hear(&mut nodes, &[("a", "c2")], since, since + SILENCE_MAX);
        assert_eq!(nodes.keys().collect::<Vec<_>>(), ["a"]);
    }

    #[test]
    fn a_new_life_takes_the_place_of_the_one_before() {
        let start = Instant::now();
        for (old, new) in [("c1-1", "c1-2"), ("c1-2", "c1-1")] {
            let mut nodes = Nodes::default();
            hear(
                &mut nodes,
                &[("b", "c2"), (old, "c1"), (new, "c1")],
                start,
                start,
            );
            assert_eq!(nodes.keys().collect::<Vec<_>>(), ["b", new]);
        }
    }

    /// A counter may become complete only when every coordinator that is alive publishes to its
    /// queue.
    #[test]
    fn a_counter_is_reached_once_every_live_coordinator_confirms() {
        let start = Instant::now();
        let now = start + HEARD_ALL_AFTER;
        let counter = CounterName::new("c4").expect("valid");
        let mut nodes = Nodes::default();
        let mut say = |node: &str, reaches: Option<&[&str]>| {
            let mut said = message(node, Role::Coordinator, node);
            let names = reaches.map(|names| names.iter().map(ToString::to_string).collect());
            said.announcement.reaches = names;
            note(&mut nodes, said, start, now);
            nodes.clone()
        };
        let older = say("k1", None);
        assert_eq!(
            not_reached(&older, &counter, (Some(start), start), now),
            None
        );
        for (since, what) in [(None, "nobody listens"), (Some(now), "not for long")] {
            assert!(
                not_reached(&older, &counter, (since, start), now).is_some(),
                "{what}"
            );
        }
        let passing_by = say("k2", Some(&["c1", "c2"]));
        let why = not_reached(&passing_by, &counter, (Some(start), start), now);
        assert!(why.is_some_and(|why| why.contains("k2")));
        let dead = now + LIVENESS_TIMEOUT;
        assert_eq!(
            not_reached(&passing_by, &counter, (Some(start), start), dead),
            None
        );
        let reaching = say("k2", Some(&["c1", "c4"]));
        assert_eq!(
            not_reached(&reaching, &counter, (Some(start), start), now),
            None
        );
        // The queue was lost later, and neither coordinator has announced since.
        let lost_at = now + Duration::from_secs(1);
        let later = now + HEARD_ALL_AFTER * 2;
        let why = not_reached(&reaching, &counter, (Some(start), lost_at), later);
        assert!(why.is_some_and(|why| why.contains("has not yet announced")));
    }

    /// A counter that was away has no copies of the batches that such a coordinator acknowledged.
    #[test]
    fn a_counter_is_unnamed_while_any_live_coordinator_omits_it() {
        let start = Instant::now();
        let counter = CounterName::new("c4").expect("valid");
        let said = |named: &[&str], reaches: Option<Vec<String>>| {
            let mut nodes = Nodes::default();
            let mut said = message("k", Role::Coordinator, "k");
            said.announcement.named = named.iter().map(ToString::to_string).collect();
            said.announcement.reaches = reaches;
            note(&mut nodes, said, start, start);
            nodes
        };
        assert!(!is_unnamed(&Nodes::default(), &counter, start));
        assert!(!is_unnamed(
            &said(&["c1", "c4"], Some(Vec::new())),
            &counter,
            start
        ));
        let passing_by = said(&["c1"], Some(vec!["c4".to_owned()]));
        assert!(is_unnamed(&passing_by, &counter, start));
        assert!(!is_unnamed(&passing_by, &counter, start + LIVENESS_TIMEOUT));
    }

    /// A partition moves away from its only complete counter. That counter must not turn incomplete
    /// because coordinators no longer name it.
    #[test]
    fn a_counter_that_others_replace_stays_known_to_coordinators() {
        let start = Instant::now();
        let mut nodes = Nodes::default();
        let mut said = message("k", Role::Coordinator, "k");
        said.announcement.reaches = Some(Vec::new());
        said.announcement.former = vec!["c4".to_owned()];
        note(&mut nodes, said, start, start);
        let name = |name| CounterName::new(name).expect("valid");
        assert!(!is_unnamed(&nodes, &name("c4"), start));
        assert!(is_unnamed(&nodes, &name("c5"), start));
    }
}
