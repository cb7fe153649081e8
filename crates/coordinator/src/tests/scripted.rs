//! A scripted counter.
//!
//! Invariant: it keeps the contract of `Replica`, except for what its mode breaks.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use headcount_model::{Aggregate, Horizon, MeterAnswer, TenantName, Usage};
use headcount_replication::{
    AcceptanceEffect, Batch, BatchId, Epoch, LossId, Position, Requirement, Sequence,
};
use headcount_rpc::{
    Answer, Answering, Answers, CountsQuery, Coverage, ErasureReply, ErasureRequest, ListQuery,
    Listing, MeterQuery, Query, QueryError, ReadRequirement, Replica, Revision, ScannedUsage,
    Status, UsageQuery,
};

/// How a scripted counter answers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Answers,
    /// It rejects queries that must wait: its limit of waiting queries is reached.
    Busy,
    /// Its release knows neither distinct counts nor digests.
    Older,
    Silent,
    Gone,
}

#[derive(Clone)]
pub(super) struct Inside {
    pub position: Position,
    /// The barriers that came in this incarnation.
    pub barriers: BTreeMap<Epoch, Sequence>,
    /// The epochs that changed in this incarnation, each with its last commit.
    pub changed: BTreeMap<Epoch, u64>,
    pub life: u64,
    pub commits: u64,
    pub counts: BTreeMap<String, u64>,
    pub complete: bool,
    pub horizon: Horizon,
    /// How often it lost something in this incarnation.
    pub losses: u64,
    pub mode: Mode,
    /// Why it has stopped consuming its queue.
    pub problem: Option<String>,
    /// How often it was queried for the count of a tenant.
    pub asked: u64,
    /// How often it was queried for its coverage alone.
    pub probed: u64,
    /// How long it takes for a query about readings.
    pub meter_time: Duration,
    /// How many epochs the last query required, and how many its answer named.
    pub carried: (usize, usize),
    /// How often the counter has sent its whole position.
    pub whole_answers: u64,
}

impl Inside {
    /// What an answer to `requirement` names.
    fn covered(&mut self, requirement: &ReadRequirement) -> Requirement {
        let revision = Revision {
            life: self.life,
            commits: self.commits,
        };
        let known = requirement.since.filter(|since| since.leads_to(revision));
        let since = known.map_or(0, |known| known.commits);
        let mut covered = Requirement::default();
        let is_whole = known.is_none() && requirement.whole_position;
        self.whole_answers += u64::from(is_whole);
        for (epoch, part) in self.position.iter() {
            let changed = self.changed.get(&epoch);
            if is_whole || changed.is_some_and(|&commit| commit > since) {
                covered.add_all(epoch, &part.sequences);
            }
        }
        covered
    }
}

/// A counter that applies a batch when the test says so.
#[derive(Clone)]
pub(super) struct Scripted(pub Arc<Mutex<Inside>>, String);

impl Scripted {
    pub(crate) fn new(name: &str) -> Self {
        let inside = Inside {
            position: Position::default(),
            barriers: BTreeMap::new(),
            changed: BTreeMap::new(),
            life: 1,
            commits: 0,
            counts: BTreeMap::new(),
            complete: true,
            horizon: Horizon::NONE,
            losses: 0,
            mode: Mode::Answers,
            problem: None,
            asked: 0,
            probed: 0,
            meter_time: Duration::ZERO,
            carried: (0, 0),
            whole_answers: 0,
        };
        Self(Arc::new(Mutex::new(inside)), name.to_owned())
    }

    pub(crate) fn apply(&self, batch: &Batch) {
        let mut inside = self.0.lock();
        let id = batch.id();
        if batch.is_barrier() {
            inside.barriers.insert(id.epoch, id.sequence);
            return;
        }
        inside.commits += 1;
        let commits = inside.commits;
        let lost = batch
            .acceptance()
            .map_or(&[][..], |effect| &effect.losses[..]);
        for &(epoch, first, last) in lost {
            for sequence in first..=last {
                let lost = BatchId { epoch, sequence };
                inside.position.record(lost, 0);
            }
            inside.changed.insert(epoch, commits);
        }
        let own = LossId::new(inside.life, inside.losses);
        let effect = batch.acceptance().map(|of| of.completes.of(&self.1, own));
        inside.complete |= effect == Some(AcceptanceEffect::Complete);
        inside.position.record(id, batch.checksum());
        inside.changed.insert(id.epoch, commits);
        for items in batch.tenants() {
            inside.horizon = inside
                .horizon
                .max(items.tenant.horizon().unwrap_or_default());
            *inside.counts.entry(items.tenant.to_string()).or_default() +=
                items.hashes.len() as u64;
        }
    }

