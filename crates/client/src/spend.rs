//! The limits, the request body and the outcome of a spend. Does no I/O.
//!
//! Invariant: only a coordinator's own answer is a decision. A proxy's 200 or 402 is an error.

use std::time::Duration;

use bytes::Bytes;
use reqwest::StatusCode;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;
use thiserror::Error;

use super::error::ClientError;
use super::params::where_params;
use super::public::WholeResponse;
use super::reading::{Reading, check_name};

const LIMIT_EXCEEDED_TYPE: &str = "urn:headcount:problem:limit-exceeded";
const MAY_COUNT: &str = "; the reading may count, so repeat the spend or post zeros at revision 1";

/// The greatest amount that a [spend](crate::Client::spend) may raise a tenant's total to.
///
/// The spend's reading must have the meter and the filtered dimensions, and lie in the period. If a
/// filter names another value than the reading has, the limit is [skipped](LimitState::skipped).
/// Without a period, the limit covers all time, which is refused once readings have
/// [expired](SpendError::expired_before).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[must_use]
pub struct Limit {
    meter: String,
    max: String,
    measure: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    of: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tz: Option<String>,
    #[serde(rename = "where", serialize_with = "filter_texts")]
    filters: Vec<(String, String)>,
}

impl Limit {
    /// Limits the sum of a meter. `max` is an amount as for [`Reading::value`], and may be reached.
    pub fn sum(meter: impl Into<String>, max: impl ToString) -> Self {
        Self {
            meter: meter.into(),
            max: max.to_string(),
            measure: "sum",
            of: None,
            from: None,
            to: None,
            tz: None,
            filters: Vec::new(),
        }
    }

    /// Limits the number of readings in a meter.
    pub fn count(meter: impl Into<String>, max: impl ToString) -> Self {
        Self {
            measure: "count",
            ..Self::sum(meter, max)
        }
    }

    /// Limits the distinct values of the dimension `of`, such as seats. A known value passes.
    pub fn distinct(meter: impl Into<String>, of: impl Into<String>, max: impl ToString) -> Self {
        Self {
            measure: "distinct",
            of: Some(of.into()),
            ..Self::sum(meter, max)
        }
    }

    /// Sets the start of the period: a date like `2025-05-01`, or a time in RFC 3339.
    pub fn from(mut self, start: impl ToString) -> Self {
        self.from = Some(start.to_string());
        self
    }

    /// Sets the end of the period, which is excluded.
    pub fn to(mut self, end: impl ToString) -> Self {
        self.to = Some(end.to_string());
        self
    }

    /// Sets the time zone of the period's dates, such as `Europe/Berlin`.
    pub fn tz(mut self, zone: impl Into<String>) -> Self {
        self.tz = Some(zone.into());
        self
    }

    /// Counts only readings whose dimension has this text: OR within a name, AND between names.
    pub fn filter(mut self, name: impl Into<String>, text: impl ToString) -> Self {
        self.filters.push((name.into(), text.to_string()));
        self
    }
}

fn filter_texts<S: Serializer>(
    filters: &[(String, String)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(where_params(filters).into_iter().map(|(_, text)| text))
}

/// A limit just after the decision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LimitState {
    /// The total, as a decimal.
    pub total: String,
    /// The limit minus the total, as a decimal; can be negative.
    pub remaining: String,
    /// Whether this limit refused the spend.
    pub exceeded: bool,
    /// Whether a filter names another value than the reading has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
}

/// The decision about a spend.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "a refusal is no error, so check `admitted`"]
pub struct SpendOutcome {
    /// Whether the reading is durable, so that the request can be served.
    pub admitted: bool,
    /// Whether the reading counted already, perhaps from an earlier attempt of this call.
    pub repeat: bool,
    /// Whether the spend was refused after an attempt with an unknown outcome. That attempt may
    /// still count, so cancel the spend by posting zeros at revision 1.
    pub may_count: bool,
    /// The limits, in the order of the request.
    pub limits: Vec<LimitState>,
    /// The reading as it was sent, with its time.
    pub reading: Reading,
}

/// A spend got no decision.
#[derive(Debug, Clone, Error)]
#[error("{error}{}", if *.may_count { MAY_COUNT } else { "" })]
#[non_exhaustive]
pub struct SpendError {
    /// The last failure. The status 409 means that the id is voided or has another reading.
    pub error: ClientError,
    /// Whether an attempt's outcome is unknown. The reading may then count, now or later: repeat
    /// the spend until it is admitted, or cancel it by posting zeros at revision 1.
    pub may_count: bool,
    /// The reading, with its time if it is valid.
    pub reading: Box<Reading>,
}

