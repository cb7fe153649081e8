//! The reservations against one limit, with their settlements and deadlines, and which decisions
//! are right for them. The caller passes in the service's clock, in milliseconds.
//!
//! Invariant: a call holds its estimate, its settlement or nothing. An estimate is held until its
//! deadline, and refuses nobody after it. Only settlements are usage.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::{Outcome, SpendViolation};

/// The tenant of a load of reservations. It has no items.
pub const RESERVING: &str = "with-reservations";

/// Stands for an event that has not happened, or may still happen.
const NEVER: u64 = u64::MAX;

/// When a request was sent, and when it was acknowledged.
#[derive(Debug, Clone, Copy)]
struct Times {
    sent_ms: u64,
    acknowledged_ms: u64,
}

/// All requests of one id.
#[derive(Debug)]
struct Call {
    estimate: u64,
    release_after_ms: u64,
    /// `None` after a refusal.
    reserved: Option<Times>,
    settled: Option<(u64, Times)>,
}

impl Call {
    /// What the call may hold at some instant of `during`. Only a refusal is sure to wait for the
    /// release of an overdue estimate.
    fn holds(&self, during: &RangeInclusive<u64>, is_refusal: bool) -> Vec<u64> {
        let start_ms = *during.start();
        let end_ms = *during.end();
        let mut amounts = Vec::from_iter(self.settled.map(|(amount, _)| amount));
        if self
            .settled
            .is_some_and(|(_, times)| times.acknowledged_ms < start_ms)
        {
            return amounts;
        }
        let Some(reserved) = self.reserved else {
            amounts.push(0);
            return amounts;
        };
        let deadline = |ms: u64| ms.saturating_add(self.release_after_ms);
        if reserved.acknowledged_ms >= start_ms || deadline(reserved.sent_ms) <= end_ms {
            amounts.push(0);
        }
        if !is_refusal || deadline(reserved.acknowledged_ms) >= start_ms {
            amounts.push(self.estimate);
        }
        amounts
    }
}

/// A limit on a sum that only reservations and their settlements change. Each id is reserved once.
#[derive(Debug)]
pub struct Reservations {
    max: u64,
    calls: BTreeMap<String, Call>,
}

impl Reservations {
    pub fn new(max: u64) -> Self {
        let calls = BTreeMap::new();
        Self { max, calls }
    }

    fn call(&mut self, id: &str) -> &mut Call {
        self.calls.get_mut(id).expect("an id that was reserved")
    }

    /// Call this before a reservation is sent.
    pub fn reserve(&mut self, id: &str, estimate: u64, release_after_ms: u64, now_ms: u64) {
        let reserved = Some(Times {
            sent_ms: now_ms,
            acknowledged_ms: NEVER,
        });
        let call = Call {
            estimate,
            release_after_ms,
            reserved,
            settled: None,
        };
        assert!(self.calls.insert(id.to_owned(), call).is_none(), "{id}");
    }

    /// Records the answer to a reservation, and checks it.
    pub fn judge(&mut self, id: &str, outcome: Outcome, now_ms: u64) -> Result<(), SpendViolation> {
        let max = self.max;
        let call = self.call(id);
        let amount = call.estimate;
        let times = call.reserved.as_mut().expect("one answer");
        let during = times.sent_ms..=now_ms;
        let (total, own, is_right) = match outcome {
            Outcome::Unknown => return Ok(()),
            Outcome::Repeat(_) => return Err(SpendViolation::FalseRepeat(id.to_owned())),
            Outcome::New(total) => {
                times.acknowledged_ms = now_ms;
                (total, amount, total <= max)
            }
            Outcome::Refused(total) => {
                call.reserved = None;
                (total, 0, total + amount > max)
            }
        };
        if !is_right {
            let id = id.to_owned();
            return Err(SpendViolation::WrongDecision {
                id,
                amount,
                outcome,
                max,
            });
        }
        let is_refusal = matches!(outcome, Outcome::Refused(_));
        let mut least = own;
        let mut most = own;
        for (_, other) in self.calls.iter().filter(|(other, _)| *other != id) {
            let amounts = other.holds(&during, is_refusal);
            least += amounts.iter().min().unwrap_or(&0);
            most += amounts.iter().max().unwrap_or(&0);
        }
        let right = least..=most;
        (right.contains(&total)).ok_or(SpendViolation::WrongTotal { total, right })
    }

    /// Call this before the reading that settles a call is first sent. An amount of 0 cancels.
    pub fn settle(&mut self, id: &str, amount: u64, now_ms: u64) {
        let times = Times {
            sent_ms: now_ms,
            acknowledged_ms: NEVER,
        };
        self.call(id).settled = Some((amount, times));
    }

    /// Call this when a settlement has got 200.
    pub fn acknowledge_settlement(&mut self, id: &str, now_ms: u64) {
        let (_, times) = self.call(id).settled.as_mut().expect("a settlement");
        times.acknowledged_ms = now_ms;
    }

    /// Checks the amounts by id that a strong read lists, once all settlements are acknowledged and
    /// all estimates are released.
    pub fn verify(&self, listed: &BTreeMap<String, u64>) -> Result<(), SpendViolation> {
        let settled = |call: &Call| call.settled.map(|(amount, _)| amount);
        for (id, amount) in listed {
            let call = self.calls.get(id).filter(|it| settled(it) == Some(*amount));
            let is_cancelled = |call: &Call| {
                *amount == 0 && call.reserved.is_some_and(|it| it.acknowledged_ms != NEVER)
            };
            if call.is_none_or(is_cancelled) {
                return Err(SpendViolation::Unadmitted(id.clone()));
            }
        }
        let mut calls = self.calls.iter();
        let lost = calls.find(|(id, call)| settled(call) > Some(0) && !listed.contains_key(*id));
        lost.map_or(Ok(()), |(id, _)| Err(SpendViolation::Lost(id.clone())))
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome::{New, Refused};
    use super::*;

    /// `a` has held 6 of 10 from the time 1, with a deadline of 100 or 101.
    fn with_estimate() -> Reservations {
        let mut all = Reservations::new(10);
        all.reserve("a", 6, 100, 0);
        all.judge("a", New(6), 1).unwrap();
        all
    }

    fn accepts(mut all: Reservations, now_ms: u64, outcome: Outcome) -> bool {
        all.reserve("b", 5, 100, now_ms);
        all.judge("b", outcome, now_ms + 1).is_ok()
    }

    #[test]
    fn an_estimate_is_held_until_its_deadline_and_refuses_nobody_after_it() {
        for (now_ms, admits, refuses) in [(50, false, true), (100, true, true), (102, true, false)]
        {
            assert_eq!(accepts(with_estimate(), now_ms, New(5)), admits);
            assert_eq!(accepts(with_estimate(), now_ms, Refused(6)), refuses);
        }
    }

    #[test]
    fn a_settlement_replaces_the_estimate_even_after_the_deadline() {
        let settled = |amount| {
            let mut all = with_estimate();
            all.settle("a", amount, 200);
            all.acknowledge_settlement("a", 201);
            all
        };
        assert!(accepts(settled(2), 300, New(7)) && !accepts(settled(2), 300, New(5)));
        let listed = |amount| BTreeMap::from([("a".to_owned(), amount)]);
        assert_eq!(settled(2).verify(&listed(2)), Ok(()));
        assert!(settled(2).verify(&BTreeMap::new()).is_err());
        assert!(settled(0).verify(&listed(0)).is_err());
        assert!(with_estimate().verify(&listed(6)).is_err());
    }
}