    /// Restarts the counter, keeping its data.
    pub(crate) fn restart(&self) {
        let mut inside = self.0.lock();
        inside.life += 1;
        inside.losses = 0;
        inside.barriers.clear();
        inside.changed.clear();
        inside.commits = 0;
    }

    /// Records that its queue may have lost something.
    pub(crate) fn lose(&self) {
        let mut inside = self.0.lock();
        inside.complete = false;
        inside.losses += 1;
    }

    /// Restarts the counter with an empty disk.
    pub(crate) fn lose_disk(&self) {
        self.restart();
        let mut inside = self.0.lock();
        inside.position = Position::default();
        inside.counts.clear();
        inside.complete = false;
    }

    pub(crate) fn set(&self, mode: Mode) {
        self.0.lock().mode = mode;
    }
}

/// How a scripted counter answers one type of query.
trait Script<Q: Query> {
    fn play<'a>(&'a self, query: &'a Q, asked: &'a ReadRequirement) -> Answering<'a, Q>;
}

impl Scripted {
    /// Plays the script for `S`, if `query` has that type.
    fn play_as<'a, S: Query, Q: Query>(
        &'a self,
        query: &'a Q,
        asked: &'a ReadRequirement,
    ) -> Option<Answering<'a, Q>>
    where
        Self: Script<S>,
    {
        let played = self.play((query as &dyn Any).downcast_ref::<S>()?, asked);
        let same = |value| {
            *(Box::new(value) as Box<dyn Any>)
                .downcast()
                .expect("Q is S")
        };
        Some(played.map(move |answer| Ok(answer?.map(same))).boxed())
    }
}

/// A new type of query needs no script.
impl<Q: Query> Answers<Q> for Scripted {
    fn read<'a>(&'a self, query: &'a Q, asked: &'a ReadRequirement) -> Answering<'a, Q> {
        (self.play_as::<CountsQuery, Q>(query, asked))
            .or_else(|| self.play_as::<ListQuery, Q>(query, asked))
            .or_else(|| self.play_as::<UsageQuery, Q>(query, asked))
            .or_else(|| self.play_as::<MeterQuery, Q>(query, asked))
            .expect("a scripted query")
    }
}

impl Script<CountsQuery> for Scripted {
    fn play<'a>(
        &'a self,
        CountsQuery(tenants): &'a CountsQuery,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, CountsQuery> {
        async move {
            let deadline = Instant::now() + requirement.wait;
            self.0.lock().asked += u64::from(!tenants.is_empty());
            self.0.lock().probed += u64::from(tenants.is_empty());
            loop {
                {
                    let mut inside = self.0.lock();
                    if inside.mode == Mode::Gone {
                        return Err(QueryError::Unreachable("gone".into()));
                    }
                    let covers = inside.complete && inside.position.covers(&requirement.batches);
                    let barriers = requirement.barriers.iter().all(|id| {
                        let last = inside.barriers.get(&(id.epoch));
                        last.is_some_and(|&last| last >= id.sequence)
                    });
                    let full = covers && barriers;
                    let must_wait = !full && Instant::now() < deadline;
                    if inside.mode == Mode::Busy && must_wait {
                        return Err(QueryError::Busy);
                    }
                    let answers = matches!(inside.mode, Mode::Answers | Mode::Busy | Mode::Older);
                    if answers && !must_wait {
                        let covered = inside.covered(requirement);
                        inside.carried = (requirement.batches.len(), covered.len());
                        let count = |tenant: &TenantName| {
                            inside.counts.get(tenant.as_str()).copied().unwrap_or(0)
                        };
                        return Ok(Answer {
                            coverage: Coverage {
                                life: inside.life,
                                barriers,
                                has_batches: covers,
                                covered,
                                commits: inside.commits,
                                loss: (!inside.complete)
                                    .then(|| LossId::new(inside.life, inside.losses)),
                                taken_back: Default::default(),
                            },
                            value: headcount_rpc::Counts(tenants.iter().map(count).collect()),
                        });
                    }
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        .boxed()
    }
}

/// How long a scripted counter takes for a page.
pub(super) const PAGE_TIME: Duration = Duration::from_millis(50);

/// Every page is empty, and counts as a query for a tenant.
impl Script<ListQuery> for Scripted {
    fn play<'a>(
        &'a self,
        _: &'a ListQuery,
        asked: &'a ReadRequirement,
    ) -> Answering<'a, ListQuery> {
        async move {
            let one = CountsQuery([super::tenant()].into());
            let Answer { coverage, .. } = self.play(&one, asked).await?;
            tokio::time::sleep(PAGE_TIME).await;
            let tenants = Vec::new();
            let more = false;
            let value = Listing { tenants, more };
            Ok(Answer { coverage, value })
        }
        .boxed()
    }
}

