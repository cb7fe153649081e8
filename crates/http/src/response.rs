//! Responses with a body of one buffer, as most routes give them.
//!
//! Invariant: a response that is made here has its `Content-Type`.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Response, header};
use bytes::Bytes;
use http_body_util::{Either, Full};
use serde::Serialize;

use crate::error::to_json;

/// The media type of JSON.
pub(crate) const JSON: &str = "application/json";

/// A response with a body of one buffer.
pub(crate) type Whole = Response<Full<Bytes>>;

/// Creates a JSON response that reuses the memory of `headers`, which it clears. If `headers` is
/// the map of the request, this avoids a new map, which is the largest allocation of a small
/// request.
pub(crate) fn json_in(headers: HeaderMap, value: &impl Serialize) -> Whole {
    whole(headers, to_json(value))
}

/// Creates a response from serialized JSON, like [`json_in`].
pub(crate) fn whole(mut headers: HeaderMap, written: Bytes) -> Whole {
    headers.clear();
    let json = HeaderValue::from_static(JSON);
    headers.insert(header::CONTENT_TYPE, json);
    let mut response = Response::new(written.into());
    *response.headers_mut() = headers;
    response
}

pub(crate) fn json(value: &impl Serialize) -> Whole {
    json_in(HeaderMap::new(), value)
}

/// The body of a response: one buffer, or the body that the router returns.
pub(crate) type ResponseBody = Either<Full<Bytes>, Body>;

/// The value of the header `Server` of every response.
pub(crate) const SERVER: &str = "headcount";
