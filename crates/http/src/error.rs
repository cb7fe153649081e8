//! Errors as clients see them: `application/problem+json` (RFC 9457).
//!
//! Invariant: the `type` of a problem never changes, and its `detail` says what to do. After a 503,
//! a client may resend the same request; no item counts twice.

use std::fmt::Display;
use std::time::Duration;

use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::{Serialize, Serializer};
use utoipa::ToSchema;

use crate::json::to_json;
use headcount_calendar::UtcTime;
use headcount_coordinator::plan::PlanError;
use headcount_coordinator::{EraseError, ReadError, WriteError};
use headcount_model::plural::counted;
use headcount_model::{DISTINCT_PAIRS_MAX, Horizon, METER_CELLS_MAX, METER_GROUPS_MAX};
use headcount_parse::{ItemError, ParseError};
use headcount_rpc::SCAN_TIME_MAX;
use headcount_telemetry as telemetry;

/// The media type of problems.
pub(crate) const PROBLEM_JSON: &str = "application/problem+json";

/// The prefix of the `type` of every problem.
macro_rules! type_prefix {
    () => {
        "urn:headcount:problem:"
    };
}

/// The supported content encodings.
const ENCODINGS: &str = "gzip, zstd";

/// Seconds after which a client should retry.
const RETRY_AFTER_SECONDS: &str = "1";

/// An error, as defined by RFC 9457.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub(crate) struct Problem {
    /// The kind of problem. Stable across releases.
    #[serde(rename = "type")]
    #[schema(example = "urn:headcount:problem:invalid-parameter")]
    kind: &'static str,
    /// A short summary of the kind of problem.
    title: &'static str,
    /// The HTTP status code.
    #[schema(minimum = 400, maximum = 599)]
    status: u16,
    /// What happened, and what to do.
    detail: String,
    /// A machine-readable subtype: `password-sent` if a request has a password in place of an API
    /// key, or `tenant-forbidden` if the key has the scope, but is not for a tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false, value_type = String)]
    code: Option<Code>,
    /// The errors of the first 100 invalid items of the request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    errors: Vec<ItemError>,
    /// Only with 410: the horizon, in UTC. A period may begin at this instant or later.
    #[serde(
        skip_serializing_if = "Horizon::is_none",
        serialize_with = "utc_or_null"
    )]
    #[schema(required = false, value_type = String, format = DateTime)]
    expired_before: Horizon,
    /// Only with 5xx: the request's id in the log. Taken from the `X-Request-Id` header, or
    /// generated.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false, value_type = String)]
    request_id: Option<Box<str>>,
    /// An extra response header that is specific to this problem.
    #[serde(skip)]
    header: Option<Box<(HeaderName, String)>>,
    /// Whether an access check rejected the request. Such rejections are logged for operators.
    #[serde(skip)]
    is_refusal: bool,
    /// Whether the body ended early, as when a caller's deadline has passed.
    #[serde(skip)]
    is_cut_off: bool,
}

/// A subtype of a problem. Distinguishes cases without changing the stable `type`.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Code {
    PasswordSent,
    TenantForbidden,
    /// Only on the internal route for backups.
    #[serde(untagged)]
    Backup(headcount_rpc::BackupObstacle),
}

/// Declares the kinds of problems, each as a constructor that takes the detail: the status, the end
/// of the `type`, and the title.
macro_rules! problems {
    ($($constructor:ident: $status:literal $kind:literal, $title:literal;)*) => {
        impl Problem {$(
            pub(crate) fn $constructor(detail: impl Into<String>) -> Self {
                Self {
                    kind: concat!(type_prefix!(), $kind),
                    title: $title,
                    status: $status,
                    detail: detail.into(),
                    code: None,
                    errors: Vec::new(),
                    expired_before: Horizon::NONE,
                    request_id: None,
                    header: None,
                    is_refusal: false,
                    is_cut_off: false,
                }
            }
        )*}

        impl Problem {
            /// Rebuilds another coordinator's problem. A later release's kind may mean anything.
            pub(crate) fn relayed(kind: &str, detail: String) -> Self {
                let kinds = [$(($kind, Self::$constructor as fn(String) -> Self)),*];
                match kinds.iter().find(|(known, _)| *known == kind) {
                    Some((_, constructor)) => constructor(detail),
                    None => Self::outcome_unknown(detail),
                }
            }
        }
    };
}

