//! Errors of requests to a coordinator, and their details from the response.
//!
//! Invariant: every error says whether the same request can succeed later. A response that is not
//! from a coordinator is also reported as an error.

use std::time::{Duration, SystemTime};

use reqwest::header::{HeaderMap, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE};
use serde::Deserialize;
use thiserror::Error;

use super::cause;
use super::node_url::SEPARATORS;

/// The retryable statuses below 500: request timeout and too many requests.
const TRY_AGAIN: [u16; 2] = [408, 429];

/// The problem type of the only transient 409.
const REOPENING_TYPE: &str = "urn:headcount:problem:reopening";

/// The type of the problem that refuses a scan.
const SCAN_TOO_LARGE_TYPE: &str = "urn:headcount:problem:scan-too-large";

/// The type of the problem that refuses an expired period.
const EXPIRED_TYPE: &str = "urn:headcount:problem:expired";

/// The prefix of all problem types that a coordinator sends.
pub(super) const TYPE_PREFIX: &str = "urn:headcount:problem:";
/// Follows the detail of an error response from a server other than Headcount.
const FOREIGN: &str = ", in a response that is not from Headcount";
/// Follows [`FOREIGN`] if that server asks for a password.
const ASKS_FOR_PASSWORD: &str = ". A proxy asks for basic authentication. If the service needs no \
    API key, put the right user and password into the URL. A request can't have both a password \
    and a key, so otherwise have the proxy let requests with Authorization: Bearer pass, or use an \
    address behind it.";
/// The error code with which a coordinator rejects basic authentication. Another key would not
/// help.
const PASSWORD_SENT: &str = "password-sent";
/// The statuses with which a proxy refuses a request for its size, as a coordinator may.
const TOO_LARGE: [u16; 3] = [413, 414, 431];

/// Why a request failed.
#[derive(Debug, Clone, Error)]
pub enum ClientError {
    /// The URL cannot be the URL of a coordinator.
    #[error(
        "{0:?} is not the URL of a coordinator, such as http://localhost:3000 or \
         unix:/run/headcount.sock{advice}",
        advice = advice_for_url(.0)
    )]
    Url(String),
    /// The URL has a user and a password, but the request must be signed in the same header.
    #[error(
        "this command signs its requests with the cluster's secret, so it can't pass a proxy's \
         basic authentication; use an address behind the proxy, without a user and password"
    )]
    PasswordWithSecret,
    /// The API key has characters that a header can't have.
    #[error("the API key has characters that no key has")]
    Key,
    /// No response: the connection failed or broke, or the request timed out. Posted items may
    /// count or not.
    #[error("no response: {0}")]
    NoAnswer(String),
    /// 5xx, 429 or 408, from the coordinator or a proxy, or 409 while a tenant is being reopened.
    /// Or 200, if the answer had to be exact and is not. The same request may succeed later.
    #[error("answered with {status}: {detail}")]
    Unavailable {
        /// The HTTP status.
        status: u16,
        /// The detail from the response.
        detail: String,
        /// The time to wait before a retry, if the response has one.
        retry_after: Option<Duration>,
    },
    /// 3xx. Redirects are not followed.
    #[error(
        "redirected with {status} to {location}: redirects are not followed; use the address of \
         the coordinator"
    )]
    Redirected {
        /// The HTTP status.
        status: u16,
        /// The target of the redirect.
        location: String,
    },
    /// Any other status. The same request would fail again.
    #[error("rejected with {status}: {detail}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The detail from the response.
        detail: String,
        /// The errors of items in the response, with the index of their line.
        item_errors: Vec<(usize, String)>,
        /// What the status does not tell.
        code: RefusalCode,
    },
    /// The node did not perform the operation that an operator requested.
    #[error("the node did not perform the operation: {0}")]
    Coordinator(String),
    /// The response is not a valid coordinator response.
    #[error("the response is not from a coordinator: {0}")]
    Unexpected(String),
}

/// The causes of a [`ClientError::Refused`] that have a remedy of their own.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RefusalCode {
    /// The status says it all.
    Other,
    /// The response is not from Headcount.
    Foreign,
    /// A proxy asks for basic authentication.
    PasswordWanted,
    /// The request has a password in place of an API key.
    PasswordSent,
    /// The read has too many events.
    ScanTooLarge,
    /// The API key has the scope, but is not for a tenant.
    TenantForbidden,
    /// The item's tenant is erased.
    TenantErased,
    /// The item's time is too far ahead of the service's clock.
    TimeAhead,
    /// The period begins before this horizon (RFC 3339, UTC).
    ExpiredBefore(String),
}

impl ClientError {
    /// A refusal that has only a status and a detail.
    pub fn refused(status: u16, detail: String) -> Self {
        Self::Refused {
            status,
            detail,
            item_errors: Vec::new(),
            code: RefusalCode::Other,
        }
    }

