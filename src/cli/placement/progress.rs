//! Derives the progress of a counter change from one coordinator's list of replicas.
//!
//! Invariant: a change is finished only if the coordinator lists exactly the replicas of the
//! settings, and all of them are complete.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::{PlacementPlan, PlannedReplica};
use crate::cli::admin::status::is_silent;
use headcount_client::CounterStatus;
use headcount_model::plural::agree;
use headcount_replication::{CounterChange, CounterName};

/// The most names in a message.
const NAMES_MAX: usize = 6;
/// How long a retiring replica may be unreachable. The replica stops first, and deletes its queue
/// only after hearing from the other nodes again.
const ENDING_MAX_MS: u64 = 60_000;

/// The stages of a change, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ChangeStage {
    /// Not all replicas are complete.
    Copying,
    /// The coordinator still names the earlier replicas.
    Switching,
    /// Former replicas are left.
    Retiring,
    Finished,
}

/// The state of a change.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ChangeProgress {
    pub stage: ChangeStage,
    /// Completed and total steps: one copy per new replica, the switch, and the retirement of the
    /// former replicas.
    pub steps: (u64, u64),
    /// What the change is waiting for.
    pub text: String,
}

/// The replicas that a coordinator lists, by name.
pub(super) struct ListedReplicas<'l>(BTreeMap<&'l str, &'l CounterStatus>);

impl<'l> ListedReplicas<'l> {
    pub(super) fn new(listed: &'l [CounterStatus]) -> Self {
        Self(
            listed
                .iter()
                .map(|status| (status.name.as_str(), status))
                .collect(),
        )
    }

    fn get(&self, replica: &PlannedReplica) -> Option<&CounterStatus> {
        self.0.get(replica.name.as_str()).copied()
    }

    fn is(&self, replica: &PlannedReplica, state: &str) -> bool {
        self.get(replica)
            .is_some_and(|status| status.state == state)
    }

    fn answers(&self, replica: &PlannedReplica) -> bool {
        self.get(replica).is_some_and(|status| !is_silent(status))
    }

    /// Explains how the coordinator's cluster differs from `plan`, if at all.
    pub(super) fn mismatch(&self, plan: &PlacementPlan) -> Option<String> {
        let planned = plan.replicas.iter().chain(&plan.former);
        let planned: BTreeSet<&str> = planned.map(|replica| replica.name.as_str()).collect();
        let other = self.0.keys().find(|name| !planned.contains(*name))?;
        Some(format!(
            "the coordinator knows the replica {other}, which does not follow from these settings: \
             set --partitions, --replicas, --placement and the counters as on the nodes"
        ))
    }

    /// The progress of the last change of `plan`. The caller deletes the queues of `gone`.
    pub(super) fn progress(
        &self,
        plan: &PlacementPlan,
        gone: Option<&CounterName>,
    ) -> ChangeProgress {
        let new = plan.added().count() as u64;
        let copied = plan
            .added()
            .filter(|replica| self.is(replica, "complete"))
            .count() as u64;
        let moving = |replica| Some(self.get(replica)?.moving.is_some());
        let former: Vec<_> = plan
            .former
            .iter()
            .filter(|replica| moving(replica).is_some())
            .collect();
        let is_behind = plan
            .replicas
            .iter()
            .any(|replica| moving(replica) == Some(true))
            || former.iter().any(|replica| moving(replica) == Some(false));
        let (stage, done, text) = if let Some(why) = self.not_complete(plan, None) {
            let words = agree(new, "replica is", "replicas are");
            let text = format!("{copied} of {new} new {words} complete; {why}");
            (ChangeStage::Copying, copied, text)
        } else if is_behind {
            let text = "all replicas are complete; the coordinator switches once it has the change";
            (ChangeStage::Switching, new, text.to_owned())
        } else if !former.is_empty() {
            (ChangeStage::Retiring, new + 1, self.retiring(&former, gone))
        } else {
            let text = "all replicas are complete, and none moves";
            (ChangeStage::Finished, new + 2, text.to_owned())
        };
        ChangeProgress {
            stage,
            steps: (done, new + 2),
            text,
        }
    }

