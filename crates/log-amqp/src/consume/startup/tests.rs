//! Tests of the startup protocol, case by case.
//!
//! Invariant: each case comes from the design, or is a regression test for a failing schedule.

use tokio::time::Instant;

use super::*;
use crate::peers::Announcement;

const EMPTY: StoreStatus = StoreStatus {
    holds_position: false,
    complete: false,
    adopted: false,
    generation: None,
};
const WHOLE: StoreStatus = StoreStatus {
    holds_position: true,
    complete: true,
    adopted: false,
    generation: None,
};
const ADOPTED: StoreStatus = StoreStatus {
    adopted: true,
    ..WHOLE
};
/// The facts right after the bootstrap.
const FOUNDED: StartupFacts = StartupFacts {
    founded: true,
    founding: true,
    queues: true,
    first: true,
    started: false,
    lost: false,
    replaced: false,
    removed: false,
    cancelled: false,
    vanished: false,
    awaits_peers: false,
    unnamed: false,
    generation: BOOTSTRAP_MESSAGE,
    sealed_with_other_secret: false,
};
/// The queue holds the message of the bootstrap.
const BOOTSTRAP_MESSAGE: QueueContent = QueueContent {
    queue: true,
    own: false,
    founding: true,
    others: false,
    last: None,
};
/// The facts of a counter that ran before.
const RUNNING: StartupFacts = StartupFacts {
    started: true,
    ..FOUNDED
};

fn name() -> CounterName {
    CounterName::new("c1").expect("valid")
}

/// The decision when no other counter is heard.
fn alone(facts: StartupFacts, store_status: StoreStatus) -> StartupStep {
    decide(&name(), facts, store_status, Some(&Peers::default()))
}

fn loses(decision: &StartupStep) -> bool {
    matches!(
        decision,
        StartupStep::Lose {
            replaced: false,
            ..
        }
    )
}

fn loses_to_a_younger_broker(decision: &StartupStep) -> bool {
    matches!(decision, StartupStep::Lose { replaced: true, .. })
}

#[test]
fn a_restart_just_goes_on() {
    assert_eq!(alone(RUNNING, WHOLE), StartupStep::Consume);
    let healing = StoreStatus {
        complete: false,
        ..WHOLE
    };
    assert_eq!(alone(RUNNING, healing), StartupStep::Consume);
    let idle = StoreStatus {
        complete: true,
        ..EMPTY
    };
    assert_eq!(
        alone(RUNNING, idle),
        StartupStep::Consume,
        "nothing was ever posted"
    );
}

/// The only counter of a cluster must not wait forever for a peer before it calls its empty store
/// complete.
#[test]
fn a_founding_counter_begins_but_listens_first() {
    assert_eq!(decide(&name(), FOUNDED, EMPTY, None), StartupStep::Listen);
    assert_eq!(alone(FOUNDED, EMPTY), StartupStep::Begin);
    let committed = StoreStatus {
        complete: true,
        ..EMPTY
    };
    assert_eq!(
        alone(FOUNDED, committed),
        StartupStep::Begin,
        "killed before it declared `started`"
    );
}

#[test]
fn nothing_begins_before_the_founding() {
    let unfounded = StartupFacts {
        founded: false,
        founding: false,
        queues: false,
        ..FOUNDED
    };
    assert_eq!(
        alone(unfounded, EMPTY),
        StartupStep::Wait { replaced: false }
    );
    assert_eq!(
        alone(unfounded, WHOLE),
        StartupStep::Wait { replaced: true }
    );
}

/// With several partitions, a counter may hold the history of only some. If an empty replica began
/// as complete, it would report exact answers without the history until the restored replica
/// connects.
#[test]
fn an_empty_store_waits_for_the_one_that_was_restored() {
    let empty = StoreStatus {
        adopted: true,
        ..EMPTY
    };
    assert_eq!(alone(FOUNDED, empty), StartupStep::Wait { replaced: false });
    let replaced = StartupFacts {
        replaced: true,
        ..FOUNDED
    };
    assert!(loses(&alone(replaced, empty)));
}

