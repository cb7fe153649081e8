//! The declaration of a query parameter, and its OpenAPI description.
//!
//! Invariant: the description states the same name and bounds that the parser reads.

use std::fmt;

use serde_json::Value;
use utoipa::openapi::path::{Parameter, ParameterBuilder, ParameterIn, ParameterStyle};
use utoipa::openapi::{ObjectBuilder, RefOr, Required, Schema, Type};

/// A query parameter. Displays as its name.
#[derive(Clone, Copy)]
pub(crate) struct Param {
    pub name: &'static str,
    /// The least value of a number, length of a text, or number of values of a repeated parameter.
    pub min: usize,
    /// The greatest value, length or number of values; `usize::MAX` if there is no limit.
    pub max: usize,
    /// Errors list parameters in ascending order of this number.
    pub position: usize,
    /// The lines of the description.
    description: &'static [&'static str],
    schema: fn() -> RefOr<Schema>,
    example: Option<fn() -> Value>,
    is_required: bool,
    is_exploded: bool,
}

impl Param {
    /// Declares an optional parameter without bounds.
    pub(crate) const fn new(name: &'static str, schema: fn() -> RefOr<Schema>) -> Self {
        Self {
            name,
            min: 0,
            max: usize::MAX,
            position: 0,
            description: &[],
            schema,
            example: None,
            is_required: false,
            is_exploded: false,
        }
    }

    pub(super) const fn within(self, min: usize, max: usize) -> Self {
        Self { min, max, ..self }
    }

    pub(super) const fn example(mut self, example: fn() -> Value) -> Self {
        self.example = Some(example);
        self
    }

    pub(super) const fn required(mut self) -> Self {
        self.is_required = true;
        self
    }

    /// States in the description that a list is written as `a=1&a=2`, which is OpenAPI's default.
    pub(super) const fn exploded(mut self) -> Self {
        self.is_exploded = true;
        self
    }

    pub(super) const fn listed(mut self, position: usize, lines: &'static [&'static str]) -> Self {
        (self.position, self.description) = (position, lines);
        self
    }

    pub(crate) fn to_openapi(self) -> Parameter {
        let lines: Vec<_> = self.description.iter().map(|line| line.trim()).collect();
        let required = self.is_required.then_some(Required::True);
        ParameterBuilder::new()
            .name(self.name)
            .parameter_in(ParameterIn::Query)
            .description(Some(lines.join("\n")))
            .required(required.unwrap_or(Required::False))
            .schema(Some(self.bounded_schema()))
            .style(self.is_exploded.then_some(ParameterStyle::Form))
            .explode(self.is_exploded.then_some(true))
            .example(self.example.map(|example| example()))
            .build()
    }

    fn bounded_schema(self) -> RefOr<Schema> {
        let mut schema = (self.schema)();
        let min = (self.min > 0).then_some(self.min);
        let max = Some(self.max);
        match &mut schema {
            _ if self.max == usize::MAX => {}
            RefOr::T(Schema::Array(list)) => (list.min_items, list.max_items) = (min, max),
            RefOr::T(Schema::Object(number)) if number.schema_type == Type::Integer.into() => {
                (number.minimum, number.maximum) = (Some(self.min.into()), Some(self.max.into()));
            }
            RefOr::T(Schema::Object(text)) => (text.min_length, text.max_length) = (min, max),
            _ => {}
        }
        schema
    }
}

impl fmt::Display for Param {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Begins the schema of a string.
pub(super) fn text() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String)
}

/// The schema of a string that is one of `values`.
pub(super) fn choice(values: impl IntoIterator<Item = &'static str>) -> RefOr<Schema> {
    text().enum_values(Some(values)).into()
}
