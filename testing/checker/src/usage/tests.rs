//! Tests that the checker refuses wrong usage.
//!
//! Invariant: each refused answer stands beside an accepted one.

use super::Measure::{Distinct, New};
use super::*;
use crate::samples::*;
use crate::{Consistency, Dated, Dice, Habits, What};

/// The first two quarter-hours.
fn both(measure: Measure) -> Read {
    read(What::Usage(usage_of("t", measure, 0..2)))
}

fn second(measure: Measure) -> Read {
    read(What::Usage(usage_of("t", measure, 1..2)))
}

impl Ledger {
    fn accepts(&mut self, read: &Read, total: u64, buckets: &[u64]) -> bool {
        self.reads_as(read.clone(), usage(total, buckets)).is_ok()
    }
}

#[test]
fn distinct_counts_an_id_in_each_bucket_and_once_in_the_total() {
    let mut ledger = Ledger::new(1);
    ledger.posts_events(0, &[("a", 0), ("a", 1), ("a", 1), ("b", 1), ("c", 2)]);
    ledger.posts(0, "t", &["plain"]);
    let wrong = Violation::WrongUsage {
        tenant: "t".to_owned(),
        measure: "distinct",
        span: 0..2,
        count: 3,
        right: 2..=2,
    };
    assert_eq!(
        ledger.reads_as(both(Distinct), usage(3, &[1, 2])),
        Err(wrong)
    );
    assert!(!ledger.accepts(&both(Distinct), 2, &[1, 1]));
    assert!(!ledger.accepts(&both(Distinct), 2, &[2, 2]));
    assert!(!ledger.accepts(&both(Distinct), 2, &[1, 2, 0]));
    assert!(ledger.accepts(&both(Distinct), 2, &[1, 2]));
}

#[test]
fn ids_seen_before_a_period_are_not_new() {
    let mut ledger = Ledger::new(1);
    ledger.posts_events(0, &[("a", 1), ("b", 1), ("a", 0)]);
    assert!(!ledger.accepts(&second(New), 2, &[2]));
    assert!(!ledger.accepts(&second(New), 0, &[0]));
    assert!(ledger.accepts(&second(New), 1, &[1]));
    assert!(!ledger.accepts(&both(New), 2, &[0, 2]));
    assert!(ledger.accepts(&both(New), 2, &[1, 1]));
}

#[test]
fn a_late_event_may_move_an_id_but_neither_doubles_nor_loses_it() {
    let mut ledger = Ledger::new(1);
    ledger.posts_events(0, &[("a", 1)]);
    ledger.attempt_event(&event("a", 0));
    assert!(!ledger.accepts(&both(New), 0, &[0, 0]));
    assert!(!ledger.accepts(&both(New), 2, &[1, 1]));
    assert!(ledger.accepts(&both(New), 1, &[0, 1]));
    assert!(ledger.accepts(&both(New), 1, &[1, 0]));
    assert!(ledger.accepts(&second(New), 0, &[0]));
    // It was shown in the first bucket, and nothing moves it to a later one.
    assert!(!ledger.accepts(&both(New), 1, &[0, 1]));
}

#[test]
fn usage_has_the_same_consistency_rules_as_counts() {
    let mut ledger = Ledger::new(2);
    let early = ledger.begin(second(Distinct));
    let token = ledger.posts_events(0, &[("a", 1)]);
    assert_eq!(ledger.judge(&early, &exact(usage(0, &[0]))), Ok(false));
    assert!(!ledger.accepts(&second(Distinct), 0, &[0]));
    let other = second(Distinct).at(1, 1);
    assert!(!ledger.accepts(&other, 0, &[0]));
    let strong = other.clone().consistency(Consistency::Strong);
    assert!(!ledger.accepts(&strong, 0, &[0]));
    assert!(!ledger.accepts(&other.clone().after(&token), 0, &[0]));
    ledger.start(1, 2);
    assert!(!ledger.accepts(&other.at(1, 2), 0, &[0]));
}

