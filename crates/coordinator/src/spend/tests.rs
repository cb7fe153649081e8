//! Spends against a serial model, over a log that the tests can stall.
//!
//! Invariant: the model adds up all stored readings again for each spend, and knows no turns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use proptest::collection::vec;
use proptest::prelude::*;
use tokio::time::sleep;

use super::limit::WAITING_MAX;
use super::lock::Cluster;
use super::*;
use crate::plan::PlanError;
use crate::{
    AdmissionLimits, Coordinator, CoordinatorOptions, PartitionedCoordinator, Read, WriteError,
};
use headcount_log::{AppendError, Log};
use headcount_model::{
    Aggregate, Decimal, ItemHash, Labels, MeterAnswer, MeterPageQuery, MeterQuestion, NewItems,
    Partition, TenantCells, TenantName, Version,
};
use headcount_replication::{BarrierEpochs, Batch, Entropy, Epoch};
use headcount_rpc::SpendForwarder;
use headcount_rpc::messages::{ForwardedSpend, Message, SpendDecision};
use headcount_runtime::supervisor::Supervisor;

const ACCEPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The readings of one tenant, each with the one meter `m`.
type Readings = BTreeMap<ItemHash, Version>;

fn total(readings: &Readings, scope: &Scope) -> Decimal {
    let text = |version: &Version, name| {
        Labels::of(version.parts().labels)
            .dimension(name)
            .to_owned()
    };
    let selected = readings.values().filter(|version| {
        let mut filters = scope.filter.iter();
        (scope.bounds_ms[0]..scope.bounds_ms[1]).contains(&version.parts().time_ms)
            && filters.all(|(name, allowed)| allowed.contains(&text(version, name)))
    });
    match &scope.measure {
        LimitMeasure::Sum => (selected.filter_map(|version| version.parts().value("m")))
            .fold(Decimal::ZERO, |sum, value| sum + value),
        LimitMeasure::Count => (selected.count() as i64).into(),
        LimitMeasure::Distinct(name) => {
            let values: BTreeSet<_> = selected.map(|version| text(version, name)).collect();
            (values.iter().filter(|value| !value.is_empty()).count() as i64).into()
        }
    }
}

fn decide_serially(readings: &mut Readings, spend: &Spend) -> Decision {
    let mut after = readings.clone();
    let stored = after
        .entry(spend.hash)
        .or_insert(spend.version.clone())
        .clone();
    let exceeds = |SpendLimit { scope, max }: &SpendLimit| {
        total(&after, scope) > total(readings, scope).max(*max)
    };
    let exceeded: Vec<_> = spend.limits.iter().map(exceeds).collect();
    let content = |version: &Version| {
        (
            version.parts().labels.to_owned(),
            version.parts().value("m"),
        )
    };
    let verdict = if content(&stored) != content(&spend.version) {
        SpendVerdict::IdUsed
    } else if after == *readings {
        SpendVerdict::Repeat
    } else if exceeded.contains(&true) {
        SpendVerdict::Refused
    } else {
        *readings = after;
        SpendVerdict::Admitted
    };
    let limits = spend.limits.iter().zip(exceeded).map(|(limit, exceeded)| {
        let total = total(readings, &limit.scope);
        Standing {
            total,
            remaining: limit.max + -total,
            exceeded,
        }
    });
    Decision {
        verdict,
        limits: limits.collect(),
    }
}

#[derive(Default)]
struct Stored {
    readings: Readings,
    /// How long the next append takes, and how it fails.
    delay: Duration,
    failure: Option<AppendError>,
    is_inexact: bool,
    unreadable: Option<Aggregate>,
    /// Bit `n % 64` says whether to decline the `n`-th total that is asked for.
    declines: u64,
    reads: usize,
    /// Readings that appear after this many reads.
    late: Option<(usize, Readings)>,
}

#[derive(Clone, Default)]
struct Store(Arc<Mutex<Stored>>);

impl Log for Store {
    async fn append(&self, batch: Arc<Batch>) -> Result<Option<NewItems>, AppendError> {
        let delay = std::mem::take(&mut self.0.lock().delay);
        sleep(delay).await;
        let mut stored = self.0.lock();
        stored.failure.take().map_or(Ok(()), Err)?;
        for (_, row) in batch.items().readings().iter() {
            stored.readings.insert(row.hash, row.version());
        }
        Ok(None)
    }
}

