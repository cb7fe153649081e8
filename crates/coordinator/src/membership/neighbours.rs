//! The other nodes, as known from their announcements: which coordinators may still append their
//! last batch.
//!
//! Invariant: another coordinator is presumed gone only if it stayed silent while this node
//! received its own announcements for [`SILENCE_MAX`] without a break. The clock is the receive
//! time of announcements: while none are received, no time passes.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use headcount_replication::Epoch;
use headcount_runtime::timers::{TIMERS, Timers};

/// How long a coordinator must be silent, while this node receives announcements, before it is
/// presumed gone. Nodes announce themselves every second. Tests may run with a shorter
/// [`Timers::gone_after`].
pub const SILENCE_MAX: Duration = Timers::USUAL.gone_after;

/// The longest gap between this node's own announcements that does not count as a break in
/// reception.
const BREAK_MAX: Duration = Duration::from_secs(10);

/// How long a coordinator may be silent, and an erasure still waits for it.
pub(crate) const LIVE_SILENCE_MAX: Duration = Duration::from_secs(10);

/// How long this node must have received announcements to know all live coordinators, and how old
/// its own last announcement may then be.
const ROLL_CALL: Duration = Duration::from_secs(2);
const ECHO_AGE_MAX: Duration = Duration::from_secs(3);

/// A coordinator, as described by its last announcement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Neighbour {
    /// Its unique name.
    pub name: String,
    /// Its URL.
    pub url: String,
    /// When its last announcement was received.
    pub seen_at: Instant,
    /// The epoch under which it appends.
    pub epoch: Epoch,
    /// The counters that its configuration names.
    pub named: Vec<String>,
    /// The counters whose queues receive every batch that it appends; `None` if it does not
    /// report them.
    pub reaches: Option<Vec<String>>,
    /// Whether its release tells the estimates of reservations from other readings.
    pub knows_estimates: bool,
}

/// Why the last batch of an epoch may still arrive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MayCome {
    /// This coordinator submitted the batch, and the log has not confirmed it.
    InFlightHere,
    /// The epoch's coordinator still announces itself.
    Announced {
        /// URL of that coordinator.
        url: String,
    },
    /// This node has not received announcements for long enough.
    ListeningTooShort {
        /// The remaining time.
        remaining: Duration,
    },
}

impl fmt::Display for MayCome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secs = TIMERS.gone_after.as_secs();
        match self {
            Self::InFlightHere => {
                f.write_str("this coordinator is still appending it; make a new plan")
            }
            Self::Announced { url } => write!(
                f,
                "its coordinator at {url} is running and may still append it. Make a plan at that \
                 coordinator, which knows what it acknowledged; or stop it, and make a new plan \
                 here {secs} s later"
            ),
            Self::ListeningTooShort { remaining } => write!(
                f,
                "this coordinator has not received announcements for long enough to presume the \
                 coordinator of that epoch gone; make a new plan in {} s",
                remaining.as_secs() + 1
            ),
        }
    }
}

/// What is known about the coordinators.
#[derive(Debug, Clone, Default)]
pub(crate) struct Neighbours {
    nodes: Vec<Neighbour>,
    /// The start and end of the latest unbroken period in which this node received its own
    /// announcements.
    listening: Option<(Instant, Instant)>,
}

impl Neighbours {
    /// Replaces the list of known coordinators. `own` is this coordinator's epoch, which
    /// identifies its own announcement.
    pub(crate) fn note(&mut self, own: Epoch, nodes: Vec<Neighbour>) {
        let echo = |node: &&Neighbour| node.epoch == own;
        if let Some(seen_at) = nodes.iter().find(echo).map(|node| node.seen_at) {
            let unbroken = |&(_, last): &(Instant, Instant)| seen_at <= last + BREAK_MAX;
            let since = self.listening.filter(unbroken).map(|(since, _)| since);
            self.listening = Some((since.unwrap_or(seen_at), seen_at));
        }
        self.nodes = nodes;
    }

    /// The configured counters of each coordinator that announced itself in the last
    /// [`SILENCE_MAX`]. Every batch that a coordinator acknowledges has a copy for each of its
    /// configured counters.
    pub(crate) fn named(&self) -> Vec<BTreeSet<String>> {
        let named = self.coordinators();
        let named = named.map(|node| node.named.iter().cloned().collect());
        named
            .filter(|named: &BTreeSet<String>| !named.is_empty())
            .collect()
    }