#[test]
fn an_inexact_answer_may_lag_but_invents_nothing() {
    let mut ledger = Ledger::new(1);
    ledger.posts_events(0, &[("a", 0), ("a", 1)]);
    let begun = ledger.begin(both(New));
    let mut accepts = |total, buckets| {
        let judged = ledger.judge(&begun, &inexact(usage(total, buckets)));
        judged.is_ok()
    };
    assert!(accepts(0, &[0, 0]));
    assert!(accepts(1, &[0, 1]));
    assert!(!accepts(2, &[1, 1]));
    assert!(!accepts(1, &[1, 1]));
}

#[test]
fn a_refused_event_is_in_no_period() {
    let mut ledger = Ledger::new(1);
    ledger.posts(0, "t", &["a"]);
    ledger.attempt_event(&event("a", 1));
    assert_eq!(ledger.undated("t"), 0);
    ledger.refuse_events(&[event("a", 1)]);
    assert_eq!(ledger.undated("t"), 1);
    assert!(!ledger.accepts(&second(Distinct), 1, &[1]));
    assert!(ledger.accepts(&second(Distinct), 0, &[0]));
}

#[test]
fn what_usage_has_shown_stays_in_longer_periods_and_in_the_count() {
    let mut ledger = Ledger::new(1);
    ledger.attempt_event(&event("a", 1));
    ledger.attempt_event(&event("b", 1));
    assert!(ledger.accepts(&second(Distinct), 1, &[1]));
    assert!(!ledger.accepts(&both(Distinct), 0, &[0, 0]));
    assert!(!ledger.accepts(&both(New), 0, &[0, 0]));
    assert!(ledger.reads(count_of("t"), count(0)).is_err());
    assert!(ledger.accepts(&both(Distinct).at(0, 2), 0, &[0, 0]));
}

#[test]
fn an_acknowledged_event_is_an_item() {
    let mut ledger = Ledger::new(1);
    ledger.posts_events(0, &[("a", 0), ("a", 1)]);
    assert!(ledger.reads(count_of("t"), count(0)).is_err());
    assert!(ledger.reads(count_of("t"), count(2)).is_err());
    assert_eq!(ledger.reads(count_of("t"), count(1)), Ok(false));
}

#[test]
fn at_rest_only_the_answer_of_the_model_is_accepted() {
    let habits = Habits {
        favourites: vec!["t".to_owned()],
        prefix: "t".to_owned(),
    };
    let mut ledger = Ledger::new(1);
    let mut dice = Dice::seeded(1);
    let mut counted = 0;
    for _ in 0..300 {
        let id = dice.below(40).to_string();
        let event = Dated::draw(&mut dice, item("t", &id));
        ledger.attempt_event(&event);
        ledger.acknowledge_events(0, &[event], "a token");
        let read = habits.plan_usage(&mut dice, &ledger, 0, 1);
        let read = read.consistency(Consistency::Session);
        let What::Usage(asked) = &read.what else {
            unreachable!("usage was planned");
        };
        let Shown::Usage { total, buckets } = ledger.model(asked) else {
            unreachable!("the model answers usage");
        };
        let at = dice.below(buckets.len() as u64) as usize;
        for count in [buckets[at].checked_sub(1), Some(buckets[at] + 1)] {
            let Some(count) = count else { continue };
            let mut wrong = buckets.clone();
            wrong[at] = count;
            assert!(!ledger.accepts(&read, total, &wrong), "{asked:?}");
            let moved = total + count - buckets[at];
            assert!(!ledger.accepts(&read, moved, &wrong), "{asked:?}");
        }
        assert!(!ledger.accepts(&read, total + 1, &buckets), "{asked:?}");
        assert!(ledger.accepts(&read, total, &buckets), "{asked:?}");
        counted += u32::from(total > 0);
    }
    assert!(counted > 150, "most periods have events: {counted}");
}
