//! Access checks by `Origin` and `Host`. Pages of other origins are rejected unless the settings
//! name their origin. A service that listens only on loopback rejects host names of other machines.
//!
//! Invariant: a request is processed only after it has passed these checks. Browsers add `Origin`
//! to every request that a page of another host sends (Fetch, §3.2), and send the name that they
//! resolved as `Host`. So a page can hide neither its origin nor that a name of its own resolves to
//! this service (DNS rebinding).

use std::net::IpAddr;

use axum::http::{HeaderValue, Version};

use super::headers::{Headers, is_own_page};
use crate::error::Problem;

/// The setting that allows every origin or every host.
const ANY: &str = "*";
/// This name and its subdomains resolve to loopback (RFC 6761 §6.3).
const LOCALHOST: &str = "localhost";
/// A listener's URL scheme and its default port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Scheme {
    prefix: &'static str,
    port: u16,
}

/// Without TLS.
pub(crate) const HTTP: Scheme = Scheme {
    prefix: "http://",
    port: 80,
};
/// With TLS.
pub(crate) const HTTPS: Scheme = Scheme {
    prefix: "https://",
    port: 443,
};

/// Origins and hosts that operators allow in addition to the service's own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessLimits {
    /// Origins whose pages may send requests, such as `https://app.example`; `*` allows all.
    pub cors_origins: Vec<String>,
    /// Host names that a service that listens only on loopback accepts; `*` allows all.
    pub hosts: Vec<String>,
}

/// The allowed foreign origin of a request, if it has one. The response must name it.
pub(crate) type Foreign = Option<HeaderValue>;

impl AccessLimits {
    /// Checks a request. `is_local` says whether the service listens only on loopback.
    pub(crate) fn check(
        &self,
        heads: &Headers<'_>,
        version: Version,
        is_local: bool,
        scheme: Scheme,
    ) -> Result<Foreign, Problem> {
        let host = single_host(heads, version)?;
        if is_local && host.is_some_and(|host| !self.is_allowed_host(host)) {
            return Err(Problem::foreign_host(
                "The service listens only on a loopback address. It accepts requests to localhost, \
                 to an IP address, or to a name without a dot. If it is meant to be reached by \
                 this name, for example through a proxy, add the name to the setting hosts.",
            ));
        }
        let Some(origin) = heads.origin else {
            return Ok(None);
        };
        let text = origin.to_str().unwrap_or_default();
        // A proxy may rewrite `Host`, but the browser still knows whether the request is
        // same-origin.
        let is_own_page = || heads.all.is_some_and(is_own_page);
        if host.is_some_and(|host| is_own(text, host, scheme)) || is_own_page() {
            return Ok(None);
        }
        let mut allowed = self.cors_origins.iter();
        if allowed.any(|allowed| allowed == ANY || allowed.eq_ignore_ascii_case(text)) {
            Ok(Some(origin.clone()))
        } else {
            Err(Problem::foreign_origin(
                "The header Origin names a page of another scheme, host or port. To let pages of \
                 that origin read and post here, add it to the setting cors-origins.",
            ))
        }
    }

    /// Whether a browser request uses a host name that an attacker could have pointed at this
    /// service (DNS rebinding).
    pub(crate) fn may_be_rebound(&self, heads: &Headers<'_>) -> bool {
        let host = heads.host.and_then(|host| host.to_str().ok());
        heads.origin.is_some() && host.is_some_and(|host| !self.is_allowed_host(host))
    }

    /// Whether a service that listens only on loopback accepts this host name. A name without a dot
    /// cannot be one that an attacker has registered.
    fn is_allowed_host(&self, host: &str) -> bool {
        let (name, _) = split_port(host);
        let name = name.strip_suffix('.').unwrap_or(name);
        let is_address = |text: &str| text.parse::<IpAddr>().is_ok();
        let bare = name
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        let is_under_localhost = || {
            let (_, last) = name.rsplit_once('.').unwrap_or_default();
            last.eq_ignore_ascii_case(LOCALHOST)
        };
        let is_named = || {
            let mut hosts = self.hosts.iter();
            hosts.any(|named| named == ANY || named.eq_ignore_ascii_case(name))
        };
        !name.contains('.')
            || is_address(bare.unwrap_or(name))
            || is_under_localhost()
            || is_named()
    }
}

/// Returns the only header `Host` of a request (RFC 9112 §3.2).
fn single_host<'h>(heads: &Headers<'h>, version: Version) -> Result<Option<&'h str>, Problem> {
    let fault = match heads.host.map(HeaderValue::to_str) {
        Some(_) if heads.has_more_hosts => "It occurs more than once.",
        None if version == Version::HTTP_11 => "It is missing.",
        None => return Ok(None),
        Some(Ok(host)) => return Ok(Some(host)),
        Some(Err(_)) => "It is not ASCII.",
    };
    Err(Problem::invalid_host(format!(
        "{fault} An HTTP/1.1 request must have exactly one header Host, with the name and port \
         that it is sent to."
    )))
}

