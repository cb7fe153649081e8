//! Draws one fault after the other, and waits for the recovery after each.
//!
//! Invariant: the next fault begins only after new posts were acknowledged and new reads of every
//! kind were exact. Once clients spend, every coordinator must also return decisions again.

use std::time::{Duration, Instant};

use crate::faults::{Kind, Scene};
use crate::history::{Entry, History};

/// The longest time from the end of a fault until the load flows again.
const RECOVERY_LIMIT: Duration = Duration::from_secs(180);

/// The longest pause between two faults.
const PAUSE_MAX_MS: u64 = 4_000;

/// Lets the possible kinds of faults happen until `deadline`. Every kind happens once before any
/// happens again. Each round begins with a lost broker node, so that short runs have one too.
pub(crate) async fn torment(
    scene: &mut Scene<'_>,
    possible: &[Kind],
    deadline: Instant,
    history: &History,
) {
    let mut left = Vec::new();
    while Instant::now() < deadline {
        if left.is_empty() {
            left = possible.to_vec();
        }
        let lost_node = left.iter().position(|kind| *kind == Kind::BrokerLost);
        let at = lost_node.unwrap_or_else(|| scene.dice.below(left.len() as u64) as usize);
        let kind = left.swap_remove(at);
        restart_ended(scene, history);
        let Some(whom) = scene.draw(kind).await else {
            continue;
        };
        let time = deadline.saturating_duration_since(Instant::now());
        println!("{:>5} s left: {}, {whom}", time.as_secs(), kind.name());
        inflict(scene, kind, &whom, history).await;
        restart_ended(scene, history);
        scene.spenders().get_decisions().await;
    }
    restart_ended(scene, history);
}

/// Upgrades all nodes in the order that the documentation tells: first the counters, then the
/// coordinators, each once the one before is complete. Then it seals the cluster.
pub(crate) async fn upgrade(scene: &mut Scene<'_>, history: &History) {
    let coordinators = 0..scene.cluster.coordinators().len();
    let coordinators = coordinators.map(|number| format!("coordinator-{number}"));
    let names: Vec<String> = scene.counters.iter().cloned().chain(coordinators).collect();
    for name in names {
        println!("upgrading {name}");
        inflict(scene, Kind::Upgraded, &name, history).await;
        if let Some(spenders) = &scene.spenders {
            spenders.get_decisions().await;
        }
    }
    println!("sealing the cluster");
    scene.cluster.seal();
    scene.load.flows_within(RECOVERY_LIMIT).await;
}

/// Lets a fault happen, and waits until the load flows again.
async fn inflict(scene: &mut Scene<'_>, kind: Kind, whom: &str, history: &History) {
    history.note(Entry::FaultBegins {
        kind,
        whom: whom.to_owned(),
    });
    scene.befall(kind, whom).await;
    history.note(Entry::FaultEnds);
    scene.load.flows_within(RECOVERY_LIMIT).await;
    let pause = Duration::from_millis(scene.dice.below(PAUSE_MAX_MS));
    scene.load.runs_for(pause).await;
}

/// Restarts processes that ended by themselves, as a service manager does.
fn restart_ended(scene: &mut Scene<'_>, history: &History) {
    for (who, member) in scene.cluster.members() {
        if member.process.ended().is_some() {
            let status = member.process.wait().to_string();
            eprintln!("{who} ended with {status}\n{}", member.process.log_tail());
            history.note(Entry::Ended { who, status });
            member.process.restart();
        }
    }
}
