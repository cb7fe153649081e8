//! Why a request to another node failed, and how callers see the failure.
//!
//! Invariant: a timeout stays distinct from other failures until it leaves this crate.

use headcount_client::ClientError;
use headcount_rpc::QueryError;

/// Why a request failed.
#[derive(Debug, Clone)]
pub(crate) enum RequestFailure {
    /// The time is up. A longer wait might have helped.
    TimedOut,
    /// Any other failure.
    Answer(QueryError),
}

impl RequestFailure {
    pub(crate) fn unreachable(detail: impl Into<String>) -> Self {
        Self::Answer(QueryError::Unreachable(detail.into()))
    }

    /// The cause, without calling the node a counter.
    pub(crate) fn detail(self) -> String {
        match self.into() {
            QueryError::Unreachable(detail) => detail,
            QueryError::Busy => "the node is overloaded".to_owned(),
            other => other.to_string(),
        }
    }

    /// Whether the node does not have the path.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Answer(QueryError::Unreachable(why))
            if why.starts_with("HTTP status 404"))
    }

    /// The failure of a response that does not answer the request.
    pub(crate) fn mismatch() -> Self {
        Self::unreachable("the response does not match the request")
    }
}

impl From<RequestFailure> for QueryError {
    fn from(failure: RequestFailure) -> Self {
        match failure {
            RequestFailure::TimedOut => Self::Unreachable("no response in time".into()),
            RequestFailure::Answer(error) => error,
        }
    }
}

/// Whether an operator's request failed because the node is down or overloaded.
#[must_use]
pub fn is_outage(error: &ClientError) -> bool {
    match error {
        ClientError::Coordinator(why) => {
            // A store that lacks items, or has a full disk, refuses a backup with 503.
            let is_refused = why.starts_with("HTTP status 4") || why.contains("No backup was made");
            let is_lasting = is_refused || why.contains("secret");
            !is_lasting || why.starts_with("HTTP status 408") || why.starts_with("HTTP status 429")
        }
        ClientError::NoAnswer(why) => *why == QueryError::Busy.to_string(),
        _ => false,
    }
}

/// Converts a failure into the error that a command shows to the operator.
pub(crate) fn refused(failure: RequestFailure) -> ClientError {
    match QueryError::from(failure) {
        QueryError::Unreachable(detail) => ClientError::Coordinator(detail),
        other => ClientError::NoAnswer(other.to_string()),
    }
}
