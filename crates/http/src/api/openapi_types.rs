//! Path parameters, headers and error responses that routes share in the OpenAPI description.
//!
//! Invariant: these types only describe the API. The module `request` does the parsing.

use utoipa::{IntoParams, IntoResponses};

use crate::error::{PROBLEM_JSON, Problem};
use crate::request::text_schemas::IdText;

/// The error responses of every read.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) enum ReadProblems {
    /// A parameter is invalid.
    #[response(status = 400, content_type = PROBLEM_JSON)]
    Invalid(Problem),
    /// No counter can answer in time, or too many reads are waiting. Retry.
    #[response(status = 503, content_type = PROBLEM_JSON)]
    Unavailable(Problem),
}

/// The period begins before the horizon, which the problem has as `expired_before`.
#[derive(IntoResponses)]
#[response(status = 410, content_type = PROBLEM_JSON)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct ExpiredPeriod(Problem);

/// The error responses of a read whose query string repeats a parameter many times.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) enum LongQueryProblems {
    /// The request line is longer than 64 KiB. Split the request into several.
    #[response(status = 414)]
    LineTooLong,
    /// Request line and headers are longer than 96 KiB. Split the request into several.
    #[response(status = 431)]
    HeadTooLong,
}

/// The error responses of every route that needs an API key, if the service has keys.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) enum KeyProblems {
    /// The API key is missing, wrong, revoked or expired.
    #[response(status = 401, content_type = PROBLEM_JSON)]
    Missing(Problem),
    /// The API key does not allow this, or not for this tenant.
    #[response(status = 403, content_type = PROBLEM_JSON)]
    Forbidden(Problem),
    #[response(
        status = 429,
        description = "The API key has exceeded its rate limit.",
        content_type = PROBLEM_JSON,
        headers(("Retry-After" = String, description = "Seconds to wait before the retry.")),
    )]
    Limited(Problem),
}

/// The error responses of a write without a body.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) enum ChangeProblems {
    /// A parameter is invalid.
    #[response(status = 400, content_type = PROBLEM_JSON)]
    Invalid(Problem),
    /// The request was rejected, has failed, or its outcome is unknown. Send it again.
    #[response(status = 503, content_type = PROBLEM_JSON)]
    Unavailable(Problem),
}

/// The tenant in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct TenantParam {
    /// The tenant, percent-encoded.
    #[param(
        min_length = 1,
        max_length = 256,
        pattern = "^(?!\\.{1,2}$)[^\\u0000-\\u001f\\u007f-\\u009f]+$",
        example = "asd"
    )]
    tenant: String,
}

/// The id in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct IdParam {
    /// The item's id, percent-encoded.
    #[param(inline, example = "5")]
    id: IdText,
}

/// The tokens that a write merges with its own.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct HeldParam {
    /// Up to 128 comma-separated tokens of earlier writes. The response then includes `after`: a
    /// merged list of tokens that covers the earlier writes and this write. If a token is invalid,
    /// `after` is omitted.
    #[param(rename = "Headcount-After", nullable = false)]
    after: Option<String>,
}
