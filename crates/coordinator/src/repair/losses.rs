//! Batches that no counter holds: which of them can be dropped from the read requirement, and which
//! can only be accepted as lost by an operator.
//!
//! Invariant: everything here is a pure function of what counters reported. A sequence with a known
//! successor is never dropped: it was acknowledged, because a coordinator appends a batch only
//! after the previous batch is durable. In each epoch only the last sequence can be in doubt.

use std::collections::BTreeSet;
use std::fmt;

use crate::read::CounterReport;
use headcount_model::Partition;
use headcount_replication::{
    Acceptance, BatchId, COMPLETED_PER_RECORD_MAX, Completes, CounterName, Epoch,
    LOSSES_PER_RECORD_MAX, LossId, NamedLosses, Requirement, Sequence, Sequences,
};
use headcount_rpc::messages::{Loss, LossPlan, NotLost};

/// The union of what the answering counters hold.
pub(crate) fn union_of(reports: &[CounterReport]) -> Requirement {
    let mut held = Requirement::default();
    for report in reports {
        held.union_with(&report.holds);
    }
    held
}

/// The part of `required` that was never acknowledged and that no counter holds. This can only be
/// the last sequence of an epoch: a counter applied the batch, included it in an answer and lost it
/// before its coordinator could finish the append.
///
/// The result is empty unless every counter in `names` is complete and has applied a barrier that
/// was appended after `required` was read. It excludes the epoch `own`, and epochs for which
/// `may_come` is true. If a sequence of an epoch was `dropped` before, no other sequence of that
/// epoch qualifies.
pub(crate) fn never_acknowledged(
    own: Epoch,
    names: &BTreeSet<&str>,
    required: &Requirement,
    reports: &[CounterReport],
    dropped: &Requirement,
    may_come: impl Fn(Epoch) -> bool,
) -> Requirement {
    let mut never = Requirement::default();
    let sure = reports
        .iter()
        .filter(|report| report.barriers && report.complete);
    let sure: BTreeSet<&str> = sure.map(|report| report.name.as_str()).collect();
    if sure != *names {
        return never;
    }
    let held = union_of(reports);
    for (epoch, missing) in required.minus(&held).iter() {
        let held = held.get(epoch).cloned().unwrap_or_default();
        let last = missing.last();
        let before = dropped.get(epoch).map_or(last, Sequences::last);
        // A sequence is in doubt only if the counters hold all its predecessors and no successor.
        let in_doubt = held == Sequences::up_to(last - 1) && before == last;
        if epoch != own && in_doubt && !may_come(epoch) {
            never.add_all(epoch, missing);
        }
    }
    never
}

/// A plan, as shown to an operator. It names partition 0, until the router fills in the number.
#[derive(Debug, Default)]
pub(crate) struct Planned {
    pub plan: LossPlan,
    /// The union of what the answering counters held.
    pub held: Requirement,
    /// The losses that are the last batch of their epoch, unless that was announced as confirmed.
    pub lasts: BTreeSet<BatchId>,
}

impl Planned {
    /// Whether the plan allows the counter `name` to be declared complete, with what it holds,
    /// after this loss.
    pub(crate) fn completes(&self, name: &CounterName, loss: LossId) -> bool {
        self.plan.loss_ids.get(name.as_str()) == Some(&loss)
    }

    /// Whether the plan includes all of `loss`.
    pub(crate) fn includes(&self, loss: &Loss) -> bool {
        self.plan.missing.iter().any(|planned| {
            (planned.partition, planned.epoch) == (loss.partition, loss.epoch)
                && planned.first <= loss.first
                && loss.first <= loss.last
                && loss.last <= planned.last
        })
    }
}

/// Input of a plan.
pub(crate) struct PlanInput<'a> {
    /// The names of all known counters.
    pub names: &'a BTreeSet<&'a str>,
    /// What exact answers must cover.
    pub required: &'a Requirement,
    /// The counters' reports after the first barrier.
    pub first: &'a [CounterReport],
    /// The counters' reports after the second barrier.
    pub reports: &'a [CounterReport],
}