/// Two counters lose their disks while the third is down. They must not take the cluster for new,
/// and serve zeros.
#[test]
fn an_empty_store_that_had_started_is_a_loss() {
    assert!(loses(&alone(RUNNING, EMPTY)));
    let later = StartupFacts {
        first: false,
        ..RUNNING
    };
    assert_eq!(
        alone(later, EMPTY),
        StartupStep::Consume,
        "a loss is reported once in an incarnation"
    );
}

/// The counter's queue is deleted before its first start.
#[test]
fn a_founding_counter_without_its_queue_has_lost() {
    let deleted = StartupFacts {
        queues: false,
        ..FOUNDED
    };
    assert!(loses(&alone(deleted, EMPTY)));
}

/// One counter consumes before its peers first start, so nothing is lost. Only a position without
/// its own `started` marker disqualifies.
#[test]
fn a_peer_that_has_started_does_not_disqualify() {
    let started = Announcement {
        role: Role::Counter,
        started: Some(true),
        holds_position: true,
        ..Announcement::default()
    };
    let heard = HeardNode {
        announcement: started.into(),
        seen_at: Instant::now(),
    };
    let peers = judge_peers(&name(), &[("c2".to_owned(), heard)].into(), |_| true);
    assert_eq!(
        decide(&name(), FOUNDED, EMPTY, Some(&peers)),
        StartupStep::Begin
    );
    let peers = Peers {
        older_than_broker: Some("c2".to_owned()),
        ..Peers::default()
    };
    assert!(loses(&decide(&name(), FOUNDED, EMPTY, Some(&peers))));
    let peers = Peers {
        unsure: Some("c2".to_owned()),
        ..Peers::default()
    };
    assert_eq!(
        decide(&name(), FOUNDED, EMPTY, Some(&peers)),
        StartupStep::Listen
    );
}

/// A coordinator declared the queue again before the counter saw that it was missing.
#[test]
fn the_lost_marker_reveals_a_redeclared_queue() {
    for facts in [FOUNDED, RUNNING] {
        for store_status in [EMPTY, WHOLE] {
            let lost = StartupFacts {
                lost: true,
                ..facts
            };
            assert!(matches!(
                alone(lost, store_status),
                StartupStep::Lose { .. }
            ));
        }
    }
}

#[test]
fn a_queue_or_a_consumer_that_is_gone_is_a_loss() {
    for facts in [
        StartupFacts {
            queues: false,
            ..RUNNING
        },
        StartupFacts {
            cancelled: true,
            ..RUNNING
        },
        StartupFacts {
            vanished: true,
            ..RUNNING
        },
    ] {
        assert!(loses(&alone(facts, WHOLE)));
    }
}

/// The broker is replaced, and a coordinator bootstraps it before any counter connects.
#[test]
fn a_position_without_the_started_marker_means_another_broker() {
    assert!(loses_to_a_younger_broker(&alone(FOUNDED, WHOLE)));
    let marked = StartupFacts {
        replaced: true,
        ..FOUNDED
    };
    assert!(loses_to_a_younger_broker(&alone(marked, WHOLE)));
    assert!(
        loses(&alone(marked, EMPTY)),
        "an empty store does not count as complete"
    );
}

#[test]
fn a_newcomer_is_not_whole() {
    let unknown = StartupFacts {
        founding: false,
        ..FOUNDED
    };
    assert!(loses(&alone(unknown, EMPTY)));
}

/// A counter starts under a name that was removed.
#[test]
fn a_removed_counter_stops() {
    for facts in [FOUNDED, RUNNING] {
        let removed = StartupFacts {
            removed: true,
            ..facts
        };
        assert!(matches!(alone(removed, WHOLE), StartupStep::Refuse(_)));
        let sealed = StartupFacts {
            sealed_with_other_secret: true,
            ..facts
        };
        assert!(matches!(alone(sealed, WHOLE), StartupStep::Refuse(why) if why.contains("sealed")));
    }
}

