//! What is read from the head of a request: headers, parameters, origin and API key.
//!
//! Invariant: nothing here reads a body or touches a connection.

pub(crate) mod grant;
pub(crate) mod headers;
pub(crate) mod held_tokens;
pub(crate) mod known;
pub(crate) mod meter_query;
pub(crate) mod origin;
pub(crate) mod params;
pub(crate) mod plain;
pub(crate) mod post_query;
pub(crate) mod text_schemas;
