//! Finds headers: those that matter for every request in one pass, and those with credentials.
//!
//! Invariant: this module only finds headers and makes no decisions.
//!
//! A look-up by name costs a hash and a probe. Five of them cost more than one pass over the few
//! headers that requests have.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};

/// The headers that were found.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Headers<'h> {
    pub host: Option<&'h HeaderValue>,
    pub has_more_hosts: bool,
    pub origin: Option<&'h HeaderValue>,
    pub request_id: Option<&'h HeaderValue>,
    /// All headers, for what few requests have.
    pub all: Option<&'h HeaderMap>,
    /// Whether the client waits for `100 Continue` before it sends a body (RFC 9110 §10.1.1). If it
    /// gets a final response first, it sends no body.
    pub waits_to_continue: bool,
}

impl<'h> Headers<'h> {
    pub(crate) fn of(headers: &'h HeaderMap) -> Self {
        let mut found = Self {
            all: Some(headers),
            ..Self::default()
        };
        for (name, value) in headers {
            if *name == header::HOST {
                found.has_more_hosts = found.host.is_some();
                found.host = Some(value);
            } else if *name == header::ORIGIN {
                found.origin = found.origin.or(Some(value));
            } else if *name == header::EXPECT {
                found.waits_to_continue = true;
            } else if *name == REQUEST_ID {
                found.request_id = found.request_id.or(Some(value));
            }
        }
        found
    }
}

/// The header with the id of a request, in requests and in responses.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// The value of the only header `Authorization` of a request.
pub(crate) fn authorization(headers: &HeaderMap) -> Option<&[u8]> {
    let mut given = headers.get_all(header::AUTHORIZATION).iter();
    match (given.next(), given.next()) {
        (Some(only), None) => Some(only.as_bytes()),
        _ => None,
    }
}

/// The credentials in the only header `Authorization` of a request (RFC 6750 §2.1).
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let (scheme, token) = authorization(headers)?.split_at_checked("Bearer ".len())?;
    let is_bearer = scheme.eq_ignore_ascii_case(b"Bearer ");
    is_bearer.then(|| token.trim_ascii())
}

/// The name of the cookie.
pub(crate) const COOKIE: &str = "headcount-key";

/// The API key in the cookie of a request.
pub(crate) fn key_of(headers: &HeaderMap) -> Option<&[u8]> {
    let cookies = headers.get_all(header::COOKIE).iter();
    let mut pairs = cookies.flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    pairs.find_map(|pair| {
        pair.trim_ascii()
            .strip_prefix(COOKIE.as_bytes())?
            .strip_prefix(b"=")
    })
}

/// Whether a request comes from a page of this service, whose own name a proxy may have replaced.
/// Pages can't set this header (Fetch Metadata, §2.3).
pub(crate) fn is_own_page(headers: &HeaderMap) -> bool {
    let site = headers.get("sec-fetch-site");
    site.is_some_and(|site| site == "same-origin")
}

/// Whether the browser says that a request comes from a page of another origin. A proxy may have
/// removed or replaced `Origin`.
pub(crate) fn is_other_page(headers: &HeaderMap) -> bool {
    let site = headers.get("sec-fetch-site");
    site.is_some_and(|site| site == "cross-site" || site == "same-site")
}