/// Determines what is lost, as far as the answering counters know: everything that is required, and
/// everything that must precede what is known, except what some counter holds. The last batch of an
/// epoch is not lost while `may_come` returns a reason. A counter cannot be declared complete yet
/// if `not_publishing_to` returns a coordinator that does not publish to its queue, or if it
/// lacks what another counter holds. Nothing can be accepted while a counter works off a backlog.
pub(crate) fn plan(
    known: &PlanInput<'_>,
    may_come: impl Fn(BatchId) -> Option<String>,
    not_publishing_to: impl Fn(&str) -> Option<String>,
) -> Planned {
    let &PlanInput {
        names,
        required,
        first,
        reports,
    } = known;
    let held = union_of(reports);
    let (missing, lasts, not_lost) = missing(required, &held, may_come);
    let is_silent = |name: &&&str| {
        let mut answered = reports.iter().filter(|report| report.barriers);
        !answered.any(|report| report.name == **name)
    };
    let mut plan = LossPlan {
        missing,
        silent: names
            .iter()
            .filter(is_silent)
            .map(|name| (*name).to_owned())
            .collect(),
        not_lost,
        ..LossPlan::default()
    };
    let must_hold = required_for_completion(first, reports);
    for report in reports.iter().filter(|report| !report.complete) {
        let name = report.name.clone();
        plan.incomplete.push(name.clone());
        let lacks = must_hold.minus(&report.holds).count();
        if let Some(why) = not_yet(lacks, not_publishing_to(&name)) {
            plan.not_yet.insert(name, why);
        } else if let Some(loss) = report.loss {
            plan.loss_ids.insert(name, loss);
        }
    }
    plan.incomplete.sort_unstable();
    let mut lagging = reports.iter().filter(|report| has_backlog(report, first));
    if let Some(report) = lagging.find(|report| not_publishing_to(&report.name).is_none()) {
        postpone(&mut plan, &report.name);
    }
    Planned { plan, held, lasts }
}

/// Whether a counter has applied batches since its `first` report, but not yet the barrier. A
/// counter that has halted or has no broker applies nothing, and so postpones no plan.
fn has_backlog(report: &CounterReport, first: &[CounterReport]) -> bool {
    let before = first.iter().find(|before| before.name == report.name);
    !report.barriers && before.is_some_and(|before| report.holds.minus(&before.holds).count() > 0)
}

/// Leaves nothing in `plan` to accept, because the queue of the counter `lagging` may have it. A
/// counter that has accepted the loss of a batch would never fetch that batch.
fn postpone(plan: &mut LossPlan, lagging: &str) {
    let why = format!(
        "counter {lagging} is still reading its queue, which may have what is missing; make a new \
         plan when `headcount status` shows no backlog"
    );
    let not_lost = plan.missing.drain(..).map(|loss| NotLost {
        partition: loss.partition,
        epoch: loss.epoch,
        sequence: loss.last,
        why: why.clone(),
    });
    plan.not_lost.extend(not_lost);
    let names = std::mem::take(&mut plan.loss_ids).into_keys();
    plan.not_yet.extend(names.map(|name| (name, why.clone())));
}

/// Finds the batches that are not `held`, although they are `required` or have a known successor.
/// Returns:
///
/// - the lost ranges;
/// - the lost batches that are the last of their epoch;
/// - the last batches that are not lost yet, because `may_come` returns a reason.
fn missing(
    required: &Requirement,
    held: &Requirement,
    may_come: impl Fn(BatchId) -> Option<String>,
) -> (Vec<Loss>, BTreeSet<BatchId>, Vec<NotLost>) {
    let mut known = required.clone();
    known.union_with(held);
    let mut losses = Vec::new();
    let mut lasts = BTreeSet::new();
    let mut not_lost = Vec::new();
    for (epoch, sequences) in known.iter() {
        let held = held.get(epoch).cloned().unwrap_or_default();
        let id = BatchId {
            epoch,
            sequence: sequences.last(),
        };
        let mut lost_up_to = id.sequence;
        if id.sequence > 0 && !held.contains(id.sequence) {
            match may_come(id) {
                Some(why) => {
                    not_lost.push(NotLost {
                        partition: Partition(0),
                        epoch,
                        sequence: id.sequence,
                        why,
                    });
                    lost_up_to -= 1;
                }
                None => {
                    lasts.insert(id);
                }
            }
        }
        let missing = Sequences::up_to(lost_up_to).minus(&held);
        losses.extend(missing.ranges().map(|(first, last)| Loss {
            partition: Partition(0),
            epoch,
            first,
            last,
        }));
    }
    (losses, lasts, not_lost)
}