/// How long a scripted counter takes for a scan.
pub(super) const SCAN_TIME: Duration = Duration::from_secs(10);

/// The total is the count of the tenant. A scan counts as a query for it.
impl Script<UsageQuery> for Scripted {
    fn play<'a>(
        &'a self,
        query: &'a UsageQuery,
        asked: &'a ReadRequirement,
    ) -> Answering<'a, UsageQuery> {
        async move {
            let one = CountsQuery([super::tenant()].into());
            let Answer { coverage, value } = self.play(&one, asked).await?;
            tokio::time::sleep(SCAN_TIME).await;
            let total = value.0[0];
            let none = Usage::none(query.period());
            let usage = Usage {
                total,
                sightings: total,
                ..none
            };
            let value = ScannedUsage::Usage(vec![usage]);
            Ok(Answer { coverage, value })
        }
        .boxed()
    }
}

/// The count of the tenant is its number of readings.
impl Script<MeterQuery> for Scripted {
    fn play<'a>(
        &'a self,
        query: &'a MeterQuery,
        asked: &'a ReadRequirement,
    ) -> Answering<'a, MeterQuery> {
        async move {
            let is_hashed = query.question.page().is_some_and(|page| {
                matches!(page.aggregate, Aggregate::Distinct | Aggregate::Digest)
            });
            if is_hashed && self.0.lock().mode == Mode::Older {
                return Err(QueryError::Unknown);
            }
            let one = CountsQuery([super::tenant()].into());
            let Answer { coverage, value } = self.play(&one, asked).await?;
            let Inside {
                horizon,
                meter_time,
                ..
            } = *self.0.lock();
            if !meter_time.is_zero() {
                tokio::time::sleep(meter_time).await;
            }
            if query.question.begins_before(horizon) {
                return Err(QueryError::Expired(horizon));
            }
            let value = MeterAnswer {
                horizon,
                ids: value.0[0],
                ..MeterAnswer::default()
            };
            Ok(Answer { coverage, value })
        }
        .boxed()
    }
}

impl Replica for Scripted {
    fn growth(&self) -> BoxFuture<'_, Result<headcount_model::Growth, QueryError>> {
        std::future::ready(Ok(Default::default())).boxed()
    }

    fn erasure(&self, _: ErasureRequest) -> BoxFuture<'_, Result<ErasureReply, QueryError>> {
        std::future::ready(Ok(ErasureReply::default())).boxed()
    }

    fn name(&self) -> &str {
        &self.1
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>> {
        let inside = self.0.lock();
        let status = Status {
            complete: inside.complete,
            problem: inside.problem.clone(),
            ..Status::default()
        };
        let status = match inside.mode {
            Mode::Silent => return std::future::pending().boxed(),
            Mode::Gone => Err(QueryError::Unreachable("gone".into())),
            _ => Ok(status),
        };
        std::future::ready(status).boxed()
    }
}