problems! {
    invalid_host: 400 "invalid-host", "The header Host is not valid";
    invalid_parameter: 400 "invalid-parameter", "A parameter is not valid";
    invalid_request: 400 "invalid-request", "The request is malformed";
    malformed_body: 400 "malformed-body", "The body is not valid JSON";
    scan_too_large: 400 "scan-too-large", "The period has too many events";
    unreadable_body: 400 "unreadable-body", "The body could not be read";
    unauthorized: 401 "unauthorized", "The cluster secret is missing or wrong";
    no_key: 401 "key-required", "The API key is missing or not valid";
    limit_exceeded: 402 "limit-exceeded", "The spend would exceed a limit";
    signed_out: 403 "key-required", "The API key is missing or not valid";
    forbidden: 403 "forbidden", "The API key does not allow this";
    foreign_origin: 403 "foreign-origin", "The origin is not allowed";
    no_such_path: 404 "not-found", "The path does not exist";
    method_not_allowed: 405 "method-not-allowed", "The method is not allowed here";
    request_timeout: 408 "request-timeout", "The body was not received in time";
    balance_at_risk: 409 "balance-at-risk", "The expiry may lose a balance";
    id_used: 409 "id-used", "The id of the spend is already used";
    in_cluster: 409 "in-cluster", "A cluster can't reopen a tenant";
    loss_refused: 409 "loss-refused", "The loss can't be accepted";
    other_service: 409 "other-service", "The items are meant for another service";
    reopening: 409 "reopening", "The tenant is being reopened";
    too_many_erased: 409 "too-many-erased", "The limit of erased tenants is reached";
    gone: 410 "expired", "Readings of the period have expired";
    batch_too_large: 413 "batch-too-large", "The broker's message size limit is exceeded";
    too_large: 413 "body-too-large", "The body is too large";
    too_many_items: 413 "too-many-items", "The body has too many items";
    uri_too_long: 414 "uri-too-long", "The path is too long";
    unsupported_media_type: 415 "unsupported-media-type", "The body's type is not supported";
    foreign_host: 421 "foreign-host", "The host name is not allowed";
    misdirected: 421 "misdirected", "The request is meant for another counter";
    invalid_items: 422 "invalid-items", "Some items are not valid";
    limited: 429 "limited", "The limit of the API key is reached";
    head_too_large: 431 "head-too-large", "The headers are too large";
    // Visible only in metrics. Other servers use this status for a response that no client reads.
    client_closed: 499 "client-gone", "The client closed the connection";
    counter_stopped: 503 "counter-stopped", "The counter is not running";
    counters_lag: 503 "counters-lag", "A counter is too far behind";
    disk_full: 503 "disk-full", "The disk is full";
    going_down: 503 "going-down", "The node is shutting down";
    log_blocked: 503 "log-blocked", "The broker accepts no messages";
    no_counter: 503 "no-counter", "No counter can answer";
    no_lock_holder: 503 "no-lock-holder", "No coordinator can decide spends";
    no_majority: 503 "no-majority", "No majority of the counters answered";
    not_ready: 503 "not-ready", "The node is not ready";
    older_counter: 503 "older-counter", "A node must be upgraded";
    outcome_unknown: 503 "outcome-unknown", "The outcome is unknown";
    overloaded: 503 "overloaded", "A limit of waiting requests is reached";
    purge_failed: 503 "purge-failed", "The purge failed";
    store_unreadable: 503 "store-unreadable", "The counter's store can't be read";
    wrong_clock: 503 "wrong-clock", "The node's clock is wrong";
}

impl Problem {
    pub(crate) fn set_request_id(&mut self, id: &str) {
        self.request_id = Some(id.into());
    }

    pub(crate) fn status(&self) -> u16 {
        self.status
    }

    pub(crate) fn with_code(mut self, code: Code) -> Self {
        self.code = Some(code);
        self
    }