/// The batches that a counter must hold at the second barrier to be declared complete: everything
/// that any counter held at the first barrier. For a counter that had not reached the first
/// barrier, its second report is included too, because those batches may already have been in its
/// queue.
fn required_for_completion(first: &[CounterReport], reports: &[CounterReport]) -> Requirement {
    let mut before = union_of(first);
    let reached_first =
        |of: &&CounterReport| first.iter().any(|one| one.name == of.name && one.barriers);
    for late in reports.iter().filter(|of| !reached_first(of)) {
        before.union_with(&late.holds);
    }
    before
}

/// Why a counter cannot be declared complete yet: it `lacks` batches that another counter holds, or
/// a coordinator does not publish to its queue.
fn not_yet(lacks: u64, not_publishing: Option<String>) -> Option<String> {
    const LACKS: &str = "that another counter holds, and is catching up from it: make a new plan \
                         in a few seconds, or see its log";
    match (lacks, not_publishing) {
        (0, None) => None,
        (0, Some(coordinator)) => Some(format!(
            "{coordinator} does not publish to its queue yet, or stopped less than a minute ago; \
             make a new plan in a minute"
        )),
        (lacks, _) => Some(format!("it lacks batches ({lacks}) {LACKS}")),
    }
}

/// The state of the counters after a loss acceptance.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Aftermath {
    /// Counters that are complete.
    pub complete: Vec<String>,
    /// Counters that are incomplete, each with the reason.
    pub incomplete: Vec<(String, StillIncomplete)>,
    /// Counters that did not report having applied a barrier appended after the acceptance.
    pub silent: Vec<String>,
}

/// Why a counter is incomplete after a loss acceptance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StillIncomplete {
    /// The acceptance does not name the counter.
    NotNamed,
    /// The counter restarted, or lost batches again, after the plan was made.
    LostAgain,
    /// The acceptance names the counter's last loss, but the counter did not receive it.
    NotReached,
}

impl fmt::Display for StillIncomplete {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self {
            Self::NotNamed => "the acceptance does not name it",
            Self::LostAgain => "it was restarted, or lost batches again, after the plan",
            Self::NotReached => "the acceptance did not come through its queue",
        };
        write!(
            f,
            "{why}. It ingests a snapshot of a complete counter; if none is left, run accept-loss \
             again, which cannot be undone"
        )
    }
}

/// Classifies the counters by their `reports`, which were collected after an acceptance for the
/// counters `named`.
pub(crate) fn aftermath(
    names: &BTreeSet<&str>,
    named: &[(CounterName, LossId)],
    reports: &[CounterReport],
) -> Aftermath {
    let mut aftermath = Aftermath::default();
    for &name in names {
        let mut behind = reports.iter().filter(|report| report.barriers);
        let Some(report) = behind.find(|report| report.name == name) else {
            aftermath.silent.push(name.to_owned());
            continue;
        };
        if report.complete {
            aftermath.complete.push(name.to_owned());
            continue;
        }
        let accepted = named.iter().find(|(of, _)| of.as_str() == name);
        let why = match accepted {
            None => StillIncomplete::NotNamed,
            Some(&(_, loss)) if Some(loss) == report.loss => StillIncomplete::NotReached,
            Some(_) => StillIncomplete::LostAgain,
        };
        aftermath.incomplete.push((name.to_owned(), why));
    }
    aftermath
}

/// Builds the loss acceptance records, each with at most [`LOSSES_PER_RECORD_MAX`]
/// sequences. The final records also declare the counters `named` complete, at most
/// [`COMPLETED_PER_RECORD_MAX`] per record. `named` must be sorted. The result is empty if there is
/// nothing to record.
pub(crate) fn records(losses: &[Loss], named: &[(CounterName, LossId)]) -> Vec<Acceptance> {
    let mut records = records_of_losses(losses);
    let mut named = named.chunks(COMPLETED_PER_RECORD_MAX);
    let first = named.next().and_then(|named| completing(named.to_vec()));
    if let Some(completes) = first {
        match records.last_mut() {
            Some(last) => last.completes = completes,
            None => records.push(Acceptance {
                completes,
                ..Acceptance::default()
            }),
        }
    }
    let others = named.filter_map(|named| completing(named.to_vec()));
    records.extend(others.map(|completes| Acceptance {
        completes,
        ..Acceptance::default()
    }));
    records
}

