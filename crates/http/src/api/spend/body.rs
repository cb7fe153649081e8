//! Parses the body of a spend or a reservation.
//!
//! Invariant: the reading is parsed as for `POST /readings`, and a limit as the query of a meter.
//! The reading has the meter and the dimensions of each limit, so a mistyped name cannot disable a
//! limit.

use std::borrow::Cow;
use std::collections::BTreeMap;

use jiff::tz::TimeZone;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::SpendKind;
use crate::api::metering::reading_list::BEGINNING;
use crate::app::App;
use crate::body::memory_budget::SMALL_BYTES;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::known::{TZ, WHERE};
use crate::request::meter_query;
use crate::request::params::QueryParams;
use headcount_calendar::{Asked, Resolution, Schedule};
use headcount_coordinator::spend::{LimitMeasure, Mismatch, Scope, Spend, SpendLimit};
use headcount_model::{BYTE_ORDER_MARK, Decimal, Version, VersionParts};
use headcount_parse::{EmbeddedReading, Findings, ItemError, ParseError, ValidReading};
use headcount_runtime::clock::now_ms;

/// The most limits of a spend.
pub(super) const LIMITS_MAX: usize = 16;
/// The default and the greatest number of seconds after which an estimate is released.
pub(super) const RELEASE_AFTER_DEFAULT_S: f64 = 3_600.0;
pub(super) const RELEASE_AFTER_MAX_S: f64 = 365.0 * 86_400.0;
/// The end of a period without `to`.
const OPEN_END: &str = "9999-01-01";

/// The most unknown fields that an error lists.
const LISTED_FIELDS_MAX: usize = 8;
/// The most characters of a name that an error shows.
const NAME_CHARS_MAX: usize = 40;
/// The most characters of an error of serde, which may quote a whole value.
const ERROR_CHARS_MAX: usize = 200;

/// The fields of an object, for its errors.
struct Expected {
    what: &'static str,
    required: &'static [&'static str],
    optional: &'static [&'static str],
    /// The field that is an array.
    array: &'static str,
}

const SPEND: Expected = Expected {
    what: "a spend",
    required: &["tenant", "id", "time", "values", "limits"],
    optional: &["dimensions"],
    array: "limits",
};

const RESERVATION: Expected = Expected {
    what: "a reservation",
    optional: &["dimensions", "release_after_s"],
    ..SPEND
};

const LIMIT: Expected = Expected {
    what: "a limit",
    required: &["meter", "max"],
    optional: &["from", "to", "tz", "measure", "of", "where"],
    array: "where",
};

/// The fields of a spend or a reservation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields<'b> {
    #[serde(borrow)]
    tenant: &'b RawValue,
    id: &'b RawValue,
    time: &'b RawValue,
    values: &'b RawValue,
    dimensions: Option<&'b RawValue>,
    limits: Vec<&'b RawValue>,
    release_after_s: Option<&'b RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LimitFields<'b> {
    meter: String,
    #[serde(borrow)]
    max: &'b RawValue,
    from: Option<&'b RawValue>,
    to: Option<&'b RawValue>,
    tz: Option<String>,
    measure: Option<String>,
    of: Option<String>,
    #[serde(rename = "where")]
    filter: Option<Vec<String>>,
}

/// The 422 for the part of the body at `pointer`.
pub(super) fn invalid_as(code: &'static str, pointer: &str, detail: String) -> Problem {
    let pointer = pointer.to_owned();
    ParseError::Invalid(vec![ItemError {
        index: 0,
        pointer,
        detail,
        code,
    }])
    .into()
}

fn invalid(pointer: &str, detail: impl Into<String>) -> Problem {
    invalid_as(ItemError::INVALID, pointer, detail.into())
}

/// Reads the fields of an object. Serde alone would also take them from an array, by position.
fn object<'b, T: Deserialize<'b>>(expected: &Expected, json: &'b str) -> Result<T, String> {
    let what = expected.what;
    if !json.starts_with('{') {
        return Err(format!("{what} must be one JSON object"));
    }
    serde_json::from_str(json).map_err(|error| {
        let why = expected.mismatch(json);
        let why = why.unwrap_or_else(|| shortened(&error.to_string(), ERROR_CHARS_MAX));
        format!("in {what}: {why}")
    })
}

