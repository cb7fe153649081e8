//! `/dashboard/session`: signs a browser in. The API key is kept in a cookie that scripts can't
//! read.
//!
//! Invariant: the cookie is an API key like that in the header `Authorization`, checked at each
//! request. Pages of other origins can't use it: browsers do not send it with requests of other
//! sites, and [`Routes`](crate::Routes) ignores it in requests of allowed origins.
//!
//! Browsers send a cookie to every port of a host name: docs/security.md says what follows.

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::headers::{COOKIE, bearer};
use crate::response::{Whole, json};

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

/// Signs in with the API key in the header `Authorization`, which was checked before.
pub(crate) async fn begin(caller: Caller, headers: HeaderMap) -> Result<Response, Problem> {
    let key = bearer(&headers).and_then(|key| std::str::from_utf8(key).ok());
    let missing = || Problem::no_key("Send the header Authorization: Bearer KEY.");
    let origin = headers.get(header::ORIGIN).map(HeaderValue::as_bytes);
    // A proxy may have removed the encryption.
    let has_tls = caller.has_tls() || origin.is_some_and(|origin| origin.starts_with(b"https:"));
    set(
        key.ok_or_else(missing)?,
        if has_tls { "; Secure" } else { "" },
    )
}

/// Signs out.
pub(crate) async fn end() -> Result<Response, Problem> {
    set("", "; Max-Age=0")
}

fn set(value: &str, more: &str) -> Result<Response, Problem> {
    let cookie = format!("{COOKIE}={value}; Path=/; HttpOnly; SameSite=Strict{more}");
    let cookie = HeaderValue::try_from(cookie);
    let cookie = cookie.map_err(|_| Problem::no_key("The key has characters that no key has."))?;
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::headers::key_of;

    #[test]
    fn the_key_is_found_among_other_cookies() {
        let key_in = |cookies: &[&'static str]| {
            let mut headers = HeaderMap::new();
            for cookies in cookies {
                headers.append(header::COOKIE, HeaderValue::from_static(cookies));
            }
            key_of(&headers).map(<[u8]>::to_vec)
        };
        assert_eq!(
            key_in(&["a=b; headcount-key=hc_1;c=d"]),
            Some(b"hc_1".to_vec())
        );
        assert_eq!(
            key_in(&["a=b", "headcount-key=hc_1"]),
            Some(b"hc_1".to_vec())
        );
        assert_eq!(
            key_in(&["xheadcount-key=hc_1", "headcount-keys=hc_1"]),
            None
        );
        assert_eq!(key_in(&[]), None);
    }
}
