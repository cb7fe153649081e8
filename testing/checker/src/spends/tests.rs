//! Right and wrong histories of spends against a limit of 10.
//!
//! Invariant: every violation has a history that causes it.

use serde_json::json;

use super::Outcome::{New, Refused, Repeat, Unknown};
use super::SpendViolation as Wrong;
use super::*;

type Step = (&'static str, u64, Outcome);

fn quota(exception: Option<Exception>) -> Quota {
    let mut quota = Quota::new(10);
    if let Some(exception) = exception {
        quota.allow(exception);
    }
    quota
}

/// Each spend is answered before the next begins.
fn serial(exception: Option<Exception>, steps: &[Step]) -> Result<Quota, Wrong> {
    let mut quota = quota(exception);
    for &(id, amount, outcome) in steps {
        let attempt = quota.attempt(id, amount);
        quota.judge(attempt, outcome)?;
    }
    Ok(quota)
}

/// All spends begin before the first answer.
fn concurrent(exception: Option<Exception>, steps: &[Step]) -> Result<Quota, Wrong> {
    let mut quota = quota(exception);
    let attempts = steps.iter().map(|step| quota.attempt(step.0, step.1));
    for (attempt, step) in attempts.collect::<Vec<_>>().into_iter().zip(steps) {
        quota.judge(attempt, step.2)?;
    }
    Ok(quota)
}

fn verify(quota: &Quota, stored: &[(&str, u64)]) -> Result<u64, Wrong> {
    quota.verify(&stored.iter().map(|&(id, n)| (id.to_owned(), n)).collect())
}

#[test]
fn new_spends_reach_the_limit_but_do_not_exceed_it() {
    let quota = concurrent(None, &[("a", 4, New(10)), ("b", 6, New(6))]).unwrap();
    assert_eq!(verify(&quota, &[("a", 4), ("b", 6)]), Ok(0));
    let raced = concurrent(None, &[("a", 5, New(5)), ("b", 6, New(6))]);
    assert_eq!(raced.unwrap_err(), Wrong::Overspent { sum: 11, max: 10 });
    let above = serial(None, &[("a", 5, Unknown), ("b", 6, New(11))]);
    assert!(matches!(above, Err(Wrong::WrongDecision { .. })));
}

#[test]
fn a_race_below_the_limit_is_found() {
    let quota = concurrent(None, &[("a", 1, New(1)), ("b", 2, New(2))]).unwrap();
    let verified = verify(&quota, &[("a", 1), ("b", 2)]);
    assert_eq!(verified, Err(Wrong::NotSerial("b".into())));
}

#[test]
fn an_id_is_new_once_and_then_a_repeat() {
    let new = ("a", 6, New(6));
    concurrent(None, &[("a", 6, Repeat(6)), new]).unwrap();
    let twice = concurrent(None, &[new, new]);
    assert_eq!(twice.unwrap_err(), Wrong::NewTwice("a".into()));
    let refused = serial(None, &[new, ("a", 6, Refused(6))]);
    assert_eq!(refused.unwrap_err(), Wrong::NoRepeat("a".into()));
    let first = serial(None, &[("a", 6, Repeat(6))]);
    assert_eq!(first.unwrap_err(), Wrong::FalseRepeat("a".into()));
}

#[test]
fn a_refusal_needs_spends_that_may_count() {
    serial(None, &[("a", 6, Unknown), ("b", 5, Refused(6))]).unwrap();
    let fits = serial(None, &[("a", 6, New(6)), ("b", 4, Refused(6))]);
    assert!(matches!(fits, Err(Wrong::WrongDecision { .. })));
    let baseless = serial(None, &[("a", 11, Refused(0)), ("b", 5, Refused(11))]);
    assert!(matches!(baseless, Err(Wrong::WrongTotal { total: 11, .. })));
}

#[test]
fn admitted_spends_are_stored_and_refused_ones_are_not() {
    let quota = serial(None, &[("a", 6, New(6)), ("b", 5, Refused(6))]).unwrap();
    assert_eq!(verify(&quota, &[]), Err(Wrong::Lost("a".into())));
    for (id, amount) in [("a", 7), ("b", 5), ("c", 1)] {
        let verified = verify(&quota, &[("a", 6), (id, amount)]);
        assert_eq!(verified, Err(Wrong::Unadmitted(id.into())));
    }
}

#[test]
fn an_unknown_outcome_does_not_excuse_an_excess() {
    let late = [("a", 6, Unknown), ("b", 7, New(7)), ("a", 6, Refused(7))];
    let quota = serial(None, &late).unwrap();
    assert_eq!(verify(&quota, &[("b", 7)]), Ok(0));
    let verified = verify(&quota, &[("a", 6), ("b", 7)]);
    assert_eq!(verified, Err(Wrong::Excess { sum: 13, max: 10 }));
}

#[test]
fn a_loss_excuses_missing_spends_but_no_refused_ones() {
    let steps = [("a", 6, New(6)), ("b", 7, New(7)), ("c", 4, Refused(7))];
    let quota = serial(Some(Exception::Loss), &steps).unwrap();
    assert_eq!(verify(&quota, &[("b", 7)]), Ok(0));
    assert_eq!(verify(&quota, &[("a", 6), ("b", 7)]), Ok(3));
    let verified = verify(&quota, &[("c", 4)]);
    assert_eq!(verified, Err(Wrong::Unadmitted("c".into())));
}

#[test]
fn an_answer_must_agree_with_its_status() {
    let body = json!({"repeat": true, "limits": [{"total": "7", "exceeded": false}]});
    assert_eq!(Outcome::parse(200, &body), Some(Repeat(7)));
    assert_eq!(Outcome::parse(402, &body), None);
    assert_eq!(Outcome::parse(500, &Value::Null), None);
    assert_eq!(Outcome::parse(503, &Value::Null), Some(Unknown));
}
