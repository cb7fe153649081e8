//! The OpenAPI schemas for the body of `POST /items`.
//!
//! Invariant: the schemas match what `headcount_parse` accepts. Rules that JSON Schema cannot
//! express are stated in the descriptions.

#![expect(
    dead_code,
    reason = "used only for the OpenAPI description; `parse` reads bodies"
)]

use utoipa::openapi::schema::{
    AllOfBuilder, KnownFormat, ObjectBuilder, OneOfBuilder, Schema, SchemaFormat, Type,
};
use utoipa::openapi::{Ref, RefOr};
use utoipa::{PartialSchema, ToSchema};

use headcount_model::{ITEM_ID_CHARS_MAX, TENANT_CHARS_MAX};

/// An item of a tenant. It counts once, however often it is posted.
#[derive(ToSchema)]
#[schema(example = json!({"id": "5", "tenant": "asd"}))]
pub(crate) struct Item {
    #[schema(schema_with = id)]
    id: String,
    #[schema(schema_with = tenant)]
    tenant: String,
}

/// One item, or an array of items.
#[derive(ToSchema)]
#[serde(untagged)]
pub(crate) enum ItemOrItems {
    /// One item.
    One(SingleItem),
    /// At most 400,000 items. If one is invalid, none are accepted, unless `partial` is set.
    Many(Vec<Item>),
}

/// An [`Item`] that is not in an array.
pub(crate) struct SingleItem;

impl ToSchema for SingleItem {}

impl PartialSchema for SingleItem {
    fn schema() -> RefOr<Schema> {
        single::<Item>()
    }
}

/// An alias of the schema of `T`. Given a choice between `T` and an array of `T`, openapi-generator
/// emits TypeScript that imports `T` twice and does not compile.
pub(super) fn single<T: ToSchema>() -> RefOr<Schema> {
    let name = T::name();
    AllOfBuilder::new()
        .description(Some(format!("The same as `{name}`, alone in a body.")))
        .item(Ref::from_schema_name(name))
        .into()
}

/// The schema of a JSON type. Numbers and integers name their width: openapi-generator assumes 32
/// bits otherwise.
pub(super) fn of_type(kind: Type) -> ObjectBuilder {
    let width = match kind {
        Type::Number => Some(KnownFormat::Double),
        Type::Integer => Some(KnownFormat::Int64),
        _ => None,
    };
    ObjectBuilder::new()
        .schema_type(kind)
        .format(width.map(SchemaFormat::KnownFormat))
}

pub(super) fn id() -> Schema {
    name("Identifies the item within its tenant.", ITEM_ID_CHARS_MAX)
}

pub(super) fn tenant() -> Schema {
    name("The tenant that the item counts for.", TENANT_CHARS_MAX)
}

fn name(description: &str, chars_max: usize) -> Schema {
    let string = ObjectBuilder::new()
        .schema_type(Type::String)
        .description(Some(
            "Compared byte for byte. `.` and `..` are not allowed.",
        ))
        .min_length(Some(1))
        .max_length(Some(chars_max))
        .pattern(Some("^(?!\\.{1,2}$)[^\\u0000-\\u001f\\u007f-\\u009f]+$"));
    // JSON Schema sees the value of a number, not how it is written.
    // No width is named: the service takes integers beyond 64 bits, which some validators refuse
    // with `int64`. A generated client sends a large one as a string.
    let integer = ObjectBuilder::new()
        .schema_type(Type::Integer)
        .description(Some(format!(
            "The same as the string of its sign and digits, at most {chars_max} characters: `5` \
             is `\"5\"`. It must be written without a fraction and an exponent: `5.0` and `1e3` \
             are refused, because such a number may have been rounded."
        )));
    let either = OneOfBuilder::new().item(string).item(integer);
    Schema::OneOf(either.description(Some(description)).build())
}
