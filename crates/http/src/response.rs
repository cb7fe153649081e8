//! Fully buffered responses, which most routes return.
//!
//! Invariant: every response built here has a `Content-Type`.

use axum::body::Body;
use axum::http::{HeaderValue, Response, header};
use bytes::Bytes;
use http_body_util::{Either, Full};
use serde::Serialize;

use crate::json::to_json;

/// The media type of JSON.
pub(crate) const JSON: &str = "application/json";

/// A response with a body of one buffer.
pub(crate) type Whole = Response<Full<Bytes>>;

/// Creates a response from serialized JSON.
pub(crate) fn whole(written: Bytes) -> Whole {
    let mut response = Response::new(written.into());
    let json = HeaderValue::from_static(JSON);
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

pub(crate) fn json(value: &impl Serialize) -> Whole {
    whole(to_json(value))
}

/// The body of a response: one buffer, or the body that the router returns.
pub(crate) type ResponseBody = Either<Full<Bytes>, Body>;

/// The value of the header `Server` of every response.
pub(crate) const SERVER: &str = "headcount";