#[test]
fn an_adopted_store_stays_whole_whoever_has_started() {
    assert_eq!(decide(&name(), FOUNDED, ADOPTED, None), StartupStep::Adopt);
    assert_eq!(
        alone(RUNNING, ADOPTED),
        StartupStep::Consume,
        "only the first start adopts"
    );
    for facts in [
        StartupFacts {
            founding: false,
            ..FOUNDED
        },
        StartupFacts {
            queues: false,
            ..FOUNDED
        },
        StartupFacts {
            lost: true,
            ..FOUNDED
        },
    ] {
        assert!(
            loses_to_a_younger_broker(&alone(facts, ADOPTED)),
            "{facts:?}"
        );
    }
    let empty = StoreStatus {
        adopted: true,
        ..EMPTY
    };
    assert!(
        loses(&alone(RUNNING, empty)),
        "an empty store has nothing to adopt"
    );
}

#[test]
fn only_fresh_counters_other_than_oneself_are_peers() {
    let now = Instant::now();
    let peer = |name: &str, role, started, holds_position| HeardNode {
        announcement: Announcement {
            role,
            name: name.to_owned(),
            started,
            holds_position,
            ..Announcement::default()
        }
        .into(),
        seen_at: now,
    };
    let mut nodes = Nodes::default();
    nodes.insert("1".to_owned(), peer("c1", Role::Counter, Some(false), true));
    nodes.insert("2".to_owned(), peer("k", Role::Coordinator, None, true));
    nodes.insert(
        "3".to_owned(),
        peer("c3", Role::Counter, Some(false), false),
    );
    assert_eq!(judge_peers(&name(), &nodes, |_| true), Peers::default());
    nodes.insert("4".to_owned(), peer("c4", Role::Counter, Some(true), true));
    nodes.insert("5".to_owned(), peer("c5", Role::Counter, Some(false), true));
    nodes.insert("6".to_owned(), peer("c6", Role::Counter, None, false));
    let expected = Peers {
        older_than_broker: Some("c5".to_owned()),
        unsure: Some("c6".to_owned()),
        unheard: Vec::new(),
    };
    assert_eq!(judge_peers(&name(), &nodes, |_| true), expected);
    assert_eq!(judge_peers(&name(), &nodes, |_| false), Peers::default());
}

#[test]
fn a_founder_hears_a_coordinator_and_then_all_its_counters() {
    let mut nodes = Nodes::default();
    let mut after = |announcement: Announcement| {
        let node = announcement.name.clone();
        let announcement = announcement.into();
        let seen_at = Instant::now();
        nodes.insert(
            node,
            HeardNode {
                announcement,
                seen_at,
            },
        );
        unheard(&name(), &nodes)
    };
    let counter = |name: &str, started, complete| Announcement {
        role: Role::Counter,
        name: name.to_owned(),
        started,
        complete,
        ..Announcement::default()
    };
    let coordinator = Announcement {
        role: Role::Coordinator,
        named: ["c1", "c2", "c3"].map(str::to_owned).into(),
        ..Announcement::default()
    };
    assert_eq!(after(counter("c2", None, false)), ["a coordinator"]);
    assert_eq!(after(coordinator), ["c2", "c3"]);
    assert_eq!(after(counter("c2", Some(false), false)), ["c3"]);
    assert_eq!(after(counter("c2", Some(true), true)), [""; 0]);
    assert_eq!(after(counter("c2", Some(false), false)), ["c3"]);
    assert_eq!(after(counter("c3", Some(false), false)), [""; 0]);
}

