//! CloudEvents among the rows of JSON.
//!
//! Invariant: the rule is that of `POST /events` itself, so an event that is both posted and loaded
//! counts once.

use headcount_parse::parse_cloud_event;
use jiff::Timestamp;

use super::object::Members;
use crate::rows::Rows;
use crate::value::Value;
use crate::{Options, Problem, ReadError, Warning};

#[inline]
pub(super) fn is_one(object: &Members<'_>) -> bool {
    object.iter().any(|(name, _)| **name == *b"specversion")
}

/// Whether the flags ask for nothing but what the route reads.
pub(super) fn is_allowed(options: &Options) -> bool {
    let time = options.time.as_ref();
    options.id_column.as_deref().is_none_or(|name| name == "id")
        && options.tenant_column.is_none()
        && options.tenant.is_none()
        && time.is_none_or(|it| it.column == "time" && it.format.is_none())
}

pub(super) fn take(line: u64, json: &str, rows: &mut Rows<'_>) -> Result<(), ReadError> {
    let now = Timestamp::now().as_second();
    let event = match parse_cloud_event(json, now) {
        Ok(event) => event,
        Err(why) => return rows.invalid(line, &Problem::CloudEvent(why)),
    };
    if rows.is_null(&Value::Text(event.tenant.as_bytes().into())) {
        return rows.null();
    }
    if event.time.is_none() {
        rows.warn(line, Warning::Undated, event.id.as_bytes())?;
    }
    let time = event.time.unwrap_or(now);
    rows.valid(line, &event.id, &event.tenant, Some(time))
}
