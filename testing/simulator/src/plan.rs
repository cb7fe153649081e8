//! The plan that a seed generates for a run, and the shrinking of failing plans.
//!
//! Invariant: a plan and its seed fully determine a run, even after shrinking.

use std::fmt;
use std::time::Duration;

use headcount_checker::Dice;
use headcount_log_amqp::QueueType;

use crate::hardship::Hardship;
use crate::scenarios::Scenario;

/// Virtual time for which clients work and hardships happen. A node that was silent for a minute
/// counts as gone, so some runs are longer than that.
const WORK_S: u64 = 60;
const LONG_WORK_S: u64 = 200;
/// One run in this many is long.
const LONG_RUNS: u64 = 8;
/// How much more often some hardships happen than others.
const OFTEN: usize = 5;
/// The shortest virtual time to which a failing run is shrunk.
const WORK_MIN: Duration = Duration::from_secs(5);
/// Further room for spends, which count as waiting posts. Spends that are shed cannot race.
const WAITING_SPENDS: usize = 4;

/// The size of a run and its hardships.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    pub seed: u64,
    pub coordinators: usize,
    pub counters: usize,
    pub writers: usize,
    pub readers: usize,
    /// The faults to draw from. Repeating an entry raises its weight.
    pub hardships: Vec<Hardship>,
    /// The longest time between two hardships, in milliseconds.
    pub between_ms: u64,
    /// How many hardships can happen at the same time.
    pub at_once: usize,
    /// How many of a thousand publishes lose their connection.
    pub losses_per_mille: u64,
    pub work: Duration,
    /// The number of broker nodes.
    pub broker_nodes: usize,
    pub queue_type: QueueType,
    /// How many posts can wait at a coordinator.
    pub waiting_posts_max: usize,
    /// How many times its size a post counts for pacing. Some dozen posts, or two or three, then
    /// fill a window.
    pub post_inflation: u16,
    /// Whether clients also post events and read usage. Set only by a flag, so that recorded seeds
    /// still reproduce.
    pub has_events: bool,
    /// Whether extra clients void, erase and purge. Set only by a flag.
    pub has_deletions: bool,
    /// Whether extra clients post readings. Set only by a flag.
    pub has_readings: bool,
    /// Whether an operator expires readings. Set only by a flag.
    pub has_expiry: bool,
    /// Whether extra clients spend, and extra faults target the spend lock. Set only by a flag.
    pub has_spends: bool,
    /// A scripted scenario that replaces the random faults.
    pub scenario: Option<Scenario>,
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seed {}: {} coordinators, {} counters, {} broker nodes with {:?} queues, {} writers, \
             {} readers, {} s, {} ‰ of publishes lost, {} at once after up to {} ms of {:?}",
            self.seed,
            self.coordinators,
            self.counters,
            self.broker_nodes,
            self.queue_type,
            self.writers,
            self.readers,
            self.work.as_secs(),
            self.losses_per_mille,
            self.at_once,
            self.between_ms,
            self.hardships
        )?;
        self.loads().try_for_each(|load| write!(f, ", with {load}"))
    }
}

