//! Spends in a cluster, with a scripted lock.
//!
//! Invariant: barriers reach the scripted counters, and readings the store of the spends' tests.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use tokio::time::sleep;

use super::*;
use crate::spend::tests::{ANYBODY, Node, seat, seat_of};
use crate::spend::{Holder, Lock, SpendError, SpendVerdict};
use headcount_model::GroupedItems;
use headcount_rpc::messages::{ForwardedSpend, SpendAnswer, SpendDecision};
use headcount_rpc::{ForwardError, SpendForwarder};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct LockState {
    reply: Reply,
    forwards: usize,
    /// The tenure as the process knows it, and as the broker knows it.
    believed: Option<u64>,
    real: Option<u64>,
    is_free: bool,
    recent: Option<u64>,
    confirm_time: Duration,
    failure: Option<String>,
    announced: Option<Holder>,
    /// Whether readings are pledged, and whether they were at each confirmation.
    is_pledged: bool,
    confirmed_pledges: Vec<bool>,
}

#[derive(Default)]
struct ScriptedLock(Mutex<LockState>);

impl ScriptedLock {
    fn set(&self, believed: Option<u64>, real: Option<u64>) {
        let mut state = self.0.lock();
        (state.believed, state.real) = (believed, real);
    }
}

impl Lock for ScriptedLock {
    fn append_through(&self, _: PartitionedCoordinator) {}

    fn pledge(&self, _: u64, _: &TenantName, readings: Option<GroupedItems>) {
        self.0.lock().is_pledged = readings.is_some();
    }

    fn request(&self) {
        if self.0.lock().is_free {
            self.set(Some(1), Some(1));
        }
    }

    fn tenure(&self) -> Option<u64> {
        self.0.lock().believed
    }

    fn confirm(&self) -> BoxFuture<'_, Option<u64>> {
        let confirm_time = self.0.lock().confirm_time;
        async move {
            if !confirm_time.is_zero() {
                sleep(confirm_time).await;
            }
            let state = &mut *self.0.lock();
            state.confirmed_pledges.push(state.is_pledged);
            state.real
        }
        .boxed()
    }

    fn holder(&self) -> Option<Holder> {
        self.0.lock().announced.clone()
    }

    fn recent_tenure(&self) -> Option<u64> {
        self.0.lock().recent
    }

    fn resign(&self) {
        self.set(None, None);
    }

    fn report(&self, failure: Option<String>) {
        self.0.lock().failure = failure;
    }

    fn outage(&self) -> Option<String> {
        self.0.lock().failure.clone()
    }

    fn release(&self) -> BoxFuture<'_, ()> {
        async { self.set(None, None) }.boxed()
    }
}

async fn holder() -> (World, Node, Arc<ScriptedLock>) {
    let world = World::new(3);
    let mut node = Node::new(1);
    let lock = Arc::<ScriptedLock>::default();
    world.start().await;
    lock.set(Some(1), Some(1));
    node.join(world.coordinator.clone().into(), lock.clone());
    (world, node, lock)
}

async fn forwarder() -> (Node, Arc<ScriptedLock>) {
    let (_, node, lock) = holder().await;
    lock.set(None, None);
    lock.0.lock().announced = Some(Holder {
        name: "other".into(),
        url: "unused".into(),
    });
    (node, lock)
}

/// The other coordinator's answer to a forwarded spend; `None` if it hangs.
type Reply = Option<Result<SpendAnswer, ForwardError>>;

impl SpendForwarder for ScriptedLock {
    fn forward<'a>(
        &'a self,
        _: &'a str,
        _: &'a ForwardedSpend,
    ) -> BoxFuture<'a, Result<SpendAnswer, ForwardError>> {
        let mut state = self.0.lock();
        state.forwards += 1;
        match state.reply.clone() {
            Some(reply) => std::future::ready(reply).boxed(),
            None => std::future::pending().boxed(),
        }
    }
}

