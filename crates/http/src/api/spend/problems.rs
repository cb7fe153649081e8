//! The problems of a valid spend that has no decision.
//!
//! Invariant: a spend that may count gets `outcome-unknown`.

use super::body::invalid_as;
use crate::error::Problem;
use headcount_coordinator::WriteError;
use headcount_coordinator::spend::SpendError;
use headcount_model::Horizon;
use headcount_parse::ItemError;

/// An erasure while the spend waited made every total 0, and dropped the reading.
pub(super) fn erased() -> Problem {
    let detail = format!("tenant {}", headcount_parse::ERASED);
    invalid_as(ItemError::TENANT_ERASED, "/tenant", detail)
}

/// A limit has no `from`, or begins before `horizon`.
fn expired(horizon: Horizon) -> Problem {
    Problem::expired_without_remedy(horizon).with_hint(
        "Each limit needs a from that has not expired. For a balance, set from to exactly that \
         instant, which has the carried amount. Nothing was stored.",
    )
}

/// Converts the problem of one of a spend's reads.
fn unreadable(problem: Problem) -> Problem {
    if let Some(horizon) = problem.expired_before() {
        expired(horizon)
    } else if problem.status() < 500 {
        Problem::no_counter("Nothing was stored, because a limit of the spend cannot be read.")
            .with_hint(&problem.kind_and_detail().1)
    } else {
        problem
    }
}

pub(super) fn undecided(error: SpendError) -> Problem {
    match error {
        SpendError::Write(WriteError::TimedOut) => Problem::outcome_unknown(
            "The reading may count or not: reading this tenant's totals, or the commit, took too \
             long. Resend the request; no reading counts twice.",
        ),
        SpendError::Write(error) => error.into(),
        SpendError::Barrier(error) => error.into(),
        SpendError::Read(error) => unreadable(error.into()),
        SpendError::Unreachable(why) => Problem::outcome_unknown(format!(
            "The reading may count or not: {why}. Resend the request; no reading counts twice."
        )),
        SpendError::Erased => erased(),
        SpendError::Relayed { kind, detail } => Problem::relayed(&kind, detail),
        SpendError::Inexact => Problem::no_counter(
            "Nothing was stored, because a total is not known exactly. Resend the request, or see \
             GET /counters.",
        ),
        SpendError::NoHolder(why) => {
            Problem::no_lock_holder(format!("Nothing was stored: {why}. Resend the request."))
        }
        SpendError::LockLost => Problem::outcome_unknown(
            "The reading may count or not: the coordinator that decides spends lost its lock, or \
             fell silent. Resend the request; no reading counts twice.",
        ),
    }
}