    /// Adds sentences to the detail.
    pub(crate) fn with_hint(mut self, hint: &str) -> Self {
        self.detail.extend([" ", hint]);
        self
    }

    /// Marks the problem as a failed access check, so that it is logged.
    pub(crate) fn refused(self) -> Self {
        Self {
            is_refusal: true,
            ..self
        }
    }

    /// The problem of a request whose body ended early.
    pub(crate) fn cut_off(cause: impl Display) -> Self {
        Self {
            is_cut_off: true,
            ..Self::unreadable_body(format!("The body ended early: {cause}. Resend it."))
        }
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// Sets the header `WWW-Authenticate` of the response.
    pub(crate) fn with_challenge(self, challenge: String) -> Self {
        Self {
            header: Some(Box::new((header::WWW_AUTHENTICATE, challenge))),
            ..self
        }
    }

    /// The 429 for an API key that has exceeded its rate of `units`, and may retry after `wait`.
    pub(crate) fn over_the_limit(name: &str, units: &str, wait: Duration) -> Self {
        let wait_s = wait.as_secs_f64().ceil().max(1.0).to_string();
        let detail = format!(
            "The key {name} has used the {units} that it may use in a second. Nothing was \
             accepted. Retry in {wait_s} s."
        );
        Self {
            header: Some(Box::new((header::RETRY_AFTER, wait_s))),
            ..Self::limited(detail)
        }
    }

    /// The 410 for a period that begins before `horizon`.
    pub(crate) fn expired(horizon: Horizon) -> Self {
        Self::expired_without_remedy(horizon).with_hint("Set from to that instant or a later one.")
    }

    /// Like [`Self::expired`], for a caller that adds its own remedy.
    pub(crate) fn expired_without_remedy(horizon: Horizon) -> Self {
        Self {
            expired_before: horizon,
            ..Self::gone(format!(
                "Readings before {} have expired, and the period begins earlier.",
                UtcTime(horizon.ms())
            ))
        }
    }

    /// The horizon, if this is a 410.
    pub(crate) fn expired_before(&self) -> Option<Horizon> {
        (!self.expired_before.is_none()).then_some(self.expired_before)
    }

    /// Returns the type without the common prefix, and the detail.
    pub(crate) fn kind_and_detail(&self) -> (String, String) {
        let kind = self.kind.strip_prefix(type_prefix!()).unwrap_or(self.kind);
        (kind.to_owned(), self.detail.clone())
    }

    /// The 415 for an unsupported content encoding. The response lists the supported encodings (RFC
    /// 9110 §15.5.16).
    pub(crate) fn unsupported_encoding(detail: &str) -> Self {
        Self {
            header: Some(Box::new((header::ACCEPT_ENCODING, ENCODINGS.to_owned()))),
            ..Self::unsupported_media_type(detail)
        }
    }

    /// Converts the error of a write without items, such as an erasure or a purge.
    pub(crate) fn of_change(error: WriteError) -> Self {
        let detail = format!("The request was not completed: {error}. It is safe to resend it.");
        match error {
            WriteError::DiskFull => Self::disk_full(format!(
                "This attempt was refused: {error}. Free some space, or purge erased tenants, \
                 then resend the request."
            )),
            WriteError::PartlyRejected => Self::outcome_unknown(format!(
                "{detail} GET /readyz tells whether a partition has no room; a purge may free some."
            )),
            _ => Self {
                detail,
                ..error.into()
            },
        }
    }

    pub(crate) fn not_found() -> Self {
        Self::no_such_path(
            "No resource has this path. GET /docs lists the resources of the public API.",
        )
    }

    /// The problem of a request whose client is gone.
    pub(crate) fn client_gone() -> Self {
        Self::client_closed("The client closed the connection before the response was ready.")
    }

    pub(crate) fn body_too_large(bytes_max: usize) -> Self {
        Self::too_large(format!(
            "A body may have at most {bytes_max} bytes, also after decompression. Split the items \
             into several requests."
        ))
    }

    /// Counts posts that were rejected because too many bodies are being received.
    pub(crate) fn count_bodies_in_flight(rejected: u64) {
        metrics::counter!(telemetry::POSTS_REJECTED, "reason" => "bodies").increment(rejected);
    }

    pub(crate) fn bodies_in_flight() -> Self {
        Self::count_bodies_in_flight(1);
        Self::overloaded(
            "Too many bodies are being received. No items were accepted. Resend the request.",
        )
    }
}

impl From<ParseError> for Problem {
    fn from(error: ParseError) -> Self {
        match error {
            ParseError::Malformed { detail, line } => {
                let why = format!("{detail}. No items were accepted. Fix the body and resend it.");
                let error = line.map(|index| ItemError {
                    index,
                    pointer: String::new(),
                    detail,
                    code: ItemError::INVALID,
                });
                Self {
                    errors: error.into_iter().collect(),
                    ..Self::malformed_body(why)
                }
            }
            ParseError::Invalid(errors) => Self {
                errors,
                ..Self::invalid_items(
                    "No items were accepted. Fix the items listed in `errors` and resend the \
                     request.",
                )
            },
            ParseError::NoRoom => Self::too_many_items(
                "The invalid items have too many errors for one response. No items were accepted. \
                 Send several requests, or omit partial=true to see the first errors.",
            ),
            ParseError::TooMany(items_max) => Self::too_many_items(format!(
                "A request may have at most {}. Send several requests.",
                counted(items_max, "item")
            )),
        }
    }
}

impl From<WriteError> for Problem {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Overloaded => Self::overloaded(
                "Too many items are waiting. No items were accepted. Resend the request.",
            ),
            WriteError::Closed => {
                Self::going_down("No items were accepted. Resend the request to a running node.")
            }
            WriteError::LogBlocked => Self::log_blocked(format!(
                "No items were accepted: {error}. Resend the request; posts are accepted again \
                 once the broker has room."
            )),
            WriteError::CountersLag(_) => Self::counters_lag(format!(
                "No items were accepted: {error}. Resend the request later; see GET /counters."
            )),
            WriteError::OlderCoordinator(_) => Self::older_counter(format!(
                "Nothing was accepted: {error}. Upgrade it, then resend the request."
            )),
            WriteError::DiskFull => Self::disk_full(format!(
                "No items were accepted: {error}. Resend the request; posts are accepted again \
                 once there is room. Free some space, or erase a tenant and purge. Reads continue."
            )),
            WriteError::TooLarge(_) => Self::batch_too_large(format!(
                "Some items may not have been accepted: {error}. Increase max_message_size of the \
                 broker, then resend the same items."
            )),
            WriteError::PartlyRejected | WriteError::TimedOut | WriteError::LogEnded => {
                Self::outcome_unknown(format!(
                    "The items may count or not: {error}. Resend them; no item counts twice."
                ))
            }
        }
    }
}

