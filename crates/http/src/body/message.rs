//! The bodies of requests and responses between nodes.
//!
//! Invariant: a message is accepted only as `application/json`.

use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};

use super::Bodies;
use super::memory_budget::Client;
use crate::error::Problem;
use crate::json::to_long_json;
use headcount_auth::{BODY_HEADER, body_hash};
use headcount_rpc::messages::Message;

/// Receives and decodes a message.
pub(crate) async fn receive<M: Message>(
    bodies: &Bodies,
    headers: &HeaderMap,
    body: Body,
) -> Result<M, Problem> {
    // A web page cannot send this type without a CORS preflight.
    let is_json = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok()?.split(';').next())
        .is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json"));
    if !is_json {
        return Err(Problem::unsupported_media_type(
            "Send JSON, with the header Content-Type: application/json.",
        ));
    }
    let (body, _room) = bodies.receive(Client::Trusted, body).await?;
    // A request's signature covers this hash, and thereby the body.
    let hash = headers.get(BODY_HEADER);
    if hash.is_some_and(|hash| hash.as_bytes() != body_hash(&body).as_bytes()) {
        return Err(Problem::unreadable_body(
            "The body is not the one that the request was signed for.",
        ));
    }
    M::decode(&body)
        .map_err(|error| Problem::unreadable_body(format!("The body cannot be decoded: {error}.")))
}

/// Creates the response with an encoded message.
pub(crate) fn message(message: &impl Message) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/json")];
    (headers, to_long_json(message)).into_response()
}
