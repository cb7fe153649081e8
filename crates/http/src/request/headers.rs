//! Extracts headers: the common headers in one pass, and credentials on demand.
//!
//! Invariant: this module only finds headers and makes no decisions.
//!
//! A look-up by name costs a hash and a probe. Five of them cost more than one pass over the few
//! headers that requests have.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};

/// The headers that were found.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Headers<'h> {
    pub host: Option<&'h HeaderValue>,
    pub has_more_hosts: bool,
    pub origin: Option<&'h HeaderValue>,
    pub request_id: Option<&'h HeaderValue>,
    /// All headers, for rare lookups.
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

/// The value of `Authorization`; `None` if the header is missing or repeated.
pub(crate) fn authorization(headers: &HeaderMap) -> Option<&[u8]> {
    let mut given = headers.get_all(header::AUTHORIZATION).iter();
    match (given.next(), given.next()) {
        (Some(only), None) => Some(only.as_bytes()),
        _ => None,
    }
}

/// The bearer token in `Authorization` (RFC 6750 §2.1).
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let (scheme, token) = authorization(headers)?.split_at_checked("Bearer ".len())?;
    let is_bearer = scheme.eq_ignore_ascii_case(b"Bearer ");
    is_bearer.then(|| token.trim_ascii())
}

/// Whether a request has a user and a password (RFC 7617), which can only be meant for a proxy.
pub(crate) fn has_basic(headers: &HeaderMap) -> bool {
    headers.get_all(header::AUTHORIZATION).iter().any(|value| {
        let scheme = value.as_bytes().get(.."Basic ".len());
        scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"Basic "))
    })
}

/// The header with the key that the dashboard signs in with. A proxy may need `Authorization`.
const SIGN_IN_KEY: &str = "headcount-key";

/// The API key of a sign-in request.
pub(crate) fn sign_in_key(headers: &HeaderMap) -> Option<&[u8]> {
    bearer(headers).or_else(|| headers.get(SIGN_IN_KEY).map(HeaderValue::as_bytes))
}

/// The port and path at which a browser shows the dashboard that sent a request, such as
/// `443/headcount/`. Behind a proxy, only the page knows them.
pub(crate) fn page_place(headers: &HeaderMap) -> Option<&[u8]> {
    headers.get("headcount-page").map(HeaderValue::as_bytes)
}

/// The prefix of session cookie names, and the whole name for a client without `Headcount-Page`.
const COOKIE: &str = "headcount-key";
/// Maximum number of session cookies that are checked per request.
const SESSIONS_MAX: usize = 16;

/// The name of the cookie of the page at `place`.
pub(crate) fn cookie_name(place: Option<&[u8]>) -> String {
    match place {
        Some(place) => format!("{COOKIE}-{}", percent_encode(place, NON_ALPHANUMERIC)),
        None => COOKIE.to_owned(),
    }
}

/// The names and values of the cookies of a request.
fn cookies(headers: &HeaderMap) -> impl Iterator<Item = (&[u8], &[u8])> {
    let lines = headers.get_all(header::COOKIE).iter();
    let pairs = lines.flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(|pair| {
        let mut parts = pair.trim_ascii().splitn(2, |byte| *byte == b'=');
        parts.next().zip(parts.next())
    })
}

/// The API keys in a request's session cookies. With `Headcount-Page`, only that page's cookie is
/// used. Links and event streams can't send the header, so all their session cookies are returned,
/// including any that belong to other services.
pub(crate) fn session_keys(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let own = page_place(headers).map(|place| cookie_name(Some(place)));
    let sessions = cookies(headers).filter(move |(name, _)| match &own {
        Some(own) => *name == own.as_bytes(),
        None => matches!(name.strip_prefix(COOKIE.as_bytes()), Some([] | [b'-', ..])),
    });
    sessions.map(|(_, key)| key).take(SESSIONS_MAX)
}

/// Whether the browser marks the request as same-origin, which works even if a proxy rewrites
/// `Host`. Scripts can't set this header (Fetch Metadata, §2.3).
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