    /// Whether the same request may succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::NoAnswer(_) | Self::Unavailable { .. })
    }

    /// Whether the response came from another server: a redirect, a login page, another site. The
    /// request may still be valid, and succeed at another URL.
    #[must_use]
    pub fn is_foreign(&self) -> bool {
        match self {
            Self::Refused { code, .. } => {
                matches!(code, RefusalCode::Foreign | RefusalCode::PasswordWanted)
            }
            _ => matches!(self, Self::Redirected { .. } | Self::Unexpected(_)),
        }
    }

    /// Whether an item was refused for a tenant whose items no answer to this key includes.
    pub(crate) fn is_moot(&self) -> bool {
        use RefusalCode::{TenantErased, TenantForbidden};
        matches!(
            self,
            Self::Refused {
                code: TenantErased | TenantForbidden,
                ..
            }
        )
    }

    pub(crate) fn is_time_ahead(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == RefusalCode::TimeAhead)
    }

    /// Whether a post was too large (413) or too slow (408). A post of several items is then split
    /// in half instead of being retried.
    #[must_use]
    pub fn asks_for_halves(&self) -> bool {
        matches!(
            self,
            Self::Refused { status: 413, .. } | Self::Unavailable { status: 408, .. }
        )
    }

    /// Whether a read of usage was refused because it has too many events.
    #[must_use]
    pub fn is_scan_too_large(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == RefusalCode::ScanTooLarge)
    }

    /// Whether a read or a spend was refused with 410, because its period begins before the
    /// horizon. Such a request is never retried.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        self.expired_before().is_some()
    }

    /// The horizon (RFC 3339, UTC), if the period [has expired](Self::is_expired). This is the
    /// earliest `from` that the service answers.
    #[must_use]
    pub fn expired_before(&self) -> Option<&str> {
        match self {
            Self::Refused {
                code: RefusalCode::ExpiredBefore(horizon),
                ..
            } => Some(horizon),
            _ => None,
        }
    }

    /// Appends advice for command-line users if another API key may help. The node itself can only
    /// name the missing header.
    #[must_use]
    pub fn with_remedy(mut self) -> Self {
        if let Self::Refused {
            status,
            detail,
            code: RefusalCode::Other | RefusalCode::Foreign | RefusalCode::TenantForbidden,
            ..
        } = &mut self
        {
            let remedy = match status {
                401 => "For this command, set HEADCOUNT_KEY to the key.",
                403 => {
                    "Set HEADCOUNT_KEY to a key that allows this; headcount key list shows what \
                     each key may do."
                }
                _ => return self,
            };
            *detail = format!("{}. {remedy}", detail.trim_end_matches('.'));
        }
        self
    }
}

/// What to add to the error about an invalid URL.
fn advice_for_url(text: &str) -> &'static str {
    if text.contains(SEPARATORS) {
        "; name only one address, or a load balancer in front of several"
    } else {
        ""
    }
}

/// Problem details (RFC 9457), decoded from a response.
#[derive(Default, Deserialize)]
struct Problem {
    #[serde(default, rename = "type")]
    kind: Option<String>,
    /// Other servers have numbers here.
    #[serde(default)]
    code: serde_json::Value,
    detail: String,
    #[serde(default)]
    errors: Vec<ItemError>,
    #[serde(default)]
    request_id: Option<String>,
    #[serde(default)]
    expired_before: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct ItemError {
    pub index: usize,
    detail: String,
    #[serde(default)]
    code: String,
}

impl ItemError {
    pub(super) fn is_erased(&self) -> bool {
        self.code == "tenant-erased"
    }
}

impl From<ItemError> for ClientError {
    fn from(error: ItemError) -> Self {
        Self::Refused {
            status: 422,
            item_errors: Vec::new(),
            code: match error.code.as_str() {
                _ if error.is_erased() => RefusalCode::TenantErased,
                "time-ahead" => RefusalCode::TimeAhead,
                _ => RefusalCode::Other,
            },
            detail: error.detail,
        }
    }
}

pub(super) fn no_answer(error: &reqwest::Error) -> ClientError {
    ClientError::NoAnswer(cause(error))
}

/// Creates the error for a response that is not a success.
pub(super) fn refusal(status: u16, reason: &str, headers: &HeaderMap, body: &[u8]) -> ClientError {
    if (300..400).contains(&status) {
        let location = headers.get(LOCATION).map(|value| value.as_bytes());
        return ClientError::Redirected {
            status,
            location: String::from_utf8_lossy(location.unwrap_or(b"(none)")).into_owned(),
        };
    }
    let problem: Problem = serde_json::from_slice(body).unwrap_or_else(|_| Problem {
        detail: reason.to_owned(),
        ..Problem::default()
    });
    let detail = match problem.request_id {
        Some(id) => format!("{} (request {id})", problem.detail),
        None => problem.detail,
    };
    let kind = problem.kind.unwrap_or_default();
    if status >= 500 || TRY_AGAIN.contains(&status) || kind == REOPENING_TYPE {
        return ClientError::Unavailable {
            status,
            detail,
            retry_after: retry_after(headers, SystemTime::now()),
        };
    }
    let is_foreign = !kind.starts_with(TYPE_PREFIX) && !TOO_LARGE.contains(&status);
    let (code, detail) = match (kind.as_str(), problem.expired_before) {
        (SCAN_TOO_LARGE_TYPE, _) => (
            RefusalCode::ScanTooLarge,
            format!("The scan is too large. {detail}"),
        ),
        (EXPIRED_TYPE, Some(horizon)) => {
            let detail = format!("{detail} (expired before {horizon})");
            (RefusalCode::ExpiredBefore(horizon), detail)
        }
        _ if is_foreign && status == 401 && asks_for_password(headers) => (
            RefusalCode::PasswordWanted,
            detail + FOREIGN + ASKS_FOR_PASSWORD,
        ),
        _ if is_foreign => (RefusalCode::Foreign, detail + FOREIGN),
        _ if problem.code == PASSWORD_SENT => (RefusalCode::PasswordSent, detail),
        _ if problem.code == "tenant-forbidden" => (RefusalCode::TenantForbidden, detail),
        _ => (RefusalCode::Other, detail),
    };
    ClientError::Refused {
        status,
        detail,
        item_errors: by_index(problem.errors),
        code,
    }
}

/// Whether a response has a challenge of basic authentication (RFC 7617 §2).
fn asks_for_password(headers: &HeaderMap) -> bool {
    let values = headers.get_all(WWW_AUTHENTICATE).iter();
    let mut challenges = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    challenges.any(|challenge| {
        let scheme = challenge.trim_ascii().split(|byte| *byte == b' ').next();
        scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"Basic"))
    })
}

