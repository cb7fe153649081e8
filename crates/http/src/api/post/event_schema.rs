//! The OpenAPI schemas for the body of `POST /events`.
//!
//! Invariant: the schemas match what `headcount_parse` accepts. Rules that JSON Schema cannot
//! express are stated in the descriptions.

#![expect(
    dead_code,
    reason = "used only for the OpenAPI description; `parse` reads bodies"
)]

use serde_json::json;
use utoipa::openapi::RefOr;
use utoipa::openapi::extensions::Extensions;
use utoipa::openapi::schema::{ObjectBuilder, OneOfBuilder, Schema, SchemaType, Type};
use utoipa::{PartialSchema, ToSchema};

use super::item_schema::{id, of_type, single, tenant};
use headcount_model::{ITEM_ID_CHARS_MAX, TENANT_CHARS_MAX};

/// The accepted formats of a timestamp string.
const TIME_PATTERN: &str = "^([0-9]{4}-[0-9]{2}-[0-9]{2}[Tt ][0-9]{2}:[0-9]{2}\
                            (:[0-9]{2}([.,][0-9]+)?)? ?([Zz]|UTC|[+-][0-9]{2}(:?[0-9]{2})?)\
                            (\\[[A-Za-z0-9/_+:=!.-]+\\])*\
                            |[0-9]{9,}(\\.[0-9]+)?)$";

/// The beginning of 1980, in Unix seconds.
const EARLIEST: u64 = 315_532_800;

/// The control characters, for use in a regex character class.
const CONTROL: &str = "\\u0000-\\u001f\\u007f-\\u009f";

/// An item with a time.
pub(crate) struct Event;

/// One event, or an array of events.
#[derive(ToSchema)]
#[serde(untagged)]
pub(crate) enum EventOrEvents {
    /// One event.
    One(SingleEvent),
    /// At most 400,000 events. If one is invalid, none are accepted, unless `partial` is set.
    Many(Vec<Event>),
}

/// An [`Event`] that is not in an array.
pub(crate) struct SingleEvent;

impl ToSchema for SingleEvent {}

impl PartialSchema for SingleEvent {
    fn schema() -> RefOr<Schema> {
        single::<Event>()
    }
}

/// A CloudEvent in its JSON format.
pub(crate) struct CloudEvent;

impl ToSchema for Event {}

impl PartialSchema for Event {
    fn schema() -> RefOr<Schema> {
        let names = ObjectBuilder::new()
            .schema_type(Type::String)
            .pattern(Some("^(?!(value|specversion)$)"));
        ObjectBuilder::new()
            .description(Some(
                "An item with a time: from 1980 on, and at most a day ahead. Without `time`, it is \
                 the coordinator's. A field such as `timestamp` is refused in its place. So are \
                 `value`, `values` with amounts, and `specversion`: amounts go to `/readings`, and \
                 CloudEvents have their own media types. Other fields are ignored.",
            ))
            .property("id", id())
            .property("tenant", tenant())
            .property("time", any_time())
            .required("id")
            .required("tenant")
            .property_names(Some(names))
            .examples([json!({"id": "5", "tenant": "asd", "time": "2025-05-01T12:00:00Z"})])
            .into()
    }
}

impl ToSchema for CloudEvent {}

impl PartialSchema for CloudEvent {
    fn schema() -> RefOr<Schema> {
        let version = ObjectBuilder::new().schema_type(Type::String);
        let part = |pattern| text(pattern).max_length(Some(ITEM_ID_CHARS_MAX - 2));
        let subject = text(format!("^(?!\\.{{1,2}}$)[^{CONTROL}]+$"))
            .max_length(Some(TENANT_CHARS_MAX))
            .description(Some("The tenant."));
        // `value` goes into `patternProperties`, because a client generator needs a native type for
        // each entry of `properties`. utoipa has no builder method for this keyword.
        let value = json!({
            "type": "null",
            "description": "Refused by `/events`, which sums nothing.",
        });
        let value = Extensions::from_iter([("patternProperties", json!({"^value$": value}))]);
        let event = ObjectBuilder::new()
            .description(Some(format!(
                "A CloudEvent 1.0. Its id here is `source`, a space, and `id`: at most \
                 {ITEM_ID_CHARS_MAX} characters in all. Its data and other attributes are ignored."
            )))
            .property("specversion", version.enum_values(Some(["1.0"])))
            .property("type", text(format!("^[^{CONTROL}]+$")))
            .property("source", part(format!("^[^ {CONTROL}]+$")))
            .property("id", part(format!("^[^{CONTROL}]+$")))
            .property("subject", subject)
            .property(
                "time",
                time(SchemaType::from_iter([Type::String, Type::Null])),
            )
            .extensions(Some(value))
            .examples([json!({
                "specversion": "1.0",
                "type": "request",
                "source": "/gateway",
                "id": "5",
                "subject": "asd",
                "time": "2025-05-01T12:00:00Z",
            })]);
        let required = ["specversion", "type", "source", "id", "subject"].into_iter();
        required.fold(event, ObjectBuilder::required).into()
    }
}

fn text(pattern: String) -> ObjectBuilder {
    let string = ObjectBuilder::new().schema_type(Type::String);
    string.min_length(Some(1)).pattern(Some(pattern))
}

/// A time as a string or as a number.
pub(super) fn any_time() -> OneOfBuilder {
    let number = of_type(Type::Number)
        .minimum(Some(EARLIEST))
        .description(Some(
            "A Unix time in seconds, milliseconds, microseconds or nanoseconds. Its size tells \
                 the unit.",
        ));
    OneOfBuilder::new().item(time(Type::String)).item(number)
}

fn time(kind: impl Into<SchemaType>) -> ObjectBuilder {
    ObjectBuilder::new()
        .schema_type(kind)
        .pattern(Some(TIME_PATTERN))
        .description(Some(
            "RFC 3339, also with a space for the `T`, an offset like `+02`, and after the offset \
             a zone in brackets, which is ignored; or a Unix time. It must be from 1980 on, and at \
             most a day ahead.",
        ))
}