fn answer(readings: &Readings, asked: &MeterPageQuery) -> TenantCells {
    let measure = match (&asked.distinct, asked.aggregate) {
        (Some(of), _) => LimitMeasure::Distinct(of.name.clone()),
        (_, Aggregate::Count) => LimitMeasure::Count,
        _ => LimitMeasure::Sum,
    };
    let cells = |group: Option<(&String, &String)>| {
        let mut filter = asked.filter.clone();
        let bounds = asked.boundaries_ms();
        filter.extend(group.map(|(name, value)| (name.clone(), [value.clone()].into())));
        let scope = Scope::new("m".into(), measure.clone(), [bounds[0], bounds[1]], filter);
        vec![Some((0, total(readings, &scope)))]
    };
    let groups = asked
        .by
        .iter()
        .flat_map(|by| asked.filter[by].iter().map(move |value| (by, value)));
    TenantCells {
        buckets: cells(None),
        groups: groups.map(|group| (group.1, cells(Some(group)))).collect(),
        values: Default::default(),
    }
}

pub(crate) const ANYBODY: Spender = Spender {
    key: None,
    sender: None,
};
const UNREADABLE: PlanError = PlanError::TimedOut;

/// A coordinator whose reads come from the model.
#[derive(Clone)]
pub(crate) struct Modelled {
    store: Store,
    coordinator: PartitionedCoordinator,
}

pub(crate) struct Node {
    store: Store,
    pub(crate) spends: Arc<Spends<Modelled>>,
}

impl Backend for Modelled {
    fn coordinator(&self) -> &PartitionedCoordinator {
        &self.coordinator
    }

    async fn ask(
        &self,
        _: Option<&str>,
        question: MeterQuestion,
    ) -> Result<Read<MeterAnswer>, PlanError> {
        let mut stored = self.store.0.lock();
        let mut value = MeterAnswer::default();
        if let MeterQuestion::Reserving(..) = question {
            // The model has no estimates.
            return Ok(Read {
                value,
                exact: true,
                missing: Vec::new(),
            });
        }
        let reads = stored.reads;
        if let Some((_, late)) = stored.late.take_if(|(after, _)| *after == reads) {
            stored.readings.extend(late);
        }
        stored.reads += 1;
        if let Some(asked) = question.page() {
            if stored.unreadable == Some(asked.aggregate) {
                return Err(UNREADABLE);
            }
            value
                .page
                .tenants
                .insert(tenant(), answer(&stored.readings, asked));
        } else {
            let (hashes, scopes) = match &question {
                MeterQuestion::ById(_, hashes) => (hashes, &[][..]),
                MeterQuestion::Totals(asked) => (&asked.ids, &asked.scopes[..]),
                other => panic!("{other:?}"),
            };
            if stored.unreadable.is_some() && !scopes.is_empty() {
                return Err(UNREADABLE);
            }
            for scope in scopes {
                let is_kept = stored.declines & 1 == 0;
                stored.declines = stored.declines.rotate_right(1);
                value
                    .totals
                    .push(is_kept.then(|| total(&stored.readings, scope)));
            }
            let known = stored
                .readings
                .iter()
                .filter(|(hash, _)| hashes.contains(hash));
            // Only two ids fit into an answer.
            for (at, (hash, version)) in known.enumerate() {
                value
                    .by_id
                    .insert(*hash, (at < 2).then(|| vec![version.clone()].into()));
            }
        }
        Ok(Read {
            value,
            exact: !stored.is_inexact,
            missing: Vec::new(),
        })
    }
}

impl Node {
    pub(crate) fn new(partitions: u16) -> Self {
        let options = CoordinatorOptions {
            batch_bytes_max: 1 << 20,
            admission: AdmissionLimits {
                waiting_bytes_max: 64 << 20,
                waiting_posts_max: 2 * WAITING_MAX,
            },
            accept_timeout: ACCEPT_TIMEOUT,
            strong_reads_max: 1,
            floor_sent_epochs_max: 1,
        };
        let store = Store::default();
        let part = |number| {
            Coordinator::new(
                Epoch(8).in_partition(Partition(number)),
                BarrierEpochs::new(Epoch(99), Entropy::default),
                &store,
                Default::default(),
                options,
                &Supervisor::default(),
            )
        };
        let coordinator = PartitionedCoordinator::new((0..partitions).map(part).collect());
        let backend = Modelled {
            store: store.clone(),
            coordinator: coordinator.expect("valid"),
        };
        let spends = Arc::new(Spends::new(backend));
        Self { store, spends }
    }