    /// What the incomplete replicas are waiting for, ignoring the counter `gone`.
    fn not_complete(&self, plan: &PlacementPlan, gone: Option<&CounterName>) -> Option<String> {
        let needed = plan
            .replicas
            .iter()
            .filter(|replica| Some(&replica.counter) != gone);
        let lacking = needed.filter(|replica| !self.is(replica, "complete"));
        let (copying, silent): (Vec<_>, Vec<_>) =
            lacking.partition(|replica| self.answers(replica));
        if !silent.is_empty() {
            let counters = names(silent.iter().map(|replica| replica.counter.as_str()));
            return Some(format!(
                "{counters} must run, with the same settings and counters"
            ));
        }
        let replicas = names(copying.iter().map(|replica| replica.name.as_str()));
        (!copying.is_empty()).then(|| format!("{replicas} must catch up (see headcount status)"))
    }

    fn retiring(&self, former: &[&PlannedReplica], gone: Option<&CounterName>) -> String {
        let names_where = |predicate: &dyn Fn(&PlannedReplica) -> bool| {
            let found = former.iter().filter(|replica| predicate(replica));
            Some(names(found.map(|replica| replica.name.as_str())))
                .filter(|names| !names.is_empty())
        };
        let is_ending = |replica: &PlannedReplica| {
            let silent_ms = self.get(replica).and_then(|status| status.last_seen_ms_ago);
            Some(&replica.counter) == gone || silent_ms.is_some_and(|ms| ms < ENDING_MAX_MS)
        };
        if let Some(replicas) =
            names_where(&|replica| !self.answers(replica) && !is_ending(replica))
        {
            return format!(
                "{replicas} stopped, and the queues are not deleted yet; if that lasts, start the \
                 counter, or see \"Add or remove a counter\" in docs/cluster/partitions.md"
            );
        }
        if let Some(replicas) = names_where(&|replica| {
            self.get(replica)
                .is_some_and(|status| status.problem.is_some())
        }) {
            return format!("{replicas} must read the queue first (see headcount status)");
        }
        match names_where(&|replica| self.answers(replica)) {
            Some(replicas) => {
                format!("{replicas} will end a minute after all nodes have the change")
            }
            None => "only the queues of the former replicas remain to be deleted".to_owned(),
        }
    }

    /// Why `change` should not follow `plan` now. With `is_gone`, the counter that leaves is down.
    pub(super) fn objection(
        &self,
        plan: &PlacementPlan,
        change: &CounterChange,
        is_gone: bool,
    ) -> Option<String> {
        if let Some(mismatch) = self.mismatch(plan) {
            return Some(mismatch);
        }
        // A change may wait for the counter that is gone.
        if let Some(last) = plan.last_change.as_ref().filter(|_| !is_gone)
            && self.0.values().any(|status| status.moving.is_some())
        {
            return Some(format!(
                "the change {last} is not finished ({}): wait for it, or revert it",
                self.progress(plan, None).text
            ));
        }
        let leaves = match change {
            CounterChange::Leaves(counter) => Some(counter),
            CounterChange::Joins(_) => None,
        };
        let mut own = plan
            .replicas
            .iter()
            .filter(|replica| Some(&replica.counter) == leaves);
        match (leaves, own.any(|replica| self.answers(replica)), is_gone) {
            (Some(name), true, true) => Some(format!("{name} runs: leave out --gone, or stop it")),
            (Some(name), false, false) => Some(format!(
                "{name} does not answer: start it, or add --gone if it will not come back, \
                 which gives up its data for good"
            )),
            _ => {
                let why = self.not_complete(plan, leaves)?;
                Some(format!("not all replicas are complete: {why}"))
            }
        }
    }
}

/// Merges two listings: a replica that is unreachable `now` keeps its `earlier` state.
pub(super) fn with_earlier_answers(
    mut now: Vec<CounterStatus>,
    earlier: Vec<CounterStatus>,
) -> Vec<CounterStatus> {
    let mut states = BTreeMap::from_iter(
        earlier
            .into_iter()
            .map(|status| (status.name, status.state)),
    );
    for replica in now.iter_mut().filter(|status| is_silent(status)) {
        if let Some(state) = states.remove(&replica.name) {
            replica.state = state;
        }
    }
    now
}