/// Returns the time to wait from the header `Retry-After`, which has seconds or a date.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(text).ok()?;
    Some(date.duration_since(now).unwrap_or_default())
}

pub(super) fn by_index(item_errors: Vec<ItemError>) -> Vec<(usize, String)> {
    let item_errors = item_errors.into_iter();
    item_errors
        .map(|fault| (fault.index, fault.detail))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: reqwest::header::HeaderName, value: &str) -> HeaderMap {
        [(name, value.parse().expect("a value"))]
            .into_iter()
            .collect()
    }

    #[test]
    fn errors_are_classified_as_retryable_or_final() {
        for (status, again) in [
            (500, true),
            (502, true),
            (503, true),
            (504, true),
            (520, true),
            (429, true),
            (408, true),
            (400, false),
            (404, false),
            (413, false),
            (422, false),
            (301, false),
        ] {
            let error = refusal(status, "Why", &HeaderMap::new(), b"<html>");
            assert_eq!(error.is_retryable(), again, "{error}");
            assert!(error.to_string().contains(&status.to_string()), "{error}");
        }
    }

    #[test]
    fn a_password_is_recognized_by_its_code_in_any_wording() {
        for (code, advises_a_key) in [(Some(PASSWORD_SENT), false), (None, true)] {
            let kind = format!("{TYPE_PREFIX}key-required");
            let body = serde_json::json!({"type": kind, "detail": "No.", "code": code}).to_string();
            let error = refusal(401, "", &HeaderMap::new(), body.as_bytes()).with_remedy();
            assert_eq!(error.to_string().contains("HEADCOUNT_KEY"), advises_a_key);
        }
    }

    #[test]
    fn only_a_coordinators_410_has_a_horizon() {
        let horizon = "2025-06-01T00:00:00Z";
        for (kind, expected) in [(EXPIRED_TYPE, Some(horizon)), ("about:blank", None)] {
            let body = serde_json::json!({
                "type": kind, "detail": "No (expired before long)", "expired_before": horizon,
                "request_id": "7",
            });
            let error = refusal(410, "Gone", &HeaderMap::new(), body.to_string().as_bytes());
            assert_eq!(error.expired_before(), expected);
            assert_eq!(error.is_foreign(), !error.is_expired());
            assert!(!error.is_retryable());
        }
    }

    #[test]
    fn a_redirect_error_names_its_target() {
        let headers = headers(LOCATION, "https://b/items");
        let error = refusal(301, "Moved Permanently", &headers, b"");
        let text = "redirected with 301 to https://b/items: redirects are not followed; use the \
             address of the coordinator";
        assert_eq!(error.to_string(), text);
    }

    #[test]
    fn retry_after_accepts_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_770);
        for (value, wait) in [
            ("7", Some(7)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", Some(7)),
            ("Sun, 06 Nov 1994 08:49:00 GMT", Some(0)),
            ("soon", None),
            ("-1", None),
        ] {
            let headers = headers(RETRY_AFTER, value);
            assert_eq!(
                retry_after(&headers, now),
                wait.map(Duration::from_secs),
                "{value}"
            );
        }
    }
}