impl From<EraseError> for Problem {
    fn from(error: EraseError) -> Self {
        match error {
            EraseError::Write(error) => Self::of_change(error),
            EraseError::TooMany => Self::too_many_erased(format!(
                "Nothing was erased: {error}. Void the tenant's ids instead or, on a service that \
                 runs alone, reopen other names."
            )),
            EraseError::Reopening => Self::reopening(
                "An earlier request to reopen the tenant has not ended. Resend this one later.",
            ),
            EraseError::InCluster => Self::in_cluster(format!(
                "Nothing was changed: {error}. Use another name for the tenant."
            )),
            EraseError::Untold(_) => Self::outcome_unknown(format!(
                "The tenant is erased, but {error}. Resend the request."
            )),
            EraseError::Purge(why) => Self::purge_failed(format!(
                "The tenant stays erased: {why}. Remove the cause, then resend the request."
            )),
        }
    }
}

impl From<ReadError> for Problem {
    fn from(error: ReadError) -> Self {
        let detail = format!("The read failed: {error}. Retry it, or see GET /counters.");
        match error {
            ReadError::NoCounter | ReadError::NotCovered => Self::no_counter(detail),
            ReadError::Expired(horizon) => Self::expired(horizon),
            ReadError::Abandoned => Self::client_gone(),
            ReadError::NoMajority => Self::no_majority(detail),
            ReadError::OlderCounter => Self::older_counter(format!(
                "The read failed: {error}. Upgrade the counters; GET /counters lists them."
            )),
            ReadError::TooManyScans => {
                Self::overloaded(format!("The read was rejected: {error}. Retry it later."))
            }
            ReadError::TooManyStrong | ReadError::TooManyWaiting => Self::overloaded(format!(
                "The read was rejected: {error}. Retry it, or use a weaker consistency."
            )),
        }
    }
}

