//! The answers to a spend, and the OpenAPI schemas of the bodies.
//!
//! Invariant: a body's schema is derived from the schema of a reading.

use serde::Serialize;
use serde_json::json;
use utoipa::openapi::schema::{
    AnyOfBuilder, ArrayBuilder, KnownFormat, ObjectBuilder, Schema, SchemaFormat, SchemaType, Type,
};
use utoipa::openapi::{Ref, RefOr};
use utoipa::{PartialSchema, ToSchema};

use super::body::{LIMITS_MAX, RELEASE_AFTER_DEFAULT_S, RELEASE_AFTER_MAX_S};
use crate::api::post::reading_schema::{Reading, any_of};
use crate::error::Problem;
use headcount_coordinator::spend::Standing;
use headcount_model::Decimal;
use headcount_replication::Token;

/// A spend whose reading counts.
#[derive(Serialize, ToSchema)]
pub(super) struct Spent {
    /// Whether the reading counted already. A repeat passes even above a limit, and changes
    /// nothing.
    pub(super) repeat: bool,
    /// The limits, in the order of the request.
    pub(super) limits: Vec<LimitState>,
    /// Pass this token as `after` to a read, and an exact answer includes the reading.
    #[schema(value_type = String)]
    pub(super) token: Token,
    /// The tokens of the `Headcount-After` header, merged with `token`. Absent without that header.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Vec<String>, required = false, nullable = false)]
    pub(super) after: Option<Vec<Token>>,
}

/// A refused spend.
#[derive(Serialize, ToSchema)]
pub(super) struct LimitExceeded {
    #[serde(flatten)]
    pub(super) problem: Problem,
    /// The limits, in the order of the request.
    pub(super) limits: Vec<LimitState>,
}

/// A limit just after the decision.
#[derive(Serialize, ToSchema)]
pub(crate) struct LimitState {
    /// The total, as a decimal number.
    #[schema(value_type = String, example = "800")]
    total: Decimal,
    /// `max` minus `total`; can be negative.
    #[schema(value_type = String, example = "200")]
    remaining: Decimal,
    /// Whether the reading would have raised the total, to more than `max`.
    exceeded: bool,
    /// `true` if `where` names another value than the reading has; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    skipped: bool,
}

impl LimitState {
    pub(super) fn new(standing: Standing, skipped: bool) -> Self {
        Self {
            total: standing.total,
            remaining: standing.remaining,
            exceeded: standing.exceeded,
            skipped,
        }
    }
}

/// A limit on a total of the tenant. The reading must have its meter and its dimensions.
#[derive(ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
struct Limit {
    /// One of the reading's meters.
    meter: String,
    #[schema(schema_with = max)]
    max: String,
    #[schema(schema_with = bound)]
    from: Option<String>,
    #[schema(schema_with = bound)]
    to: Option<String>,
    /// The time zone of dates in `from` and `to`.
    tz: Option<String>,
    /// `sum` (the default), `count` or `distinct`.
    #[schema(pattern = "^(sum|count|distinct)$")]
    measure: Option<String>,
    /// With `distinct`, and only then: the dimension whose values are counted.
    of: Option<String>,
    /// Filters like `model:large`, as for the read of a meter.
    #[serde(rename = "where")]
    filter: Option<Vec<String>>,
}

fn max() -> AnyOfBuilder {
    any_of(&[Type::Number, Type::String])
        .description(Some("The greatest total, which may be reached."))
}

fn bound() -> AnyOfBuilder {
    any_of(&[Type::Number, Type::String, Type::Null]).description(Some(
        "As for the read of a meter, but a missing end is open.",
    ))
}

/// A reading with its limits.
pub(super) struct SpendBody;

impl ToSchema for SpendBody {
    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        // Without a name, generated clients would call the type after one of its routes.
        schemas.push((Limit::name().into(), Limit::schema()));
    }
}

impl PartialSchema for SpendBody {
    fn schema() -> RefOr<Schema> {
        let mut schema = Reading::schema();
        if let RefOr::T(Schema::Object(spend)) = &mut schema {
            let limits = ArrayBuilder::new().items(Ref::from_schema_name(Limit::name()));
            let limits = limits.max_items(Some(LIMITS_MAX));
            spend.properties.retain(|name, _| name != "revision");
            spend.properties.insert("limits".to_owned(), limits.into());
            spend.required.extend(["time", "limits"].map(str::to_owned));
            spend.description = Some("A reading with its limits.".to_owned());
            spend.examples = vec![json!({
                "tenant": "acme",
                "id": "req-2",
                "time": "2025-05-14T09:00:00Z",
                "values": {"tokens": 800},
                "limits": [{"meter": "tokens", "max": 1000, "from": "2025-05-01"}],
            })];
        }
        schema
    }
}

/// An estimate with its limits.
pub(super) struct ReserveBody;

impl ToSchema for ReserveBody {}

impl PartialSchema for ReserveBody {
    fn schema() -> RefOr<Schema> {
        let mut schema = SpendBody::schema();
        if let RefOr::T(Schema::Object(reservation)) = &mut schema {
            let seconds = ObjectBuilder::new()
                .schema_type(SchemaType::from_iter([Type::Number, Type::Null]))
                .format(Some(SchemaFormat::KnownFormat(KnownFormat::Double)))
                .exclusive_minimum(Some(0))
                .maximum(Some(RELEASE_AFTER_MAX_S))
                .default(Some(RELEASE_AFTER_DEFAULT_S.into()))
                .description(Some("When to release the estimate, in seconds from now."));
            (reservation.properties).insert("release_after_s".to_owned(), seconds.into());
            reservation.description = Some("An estimate with its limits.".to_owned());
        }
        schema
    }
}