/// Whether `origin` matches the scheme `own` and the name and port in `host` (RFC 6454 §4).
fn is_own(origin: &str, host: &str, own: Scheme) -> bool {
    let scheme = origin.get(..own.prefix.len());
    let Some(place) = origin.get(own.prefix.len()..) else {
        return false;
    };
    let (theirs, their_port) = split_port(place);
    let (ours, our_port) = split_port(host);
    let port = |port: &str| match port {
        "" => Some(own.port),
        port => port.parse().ok(),
    };
    scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(own.prefix))
        && theirs.eq_ignore_ascii_case(ours)
        && port(their_port).is_some_and(|theirs| port(our_port) == Some(theirs))
}

/// Splits a host into name and port; the port is empty if there is none.
fn split_port(host: &str) -> (&str, &str) {
    match host.rsplit_once(':') {
        // In an IPv6 address without a port, the last colon is part of the address.
        Some((name, port)) if !port.ends_with(']') => (name, port),
        _ => (host, ""),
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderMap;
    use axum::response::IntoResponse;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, value.parse().expect("a value"));
        }
        headers
    }

    fn checked(access: &AccessLimits, pairs: &[(&'static str, &str)]) -> Result<Foreign, u16> {
        let checked = access.check(&Headers::of(&headers(pairs)), Version::HTTP_11, true, HTTP);
        checked.map_err(|problem| problem.into_response().status().as_u16())
    }

    #[test]
    fn names_of_other_hosts_do_not_lead_to_a_service_for_its_own_machine() {
        let access = AccessLimits {
            hosts: vec!["counts.internal".into()],
            ..AccessLimits::default()
        };
        for host in [
            "localhost",
            "LOCALHOST:3000",
            "localhost.",
            "127.0.0.1:3000",
            "[::1]:3000",
            "[::1]",
            "10.0.0.7",
            "headcount:80",
            "app.localhost:3000",
            "counts.internal",
            "Counts.Internal:3000",
            "counts.internal.",
        ] {
            assert_eq!(checked(&access, &[("host", host)]), Ok(None), "{host}");
        }
        for host in [
            "evil.example",
            "evil.example:3000",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "counts.internal.evil.example",
        ] {
            assert_eq!(checked(&access, &[("host", host)]), Err(421), "{host}");
            let anybody = access.check(
                &Headers::of(&headers(&[("host", host)])),
                Version::HTTP_11,
                false,
                HTTP,
            );
            assert!(anybody.is_ok(), "not limited to loopback");
        }
        let any = AccessLimits {
            hosts: vec![ANY.into()],
            ..AccessLimits::default()
        };
        assert_eq!(checked(&any, &[("host", "evil.example")]), Ok(None));
    }

    #[test]
    fn a_request_has_one_host() {
        let access = AccessLimits::default();
        assert_eq!(checked(&access, &[]), Err(400));
        assert_eq!(checked(&access, &[("host", "a"), ("host", "a")]), Err(400));
        let older = access.check(&Headers::default(), Version::HTTP_10, true, HTTP);
        assert!(older.is_ok(), "HTTP/1.0 has no Host");
    }

    #[test]
    fn only_pages_of_the_service_and_of_named_origins_may_ask() {
        let access = AccessLimits {
            cors_origins: vec!["https://app.example".into()],
            ..AccessLimits::default()
        };
        let from = |origin: &str, host| checked(&access, &[("origin", origin), ("host", host)]);
        for (origin, host) in [
            ("http://localhost:3000", "localhost:3000"),
            ("http://LocalHost", "localhost:80"),
            ("http://localhost:80", "localhost"),
            ("http://[::1]:3000", "[::1]:3000"),
        ] {
            assert_eq!(from(origin, host), Ok(None), "{origin}");
        }
        for (origin, host) in [
            ("null", "localhost"),
            ("", "localhost"),
            ("https://localhost:3000", "localhost:3000"),
            ("http://localhost:3001", "localhost:3000"),
            ("http://localhost", "localhost:3000"),
            ("http://127.0.0.1:3000", "localhost:3000"),
            ("https://evil.example", "localhost"),
            ("https://app.example.evil.example", "localhost"),
            ("http://app.example", "localhost"),
        ] {
            assert_eq!(from(origin, host), Err(403), "{origin}");
        }
        let behind_a_proxy = |site| {
            let origin = ("origin", "https://counts.example");
            let pairs = [origin, ("host", "localhost"), ("sec-fetch-site", site)];
            checked(&access, &pairs)
        };
        assert_eq!(behind_a_proxy("same-origin"), Ok(None));
        for site in ["same-site", "cross-site", "none"] {
            assert_eq!(behind_a_proxy(site), Err(403), "{site}");
        }
        let foreign = from("https://app.example", "localhost").expect("named");
        assert_eq!(foreign.expect("foreign"), "https://app.example");
        let pairs = [("origin", "https://localhost"), ("host", "localhost:443")];
        let encrypted = headers(&pairs);
        let encrypted = access.check(&Headers::of(&encrypted), Version::HTTP_11, true, HTTPS);
        assert!(encrypted.is_ok_and(|foreign| foreign.is_none()));
        let any = AccessLimits {
            cors_origins: vec![ANY.into()],
            ..AccessLimits::default()
        };
        let foreign = checked(&any, &[("origin", "null"), ("host", "localhost")]);
        assert!(foreign.expect("any").is_some());
    }
}