impl From<PlanError> for Problem {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::Read(error) => error.into(),
            PlanError::TooManyValues { tenant, next } => {
                let skip = next.map_or_else(String::new, |end| {
                    let at = end.cursor();
                    format!(" To skip this tenant in a paged read, pass cursor={at}")
                });
                Self::invalid_parameter(format!(
                    "measure=distinct counts at most {DISTINCT_PAIRS_MAX} pairs of value and \
                     bucket, and the tenant {:?} has more. Use a longer step, a shorter period, or \
                     where.{skip}",
                    tenant.as_str(),
                ))
            }
            PlanError::TooManyGroups(groups_max) => Self::invalid_parameter(format!(
                "A total has at most {METER_GROUPS_MAX} groups and {METER_CELLS_MAX} buckets of \
                 groups before top applies, and this total has more than {groups_max} groups. Use \
                 fewer dimensions in by, a longer step, where or prefix."
            )),
            PlanError::TimedOut => Self::scan_too_large(format!(
                "The ranking or total took more than {} s. Use a shorter period, a longer step or \
                 a narrower selection, or read the meter in pages.",
                SCAN_TIME_MAX.as_secs()
            )),
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = [(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON))];
        let mut response = (status, headers, to_json(&self)).into_response();
        let own = self.header.as_ref();
        let own = own.map(|header| (header.0.clone(), &*header.1));
        let extra: Option<(HeaderName, &str)> = own.or_else(|| match status {
            StatusCode::UNAUTHORIZED => Some((header::WWW_AUTHENTICATE, "Bearer")),
            StatusCode::SERVICE_UNAVAILABLE => Some((header::RETRY_AFTER, RETRY_AFTER_SECONDS)),
            // The connection does not wait for the rest of a slow body.
            StatusCode::REQUEST_TIMEOUT => Some((header::CONNECTION, "close")),
            _ => None,
        });
        let extra = extra.and_then(|(name, value)| Some((name, value.parse().ok()?)));
        response.headers_mut().extend(extra);
        if status.is_server_error() || self.is_refusal {
            // `ErrorLog` logs it, and adds the id of the request to a 5xx response.
            response.extensions_mut().insert(self);
        }
        response
    }
}

/// Serializes a horizon as the field `expired_before`.
pub(crate) fn utc_or_null<S: Serializer>(horizon: &Horizon, to: S) -> Result<S::Ok, S::Error> {
    if horizon.is_none() {
        to.serialize_none()
    } else {
        to.collect_str(&UtcTime(horizon.ms()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_rpc::messages::{BUSY_PROBLEM, STORE_PROBLEM};

    #[test]
    fn posts_that_the_log_can_not_take_now_may_be_repeated() {
        let lag = WriteError::CountersLag("c2".into());
        for (error, kind, named) in [
            (WriteError::LogBlocked, "log-blocked", "broker"),
            (lag, "counters-lag", "c2"),
            (WriteError::DiskFull, "disk-full", "once there is room"),
        ] {
            let problem = Problem::from(error);
            assert_eq!(problem.kind, [type_prefix!(), kind].concat());
            assert!(problem.detail.contains(named), "{}", problem.detail);
            let response = problem.into_response();
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
            assert!(response.headers().contains_key(header::RETRY_AFTER));
        }
    }

    #[test]
    fn other_nodes_recognise_the_problems_that_concern_them() {
        assert_eq!(Problem::overloaded("").kind, BUSY_PROBLEM);
        assert_eq!(Problem::store_unreadable("").kind, STORE_PROBLEM);
    }
}