    /// Decides under `lock` from now on, behind the barriers of `coordinator`.
    pub(crate) fn join<L: Lock + SpendForwarder + 'static>(
        &mut self,
        coordinator: PartitionedCoordinator,
        lock: Arc<L>,
    ) {
        let mut spends = Spends::new(self.spends.backend.clone());
        spends.cluster = Some(Cluster::new(coordinator, lock.clone(), lock));
        self.spends = Arc::new(spends);
    }

    /// Replaces the coordinator that admits and appends.
    pub(crate) fn serve_by(&mut self, coordinator: PartitionedCoordinator) {
        let spends = Arc::get_mut(&mut self.spends).expect("no turn runs");
        spends.backend.coordinator = coordinator;
    }

    pub(crate) fn stored(&self) -> usize {
        self.store.0.lock().readings.len()
    }

    pub(crate) fn delay_append(&self, delay: Duration) {
        self.store.0.lock().delay = delay;
    }

    pub(crate) fn fail_append(&self, failure: Option<AppendError>) {
        self.store.0.lock().failure = failure;
    }

    /// Decides a spend that, like its decision, is encoded as between coordinators.
    async fn decide_forwarded(&self, spend: &Spend) -> Result<Decision, SpendError> {
        let sent = spend.to_message(None);
        let mut received = ForwardedSpend::decode(&sent.encode()).expect("decodes");
        received.keeps_id = sent.keeps_id;
        let decided = self.spends.spend(ANYBODY, received.into());
        let decided = decided.await?;
        let answer = SpendDecision::decode(&decided.to_message().encode()).expect("decodes");
        assert_eq!(Decided::from_message(&sent, &answer), Some(decided.clone()));
        Ok(decided.decision)
    }

    pub(crate) async fn decide(&self, spend: Spend) -> Result<Decision, SpendError> {
        let decided = self.spends.spend(ANYBODY, spend);
        Ok(decided.await?.decision)
    }

    /// Spends 1 of a user's limit of 1.
    pub(crate) async fn spend(&self, id: usize, user: usize) -> Result<SpendVerdict, SpendError> {
        let filter = [("user".to_owned(), [user.to_string()].into())];
        let scope = Scope::new("m".into(), LimitMeasure::Sum, [0, 9], filter.into());
        let version = Version::new(
            (0, 1),
            &mut [("m", 1.into())],
            &mut [("user", user.to_string())],
        );
        let limits = vec![SpendLimit::new(scope, 1.into())];
        let spend = Spend::new(tenant(), id.to_string(), version.expect("valid"), limits);
        Ok(self.decide(spend).await?.verdict)
    }
}

fn tenant() -> TenantName {
    TenantName::new("t").expect("valid")
}

