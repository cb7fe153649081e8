//! Turns the decision on a spend into its response.
//!
//! Invariant: only a reading that counts gets status 200.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;

use super::schema::{LimitExceeded, LimitState, Spent};
use crate::error::{PROBLEM_JSON, Problem};
use crate::json::to_json;
use crate::request::held_tokens::HeldTokens;
use headcount_coordinator::spend::{Decided, SpendVerdict};

/// A response to a spend with a status other than 200.
pub(crate) enum SpendFailure {
    /// The state of each limit of a refused spend.
    Exceeded(Vec<LimitState>),
    Problem(Problem),
}

impl From<Problem> for SpendFailure {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl IntoResponse for SpendFailure {
    fn into_response(self) -> Response {
        match self {
            Self::Exceeded(limits) => {
                let problem = Problem::limit_exceeded(
                    "The reading was not stored. `limits` shows which limit it would exceed.",
                );
                let body = to_json(&LimitExceeded { problem, limits });
                let headers = [(header::CONTENT_TYPE, PROBLEM_JSON)];
                (StatusCode::PAYMENT_REQUIRED, headers, body).into_response()
            }
            Self::Problem(problem) => problem.into_response(),
        }
    }
}

/// Returns the JSON for a spend whose reading counts. `skipped` has an element for each limit.
pub(super) fn render(
    decided: Decided,
    skipped: Vec<bool>,
    earlier: HeldTokens,
) -> Result<Bytes, SpendFailure> {
    let decision = decided.decision;
    let token = decided.token;
    let limits = (decision.limits.into_iter().zip(skipped))
        .map(|(standing, skipped)| LimitState::new(standing, skipped))
        .collect();
    match decision.verdict {
        SpendVerdict::Admitted | SpendVerdict::Repeat => Ok(to_json(&Spent {
            repeat: decision.verdict == SpendVerdict::Repeat,
            limits,
            after: earlier.merged_with(&token),
            token,
        })),
        SpendVerdict::Refused => Err(SpendFailure::Exceeded(limits)),
        SpendVerdict::IdUsed => Err(SpendFailure::Problem(Problem::id_used(
            "Nothing was stored: the id is voided, or one of these meters has another reading, an \
             estimate, or an expired or released one. Use a new id for a new request, and \
             POST /readings to settle a reservation or to correct a spend.",
        ))),
    }
}