#[test]
fn a_founder_consumes_without_a_silent_counter_and_begins_once_that_is_heard() {
    let silent = Peers {
        unheard: vec!["c3".to_owned()],
        ..Peers::default()
    };
    let waits = StartupStep::Await(silent.unheard.clone());
    assert_eq!(decide(&name(), FOUNDED, EMPTY, Some(&silent)), waits);
    let unread = Peers {
        unheard: vec![ANY_COORDINATOR.to_owned()],
        ..Peers::default()
    };
    let without_readers = decide(&name(), FOUNDED, EMPTY, Some(&unread));
    assert_eq!(without_readers, StartupStep::Listen);
    let awaiting = StartupFacts {
        founding: false,
        first: false,
        awaits_peers: true,
        ..RUNNING
    };
    let store = StoreStatus {
        complete: false,
        ..WHOLE
    };
    assert_eq!(decide(&name(), awaiting, store, Some(&silent)), waits);
    assert_eq!(alone(awaiting, store), StartupStep::Begin);
    let replaced = StartupFacts {
        replaced: true,
        ..awaiting
    };
    assert!(loses(&alone(replaced, store)));
    // A new incarnation does not know why its store is incomplete, so it catches up.
    let restarted = StartupFacts {
        awaits_peers: false,
        ..awaiting
    };
    assert_eq!(alone(restarted, store), StartupStep::Consume);
}

/// The counter was away while a coordinator that does not name it published.
#[test]
fn a_whole_store_unlisted_by_a_coordinator_learns_of_possible_gaps() {
    let facts = StartupFacts {
        started: true,
        unnamed: true,
        generation: QueueContent {
            own: true,
            ..BOOTSTRAP_MESSAGE
        },
        ..FOUNDED
    };
    let name = CounterName::new("c4").expect("valid");
    let decision = decide(&name, facts, WHOLE, None);
    assert!(matches!(decision, StartupStep::Lose { why, .. } if why.contains("--counters")));
}

/// Every relation between a store and its generation queue.
mod generation {
    use super::super::*;
    use headcount_replication::{Generation, KeptGeneration};

    const NONE: StoreStatus = StoreStatus {
        holds_position: true,
        complete: true,
        adopted: false,
        generation: None,
    };
    const ANNOUNCED: StoreStatus = StoreStatus {
        generation: Some(KeptGeneration {
            generation: Generation([7; _]),
            is_placed: false,
        }),
        ..NONE
    };
    const PLACED: StoreStatus = StoreStatus {
        generation: Some(KeptGeneration {
            generation: Generation([7; _]),
            is_placed: true,
        }),
        ..NONE
    };
    const NO_QUEUE: QueueContent = QueueContent {
        queue: false,
        own: false,
        founding: false,
        others: false,
        last: None,
    };
    const NO_MESSAGES: QueueContent = QueueContent {
        queue: true,
        ..NO_QUEUE
    };
    const FOUNDING: QueueContent = QueueContent {
        founding: true,
        ..NO_MESSAGES
    };
    const OTHERS: QueueContent = QueueContent {
        others: true,
        ..NO_MESSAGES
    };
    const OWN: QueueContent = QueueContent {
        own: true,
        ..NO_MESSAGES
    };

    /// The facts of a counter that ran before, with this content of its generation queue.
    fn running(generation: QueueContent) -> StartupFacts {
        StartupFacts {
            founded: true,
            founding: true,
            started: true,
            queues: true,
            first: true,
            generation,
            ..StartupFacts::default()
        }
    }

    fn decision(facts: StartupFacts, store_status: StoreStatus) -> StartupStep {
        let name = CounterName::new("c1").expect("valid");
        decide(&name, facts, store_status, Some(&Peers::default()))
    }