impl Plan {
    /// The names of the options that let clients do more than post items.
    pub(crate) fn loads(&self) -> impl Iterator<Item = &'static str> {
        let deletions = self.has_deletions.then_some("deletions");
        let readings = self.has_readings.then_some("readings");
        readings
            .or(deletions)
            .or(self.has_events.then_some("events"))
            .into_iter()
            .chain(self.has_expiry.then_some("expiry"))
            .chain(self.has_spends.then_some("spends"))
    }

    pub(crate) fn draw(seed: u64) -> Self {
        let mut dice = Dice::seeded(seed);
        let drawn = Hardship::ALL.into_iter().flat_map(|hardship| {
            let times = [0, 0, 0, 1, 1, OFTEN][dice.below(6) as usize];
            std::iter::repeat_n(hardship, times)
        });
        let hardships = drawn.collect();
        let is_long = dice.below(LONG_RUNS) == 0;
        let broker_nodes = 1 + dice.below(2) as usize;
        Self {
            seed,
            coordinators: 1 + dice.below(2) as usize,
            counters: 1 + dice.below(3) as usize,
            writers: 1 + dice.below(4) as usize,
            readers: 1 + dice.below(3) as usize,
            hardships,
            at_once: 1 + dice.below(3) as usize,
            between_ms: [1_500, 6_000, 20_000][dice.below(3) as usize],
            losses_per_mille: [0, 0, 20, 200][dice.below(4) as usize],
            work: Duration::from_secs(if is_long { LONG_WORK_S } else { WORK_S }),
            broker_nodes,
            // Classic queues are for a broker of one node.
            queue_type: match dice.below(2) {
                0 if broker_nodes == 1 => QueueType::Classic,
                _ => QueueType::Quorum,
            },
            waiting_posts_max: [2, 100][dice.below(2) as usize],
            post_inflation: [1, 512, 4_096][dice.below(3) as usize],
            has_events: false,
            has_deletions: false,
            has_readings: false,
            has_expiry: false,
            has_spends: false,
            scenario: None,
        }
    }

    /// A scenario. The seed draws the broker, the coordinators, the clients and all delays.
    pub(crate) fn of(scenario: Scenario, seed: u64) -> Self {
        let mut plan = Self {
            scenario: Some(scenario),
            counters: scenario.counters(),
            ..Self::quiet(seed)
        };
        if scenario.needs_nodes() {
            (plan.broker_nodes, plan.queue_type) = (2, QueueType::Quorum);
        }
        plan
    }

    /// The seed's plan without any faults.
    pub(crate) fn quiet(seed: u64) -> Self {
        Self {
            hardships: Vec::new(),
            losses_per_mille: 0,
            ..Self::draw(seed)
        }
    }

    /// The same faults, with two or three coordinators that compete for the spend lock. Spends
    /// replace most other requests.
    pub(crate) fn with_spends(mut self) -> Self {
        // Duels need several broker nodes, and any four seeds in a row must have some.
        if !self.seed.is_multiple_of(4) {
            (self.broker_nodes, self.queue_type) = (2, QueueType::Quorum);
        }
        Self {
            has_spends: true,
            coordinators: self.coordinators + 1,
            writers: 1,
            readers: 1,
            waiting_posts_max: self.waiting_posts_max + WAITING_SPENDS,
            ..self
        }
    }

    /// Plans that are smaller by one step.
    fn smaller(&self) -> Vec<Self> {
        let mut plans = Vec::new();
        let mut less = |change: &dyn Fn(&mut Self)| {
            let mut plan = self.clone();
            change(&mut plan);
            if plan != *self {
                plans.push(plan);
            }
        };
        less(&|plan| plan.work = (plan.work / 2).max(WORK_MIN));
        for at in 0..self.hardships.len() {
            less(&|plan| {
                plan.hardships.remove(at);
            });
        }
        less(&|plan| plan.at_once = 1);
        less(&|plan| plan.losses_per_mille = 0);
        less(&|plan| plan.readers = 1);
        less(&|plan| plan.writers = 1);
        less(&|plan| plan.coordinators = 1 + usize::from(plan.has_spends));
        if !self.scenario.is_some_and(Scenario::needs_nodes) {
            less(&|plan| plan.broker_nodes = 1);
        }
        let counters_min = self.scenario.map_or(1, Scenario::counters);
        less(&|plan| plan.counters = (plan.counters - 1).max(counters_min));
        less(&|plan| plan.work = (plan.work * 3 / 4).max(WORK_MIN));
        plans
    }

    /// Shrinks a failing plan in at most `runs_max` runs. `fails` runs a candidate plan.
    pub(crate) fn shrink(mut self, runs_max: usize, fails: impl Fn(&Self) -> bool) -> Self {
        let mut runs = 0;
        'smaller: loop {
            for plan in self.smaller() {
                if runs == runs_max {
                    return self;
                }
                runs += 1;
                if fails(&plan) {
                    self = plan;
                    continue 'smaller;
                }
            }
            return self;
        }
    }
}