/// Routes a spend, and also returns how often it was forwarded.
async fn route(
    node: &Node,
    lock: &ScriptedLock,
    reply: Reply,
) -> (Result<SpendVerdict, SpendError>, usize) {
    lock.0.lock().reply = reply;
    let routed = node.spends.route(ANYBODY, seat(1, 9, 0)).await;
    let verdict = routed.map(|decided| decided.decision.verdict);
    (verdict, std::mem::take(&mut lock.0.lock().forwards))
}

#[tokio::test(start_paused = true)]
async fn a_lock_lost_before_the_append_stores_nothing() {
    let (_, node, lock) = holder().await;
    lock.set(Some(1), None);
    for recent in [None, Some(1)] {
        lock.0.lock().recent = recent;
        assert_eq!(node.spend(1, 0).await, Err(SpendError::LockLost));
    }
    assert_eq!(node.stored(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_pledge_lasts_while_its_append_can_land_and_a_rejection_confirms_its_end() {
    for (failure, confirmed, stays) in [
        (None, vec![true], false),
        (
            Some(AppendError::Full("full".into())),
            vec![true, false],
            false,
        ),
        (Some(AppendError::OutcomeUnknown), vec![true], true),
    ] {
        let (_, node, lock) = holder().await;
        lock.0.lock().recent = Some(1);
        node.delay_append(2 * SECOND);
        node.fail_append(failure.clone());
        let meanwhile = sleep(SECOND).map(|()| lock.0.lock().is_pledged);
        let (outcome, was_pledged) = tokio::join!(node.spend(1, 0), meanwhile);
        assert_eq!((outcome.is_ok(), was_pledged), (failure.is_none(), true));
        let state = lock.0.lock();
        assert_eq!(
            (state.confirmed_pledges.clone(), state.is_pledged),
            (confirmed, stays)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_without_counters_reports_an_outage_and_resigns() {
    let (world, node, lock) = holder().await;
    assert_eq!(node.spend(1, 1).await, Ok(SpendVerdict::Admitted));
    for counter in &world.counters {
        counter.0.lock().mode = Mode::Gone;
    }
    for _ in 0..2 {
        assert!(node.spend(2, 2).await.is_err());
        sleep(5 * SECOND).await;
    }
    assert!(node.spends.outage().unwrap().contains("counters"));
    assert_eq!(lock.tenure(), None);
}

#[tokio::test(start_paused = true)]
async fn a_lock_lost_during_the_append_answers_no_spend() {
    for (believed, real) in [(Some(1), None), (Some(2), Some(2))] {
        let (_, node, lock) = holder().await;
        node.delay_append(2 * SECOND);
        let lose = sleep(SECOND).map(|()| lock.set(believed, real));
        let (both, ()) = tokio::join!(join_all([1, 2].map(|id| node.spend(id, 0))), lose);
        assert_eq!(both, vec![Err(SpendError::LockLost); 2]);
        assert_eq!(node.stored(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn one_barrier_makes_session_reads_cover_other_coordinators() {
    let (world, node, _) = holder().await;
    let barriers = || world.counters[1].0.lock().barriers.len();
    let before = barriers();
    world.reach(&[1, 2]);
    for counter in &world.counters[1..] {
        counter.apply(&foreign(1));
    }
    let verdicts = join_all((0..9).map(|id| node.spend(id, id))).await;
    assert_eq!(verdicts, vec![Ok(SpendVerdict::Admitted); 9]);
    assert_eq!(barriers(), before + 1);
    for counter in &world.counters[1..] {
        counter.0.lock().mode = Mode::Gone;
    }
    assert_eq!(world.count(Consistency::Session).await, Ok((0, false)));
    assert_eq!(
        node.spend(9, 9).await,
        Err(SpendError::Barrier(ReadError::NoMajority))
    );
}

#[tokio::test(start_paused = true)]
async fn a_turn_never_reuses_the_barrier_of_an_earlier_turn() {
    let (world, node, _) = holder().await;
    assert_eq!(node.spend(1, 1).await, Ok(SpendVerdict::Admitted));
    world.counters[2].apply(&foreign(1));
    assert_eq!(node.spend(2, 2).await, Ok(SpendVerdict::Admitted));
    assert_eq!(world.count(Consistency::Session).await, Ok((1, true)));
}

#[tokio::test(start_paused = true)]
async fn a_barrier_waits_only_briefly_and_only_for_running_turns() {
    let (world, node, _) = holder().await;
    let barriers = || world.counters[0].0.lock().barriers.len();
    let before = barriers();
    let ms = Duration::from_millis;
    node.delay_append(SECOND);
    let spends = [(0, "a"), (2, "b"), (6, "c")].map(async |(at, tenant)| {
        sleep(ms(at)).await;
        assert!(node.decide(seat_of(tenant)).await.is_ok());
    });
    let looks = [1, 8, 12].map(|at| sleep(ms(at)).map(|()| barriers() - before));
    assert_eq!(tokio::join!(join_all(spends), join_all(looks)).1, [1, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_barrier_does_not_wait_for_the_confirmation_of_an_earlier_turn() {
    let (world, node, lock) = holder().await;
    let barriers = || world.counters[0].0.lock().barriers.len();
    let before = barriers();
    let ms = Duration::from_millis;
    node.delay_append(ms(2));
    let slow_down = sleep(ms(1)).map(|()| lock.0.lock().confirm_time = SECOND);
    let spends = [(0, "a"), (3, "b")].map(async |(at, tenant)| {
        sleep(ms(at)).await;
        assert!(node.decide(seat_of(tenant)).await.is_ok());
    });
    let look = sleep(ms(5)).map(|()| barriers() - before);
    assert_eq!(tokio::join!(join_all(spends), look, slow_down).1, 2);
}

#[tokio::test(start_paused = true)]
async fn counters_report_once_while_the_barrier_awaits_its_confirmation() {
    let unconfirmed = Err(SpendError::Barrier(ReadError::NoMajority));
    for (seconds, expected) in [(2, Ok(SpendVerdict::Admitted)), (60, unconfirmed)] {
        let (world, node, _) = holder().await;
        world.log.0.lock().confirm_time = seconds * SECOND;
        world.probed();
        let meanwhile = sleep(SECOND).map(|()| (world.probed(), node.stored()));
        let both = tokio::join!(node.spend(1, 1), meanwhile);
        assert_eq!(both, (expected, (vec![1; 3], 0)));
        assert_eq!(world.probed(), [0; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_no_complete_counter_has_stops_turns_but_not_session_reads() {
    let (world, node, _) = holder().await;
    world.counters[2].apply(&foreign(2));
    let not_covered = SpendError::Barrier(ReadError::NotCovered);
    assert_eq!(node.spend(1, 1).await, Err(not_covered));
    assert_eq!(world.count(Consistency::Session).await, Ok((0, true)));
}

#[tokio::test(start_paused = true)]
async fn batches_that_no_single_counter_has_stop_turns_but_not_session_reads() {
    for is_first_shown in [false, true] {
        let (world, node, _) = holder().await;
        world.counters[0].apply(&foreign(1));
        if is_first_shown {
            world.reach(&[0]);
            assert_eq!(world.count(Consistency::Session).await, Ok((1, true)));
            world.reach(&[1, 2]);
        }
        world.counters[1].apply(&batch(Epoch(2), 1));
        let not_covered = SpendError::Barrier(ReadError::NotCovered);
        assert_eq!(node.spend(1, 1).await, Err(not_covered));
        world.reach(&[0]);
        assert_eq!(world.count(Consistency::Session).await, Ok((1, true)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_turn_waits_until_one_counter_has_all_reported_batches() {
    let (world, node, _) = holder().await;
    world.counters[0].apply(&foreign(1));
    world.counters[1].apply(&batch(Epoch(2), 1));
    let arrival = sleep(SECOND).map(|()| world.counters[1].apply(&foreign(1)));
    let (verdict, _) = tokio::join!(node.spend(1, 1), arrival);
    assert_eq!(verdict, Ok(SpendVerdict::Admitted));
    assert_eq!(world.count(Consistency::Session).await, Ok((2, true)));
}

#[tokio::test(start_paused = true)]
async fn a_turn_needs_a_majority_in_every_partition() {
    let (first, mut node, lock) = holder().await;
    let (second, ..) = holder().await;
    let parts = vec![first.coordinator.clone(), second.coordinator.clone()];
    let both = PartitionedCoordinator::new(parts).expect("two partitions");
    node.join(both, lock);
    first.reach(&[0, 1]);
    second.reach(&[1, 2]);
    assert_eq!(node.spend(1, 1).await, Ok(SpendVerdict::Admitted));
    second.reach(&[2]);
    let no_majority = SpendError::Barrier(ReadError::NoMajority);
    assert_eq!(node.spend(2, 2).await, Err(no_majority));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_finishes_the_turns_before_it_releases_the_lock() {
    let (_, node, lock) = holder().await;
    node.delay_append(3 * SECOND);
    let close = sleep(SECOND).then(|()| node.spends.close());
    let late = sleep(2 * SECOND).then(|()| node.spend(2, 2));
    let (early, (), late) = tokio::join!(node.spend(1, 1), close, late);
    assert_eq!((early, lock.tenure()), (Ok(SpendVerdict::Admitted), None));
    assert!(matches!(late, Err(SpendError::NoHolder(_))));
}

#[tokio::test(start_paused = true)]
async fn a_spend_is_tried_again_only_if_it_was_declined() {
    let (node, lock) = forwarder().await;
    let decline = || Some(Err(ForwardError::NotTaken("refused".into())));
    let (outcome, forwards) = route(&node, &lock, decline()).await;
    assert!(matches!(outcome, Err(SpendError::NoHolder(why)) if why.contains("refused")));
    assert!(forwards > 1);
    assert!(node.spends.outage().unwrap().contains("advertise-url"));
    lock.0.lock().is_free = true;
    let lost = Some(Err(ForwardError::Unknown("reset".into())));
    let outcome = route(&node, &lock, lost).await;
    assert!(matches!(outcome, (Err(SpendError::Unreachable(why)), 1) if why.contains("reset")));
    assert_eq!(
        route(&node, &lock, decline()).await,
        (Ok(SpendVerdict::Admitted), 1)
    );
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_hung_holder_ends_with_an_unknown_outcome() {
    let (node, lock) = forwarder().await;
    let timed_out = Err(SpendError::Write(WriteError::TimedOut));
    assert_eq!(route(&node, &lock, None).await, (timed_out, 1));
    let fall_silent = sleep(SECOND).map(|()| lock.0.lock().announced = None);
    let (outcome, ()) = tokio::join!(route(&node, &lock, None), fall_silent);
    assert_eq!(outcome, (Err(SpendError::LockLost), 1));
}

#[tokio::test(start_paused = true)]
async fn a_session_read_must_include_a_forwarded_spend() {
    let world = World::new(1);
    let (mut node, lock) = forwarder().await;
    world.start().await;
    node.serve_by(world.coordinator.clone().into());
    let id = foreign(1).id();
    let token = Token {
        epoch: id.epoch,
        sequences: [(Partition(0), id.sequence)].into_iter().collect(),
    };
    let limits = seat(1, 9, 0).to_message(None).limits;
    let admitted = Some(Ok(SpendAnswer::Decided(SpendDecision {
        verdict: SpendVerdict::Admitted,
        limits: vec![(1.into(), false); limits.len()],
        token: token.to_string(),
    })));
    assert_eq!(
        route(&node, &lock, admitted).await,
        (Ok(SpendVerdict::Admitted), 1)
    );
    assert_eq!(world.count(Consistency::Session).await, Ok((0, false)));
    world.counters[0].apply(&foreign(1));
    assert_eq!(world.count(Consistency::Session).await, Ok((1, true)));
}