    /// The name of a coordinator that announced itself in the last [`SILENCE_MAX`] and that appends
    /// batches without a copy for `counter`.
    pub(crate) fn not_publishing_to(&self, counter: &str) -> Option<&str> {
        let misses = |reaches: &Vec<String>| !reaches.iter().any(|name| name == counter);
        let mut passing = self
            .coordinators()
            .filter(|node| node.reaches.as_ref().is_some_and(misses));
        passing.next().map(|node| node.name.as_str())
    }

    /// The coordinators that announced themselves in the last [`SILENCE_MAX`].
    pub(crate) fn coordinators(&self) -> impl Iterator<Item = &Neighbour> {
        let now = Instant::now();
        self.nodes
            .iter()
            .filter(move |node| node.seen_at + TIMERS.gone_after > now)
    }

    /// Why the last batch of another coordinator's `epoch` may still arrive; `None` if that
    /// coordinator is gone.
    pub(crate) fn may_come(&self, epoch: Epoch) -> Option<MayCome> {
        let (since, now) = self.listening.unwrap_or_else(|| {
            let now = Instant::now();
            (now, now)
        });
        let is_alive = |node: &&Neighbour| node.seen_at + TIMERS.gone_after > now;
        let mut alive = self.nodes.iter().filter(is_alive);
        if let Some(Neighbour { url, .. }) = alive.find(|node| node.epoch == epoch) {
            return Some(MayCome::Announced { url: url.clone() });
        }
        let remaining = (since + TIMERS.gone_after).saturating_duration_since(now);
        (!remaining.is_zero()).then_some(MayCome::ListeningTooShort { remaining })
    }

    /// The URL of a coordinator that does not know estimates, and that announced itself within
    /// [`LIVE_SILENCE_MAX`].
    pub(crate) fn without_estimates(&self) -> Option<&str> {
        let mut older = self.nodes.iter().filter(|node| !node.knows_estimates);
        let live = older.find(|node| node.seen_at.elapsed() < LIVE_SILENCE_MAX)?;
        Some(&live.url)
    }