/// Lists up to [`NAMES_MAX`] distinct names, sorted.
fn names<'n>(names: impl Iterator<Item = &'n str>) -> String {
    let names = Vec::from_iter(names.collect::<BTreeSet<_>>());
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_model::Partition;

    fn name(text: &str) -> CounterName {
        CounterName::new(text).expect("valid")
    }

    /// One partition, which moves from `a` to `c` and stays on `b`.
    fn plan() -> PlacementPlan {
        let replica = |counter: &str| PlannedReplica {
            partition: Partition(0),
            counter: name(counter),
            name: format!("{counter}-p0"),
            directory: String::new(),
            new: counter == "c",
        };
        PlacementPlan {
            replicas: vec![replica("b"), replica("c")],
            former: vec![replica("a")],
            last_change: Some(CounterChange::Joins(name("c"))),
        }
    }

    /// Replicas as `counter state [moving]`, separated by commas.
    fn listed(text: &str) -> Vec<CounterStatus> {
        let replica = |text: &str| {
            let mut words = text.split_whitespace().map(str::to_owned);
            CounterStatus {
                name: words.next().expect("a counter") + "-p0",
                state: words.next().expect("a state"),
                moving: words.next(),
                ..CounterStatus::default()
            }
        };
        text.split(',').map(replica).collect()
    }

    #[test]
    fn a_replica_is_silent_only_if_it_misses_every_listing() {
        let earlier = listed("a complete, b unreachable, c unreachable, d complete");
        let now = listed("a unreachable, b complete, c unreachable, d incomplete");
        let both = with_earlier_answers(now, earlier);
        let states = Vec::from_iter(both.iter().map(|status| status.state.as_str()));
        assert_eq!(
            states,
            ["complete", "complete", "unreachable", "incomplete"]
        );
    }

    #[test]
    fn a_change_goes_through_its_stages() {
        use ChangeStage::*;
        for (replicas, stage, done, part) in [
            ("a complete, b complete", Copying, 0, "c must run"),
            (
                "a complete, b complete, c incomplete joining",
                Copying,
                0,
                "c-p0 must catch",
            ),
            (
                "a complete, b complete, c complete joining",
                Switching,
                1,
                "switches",
            ),
            (
                "a complete leaving, b complete, c complete",
                Retiring,
                2,
                "a-p0 will end",
            ),
            (
                "a unreachable leaving, b complete, c complete",
                Retiring,
                2,
                "a-p0 stopped",
            ),
            ("b unreachable, c complete", Copying, 1, "b must run"),
            ("b complete, c complete", Finished, 3, "none moves"),
        ] {
            let progress = ListedReplicas::new(&listed(replicas)).progress(&plan(), None);
            assert_eq!((progress.stage, progress.steps), (stage, (done, 3)));
            assert!(progress.text.contains(part), "{progress:?}");
        }
    }

    #[test]
    fn planned_retirement_does_not_advise_starting_the_counter() {
        let mut replicas = listed("a unreachable leaving, b complete, c complete");
        for (silent_ms, gone, is_advised) in [
            (ENDING_MAX_MS - 1, None, false),
            (ENDING_MAX_MS, Some(name("a")), false),
            (ENDING_MAX_MS, None, true),
        ] {
            replicas[0].last_seen_ms_ago = Some(silent_ms);
            let text = ListedReplicas::new(&replicas)
                .progress(&plan(), gone.as_ref())
                .text;
            assert_eq!(text.contains("start the counter"), is_advised, "{text}");
        }
    }

    #[test]
    fn retirement_is_not_promised_while_the_disk_is_full() {
        let mut replicas = listed("a complete leaving, b complete, c complete");
        replicas[0].problem = Some("no room".to_owned());
        let text = ListedReplicas::new(&replicas).progress(&plan(), None).text;
        assert!(text.starts_with("a-p0 must read the queue"), "{text}");
    }

    #[test]
    fn next_change_requires_a_stable_cluster() {
        let leaves = CounterChange::Leaves(name("b"));
        for (replicas, is_gone, part) in [
            ("b complete, c complete", false, None),
            ("a complete leaving, b unreachable, c complete", true, None),
            ("b complete, c complete", true, Some("b runs")),
            ("b unreachable, c complete", false, Some("add --gone")),
            (
                "b complete, c incomplete",
                false,
                Some("c-p0 must catch up"),
            ),
            (
                "a complete leaving, b complete, c complete",
                false,
                Some("not finished"),
            ),
            ("b complete, c complete, d complete", false, Some("d-p0")),
        ] {
            let why = ListedReplicas::new(&listed(replicas)).objection(&plan(), &leaves, is_gone);
            assert_eq!(why.is_some(), part.is_some(), "{replicas}: {why:?}");
            assert!(why.unwrap_or_default().contains(part.unwrap_or_default()));
        }
    }
}