impl Expected {
    /// Says how the fields of the object `json` differ from these fields, if they do.
    fn mismatch(&self, json: &str) -> Option<String> {
        let found: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
        let known = || self.required.iter().chain(self.optional);
        let is_unknown = |name: &&String| !known().any(|known| known == name);
        let unknown = Vec::from_iter(found.keys().filter(is_unknown));
        let mut text = if unknown.is_empty() {
            let Some(name) = self
                .required
                .iter()
                .find(|name| !found.contains_key(**name))
            else {
                let is_array = found.get(self.array)?.get().starts_with('[');
                return (!is_array).then(|| format!("{} must be an array", self.array));
            };
            format!("{name} is missing")
        } else {
            let listed = unknown.iter().take(LISTED_FIELDS_MAX);
            let listed = listed.map(|name| format!("{:?}", shortened(name, NAME_CHARS_MAX)));
            let noun = if unknown.len() == 1 {
                "field"
            } else {
                "fields"
            };
            let more = if unknown.len() > LISTED_FIELDS_MAX {
                " and more"
            } else {
                ""
            };
            format!("unknown {noun} {}{more}", Vec::from_iter(listed).join(", "))
        };
        let required = self.required.join(", ");
        let optional = self.optional.join(", ");
        text = format!("{text}; expected one object with {required}, and optionally {optional}");
        let is_other_case = |name: &&String| known().any(|known| known.eq_ignore_ascii_case(name));
        let is_nested = |name: &&String| found[*name].get().starts_with(['[', '{']);
        if unknown.iter().any(is_other_case) {
            text += ". Write the names in lower case";
        } else if unknown.iter().any(is_nested) && !found.contains_key(self.required[0]) {
            text += ". Send each by itself, without an object or an array around it";
        }
        Some(text)
    }
}

fn shortened(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// The content of a string, or else the JSON text, so that a number keeps all its digits.
fn text(raw: &RawValue) -> Cow<'_, str> {
    let json = raw.get();
    match json
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
    {
        None => json.into(),
        Some(content) if !content.contains('\\') => content.into(),
        Some(_) => serde_json::from_str(json).map_or(json.into(), Cow::Owned),
    }
}

/// The start and the end of a period, in Unix milliseconds.
fn bounds_ms(from: &str, to: &str, zone: Option<&TimeZone>) -> Result<[u64; 2], Problem> {
    // A schedule uses the present time only as the default of `to`.
    let now = 0;
    let period = Asked {
        from,
        to: Some(to),
        step: None,
        zone,
    };
    let schedule = Schedule::new(Resolution::Millisecond, period, now);
    let schedule = schedule.map_err(|error| Problem::invalid_parameter(format!("{error}.")))?;
    let bounds = schedule.boundaries_ms();
    Ok([bounds[0], bounds[1]])
}

fn scope_of(limit: LimitFields<'_>) -> Result<Scope, Problem> {
    let measure = match (limit.measure.as_deref().unwrap_or("sum"), limit.of) {
        ("sum", None) => LimitMeasure::Sum,
        ("count", None) => LimitMeasure::Count,
        ("distinct", Some(of)) => LimitMeasure::Distinct(of),
        _ => {
            return Err(Problem::invalid_parameter(
                "measure must be sum, count or distinct. Only distinct takes of, and needs it.",
            ));
        }
    };
    let from = limit.from.map_or(BEGINNING.into(), text);
    let to = limit.to.map_or(OPEN_END.into(), text);
    let filters = limit.filter.into_iter().flatten().map(|text| (WHERE, text));
    let params: QueryParams = filters.chain(limit.tz.map(|tz| (TZ, tz))).collect();
    let bounds = bounds_ms(&from, &to, params.zone()?.as_ref())?;
    let filter = meter_query::filter(&params)?;
    Ok(Scope::new(limit.meter, measure, bounds, filter))
}

fn limit_of(raw: &RawValue, reading: VersionParts<'_>) -> Result<SpendLimit, String> {
    let fields: LimitFields<'_> = object(&LIMIT, raw.get())?;
    let max = Decimal::sum(&text(fields.max)).map_err(|error| format!("max {error}"))?;
    let scope = scope_of(fields).map_err(|problem| problem.kind_and_detail().1)?;
    match scope.check(reading) {
        Ok(()) | Err(Mismatch::OtherReadings) => Ok(SpendLimit::new(scope, max)),
        Err(why) => Err(format!(
            "the reading must count in each of its limits, but {why}"
        )),
    }
}

