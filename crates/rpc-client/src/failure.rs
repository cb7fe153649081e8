//! Why a request to another node failed, and how callers see the failure.
//!
//! Invariant: a timeout stays distinct from other failures until it leaves this crate. Statuses,
//! types and codes decide what a failure means, never its text.

use headcount_client::ClientError;
use headcount_rpc::{BackupObstacle, QueryError};

const DISK_FULL_PROBLEM: &str = "urn:headcount:problem:disk-full";
const MISDIRECTED_PROBLEM: &str = "urn:headcount:problem:misdirected";
const NOT_READY_PROBLEM: &str = "urn:headcount:problem:not-ready";

/// Why a request failed.
#[derive(Debug, Clone)]
pub(crate) enum RequestFailure {
    /// The time is up. A longer wait might have helped.
    TimedOut,
    /// The response has an error status, which no [`QueryError`] stands for.
    Refused(Box<ErrorResponse>),
    /// The two sides do not share a cluster secret.
    Untrusted(&'static str),
    /// Any other failure.
    Answer(QueryError),
}

/// A response with an error status.
#[derive(Debug, Clone)]
pub(crate) struct ErrorResponse {
    pub status: u16,
    /// A proxy sends none.
    pub problem: Option<ProblemDetails>,
}

/// Problem details (RFC 9457), decoded from a response.
#[derive(Debug, Clone, serde::Deserialize)]
pub(crate) struct ProblemDetails {
    #[serde(rename = "type")]
    pub kind: String,
    pub detail: String,
    /// Other servers have numbers here, and later releases other names.
    #[serde(default)]
    code: serde_json::Value,
}

impl ErrorResponse {
    fn obstacle(&self) -> BackupObstacle {
        let by_status = match self.status {
            408 | 429 => BackupObstacle::Outage,
            400..500 => BackupObstacle::Lasting,
            _ => BackupObstacle::Outage,
        };
        let Some(problem) = &self.problem else {
            return by_status;
        };
        match (problem.kind.as_str(), &problem.code) {
            (DISK_FULL_PROBLEM, _) => BackupObstacle::Lasting,
            // The store has moved since the plan, or its counter has not opened it yet.
            (MISDIRECTED_PROBLEM, _) => BackupObstacle::Unready,
            (NOT_READY_PROBLEM, code) if !code.is_null() => {
                serde_json::from_value(code.clone()).unwrap_or(BackupObstacle::Unready)
            }
            _ => by_status,
        }
    }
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
        matches!(self, Self::Refused(refusal) if refusal.status == 404)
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
            RequestFailure::Refused(refusal) => Self::Unreachable(match refusal.problem {
                Some(problem) => format!("HTTP status {}: {}", refusal.status, problem.detail),
                None => format!("HTTP status {}", refusal.status),
            }),
            RequestFailure::Untrusted(why) => Self::Unreachable(why.into()),
            RequestFailure::Answer(error) => error,
        }
    }
}

/// Why a request for a backup, or for its plan, failed.
#[derive(Debug, Clone)]
pub struct BackupFailure {
    /// What to show to the operator.
    pub error: ClientError,
    /// Whether waiting can help.
    pub obstacle: BackupObstacle,
}

/// An error that arises before a request is sent, such as an invalid URL.
impl From<ClientError> for BackupFailure {
    fn from(error: ClientError) -> Self {
        let obstacle = BackupObstacle::Lasting;
        Self { error, obstacle }
    }
}

impl From<RequestFailure> for BackupFailure {
    fn from(failure: RequestFailure) -> Self {
        let obstacle = match &failure {
            RequestFailure::TimedOut
            | RequestFailure::Answer(QueryError::Busy | QueryError::Unreachable(_)) => {
                BackupObstacle::Outage
            }
            RequestFailure::Refused(refusal) => refusal.obstacle(),
            RequestFailure::Untrusted(_) | RequestFailure::Answer(_) => BackupObstacle::Lasting,
        };
        let error = refused(failure);
        Self { error, obstacle }
    }
}

/// Converts a failure into the error that a command shows to the operator.
pub(crate) fn refused(failure: RequestFailure) -> ClientError {
    match QueryError::from(failure) {
        QueryError::Unreachable(detail) => ClientError::Coordinator(detail),
        other => ClientError::NoAnswer(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use BackupObstacle::{Lasting, Outage, Unready};

    fn failure(status: u16, kind: &str, code: &Value, detail: &str) -> BackupFailure {
        let kind = format!("urn:headcount:problem:{kind}");
        let problem = json!({"type": kind, "code": code, "detail": detail});
        let problem = serde_json::from_value(problem).ok();
        RequestFailure::Refused(Box::new(ErrorResponse { status, problem })).into()
    }

    #[test]
    fn the_type_and_the_code_decide_whatever_the_text_says() {
        for (status, kind, code, obstacle) in [
            (503, "not-ready", json!("outage"), Outage),
            (503, "not-ready", json!("lasting"), Lasting),
            (503, "not-ready", json!("of-a-later-release"), Unready),
            (503, "not-ready", Value::Null, Outage),
            (503, "counter-stopped", Value::Null, Outage),
            (503, "disk-full", Value::Null, Lasting),
            (421, "misdirected", Value::Null, Unready),
            (421, "foreign-host", Value::Null, Lasting),
            (429, "of-a-proxy", json!(7), Outage),
        ] {
            for text in ["", "secret", "No backup was made: no barrier passed"] {
                assert_eq!(failure(status, kind, &code, text).obstacle, obstacle);
            }
        }
    }
}