fn completing(named: Vec<(CounterName, LossId)>) -> Option<Completes> {
    NamedLosses::new(named).map(Completes::Named)
}

fn records_of_losses(losses: &[Loss]) -> Vec<Acceptance> {
    let mut records = Vec::new();
    let mut record = Acceptance::default();
    let mut room = LOSSES_PER_RECORD_MAX;
    for loss in losses {
        let mut first = loss.first;
        while first <= loss.last {
            let last = loss.last.min(first.saturating_add(room - 1));
            record.losses.push((loss.epoch, first, last));
            room -= last - first + 1;
            first = last.saturating_add(1);
            if room == 0 {
                records.push(std::mem::take(&mut record));
                room = LOSSES_PER_RECORD_MAX;
            }
            if last == Sequence::MAX {
                break;
            }
        }
    }
    if !record.losses.is_empty() {
        records.push(record);
    }
    records
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const OWN: Epoch = Epoch(9);

    fn set(sequences: &[Sequence]) -> Sequences {
        let mut set = Sequences::default();
        for &sequence in sequences {
            set.insert(sequence);
        }
        set
    }

    fn of(epochs: &[(u128, &[Sequence])]) -> Requirement {
        let mut requirement = Requirement::default();
        for &(epoch, sequences) in epochs {
            requirement.add_all(Epoch(epoch), &set(sequences));
        }
        requirement
    }

    fn report(name: &str, holds: Requirement) -> CounterReport {
        CounterReport {
            name: name.into(),
            barriers: true,
            complete: true,
            holds,
            loss: None,
        }
    }

    fn names() -> BTreeSet<&'static str> {
        BTreeSet::from(["a", "b"])
    }

    fn never(required: &Requirement, reports: &[CounterReport]) -> Requirement {
        never_while(required, reports, |_| false)
    }

    fn never_while(
        required: &Requirement,
        reports: &[CounterReport],
        may_come: impl Fn(Epoch) -> bool,
    ) -> Requirement {
        let nothing = Requirement::default();
        never_acknowledged(OWN, &names(), required, reports, &nothing, may_come)
    }

    fn id(epoch: u128, sequence: Sequence) -> BatchId {
        BatchId {
            epoch: Epoch(epoch),
            sequence,
        }
    }

    fn lost(epoch: u128, first: Sequence, last: Sequence) -> Loss {
        Loss {
            partition: Partition(0),
            epoch: Epoch(epoch),
            first,
            last,
        }
    }

    #[test]
    fn batches_held_only_by_a_lost_disk_are_dropped() {
        let both = [report("a", of(&[(1, &[1])])), report("b", of(&[(1, &[1])]))];
        assert_eq!(never(&of(&[(1, &[1, 2])]), &both), of(&[(1, &[2])]));
        assert_eq!(never(&of(&[(2, &[1])]), &both), of(&[(2, &[1])]));
        assert_eq!(never(&of(&[(1, &[1])]), &both), Requirement::default());
    }

    #[test]
    fn a_batch_is_not_dropped_while_any_counter_may_hold_it() {
        let required = of(&[(1, &[1])]);
        let a = report("a", Requirement::default());
        let nothing = Requirement::default();
        assert_eq!(never(&required, std::slice::from_ref(&a)), nothing);
        let mut b = report("b", Requirement::default());
        b.barriers = false;
        assert_eq!(never(&required, &[a.clone(), b.clone()]), nothing);
        b.barriers = true;
        b.complete = false;
        assert_eq!(never(&required, &[a.clone(), b.clone()]), nothing);
        b.complete = true;
        assert_eq!(never(&required, &[a, b]), required);
    }

    #[test]
    fn acknowledged_batches_are_never_dropped() {
        let nothing = Requirement::default();
        let both = |holds: &Requirement| [report("a", holds.clone()), report("b", holds.clone())];
        // Own batches.
        assert_eq!(never(&of(&[(9, &[1])]), &both(&nothing)), nothing);
        // Batches with a successor: two are missing, or a later one is held.
        assert_eq!(never(&of(&[(1, &[1, 2])]), &both(&nothing)), nothing);
        let later = of(&[(1, &[1, 3])]);
        assert_eq!(never(&of(&[(1, &[1, 2, 3])]), &both(&later)), nothing);
        // Another batch of the epoch was dropped before, so this one had a successor.
        let required = of(&[(1, &[1])]);
        let again = |dropped| {
            never_acknowledged(OWN, &names(), &required, &both(&nothing), &dropped, |_| {
                false
            })
        };
        assert_eq!(again(of(&[(1, &[2])])), nothing);
        assert_eq!(
            again(of(&[(1, &[1])])),
            required,
            "but the same one may be dropped twice"
        );
    }

    #[test]
    fn a_plan_names_all_that_is_lost_and_who_might_know_better() {
        let mut a = report("a", of(&[(1, &[1, 2, 5]), (2, &[1])]));
        a.complete = false;
        a.loss = Some(LossId(4));
        let mut b = report("b", of(&[(1, &[1, 4, 5])]));
        b.barriers = false;
        let required = of(&[(1, &[7]), (9, &[1, 2])]);
        let names = BTreeSet::from(["a", "b", "c"]);
        let known = PlanInput {
            names: &names,
            required: &required,
            first: &[],
            reports: &[a, b],
        };
        let planned = plan(&known, |_| None, |_| None);
        assert_eq!(planned.lasts, BTreeSet::from([id(1, 7), id(9, 2)]));
        let plan = &planned.plan;
        let expected = [lost(1, 3, 3), lost(1, 6, 7), lost(9, 1, 2)];
        assert_eq!(plan.missing, expected);
        assert_eq!(plan.incomplete, ["a"]);
        assert!(plan.not_yet.contains_key("a"), "the other has 4");
        assert!(plan.loss_ids.is_empty());
        assert!(plan.not_lost.is_empty());
        assert_eq!(plan.silent, ["b", "c"]);
        assert!(planned.includes(&lost(1, 7, 7)));
        for other in [lost(1, 5, 7), lost(1, 7, 8), lost(2, 1, 1), lost(1, 7, 6)] {
            assert!(!planned.includes(&other), "{other:?}");
        }
    }

    #[test]
    fn a_batch_is_not_dropped_while_its_coordinator_may_resend_it() {
        let required = of(&[(1, &[1]), (2, &[1])]);
        let both = ["a", "b"].map(|name| report(name, Requirement::default()));
        assert_eq!(never(&required, &both), required);
        let first_is_there = |epoch| epoch == Epoch(1);
        let never = never_while(&required, &both, first_is_there);
        assert_eq!(never, of(&[(2, &[1])]));
    }

    /// At most one batch of an epoch, the last, can still be in flight. A batch with a successor
    /// was acknowledged and is lost.
    #[test]
    fn only_the_last_of_an_epoch_is_not_lost_while_it_may_come() {
        let required = of(&[(1, &[1, 2, 5]), (2, &[3]), (3, &[2]), (4, &[])]);
        let reports = [report("a", of(&[(1, &[1]), (3, &[2])]))];
        let names = BTreeSet::from(["a"]);
        let may_come = |id: BatchId| (id.epoch != Epoch(2)).then(|| format!("{}", id.sequence));
        let known = PlanInput {
            names: &names,
            required: &required,
            first: &[],
            reports: &reports,
        };
        let planned = plan(&known, may_come, |_| None);
        let expected = [lost(1, 2, 4), lost(2, 1, 3), lost(3, 1, 1)];
        assert_eq!(planned.plan.missing, expected);
        assert_eq!(planned.lasts, BTreeSet::from([id(2, 3)]));
        let not_lost = NotLost {
            partition: Partition(0),
            epoch: Epoch(1),
            sequence: 5,
            why: "5".into(),
        };
        assert_eq!(planned.plan.not_lost, [not_lost]);
        assert!(!planned.includes(&lost(1, 2, 5)));
    }

    /// Otherwise the counter would give exact answers that miss a batch which another counter
    /// holds, or which was never published to its queue.
    #[test]
    fn a_counter_that_lags_a_peer_or_is_bypassed_is_not_complete_yet() {
        let reports = ["a", "b", "c"].map(|name| CounterReport {
            complete: false,
            loss: Some(LossId(4)),
            ..report(name, of(&[(1, &[1])]))
        });
        let [mut a, b, c] = reports;
        a.holds = of(&[(1, &[1, 2])]);
        let first = [a.clone(), b.clone(), c.clone()];
        // `a` has since received batch 3, which may still be in the other counters' queues.
        a.holds = of(&[(1, &[1, 2, 3])]);
        let nothing = Requirement::default();
        let known = PlanInput {
            names: &BTreeSet::from(["a", "b", "c"]),
            required: &nothing,
            first: &first,
            reports: &[a, b, c],
        };
        let not_publishing_to = |name: &str| (name == "c" || name == "a").then(|| "k2".to_owned());
        let planned = plan(&known, |_| None, not_publishing_to);
        let why = |name: &str| &planned.plan.not_yet[name];
        assert!(why("a").contains("k2 does not publish to its queue"));
        for name in ["b", "c"] {
            assert!(why(name).contains("it lacks batches (1)"), "{}", why(name));
        }
        let b = CounterName::new("b").expect("a name");
        assert!(!planned.completes(&b, LossId(4)));
    }

    #[test]
    fn nothing_is_lost_while_a_counter_works_off_its_queue() {
        let lagging = |holds| CounterReport {
            barriers: false,
            ..report("a", of(&[(1, holds)]))
        };
        let purged = CounterReport {
            complete: false,
            loss: Some(LossId(4)),
            ..report("b", of(&[(1, &[1, 2, 9])]))
        };
        let planned = |before, not_publishing: Option<&str>| {
            let known = PlanInput {
                names: &names(),
                required: &Requirement::default(),
                first: &[lagging(before), purged.clone()],
                reports: &[lagging(&[1, 2]), purged.clone()],
            };
            let to_a = |name: &str| not_publishing.filter(|_| name == "a").map(str::to_owned);
            plan(&known, |_| None, to_a)
        };
        let b = CounterName::new("b").expect("a name");
        let working = planned(&[1], None);
        assert!(!working.includes(&lost(1, 3, 8)) && !working.completes(&b, LossId(4)));
        let why = &working.plan.not_lost[0].why;
        assert!(why.contains("counter a is still reading"), "{why}");
        assert_eq!(&working.plan.not_yet["b"], why);
        // A halted counter, and one that only copies from its peers, would never reach a barrier.
        for stuck in [planned(&[1, 2], None), planned(&[1], Some("k2"))] {
            assert!(stuck.includes(&lost(1, 3, 8)) && stuck.completes(&b, LossId(4)));
        }
    }

    /// The late counter may just have been started, so what it holds may have been in its queue all
    /// the time.
    #[test]
    fn a_late_batch_on_one_counter_is_required_of_all() {
        let incomplete = |name: &str, holds| CounterReport {
            complete: false,
            loss: Some(LossId(4)),
            ..report(name, holds)
        };
        let late = incomplete("a", of(&[(1, &[1])]));
        let other = incomplete("b", Requirement::default());
        let not_there = CounterReport {
            barriers: false,
            ..incomplete("a", Requirement::default())
        };
        for first in [vec![other.clone()], vec![other.clone(), not_there]] {
            let known = PlanInput {
                names: &BTreeSet::from(["a", "b"]),
                required: &Requirement::default(),
                first: &first,
                reports: &[late.clone(), other.clone()],
            };
            let planned = plan(&known, |_| None, |_| None);
            let a = CounterName::new("a").expect("a name");
            assert!(planned.completes(&a, LossId(4)));
            assert!(!planned.completes(&a, LossId(5)), "it lost more since");
            assert_eq!(planned.plan.loss_ids.len(), 1);
            assert!(planned.plan.not_yet.contains_key("b"));
        }
    }

    #[test]
    fn an_aftermath_lists_complete_counters_and_reasons_for_the_rest() {
        let name = |text: &str| CounterName::new(text).expect("a name");
        let named = [
            (name("a"), LossId(1)),
            (name("b"), LossId(2)),
            (name("c"), LossId(3)),
        ];
        let of = |name: &str, loss: Option<u64>| CounterReport {
            complete: loss.is_none(),
            loss: loss.map(LossId),
            ..report(name, Requirement::default())
        };
        let late = CounterReport {
            barriers: false,
            ..of("e", None)
        };
        let reports = [
            of("a", None),
            of("b", Some(9)),
            of("c", Some(3)),
            of("d", Some(4)),
            late,
        ];
        let names = BTreeSet::from(["a", "b", "c", "d", "e", "f"]);
        let expected = Aftermath {
            complete: vec!["a".into()],
            incomplete: vec![
                ("b".into(), StillIncomplete::LostAgain),
                ("c".into(), StillIncomplete::NotReached),
                ("d".into(), StillIncomplete::NotNamed),
            ],
            silent: vec!["e".into(), "f".into()],
        };
        assert_eq!(aftermath(&names, &named, &reports), expected);
    }

    proptest! {
        #[test]
        fn records_name_every_counter_once_and_only_last(
            losses in prop::collection::vec((1_u64..9, 0_u64..LOSSES_PER_RECORD_MAX), 0..4),
            counters in 0..3 * COMPLETED_PER_RECORD_MAX,
        ) {
            let losses = losses.into_iter();
            let losses: Vec<_> = losses.map(|(first, more)| lost(1, first, first + more)).collect();
            let named: Vec<_> = (0..counters)
                .map(|at| (CounterName::new(&format!("c{at:05}")), LossId(at as u64)))
                .map(|(name, loss)| (name.expect("a name"), loss))
                .collect();
            let records = records( &losses, &named);
            let mut said = Vec::new();
            for record in &records {
                match &record.completes {
                    Completes::Named(named) => said.extend_from_slice(named.as_slice()),
                    other => {
                        prop_assert_eq!(other, &Completes::Nobody);
                        prop_assert!(said.is_empty() && !record.losses.is_empty());
                    }
                }
            }
            prop_assert_eq!(said, named);
            let all: Vec<_> = records.into_iter().flat_map(|record| record.losses).collect();
            let recorded: u64 = all.iter().map(|(_, first, last)| last - first + 1).sum();
            let lost: u64 = losses.iter().map(|loss| loss.last - loss.first + 1).sum();
            prop_assert_eq!(recorded, lost);
        }

        #[test]
        fn records_are_bounded_and_say_exactly_what_is_lost(
            lengths in prop::collection::vec((0_u64..5, 1_u64..2 * LOSSES_PER_RECORD_MAX), 0..5),
            complete: bool,
        ) {
            let named = complete.then(|| (CounterName::new("c1").expect("a name"), LossId(1)));
            let mut next = 1;
            let mut losses = Vec::new();
            for (gap, length) in lengths {
                let first = next + gap;
                next = first + length;
                let last = next - 1;
                losses.push(Loss { partition: Partition(0), epoch: Epoch(1), first, last });
            }
            let records = records( &losses, named.as_slice());
            let mut said = Sequences::default();
            let mut total = 0;
            for (at, record) in records.iter().enumerate() {
                let completes = record.completes != Completes::Nobody;
                prop_assert_eq!(completes, complete && at + 1 == records.len());
                let mut in_record = 0;
                for &(_, first, last) in &record.losses {
                    in_record += last - first + 1;
                    let range = Sequences::from_parts(0, vec![(first, last)]);
                    said.union_with(&range.unwrap_or_else(|| Sequences::up_to(last)));
                }
                prop_assert!(in_record <= LOSSES_PER_RECORD_MAX);
                total += in_record;
            }
            let mut expected = Sequences::default();
            for loss in &losses {
                let range = Sequences::from_parts(0, vec![(loss.first, loss.last)]);
                expected.union_with(&range.unwrap_or_else(|| Sequences::up_to(loss.last)));
            }
            let lost = losses.iter().map(|loss| loss.last - loss.first + 1);
            prop_assert_eq!(total, lost.sum::<u64>());
            prop_assert_eq!(said, expected);
            prop_assert_eq!(records.is_empty(), losses.is_empty() && !complete);
        }
    }
}