/// Splits a body into its fields.
fn split<'b>(expected: &Expected, body: &'b [u8]) -> Result<Fields<'b>, Problem> {
    if let Ok(json) = str::from_utf8(body)
        && let Ok(fields) = object(expected, json)
    {
        return Ok(fields);
    }
    // Serde stops at a wrong field, but malformed JSON after that field takes precedence.
    let raw: &RawValue = serde_json::from_slice(body).map_err(|error| ParseError::Malformed {
        line: None,
        detail: format!("The body is not valid JSON: {error}"),
    })?;
    object(expected, raw.get()).map_err(|detail| invalid("", detail))
}

fn fields_of(kind: SpendKind, body: &[u8]) -> Result<Fields<'_>, Problem> {
    if body.len() > SMALL_BYTES {
        return Err(Problem::too_large(format!(
            "A spend may have at most {SMALL_BYTES} bytes. Send one reading, with fewer filters."
        )));
    }
    let fields = split(
        match kind {
            SpendKind::Final => &SPEND,
            SpendKind::Estimate => &RESERVATION,
        },
        body.strip_prefix(BYTE_ORDER_MARK.as_bytes())
            .unwrap_or(body),
    )?;
    if matches!(text(fields.time).trim(), "null" | "") {
        Err(invalid(
            "/time",
            "time must be given, so that a retry has the same time",
        ))
    } else if kind == SpendKind::Final && fields.release_after_s.is_some() {
        Err(invalid(
            "/release_after_s",
            "a spend is never released; to store an estimate, use POST /reserve",
        ))
    } else if fields.limits.len() > LIMITS_MAX {
        Err(invalid(
            "/limits",
            format!("limits must have at most {LIMITS_MAX} limits"),
        ))
    } else {
        Ok(fields)
    }
}

/// The estimate that a reservation stores for `reading`.
fn estimate_of(reading: &Version, release_after_s: Option<&RawValue>) -> Result<Version, Problem> {
    let seconds = release_after_s.map_or(Some(RELEASE_AFTER_DEFAULT_S), |it| text(it).parse().ok());
    let Some(seconds) = seconds.filter(|it| *it > 0.0 && *it <= RELEASE_AFTER_MAX_S) else {
        let rule =
            format!("must be a number of seconds above 0, and at most {RELEASE_AFTER_MAX_S}");
        return Err(invalid(
            "/release_after_s",
            format!("release_after_s {rule}"),
        ));
    };
    if reading.parts().amounts().any(|it| it < Decimal::ZERO) {
        let why = "an estimate must not be negative, because it would free quota";
        return Err(invalid("/values", why));
    }
    let estimate = reading.as_estimate(now_ms() + (seconds * 1e3) as u64);
    estimate.map_err(|why| invalid("/values", format!("values {why}")))
}

/// Parses a spend of a tenant that `grant` may access.
pub(super) fn parse(
    app: &App,
    grant: &Grant,
    kind: SpendKind,
    body: &[u8],
    findings: &mut Findings,
) -> Result<Spend, Problem> {
    let fields = fields_of(kind, body)?;
    let reading = EmbeddedReading {
        tenant: fields.tenant,
        id: fields.id,
        time: fields.time,
        values: fields.values,
        dimensions: fields.dimensions,
    };
    let ValidReading {
        tenant,
        id,
        version,
        ..
    } = reading.validate(now_ms(), None, findings)?;
    // Only a key that may access the tenant learns that the tenant is erased.
    let tenant = grant.tenant(tenant.as_str())?;
    if let Some(erased) = app.coordinator.erased()
        && erased.contains(tenant.as_str())
    {
        reading.validate(now_ms(), Some(&erased), findings)?;
    }
    let version = match kind {
        SpendKind::Final => version,
        SpendKind::Estimate => estimate_of(&version, fields.release_after_s)?,
    };
    let parts = version.parts();
    let limits = fields.limits.iter().enumerate().map(|(at, raw)| {
        limit_of(raw, parts).map_err(|detail| invalid(&format!("/limits/{at}"), detail))
    });
    let limits: Vec<SpendLimit> = limits.collect::<Result<_, _>>()?;
    Ok(Spend::new(tenant, id, version, limits).keeping_id(app.keeps_reading_ids))
}
