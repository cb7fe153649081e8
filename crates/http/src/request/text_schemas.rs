//! The OpenAPI schemas of the names and tokens in paths and query strings.
//!
//! Invariant: these types only describe the API. The crate `model` checks the values.

#![expect(dead_code, reason = "used only for the OpenAPI description")]

use utoipa::ToSchema;

/// A tenant's name.
#[derive(ToSchema)]
#[schema(
    min_length = 1,
    max_length = 256,
    pattern = "^(?!\\.{1,2}$)[^\\u0000-\\u001f\\u007f-\\u009f]+$"
)]
pub(crate) struct TenantText(String);

/// An item's id.
#[derive(ToSchema)]
#[schema(
    min_length = 1,
    max_length = 512,
    pattern = "^(?!\\.{1,2}$)[^\\u0000-\\u001f\\u007f-\\u009f]+$"
)]
pub(crate) struct IdText(String);

/// The name of a meter or a dimension.
#[derive(ToSchema)]
#[schema(
    min_length = 1,
    max_length = 64,
    pattern = "^(?!\\.{1,2}$)[^,:/=\\u0000-\\u001f\\u007f-\\u009f]+$"
)]
pub(crate) struct NameText(String);

/// A token.
#[derive(ToSchema)]
#[schema(min_length = 28, pattern = "^[A-Za-z0-9_,-]+$")]
pub(crate) struct TokenText(String);
