//! The quotas of a load of spends, learned from events that a history can store.
//!
//! Invariant: the same events in the same order give the same violations and the same figures.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Attempt, Outcome, Quota, SpendViolation};

/// The tenants of a load of spends. They have no items.
pub const SPENDING: [&str; 2] = ["with-spends-1", "with-spends-2"];

/// The limit of each quota of a load.
pub const QUOTA_MAX: u64 = 60;

/// What clients did and saw. An attempt and its answer have the same number.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum SpendEvent {
    Attempted {
        number: u64,
        quota: u64,
        id: String,
        amount: u64,
    },
    Answered {
        number: u64,
        outcome: Outcome,
    },
    /// The amounts by id that a strong read listed after the last answer.
    Stored {
        quota: u64,
        amounts: BTreeMap<String, u64>,
    },
}

/// Numbers of answers and of quotas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpendFigures {
    pub new: u64,
    pub repeats: u64,
    pub refused: u64,
    pub unknown: u64,
    /// Quotas whose stored readings were right.
    pub verified: u64,
}

/// What is known about the quotas, by their numbers.
#[derive(Debug, Default)]
pub struct SpendLedger {
    pub figures: SpendFigures,
    quotas: BTreeMap<u64, Quota>,
    /// The unanswered attempts, each with its quota.
    open: BTreeMap<u64, (u64, Attempt)>,
}

impl SpendLedger {
    /// The numbers of the quotas that have attempts.
    pub fn quotas(&self) -> Vec<u64> {
        self.quotas.keys().copied().collect()
    }

    fn quota(&mut self, number: u64) -> &mut Quota {
        let quota = self.quotas.entry(number);
        quota.or_insert_with(|| Quota::new(QUOTA_MAX))
    }

    /// Records an event and checks it. An error begins with the quota's number.
    pub fn tell(&mut self, event: &SpendEvent) -> Result<(), String> {
        let (quota, checked) = match event {
            SpendEvent::Attempted {
                number,
                quota,
                id,
                amount,
            } => {
                let attempt = self.quota(*quota).attempt(id, *amount);
                self.open.insert(*number, (*quota, attempt));
                return Ok(());
            }
            SpendEvent::Answered { number, outcome } => {
                match outcome {
                    Outcome::New(_) => self.figures.new += 1,
                    Outcome::Repeat(_) => self.figures.repeats += 1,
                    Outcome::Refused(_) => self.figures.refused += 1,
                    Outcome::Unknown => self.figures.unknown += 1,
                }
                let (quota, attempt) = self.open.remove(number).expect("an open attempt");
                (quota, self.quota(quota).judge(attempt, *outcome))
            }
            SpendEvent::Stored { quota, amounts } => (*quota, self.verify(*quota, amounts)),
        };
        checked.map_err(|violation| format!("quota {quota}: {violation}"))
    }

    fn verify(&mut self, quota: u64, stored: &BTreeMap<String, u64>) -> Result<(), SpendViolation> {
        self.quotas[&quota].verify(stored)?;
        self.figures.verified += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two concurrent spends of the whole limit are both stored, and the first is answered as new.
    fn race(ledger: &mut SpendLedger, quota: u64, second: Outcome) -> Result<(), String> {
        let amounts = BTreeMap::from(["a", "b"].map(|id| (id.to_owned(), QUOTA_MAX)));
        for (number, (id, amount)) in (0..).zip(amounts.clone()) {
            ledger.tell(&SpendEvent::Attempted {
                number,
                quota,
                id,
                amount,
            })?;
        }
        for (number, outcome) in (0..).zip([Outcome::New(QUOTA_MAX), second]) {
            ledger.tell(&SpendEvent::Answered { number, outcome })?;
        }
        ledger.tell(&SpendEvent::Stored { quota, amounts })
    }

    #[test]
    fn no_outcome_may_exceed_a_quota() {
        let mut ledger = SpendLedger::default();
        let new = Outcome::New(QUOTA_MAX);
        let error = race(&mut ledger, 0, Outcome::Unknown).unwrap_err();
        assert_eq!(error, "quota 0: 120 are stored, above the limit of 60");
        let error = race(&mut ledger, 2, new).unwrap_err();
        assert!(
            error.starts_with("quota 2: spends answered as new"),
            "{error}"
        );
        let figures = SpendFigures {
            new: 3,
            unknown: 1,
            ..SpendFigures::default()
        };
        assert_eq!(ledger.figures, figures);
    }
}
