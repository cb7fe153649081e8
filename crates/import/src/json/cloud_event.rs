//! Reads JSON rows that are CloudEvents.
//!
//! Invariant: events go through the parser of `POST /events`, and readings get the same id as in
//! `POST /readings`, so an event that is both posted and loaded counts once.

use headcount_parse::parse_cloud_event;
use jiff::Timestamp;

use super::object::{ObjectMembers, find};
use crate::options::ColumnRole;
use crate::rows::RowValidator;
use crate::value::Value;
use crate::{FileReadError, ImportOptions, RowProblem, Warning};

#[inline]
pub(super) fn is_one(object: &ObjectMembers<'_>) -> bool {
    object.iter().any(|(name, _)| **name == *b"specversion")
}

/// Whether the flags select only the attributes that `POST /events` reads.
pub(super) fn is_allowed(options: &ImportOptions) -> bool {
    let time = options.time.as_ref();
    options.id_column.as_deref().is_none_or(|name| name == "id")
        && options.tenant_column.is_none()
        && options.tenant.is_none()
        && time.is_none_or(|time| time.column == "time" && time.format.is_none())
}

/// The id or the tenant of a CloudEvent that is a reading; `None` if a flag names another field.
pub(super) fn key<'j>(
    object: &ObjectMembers<'j>,
    role: ColumnRole,
    rows: &RowValidator<'_>,
) -> Option<Value<'j>> {
    let attribute = |name| find(object, name, role);
    match role {
        ColumnRole::Id if rows.wanted[0] == "id" => {
            let source = attribute("source");
            let id = attribute("id");
            Some(match (source.filled(), id.filled()) {
                (_, None) => id,
                (Some(source), Some(id)) if !source.contains(&b' ') => {
                    Value::Joined([source, b" ", id].concat())
                }
                _ => Value::Unusable("of a CloudEvent needs a source, without a space"),
            })
        }
        ColumnRole::Tenant if rows.options.tenant_column.is_none() => {
            Some(match attribute("subject") {
                Value::Missing => Value::Unusable(
                    "of a CloudEvent is its subject, which is missing; use --tenant or \
                     --tenant-column",
                ),
                subject => subject,
            })
        }
        _ => None,
    }
}

pub(super) fn take(
    line: u64,
    json: &str,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    let now = Timestamp::now().as_second();
    let event = match parse_cloud_event(json, now) {
        Ok(event) => event,
        Err(why) => return rows.invalid(line, &RowProblem::CloudEvent(why)),
    };
    if rows.is_null(1, &Value::Text(event.tenant.as_bytes().into())) {
        return rows.null();
    }
    if event.time.is_none() && rows.options.for_void {
        return rows.valid(line, &event.id, &event.tenant, None);
    } else if event.time.is_none() {
        rows.warn(line, Warning::Undated, event.id.as_bytes())?;
    }
    let time = event.time.unwrap_or(now);
    rows.valid(line, &event.id, &event.tenant, Some(time))
}