    /// The URLs of the coordinators, other than that of `own`, that announced themselves within
    /// [`LIVE_SILENCE_MAX`]; `None` if this node may have missed one.
    pub(crate) fn live_coordinator_urls(&self, own: Epoch) -> Option<BTreeSet<String>> {
        let (since, now) = self.listening?;
        let is_live_other =
            |node: &&Neighbour| node.epoch != own && node.seen_at + LIVE_SILENCE_MAX > now;
        let live = self.nodes.iter().filter(is_live_other);
        let knows_all = since + ROLL_CALL <= now && now.elapsed() <= ECHO_AGE_MAX;
        knows_all.then(|| live.map(|node| node.url.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Epoch = Epoch(9);
    const OTHER: Epoch = Epoch(1);

    fn node(name: &str, epoch: Epoch, seen_at: Instant) -> Neighbour {
        Neighbour {
            name: name.into(),
            url: format!("http://{name}"),
            seen_at,
            epoch,
            named: Vec::new(),
            reaches: None,
            knows_estimates: true,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_older_coordinator_counts_until_it_falls_silent() {
        let older = Neighbour {
            knows_estimates: false,
            ..node("k0", OTHER, Instant::now())
        };
        let mut neighbours = Neighbours::default();
        neighbours.note(OWN, vec![node("k1", OWN, Instant::now()), older]);
        assert_eq!(neighbours.without_estimates(), Some("http://k0"));
        tokio::time::advance(LIVE_SILENCE_MAX).await;
        assert_eq!(neighbours.without_estimates(), None);
    }

    fn appends(epoch: Epoch, seen_at: Instant) -> Neighbour {
        let name = format!("k{}", epoch.0);
        node(&name, epoch, seen_at)
    }

    /// Seconds since a start time.
    struct Clock(Instant);

    impl Clock {
        fn at(&self, seconds: u64) -> Instant {
            self.0 + Duration::from_secs(seconds)
        }

        /// Receives one own announcement per second from `first` to `last`, with `others` known as
        /// well.
        fn hear(&self, to: &mut Neighbours, first: u64, last: u64, others: &[Neighbour]) {
            for second in first..=last {
                let own = appends(OWN, self.at(second));
                to.note(OWN, [&[own], others].concat());
            }
        }
    }

    fn clock() -> Clock {
        Clock(Instant::now())
    }

    fn announced(epoch: Epoch) -> Option<MayCome> {
        let url = format!("http://k{}", epoch.0);
        Some(MayCome::Announced { url })
    }

    #[test]
    fn a_coordinator_is_gone_a_minute_after_its_last_word() {
        let clock = clock();
        let mut neighbours = Neighbours::default();
        let other = [appends(OTHER, clock.at(100))];
        clock.hear(&mut neighbours, 0, 100, &other);
        assert_eq!(neighbours.may_come(OTHER), announced(OTHER));
        assert_eq!(
            neighbours.may_come(Epoch(2)),
            None,
            "no coordinator has that epoch"
        );
        clock.hear(&mut neighbours, 101, 159, &other);
        assert_eq!(neighbours.may_come(OTHER), announced(OTHER));
        clock.hear(&mut neighbours, 160, 160, &other);
        assert_eq!(neighbours.may_come(OTHER), None);
        let back = [appends(OTHER, clock.at(161))];
        clock.hear(&mut neighbours, 161, 161, &back);
        assert_eq!(
            neighbours.may_come(OTHER),
            announced(OTHER),
            "it was only slow"
        );
    }

    /// A coordinator that has just started has not seen any other node yet.
    #[test]
    fn who_has_not_listened_for_a_minute_takes_nobody_for_gone() {
        let clock = clock();
        let mut neighbours = Neighbours::default();
        let deaf = Neighbours::default().may_come(OTHER);
        assert_eq!(
            deaf,
            Some(MayCome::ListeningTooShort {
                remaining: SILENCE_MAX
            })
        );
        clock.hear(&mut neighbours, 5, 64, &[]);
        let remaining = Duration::from_secs(1);
        assert_eq!(
            neighbours.may_come(OTHER),
            Some(MayCome::ListeningTooShort { remaining })
        );
        clock.hear(&mut neighbours, 65, 65, &[]);
        assert_eq!(neighbours.may_come(OTHER), None);
    }

    /// The connection was lost, the process was stopped, or the broker accepted no messages. The
    /// other nodes were not silent, but could not be heard.
    #[test]
    fn nobody_is_silent_while_nobody_listens() {
        let clock = clock();
        let mut neighbours = Neighbours::default();
        let other = [appends(OTHER, clock.at(50))];
        clock.hear(&mut neighbours, 0, 50, &other);
        clock.hear(&mut neighbours, 300, 300, &other);
        assert!(neighbours.may_come(OTHER).is_some());
        clock.hear(&mut neighbours, 301, 359, &other);
        assert!(neighbours.may_come(OTHER).is_some());
        clock.hear(&mut neighbours, 360, 360, &other);
        assert_eq!(neighbours.may_come(OTHER), None);
        // No time passes without own announcements, whatever other nodes announce.
        let others = [
            appends(Epoch(3), clock.at(900)),
            appends(OTHER, clock.at(301)),
        ];
        neighbours.note(OWN, others.to_vec());
        assert_eq!(neighbours.may_come(OTHER), announced(OTHER));
    }

    /// A coordinator that announces itself now, and the same one when it is presumed gone.
    fn now_and_gone(node: Neighbour) -> [Neighbour; 2] {
        let now = Instant::now();
        let gone = now.checked_sub(SILENCE_MAX).expect("representable");
        [now, gone].map(|seen_at| Neighbour {
            seen_at,
            ..node.clone()
        })
    }

    /// A coordinator publishes each batch to the counters that it names, so strong reads need a
    /// majority of those counters.
    #[test]
    fn the_names_of_a_coordinator_count_until_it_is_gone() {
        let naming = |name: &str, epoch, names: &[&str]| Neighbour {
            named: names.iter().map(ToString::to_string).collect(),
            ..node(name, epoch, Instant::now())
        };
        let [named, gone] = now_and_gone(naming("k1", Epoch(2), &["a", "b"]));
        let others = [naming("k2", OTHER, &[])];
        let mut neighbours = Neighbours::default();
        neighbours.note(OWN, [&[named], &others[..]].concat());
        let names = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        assert_eq!(neighbours.named(), [names]);
        neighbours.note(OWN, [&[gone], &others[..]].concat());
        assert!(neighbours.named().is_empty());
    }

    /// A counter that some coordinator does not publish to lacks batches, so it must not be
    /// declared complete.
    #[test]
    fn a_coordinator_that_passes_a_counter_by_is_found_until_it_is_gone() {
        let unknown = node("k1", Epoch(2), Instant::now());
        let [reaching, gone] = now_and_gone(Neighbour {
            reaches: Some(vec!["a".to_owned(), "b".to_owned()]),
            ..node("k2", OTHER, Instant::now())
        });
        let mut neighbours = Neighbours::default();
        neighbours.note(OWN, vec![unknown.clone(), reaching]);
        assert_eq!(neighbours.not_publishing_to("b"), None);
        assert_eq!(neighbours.not_publishing_to("c"), Some("k2"));
        neighbours.note(OWN, vec![unknown, gone]);
        assert_eq!(neighbours.not_publishing_to("c"), None);
    }
}
