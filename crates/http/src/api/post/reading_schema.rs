//! The OpenAPI schemas for the body of `POST /readings`.
//!
//! Invariant: the schemas match what `headcount_parse` accepts. Rules that JSON Schema cannot
//! express are stated in the descriptions.

#![expect(
    dead_code,
    reason = "used only for the OpenAPI description; `parse` reads bodies"
)]

use serde_json::json;
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{
    AdditionalProperties, AnyOfBuilder, ObjectBuilder, OneOfBuilder, Schema, SchemaType, Type,
};
use utoipa::{PartialSchema, ToSchema};

use super::event_schema::any_time;
use super::item_schema::{id, of_type, single, tenant};
use headcount_model::{DIMENSION_BYTES_MAX, DIMENSIONS_MAX, METER_NAME_BYTES_MAX, VALUES_MAX};

/// An event with amounts.
pub(crate) struct Reading;

/// One reading, or an array of readings.
#[derive(ToSchema)]
#[serde(untagged)]
pub(crate) enum ReadingOrReadings {
    /// One reading.
    One(SingleReading),
    /// At most 400,000 readings. If one is invalid, none are accepted, unless `partial` is set.
    Many(Vec<Reading>),
}

/// A [`Reading`] that is not in an array.
pub(crate) struct SingleReading;

impl ToSchema for SingleReading {}

impl PartialSchema for SingleReading {
    fn schema() -> RefOr<Schema> {
        single::<Reading>()
    }
}

impl ToSchema for Reading {}

impl PartialSchema for Reading {
    fn schema() -> RefOr<Schema> {
        let of = |kinds: &[Type]| {
            ObjectBuilder::new().schema_type(SchemaType::from_iter(kinds.iter().cloned()))
        };
        let named =
            |kinds: &[Type], member: Schema, what: String| {
                of(kinds).additional_properties(Some(member)).description(Some(format!(
                "{what} Null is absent. A name has 1 to {METER_NAME_BYTES_MAX} bytes, without \
                 control characters and any of `,:/=`."
            )))
            };
        let decimal = of_type(Type::String)
            .pattern(Some("^-?(0|[1-9][0-9]*)(\\.[0-9]+)?([eE][-+]?[0-9]+)?$"));
        let amount = any_of(&[Type::Number])
            .item(decimal)
            .item(of_type(Type::Null));
        let values = format!(
            "1 to {VALUES_MAX} amounts by meter: numbers or strings of one, below 10^20. More than \
             12 decimals are rounded half to even."
        );
        // The last choice admits integers beyond 64 bits: some validators take a width as a bound.
        let dimension = any_of(&[Type::String, Type::Integer, Type::Boolean, Type::Null])
            .item(of(&[Type::Integer]));
        let dimensions = format!(
            "Up to {DIMENSIONS_MAX} texts of up to {DIMENSION_BYTES_MAX} bytes. An empty one is \
             absent. An empty array, as PHP writes an empty map, is taken for `{{}}`."
        );
        let whole =
            of_type(Type::Integer).schema_type(SchemaType::from_iter([Type::Integer, Type::Null]));
        let revision = OneOfBuilder::new()
            .item(whole.minimum(Some(0)))
            .item(of_type(Type::String).pattern(Some("^[0-9]+$")))
            .description(Some(
                "A whole number below 2^63; 0 by default. Above 0 it needs `time`.",
            ));
        ObjectBuilder::new()
            .description(Some(
                "Amounts at a time. `time` defaults to the coordinator's clock.",
            ))
            .property("id", id())
            .property("tenant", tenant())
            .property("time", any_time())
            .property("values", named(&[Type::Object], amount.into(), values))
            .property(
                "dimensions",
                named(&[Type::Object, Type::Null], dimension.into(), dimensions),
            )
            .property("revision", revision)
            .required("id")
            .required("tenant")
            .required("values")
            .additional_properties(Some(AdditionalProperties::FreeForm(false)))
            .examples([json!({
                "tenant": "acme",
                "id": "req-1",
                "time": "2025-05-01T12:00:00Z",
                "values": {"input_tokens": 820, "cost": "0.0125"},
                "dimensions": {"model": "large"},
            })])
            .into()
    }
}

/// A choice of JSON types. openapi-generator ignores a width beside a list of types, and with
/// `oneOf` its Python client rejects null and rounds integers to floats.
pub(crate) fn any_of(kinds: &[Type]) -> AnyOfBuilder {
    let choices = kinds.iter().cloned().map(of_type);
    choices.fold(AnyOfBuilder::new(), AnyOfBuilder::item)
}
