//! The spends against one hard limit, and which decisions are right for them.
//!
//! Invariant: the stored spends never exceed the limit together, whatever their answers were. An
//! [`Exception`] suspends only the rules that its cause can break.

mod ledger;
mod reservations;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use thiserror::Error;

pub use ledger::{QUOTA_MAX, SPENDING, SpendEvent, SpendFigures, SpendLedger};
pub use reservations::{RESERVING, Reservations};

/// The answer to one attempt of a spend, with the limit's total just after the decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// 200 with `"repeat":false`.
    New(u64),
    /// 200 with `"repeat":true`.
    Repeat(u64),
    /// 402.
    Refused(u64),
    /// 503, or no answer. The reading may count, now or later.
    Unknown,
}

impl Outcome {
    /// Reads an answer. `None` means that a valid spend must not get this answer.
    pub fn parse(status: u16, body: &Value) -> Option<Self> {
        let limit = &body["limits"][0];
        let total = limit["total"].as_str().and_then(|text| text.parse().ok());
        let exceeded = limit["exceeded"].as_bool();
        match (status, body["repeat"].as_bool(), exceeded) {
            (200, Some(false), Some(false)) => total.map(Self::New),
            (200, Some(true), Some(false)) => total.map(Self::Repeat),
            (402, _, Some(true)) => total.map(Self::Refused),
            (503, ..) => Some(Self::Unknown),
            _ => None,
        }
    }
}

/// A documented way to exceed a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exception {
    /// A restore or an accepted loss may drop acknowledged readings.
    Loss,
}

/// A broken promise about spends.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SpendViolation {
    #[error("spends answered as new add up to {sum}, above the limit of {max}")]
    Overspent { sum: u64, max: u64 },
    #[error("{0} was answered as new twice")]
    NewTwice(String),
    #[error("{0} was acknowledged before this attempt, which is no repeat")]
    NoRepeat(String),
    #[error("{0} is a repeat, but no other attempt can have stored it")]
    FalseRepeat(String),
    #[error("{id} of {amount} got {outcome:?} with a limit of {max}")]
    WrongDecision {
        id: String,
        amount: u64,
        outcome: Outcome,
        max: u64,
    },
    #[error("the total is {total}, not {right:?}")]
    WrongTotal {
        total: u64,
        right: RangeInclusive<u64>,
    },
    #[error("{0} was admitted without counting every spend admitted before it")]
    NotSerial(String),
    #[error("{0} got 200, but is not stored")]
    Lost(String),
    #[error("{0} is stored, but was refused each time, or never attempted with this amount")]
    Unadmitted(String),
    #[error("{sum} are stored, above the limit of {max}")]
    Excess { sum: u64, max: u64 },
}

/// All attempts of one id.
#[derive(Debug, Default)]
struct Spend {
    amount: u64,
    /// The attempts that were not refused, including unanswered ones.
    unrefused: u32,
    /// The attempts that got 200.
    acknowledged: u32,
    /// The total with which the id was answered as new.
    new_total: Option<u64>,
}

/// An attempt that has begun. Its outcome is unknown until it is judged.
#[derive(Debug)]
pub struct Attempt {
    id: String,
    was_acknowledged: bool,
    /// The sum of the other ids that were acknowledged before the attempt.
    floor: u64,
}

/// A limit on a sum that only spends of amounts above 0 change: no posts, settlements or voids.
#[derive(Debug)]
pub struct Quota {
    max: u64,
    spends: BTreeMap<String, Spend>,
    exception: Option<Exception>,
}

impl Quota {
    pub fn new(max: u64) -> Self {
        Self {
            max,
            spends: BTreeMap::new(),
            exception: None,
        }
    }

    /// Call this before the cause of an exception. The exception stays for the quota's life.
    pub fn allow(&mut self, exception: Exception) {
        self.exception = self.exception.max(Some(exception));
    }

    fn is_durable(&self) -> bool {
        self.exception != Some(Exception::Loss)
    }

    fn sum(&self, counts: impl Fn(&str, &Spend) -> bool) -> u64 {
        let counting = self.spends.iter().filter(|(id, spend)| counts(id, spend));
        counting.map(|(_, spend)| spend.amount).sum()
    }

    /// The sum of the spends that were answered as new.
    pub fn admitted(&self) -> u64 {
        self.sum(|_, spend| spend.new_total.is_some())
    }