    /// Whether the `replaced` marker is declared; none if nothing is lost.
    fn loses(decision: &StartupStep) -> Option<bool> {
        match decision {
            StartupStep::Lose { replaced, why } => {
                assert!(why.contains("counter c1: "), "{why}");
                Some(*replaced)
            }
            StartupStep::Consume => None,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn inconsistent_startup_state_means_possible_loss() {
        // The columns are the store's generation: absent, not yet published, and published.
        let table = [
            (NO_QUEUE, [None, None, Some(true)]),
            (NO_MESSAGES, [Some(false), None, Some(true)]),
            (FOUNDING, [None, None, Some(true)]),
            (OTHERS, [Some(false), Some(false), Some(true)]),
            (OWN, [Some(false), None, None]),
        ];
        for (found, expected) in table {
            for (store_status, expected) in [NONE, ANNOUNCED, PLACED].into_iter().zip(expected) {
                let found = QueueContent {
                    // A store without a generation finds none of its own in the queue.
                    own: found.own && store_status.generation.is_some(),
                    others: found.others || found.own && store_status.generation.is_none(),
                    ..found
                };
                for complete in [true, false] {
                    let store_status = StoreStatus {
                        complete,
                        ..store_status
                    };
                    let decided = decision(running(found), store_status);
                    assert_eq!(loses(&decided), expected, "{found:?} and {store_status:?}");
                }
            }
        }
    }

    /// The store has committed that it may lack items, consumes, and has renewed its generation.
    /// Then the broker is restored.
    #[test]
    fn a_store_that_is_still_empty_may_lose_again() {
        let empty = StoreStatus {
            holds_position: false,
            complete: false,
            ..PLACED
        };
        let later = |found| StartupFacts {
            first: false,
            ..running(found)
        };
        assert_eq!(loses(&decision(later(NO_MESSAGES), empty)), Some(true));
        assert_eq!(loses(&decision(later(OWN), empty)), None);
    }

    /// The broker was restored from definitions before this counter ever ran.
    #[test]
    fn a_first_start_needs_the_message_of_the_founding() {
        let empty = StoreStatus {
            holds_position: false,
            complete: false,
            ..NONE
        };
        let first = |found| StartupFacts {
            started: false,
            ..running(found)
        };
        assert_eq!(decision(first(FOUNDING), empty), StartupStep::Begin);
        assert_eq!(
            decision(first(NO_QUEUE), empty),
            StartupStep::Begin,
            "bootstrapped by an earlier release"
        );
        for found in [NO_MESSAGES, OTHERS] {
            assert_eq!(loses(&decision(first(found), empty)), Some(false));
        }
        let idle = StoreStatus {
            holds_position: false,
            ..PLACED
        };
        let another_broker = decision(first(FOUNDING), idle);
        assert!(
            matches!(
                &another_broker,
                StartupStep::Lose { replaced: true, why } if why.contains("never consumed from")
            ),
            "{another_broker:?}"
        );
    }

    #[test]
    fn an_adopted_store_may_come_from_anywhere() {
        for found in [NO_QUEUE, NO_MESSAGES, FOUNDING, OTHERS] {
            for store_status in [NONE, ANNOUNCED, PLACED] {
                let facts = StartupFacts {
                    started: false,
                    ..running(found)
                };
                let adopted = StoreStatus {
                    adopted: true,
                    ..store_status
                };
                let decided = decision(facts, adopted);
                assert_eq!(
                    decided,
                    StartupStep::Adopt,
                    "{found:?} and {store_status:?}"
                );
                assert_eq!(decided.generation_choice(&facts), GenerationChoice::New);
            }
        }
    }

    /// Without committing the generation first, a crash between declaring the queue and publishing
    /// its first message would look like a loss. Committing it before a loss is reported would hide
    /// that loss.
    #[test]
    fn the_first_generation_is_announced_where_nothing_lies() {
        for (found, choice) in [
            (NO_QUEUE, GenerationChoice::New),
            (FOUNDING, GenerationChoice::Own),
        ] {
            let facts = running(found);
            for decided in [decision(facts, NONE), StartupStep::Begin] {
                assert_eq!(decided.generation_choice(&facts), choice, "{decided:?}");
            }
        }
    }

    /// The broker may block publishing for a long time, during which the counter may reconnect.
    #[test]
    fn a_loss_is_not_reported_again_before_a_generation_is_placed() {
        let last = Some(Generation([9; _]));
        for found in [NO_QUEUE, NO_MESSAGES, FOUNDING, OTHERS] {
            let found = QueueContent {
                last: last.filter(|_| found.founding || found.others),
                ..found
            };
            let facts = running(found);
            let lost = decision(facts, PLACED);
            assert_eq!(loses(&lost), Some(true));
            let (store_status, again) = match lost.generation_choice(&facts) {
                GenerationChoice::Present(generation) => {
                    assert_eq!(Some(generation), last);
                    (PLACED, OWN)
                }
                GenerationChoice::New => (ANNOUNCED, NO_MESSAGES),
                GenerationChoice::Own => panic!("{found:?}"),
            };
            assert_eq!(decision(running(again), store_status), StartupStep::Consume);
        }
    }

    /// The length is coprime to the number of combinations of the other facts.
    const FOUND: [QueueContent; 7] = [
        NO_QUEUE,
        NO_MESSAGES,
        FOUNDING,
        OTHERS,
        OWN,
        QueueContent {
            own: true,
            ..OTHERS
        },
        QueueContent {
            founding: true,
            ..OTHERS
        },
    ];

    /// All combinations of facts, statuses of the store, and peers, each with one of the queues.
    fn every_case() -> impl Iterator<Item = (StartupFacts, StoreStatus, Option<Peers>)> {
        let kept = |is_placed| KeptGeneration {
            generation: Generation([7; _]),
            is_placed,
        };
        let generations = [None, Some(kept(false)), Some(kept(true))];
        fn bit(number: u32, at: u32) -> bool {
            number >> at & 1 == 1
        }
        fn peers(number: u32) -> Peers {
            Peers {
                older_than_broker: bit(number, 0).then(|| "c2".to_owned()),
                unsure: bit(number, 1).then(|| "c4".to_owned()),
                unheard: Vec::from_iter(bit(number, 2).then(|| "c3".to_owned())),
            }
        }
        (0..3 << 14).flat_map(move |number: u32| {
            let facts = StartupFacts {
                founded: bit(number, 0),
                founding: bit(number, 1),
                started: bit(number, 2),
                lost: bit(number, 3),
                replaced: bit(number, 4),
                removed: bit(number, 5),
                queues: bit(number, 6),
                cancelled: bit(number, 7),
                vanished: bit(number, 8),
                first: bit(number, 9),
                awaits_peers: bit(number, 13),
                unnamed: false,
                generation: FOUND[number as usize % FOUND.len()],
                sealed_with_other_secret: false,
            };
            let store_status = StoreStatus {
                holds_position: bit(number, 10),
                complete: bit(number, 11),
                adopted: bit(number, 12),
                generation: generations[number as usize >> 14],
            };
            let heard = (0..8).map(peers).map(Some).chain([None]);
            heard.map(move |peers| (facts, store_status, peers))
        })
    }

    /// A queue that disappears after the check must not be created as if it had always existed.
    #[test]
    fn a_queue_is_created_only_after_losses_are_declared() {
        let name = CounterName::new("c1").expect("valid");
        for (facts, store_status, peers) in every_case() {
            let decision = decide(&name, facts, store_status, peers.as_ref());
            let case = format!("{decision:?} of {facts:?}, {store_status:?}, {peers:?}");
            match &decision {
                StartupStep::Lose { .. } => assert!(decision.may_create(), "{case}"),
                StartupStep::Consume
                | StartupStep::Adopt
                | StartupStep::Begin
                | StartupStep::Await(_) => {
                    assert!(facts.queues && !decision.may_create(), "{case}");
                    assert!(!facts.lost && !facts.cancelled && !facts.vanished, "{case}");
                    let mismatch = facts.generation.mismatch(store_status.generation);
                    assert!(
                        mismatch.is_none() || decision == StartupStep::Adopt,
                        "{case}"
                    );
                }
                _ => assert!(!decision.may_create(), "{case}"),
            }
        }
    }

    #[test]
    fn a_loss_of_the_item_queue_leaves_the_generation_as_it_is() {
        let facts = StartupFacts {
            lost: true,
            ..running(OWN)
        };
        let lost = decision(facts, PLACED);
        assert!(matches!(lost, StartupStep::Lose { .. }), "{lost:?}");
        assert_eq!(lost.generation_choice(&facts), GenerationChoice::Own);
    }
}
