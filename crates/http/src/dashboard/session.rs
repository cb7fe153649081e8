//! `/dashboard/session`: signs a browser in. The API key is kept in a cookie that scripts can't
//! read.
//!
//! Invariant: the cookie holds an ordinary API key, which is checked on every request. Other
//! origins can't use the cookie: browsers omit it from cross-site requests, and
//! [`Routes`](crate::Routes) ignores it in requests from allowed CORS origins.
//!
//! Each dashboard has its own cookie, named after the port and path in the browser's address bar
//! and scoped to that path. The cookie has no node-specific state, so every coordinator accepts it.
//! Browsers send a cookie to every port of a host; see docs/operating/security.md for the
//! consequences.

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::headers::{cookie_name, page_place, sign_in_key};
use crate::response::{Whole, json};

/// Maximum size of a page's port and path, in bytes. With it, a cookie stays within the 4,096 bytes
/// that browsers keep (RFC 6265 §6.1).
const PLACE_BYTES_MAX: usize = 512;
/// The attribute that removes a cookie.
const EXPIRED: &str = "; Max-Age=0";

/// Who is signed in.
#[derive(Debug, Serialize)]
struct SessionAnswer<'g> {
    /// The name of the key; none if the service needs no key.
    key: Option<&'g str>,
    scopes: Vec<&'static str>,
    /// Whether the key is for some tenants only.
    is_restricted: bool,
}

/// Returns who is signed in.
pub(crate) async fn show(grant: Grant) -> Whole {
    let key = grant.key();
    json(&SessionAnswer {
        key: key.map(|key| key.name.as_str()),
        scopes: key.map_or_else(Vec::new, |key| {
            key.scopes.iter().map(|scope| scope.as_str()).collect()
        }),
        is_restricted: grant.restricted().is_some(),
    })
}

/// Signs in with the API key in a header, which was checked before.
pub(crate) async fn begin(caller: Caller, headers: HeaderMap) -> Result<Response, Problem> {
    let key = sign_in_key(&headers).and_then(|key| std::str::from_utf8(key).ok());
    let missing = || Problem::no_key("Send the header Authorization: Bearer KEY.");
    let origin = headers.get(header::ORIGIN).map(HeaderValue::as_bytes);
    // A proxy may have terminated TLS.
    let has_tls = caller.has_tls() || origin.is_some_and(|origin| origin.starts_with(b"https:"));
    let more = if has_tls { "; Secure" } else { "" };
    set(&headers, key.ok_or_else(missing)?, more)
}

/// Signs out.
pub(crate) async fn end(headers: HeaderMap) -> Result<Response, Problem> {
    set(&headers, "", EXPIRED)
}

/// Sets the requesting page's cookie to `value`, with the extra attributes `more`.
fn set(headers: &HeaderMap, value: &str, more: &str) -> Result<Response, Problem> {
    let place = page_place(headers);
    let path = place.map_or(Some("/"), path_of).ok_or_else(|| {
        Problem::invalid_request(format!(
            "The header Headcount-Page must have a port and a path, such as 443/headcount/, in at \
             most {PLACE_BYTES_MAX} bytes and without a semicolon. Serve the dashboard at such a \
             path."
        ))
    })?;
    let name = cookie_name(place);
    let cookie = format!("{name}={value}; Path={path}; HttpOnly; SameSite=Strict{more}");
    let cookie = HeaderValue::try_from(cookie)
        .map_err(|_| Problem::no_key("The key has characters that no key has."))?;
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response())
}

/// Extracts the path from a `Headcount-Page` value, if it is valid as a cookie path.
fn path_of(place: &[u8]) -> Option<&str> {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && *byte != b';';
    let fits = place.len() <= PLACE_BYTES_MAX && place.iter().all(is_plain);
    let place = std::str::from_utf8(place).ok().filter(|_| fits)?;
    let (port, path) = place.split_at(place.find('/')?);
    port.parse::<u16>().is_ok().then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::headers::session_keys;

    fn keys_in(place: Option<&'static str>, lines: &[&'static str]) -> Vec<String> {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(header::COOKIE, HeaderValue::from_static(line));
        }
        if let Some(place) = place {
            headers.insert("headcount-page", HeaderValue::from_static(place));
        }
        let keys = session_keys(&headers).map(|key| String::from_utf8_lossy(key).into_owned());
        keys.collect()
    }

    #[test]
    fn the_key_is_found_among_other_cookies() {
        assert_eq!(keys_in(None, &["a=b; headcount-key=hc_1;c=d"]), ["hc_1"]);
        assert_eq!(keys_in(None, &["a=b", "headcount-key=hc_1"]), ["hc_1"]);
        assert!(keys_in(None, &["xheadcount-key=hc_1", "headcount-keys=hc_1"]).is_empty());
        assert!(keys_in(None, &[]).is_empty());
    }

    #[test]
    fn a_page_has_only_the_session_of_its_port_and_path() {
        let all = ["headcount-key-80%2Fa%2F=a; headcount-key-80%2F=b; headcount-key=c"];
        assert_eq!(keys_in(Some("80/a/"), &all), ["a"]);
        assert_eq!(keys_in(Some("80/"), &all), ["b"]);
        assert!(keys_in(Some("81/"), &all).is_empty());
        assert_eq!(keys_in(None, &all), ["a", "b", "c"]);
    }

    #[test]
    fn a_place_adds_no_attribute_to_the_cookie() {
        assert_eq!(path_of(b"443/a/b%20c/"), Some("/a/b%20c/"));
        let long = format!("80/{}", "a".repeat(PLACE_BYTES_MAX));
        for place in [
            "",
            "80",
            "/a/",
            "x/",
            "80/;Domain=a",
            "80/a b",
            "80/é",
            long.as_str(),
        ] {
            assert_eq!(path_of(place.as_bytes()), None, "{place}");
        }
    }
}