impl SpendError {
    /// The horizon, if a limit begins earlier or has no [`from`](Limit::from); see
    /// [`ClientError::expired_before`].
    #[must_use]
    pub fn expired_before(&self) -> Option<&str> {
        self.error.expired_before()
    }
}

/// The body of a 200.
#[derive(Deserialize)]
pub(super) struct Admission {
    pub repeat: bool,
    pub limits: Vec<LimitState>,
    pub token: String,
    pub after: Option<Vec<String>>,
}

/// The body of a 402.
#[derive(Deserialize)]
struct Refusal {
    #[serde(rename = "type")]
    kind: String,
    limits: Vec<LimitState>,
}

pub(super) enum SpendResponse {
    Admitted(Admission),
    Refused(Vec<LimitState>),
}

/// Whether a request stores a reading or an estimate.
#[derive(Clone, Copy)]
pub(super) enum SpendRoute {
    Spend,
    Reserve { release_after: Option<Duration> },
}

impl SpendRoute {
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Spend => "spend",
            Self::Reserve { .. } => "reserve",
        }
    }
}

/// Returns the request body for a reading that has a time.
pub(super) fn encode(
    reading: &Reading,
    limits: &[Limit],
    route: SpendRoute,
) -> Result<Bytes, String> {
    if reading.revision > 0 {
        return Err("a spend has no revision; correct a spend with add_reading".to_owned());
    }
    // The service checks the rest, but would read a name with a colon as another filter.
    let mut filters = limits.iter().flat_map(|limit| &limit.filters);
    filters.try_for_each(|(name, _)| check_name(name))?;
    let mut body = serde_json::to_value(reading).map_err(|_| "the time is out of range")?;
    if let Value::Object(fields) = &mut body {
        fields.remove("revision");
        fields.insert("limits".to_owned(), serde_json::json!(limits));
        if let SpendRoute::Reserve {
            release_after: Some(time),
        } = route
        {
            fields.insert("release_after_s".to_owned(), time.as_secs_f64().into());
        }
    }
    Ok(body.to_string().into())
}

pub(super) fn decode(answer: &WholeResponse) -> Result<SpendResponse, ClientError> {
    if answer.status == StatusCode::PAYMENT_REQUIRED
        && let Ok(Refusal { kind, limits }) = serde_json::from_slice(&answer.body)
        && kind == LIMIT_EXCEEDED_TYPE
    {
        return Ok(SpendResponse::Refused(limits));
    }
    answer
        .decode()
        .map(SpendResponse::Admitted)
        .map_err(with_cause)
}

/// Puts the cause of a rejection into the error's text.
fn with_cause(mut error: ClientError) -> ClientError {
    if let ClientError::Refused {
        detail,
        item_errors,
        ..
    } = &mut error
        && let Some((_, cause)) = item_errors.first()
    {
        detail.clone_from(cause);
    }
    error
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use serde_json::json;

    use super::*;

    fn reading() -> Reading {
        let time = UNIX_EPOCH + Duration::from_millis(1_747_213_200_123);
        Reading::new("a", "1").value("m", "0.10").at(time)
    }

    #[test]
    fn the_body_has_the_limits_and_no_revision() {
        let seats = Limit::distinct("m", "user", 5).filter("team", "a:b");
        let limits = [seats.from("2025-05-01").to("2025-06-01").tz("UTC")];
        let body = encode(&reading(), &limits, SpendRoute::Spend).expect("valid");
        let expected = json!({
            "tenant": "a", "id": "1", "time": 1_747_213_200_123_u64, "values": {"m": "0.10"},
            "limits": [{
                "meter": "m", "max": "5", "measure": "distinct", "of": "user",
                "from": "2025-05-01", "to": "2025-06-01", "tz": "UTC", "where": ["team:a:b"],
            }],
        });
        assert_eq!(serde_json::from_slice(&body).ok(), Some(expected));
    }

    #[test]
    fn a_revision_and_an_ambiguous_filter_are_rejected() {
        let is_refused = |reading, limit| encode(&reading, &[limit], SpendRoute::Spend).is_err();
        assert!(is_refused(reading().revision(1), Limit::sum("m", 1)));
        assert!(is_refused(reading(), Limit::sum("m", 1).filter("a:b", "c")));
    }
}