fn any_spend() -> impl Strategy<Value = Spend> {
    let measure = prop_oneof![
        Just(LimitMeasure::Sum),
        Just(LimitMeasure::Count),
        "[de]".prop_map(LimitMeasure::Distinct)
    ];
    let filter =
        prop::collection::btree_map("[de]", prop::collection::btree_set("[xyz]?", 1..3), 0..3);
    let limit = (measure, 0..2_u64, filter, -1..5_i64).prop_map(|(measure, from, filter, max)| {
        SpendLimit::new(
            Scope::new("m".into(), measure, [from, from + 2], filter),
            max.into(),
        )
    });
    let reading = (0..3_u64, -1..3_i64, "[xyz]?", "x?").prop_map(|(time_ms, value, d, e)| {
        Version::new(
            (0, time_ms),
            &mut [("m", value.into())],
            &mut [("d", d), ("e", e)],
        )
    });
    ("[a-z]", reading, vec(limit, 1..5))
        .prop_map(|(id, version, limits)| Spend::new(tenant(), id, version.expect("valid"), limits))
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn compare_with_the_model(rounds: Vec<Vec<Spend>>, partitions: u16, declines: u64) {
    let node = Node::new(partitions);
    let mut model = Readings::new();
    node.store.0.lock().declines = declines;
    // Each round is sent again, so that many spends are repeats.
    for spends in rounds.iter().chain(&rounds) {
        let decided = join_all(spends.iter().map(|spend| node.decide_forwarded(spend))).await;
        for (spend, decided) in spends.iter().zip(decided) {
            assert_eq!(decided, Ok(decide_serially(&mut model, spend)), "{spend:?}");
        }
        assert_eq!(node.store.0.lock().readings, model);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn concurrent_spends_are_decided_as_the_serial_model_does(
        rounds in vec(vec(any_spend(), 1..16), 1..5),
        partitions in 1..3_u16,
        declines in prop_oneof![Just(0), Just(1), Just(u64::MAX), any::<u64>()],
    ) {
        compare_with_the_model(rounds, partitions, declines);
    }
}

#[tokio::test(start_paused = true)]
async fn a_turn_outlasts_the_timeout_of_its_callers() {
    for partitions in [1, 2] {
        let node = Node::new(partitions);
        node.store.0.lock().delay = ACCEPT_TIMEOUT * 3 / 2;
        assert_eq!(
            node.spend(1, 0).await,
            Err(SpendError::Write(WriteError::TimedOut))
        );
        assert_eq!(node.spend(2, 0).await, Ok(SpendVerdict::Refused));
        assert_eq!(node.spend(1, 0).await, Ok(SpendVerdict::Repeat));
    }
}

#[tokio::test(start_paused = true)]
async fn an_inexact_read_decides_nothing() {
    let node = Node::new(1);
    node.store.0.lock().is_inexact = true;
    assert_eq!(node.spend(1, 0).await, Err(SpendError::Inexact));
    assert_eq!(node.store.0.lock().readings, Readings::new());
}

#[tokio::test(start_paused = true)]
async fn nothing_is_decided_in_or_after_a_turn_whose_log_ended() {
    let node = Node::new(2);
    node.store.0.lock().failure = Some(AppendError::OutcomeUnknown);
    let both = join_all([1, 2].map(|id| node.spend(id, 0))).await;
    assert_eq!(both, vec![Err(SpendError::Write(WriteError::LogEnded)); 2]);
    for id in 3..12 {
        assert_eq!(
            node.spend(id, 0).await,
            Err(SpendError::Write(WriteError::Closed))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_users_of_a_turn_share_one_read_and_leave_no_queue() {
    // Declined totals need one page, and then the ids again.
    for (declines, reads) in [(0, 1), (u64::MAX, 3)] {
        let node = Node::new(1);
        node.store.0.lock().declines = declines;
        let verdicts = join_all((0..20).map(|id| node.spend(id, id))).await;
        assert_eq!(verdicts, vec![Ok(SpendVerdict::Admitted); 20]);
        assert_eq!(node.store.0.lock().reads, reads);
        assert_eq!(node.spend(0, 0).await, Ok(SpendVerdict::Repeat));
        assert_eq!(node.store.0.lock().reads, 2 * reads);
        assert_eq!(node.spends.tenants(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_rejects_further_spends() {
    let node = Node::new(1);
    node.store.0.lock().delay = ACCEPT_TIMEOUT / 2;
    let later = async {
        sleep(Duration::from_secs(1)).await;
        join_all((0..=WAITING_MAX).map(|id| node.spend(1 + id, 0))).await
    };
    let (_, later) = tokio::join!(node.spend(0, 0), later);
    let errors: Vec<_> = later.into_iter().filter_map(Result::err).collect();
    assert_eq!(errors, [SpendError::Write(WriteError::Overloaded)]);
}

/// A spend with a limit of seats, in a period that ends at `to_ms`, with this many filters.
pub(crate) fn seat(user: u64, to_ms: u64, filters: usize) -> Spend {
    let filter = (0..filters).map(|at| (format!("d{at}"), [String::new()].into()));
    let measure = LimitMeasure::Distinct("user".into());
    let scope = Scope::new("m".into(), measure, [0, to_ms], filter.collect());
    let version = Version::new(
        (0, 1),
        &mut [("m", 1.into())],
        &mut [("user", user.to_string())],
    );
    let limits = vec![SpendLimit::new(scope, 1.into())];
    Spend::new(tenant(), user.to_string(), version.expect("valid"), limits)
}

pub(crate) fn seat_of(tenant: &str) -> Spend {
    let tenant = TenantName::new(tenant).expect("valid");
    Spend {
        tenant,
        ..seat(1, 9, 0)
    }
}

#[test]
fn different_seat_limits_are_not_multiplied_by_a_whole_turn() {
    let fitting = |spend: fn(u64) -> Spend| {
        let spends: Vec<_> = (0..128).map(spend).collect();
        turn::fitting(&spends.iter().collect::<Vec<_>>())
    };
    assert_eq!(fitting(|user| seat(user, 9, 0)), 128);
    assert!(fitting(|user| seat(user, 9 + user, 0)) < 32);
    assert_eq!(fitting(|user| seat(user, 9, 1_000)), 1);
}

#[tokio::test(start_paused = true)]
async fn large_spends_fill_their_queue_before_the_budget_of_all_posts() {
    let node = Node::new(1);
    let decided = join_all((0..20).map(|user| node.decide(seat(user, 9, 1_000)))).await;
    assert!(decided[..10].iter().all(Result::is_ok));
    assert_eq!(decided[19], Err(SpendError::Write(WriteError::Overloaded)));
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_cannot_be_read_fails_only_the_spends_that_have_it() {
    // A limit of seats reads a distinct count, and the number of each user's readings.
    for unreadable in [Aggregate::Distinct, Aggregate::Count] {
        let node = Node::new(1);
        node.store.0.lock().unreadable = Some(unreadable);
        let (seat, first, second) = tokio::join!(
            node.decide(seat(7, 9, 0)),
            node.spend(1, 7),
            node.spend(2, 7)
        );
        assert_eq!(seat, Err(SpendError::Read(UNREADABLE)));
        assert_eq!(
            (first, second),
            (Ok(SpendVerdict::Admitted), Ok(SpendVerdict::Refused))
        );
        assert_eq!(node.stored(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reading_that_lands_between_the_reads_of_its_retry_counts_once() {
    let spend = |id: u64| {
        let scope = Scope::new("m".into(), LimitMeasure::Sum, [0, 9], BTreeMap::new());
        Spend::new(
            tenant(),
            id.to_string(),
            seat(id, 9, 0).version,
            vec![SpendLimit::new(scope, 2.into())],
        )
    };
    let stored = |id| Readings::from([(spend(id).hash, spend(id).version)]);
    for (after, declines) in (0..6).flat_map(|after| [(after, 0), (after, u64::MAX)]) {
        let node = Node::new(1);
        node.store.0.lock().declines = declines;
        node.store.0.lock().readings = stored(1);
        node.store.0.lock().late = Some((after, stored(2)));
        let decided = join_all([1, 2, 3].map(|id| node.spends.spend(ANYBODY, spend(id)))).await;
        let is_refused = |decided: &Decided| decided.decision.verdict == SpendVerdict::Refused;
        let refused = Vec::from_iter(decided.iter().flatten().map(is_refused));
        assert_eq!(refused, [false, false, true], "after {after} reads");
    }
}

fn unlimited(id: &str, keeps_id: bool) -> Spend {
    let version = Version::new((0, 1), &mut [("m", 1.into())], &mut [("user", "ann")]);
    Spend::new(tenant(), id.into(), version.expect("valid"), Vec::new()).keeping_id(keeps_id)
}

#[test]
fn each_spend_of_a_turn_chooses_whether_its_id_is_stored() {
    let spends = [
        unlimited("hash", false),
        unlimited("text", true),
        unlimited("hash", false),
        unlimited("both", false),
        unlimited("both", true),
    ];
    let (_, items) = super::turn::decide(Default::default(), &spends.each_ref());
    let texts = items.readings().chunk().rows().map(|row| row.id);
    assert_eq!(texts.collect::<BTreeSet<_>>(), ["", "both", "text"].into());
    let hashes = items.readings().chunk().rows().map(|row| row.hash);
    assert_eq!(hashes.collect::<BTreeSet<_>>().len(), 3);
}

/// Release 0.11 rejects any further field.
#[test]
fn a_forwarded_spend_has_the_body_of_release_0_11() {
    let spend = unlimited("a", false);
    let version = String::from_utf8(Message::encode(&spend.version)).expect("JSON");
    let message = spend.to_message(None);
    let tenant = spend.tenant.as_str();
    let released =
        format!(r#"{{"tenant":"{tenant}","id":"a","version":{version},"limits":[],"key":null}}"#);
    assert_eq!(String::from_utf8_lossy(&message.encode()), released);
    assert_eq!(message.target(), "/internal/v1/spend?keeps_id=false");
}