    /// Call this before a spend is sent, also for each retry.
    pub fn attempt(&mut self, id: &str, amount: u64) -> Attempt {
        let floor = self.sum(|other, spend| other != id && spend.acknowledged > 0);
        let spend = self.spends.entry(id.to_owned()).or_insert(Spend {
            amount,
            ..Spend::default()
        });
        assert!(amount > 0 && amount == spend.amount, "the amount of {id}");
        spend.unrefused += 1;
        Attempt {
            id: id.to_owned(),
            was_acknowledged: spend.acknowledged > 0,
            floor,
        }
    }

    /// Records an answer and checks it.
    pub fn judge(&mut self, attempt: Attempt, outcome: Outcome) -> Result<(), SpendViolation> {
        let id = attempt.id;
        let max = self.max;
        let is_durable = self.is_durable();
        let spend = self.spends.get_mut(&id).expect("an attempt of this quota");
        let amount = spend.amount;
        let was_new = spend.new_total.is_some();
        let (total, floor, fits_total) = match outcome {
            Outcome::Unknown => return Ok(()),
            Outcome::New(total) => {
                spend.acknowledged += 1;
                spend.new_total = Some(total);
                (total, attempt.floor + amount, total <= max)
            }
            Outcome::Repeat(total) => {
                spend.acknowledged += 1;
                (total, attempt.floor + amount, true)
            }
            Outcome::Refused(total) => {
                spend.unrefused -= 1;
                (total, attempt.floor, total + amount > max)
            }
        };
        let unrefused = spend.unrefused;
        let sum = self.admitted();
        let is_serial = self.exception.is_none();
        match outcome {
            Outcome::New(_) if is_serial && was_new => Err(SpendViolation::NewTwice(id)),
            Outcome::New(_) if is_serial && sum > max => {
                Err(SpendViolation::Overspent { sum, max })
            }
            Outcome::New(_) | Outcome::Refused(_) if is_durable && attempt.was_acknowledged => {
                Err(SpendViolation::NoRepeat(id))
            }
            Outcome::Repeat(_) if unrefused == 1 => Err(SpendViolation::FalseRepeat(id)),
            _ if !fits_total => Err(SpendViolation::WrongDecision {
                id,
                amount,
                outcome,
                max,
            }),
            // Another attempt of the id may land between the reads of the id and of the total.
            Outcome::New(_) if unrefused > 1 => self.check_total(total, floor, amount),
            _ => self.check_total(total, floor, 0),
        }
    }

    fn check_total(&self, total: u64, floor: u64, slack: u64) -> Result<(), SpendViolation> {
        let floor = if self.is_durable() { floor } else { 0 };
        let right = floor..=self.sum(|_, spend| spend.unrefused > 0) + slack;
        if right.contains(&total) {
            return Ok(());
        }
        Err(SpendViolation::WrongTotal { total, right })
    }

    /// Checks the amounts by id that a strong read lists after the last answer. Returns by how much
    /// they exceed the limit, which only an exception allows.
    pub fn verify(&self, stored: &BTreeMap<String, u64>) -> Result<u64, SpendViolation> {
        for (id, &amount) in stored {
            let spend = self.spends.get(id);
            if spend.is_none_or(|spend| spend.unrefused == 0 || spend.amount != amount) {
                return Err(SpendViolation::Unadmitted(id.clone()));
            }
        }
        for (id, spend) in &self.spends {
            if self.is_durable() && spend.acknowledged > 0 && !stored.contains_key(id) {
                return Err(SpendViolation::Lost(id.clone()));
            }
        }
        let sum: u64 = stored.values().sum();
        if self.exception.is_none() {
            if sum > self.max {
                return Err(SpendViolation::Excess { sum, max: self.max });
            }
            self.verify_order()?;
        }
        Ok(sum.saturating_sub(self.max))
    }

    /// Finds races far below the limit too: each new spend's total includes the new spends before
    /// it. If any order satisfies this rule, the order of the totals does.
    fn verify_order(&self) -> Result<(), SpendViolation> {
        let spends = self.spends.iter();
        let new = spends.filter_map(|(id, spend)| Some((spend.new_total?, spend.amount, id)));
        let mut new: Vec<_> = new.collect();
        new.sort_unstable();
        let mut sum = 0;
        for (total, amount, id) in new {
            sum += amount;
            if total < sum {
                return Err(SpendViolation::NotSerial(id.clone()));
            }
        }
        Ok(())
    }
}
