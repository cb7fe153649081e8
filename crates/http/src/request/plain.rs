//! Recognises plain requests: small, HTTP/1.1, kept alive, and framed by one `Content-Length`.
//!
//! Invariant: hyper reads the bytes of a plain request as the same request, with the same end.
//! Nothing is rejected here: whatever is not plain is left to hyper.

use std::mem::MaybeUninit;

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Version, header};
use httparse::{Header, Status};

/// Maximum size of a plain request with its body, in bytes.
pub(crate) const REQUEST_BYTES_MAX: usize = 8 * 1024;

/// Maximum number of its headers.
const HEADERS_MAX: usize = 32;

/// Headers that change how a request is read, or what becomes of its connection.
const NOT_PLAIN: [HeaderName; 4] = [
    header::CONTENT_ENCODING,
    header::EXPECT,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// The head of a plain request. A client mostly repeats its last one, or at least the headers, so a
/// connection keeps it.
#[derive(Debug, Default)]
pub(crate) struct PlainHead {
    /// Empty unless the other fields were parsed from them.
    bytes: Vec<u8>,
    pub method: Method,
    /// The path and the query.
    pub target: String,
    path_bytes: usize,
    /// Without `Content-Length`.
    pub headers: HeaderMap,
    body_bytes: usize,
}

/// What the input of a connection begins with.
#[derive(Debug)]
pub(crate) enum Input<'b> {
    /// A whole plain request, which has this body.
    Plain(&'b [u8]),
    /// The head of a plain request, whose body is not complete.
    Head,
    Other,
}

impl PlainHead {
    /// The head of a request that hyper has read, if the request is plain.
    pub(crate) fn of(parts: &Parts, body_bytes: Option<u64>) -> Option<Self> {
        let body_bytes = usize::try_from(body_bytes?).ok()?;
        let target = parts.uri.path_and_query()?.as_str();
        let has_length = parts.headers.contains_key(header::CONTENT_LENGTH);
        let is_plain = parts.method == plain_method(has_length)
            && parts.version == Version::HTTP_11
            && parts.uri.authority().is_none()
            && body_bytes <= REQUEST_BYTES_MAX
            && is_plain_target(target);
        if !is_plain {
            return None;
        }
        let mut headers = HeaderMap::with_capacity(parts.headers.len());
        for (name, value) in &parts.headers {
            if !is_plain_header(name, value.as_bytes()) {
                return None;
            }
            if name != header::CONTENT_LENGTH {
                headers.append(name, value.clone());
            }
        }
        Some(Self {
            bytes: Vec::new(),
            method: parts.method.clone(),
            target: target.to_owned(),
            path_bytes: parts.uri.path().len(),
            headers,
            body_bytes,
        })
    }

    pub(crate) fn path(&self) -> &str {
        &self.target[..self.path_bytes]
    }

    pub(crate) fn query(&self) -> &str {
        self.target.get(self.path_bytes + 1..).unwrap_or_default()
    }

    /// The size of the request with its body.
    pub(crate) fn request_bytes(&self) -> usize {
        self.bytes.len() + self.body_bytes
    }

    /// Reads the first request of `input`, and becomes its head if it is plain.
    pub(crate) fn read<'b>(&mut self, input: &'b [u8]) -> Input<'b> {
        let is_repeated = !self.bytes.is_empty() && input.starts_with(&self.bytes);
        if !is_repeated && self.parse(input).is_none() {
            return Input::Other;
        }
        let body = input.get(self.bytes.len()..self.request_bytes());
        body.map_or(Input::Head, Input::Plain)
    }

    fn parse(&mut self, input: &[u8]) -> Option<()> {
        self.bytes.clear();
        let mut slots = [const { MaybeUninit::uninit() }; HEADERS_MAX];
        let mut head = httparse::Request::new(&mut []);
        let Ok(Status::Complete(head_bytes)) = head.parse_with_uninit_headers(input, &mut slots)
        else {
            return None;
        };
        let target = head.path.filter(|target| is_plain_target(target))?;
        let is_length = |header: &&Header<'_>| header.name.eq_ignore_ascii_case("content-length");
        let mut lengths = head.headers.iter().filter(is_length);
        let stated = lengths.next();
        self.method = plain_method(stated.is_some());
        if self.method != head.method? || head.version? != 1 || lengths.next().is_some() {
            return None;
        }
        self.body_bytes = stated.map_or(Some(0), |header| length(header.value))?;
        if head_bytes + self.body_bytes > REQUEST_BYTES_MAX {
            return None;
        }
        let others = head.headers.iter().filter(|header| !is_length(header));
        if !are_same(&self.headers, others.clone()) {
            self.headers = plain_headers(others)?;
        }
        target.clone_into(&mut self.target);
        self.path_bytes = target.bytes().take_while(|byte| *byte != b'?').count();
        self.bytes.extend_from_slice(&input[..head_bytes]);
        Some(())
    }
}

/// The method of a plain request with or without `Content-Length`.
fn plain_method(has_length: bool) -> Method {
    if has_length {
        Method::POST
    } else {
        Method::GET
    }
}

/// Whether a target is a path and a query of the characters that RFC 3986 allows there.
fn is_plain_target(target: &str) -> bool {
    let is_allowed =
        |byte: u8| byte.is_ascii_alphanumeric() || b"/?=&%-._~:,;+@!$'()*".contains(&byte);
    target.starts_with('/') && target.bytes().all(is_allowed)
}

fn length(value: &[u8]) -> Option<usize> {
    // `parse` would also take a sign.
    let digits = str::from_utf8(value)
        .ok()
        .filter(|text| !text.starts_with('+'));
    digits?.parse::<u16>().ok().map(usize::from)
}

fn are_same<'h>(known: &HeaderMap, mut given: impl Iterator<Item = &'h Header<'h>>) -> bool {
    let is_next = |(name, value): (&HeaderName, &HeaderValue)| {
        given.next().is_some_and(|header| {
            header.value == value.as_bytes() && header.name.eq_ignore_ascii_case(name.as_str())
        })
    };
    known.iter().all(is_next) && given.next().is_none()
}

fn is_plain_header(name: &HeaderName, value: &[u8]) -> bool {
    let closes = name == header::CONNECTION && !value.eq_ignore_ascii_case(b"keep-alive");
    !closes && !NOT_PLAIN.contains(name)
}

/// The map of these headers, unless one of them makes a request not plain.
fn plain_headers<'h>(given: impl Iterator<Item = &'h Header<'h>>) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for Header { name, value } in given {
        let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
        if !is_plain_header(&name, value) {
            return None;
        }
        headers.append(name, HeaderValue::from_bytes(value).ok()?);
    }
    Some(headers)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fuzzing::plain_request;

    const POST: &str =
        "POST /items?partial=true HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n[]";

    /// Characters that mean something in a head.
    const DAMAGE: &str = "[ \t\r\n:,;#?/%0-9+é\0-]";

    fn is_plain(text: &str) -> bool {
        plain_request(text.as_bytes())
    }

    #[test]
    fn only_unambiguously_framed_requests_are_plain() {
        assert!(is_plain(POST));
        assert!(is_plain(
            "GET /items/a%2Fb/count HTTP/1.1\r\nConnection: Keep-Alive\r\n\r\n"
        ));
        let with = |line: &str| POST.replace("Host: a", line);
        let long = format!("Cookie: {}", "x".repeat(REQUEST_BYTES_MAX));
        for other in [
            with("Content-Length: 2"),
            with("Transfer-Encoding: chunked"),
            with("Content-Encoding: gzip"),
            with("Expect: 100-continue"),
            with("Connection: keep-alive, close"),
            with("Upgrade: h2c"),
            with("Host : a"),
            with("Host: a\r\n folded"),
            with(&long),
            POST.replace(": 2", ": +2"),
            POST.replace(": 2", ": 2, 2"),
            POST.replace(": 2", ": 3"),
            POST.replace("Content-Length: 2", "A: 2"),
            POST.replace("1.1", "1.0"),
            POST.replace("POST", "GET"),
            POST.replace("POST", "post"),
            POST.replace("true", "true#a"),
            POST.replace("/items", "http://b/items"),
        ] {
            assert!(!is_plain(&other), "{other:?}");
        }
    }

    #[test]
    fn no_state_leaks_from_an_earlier_request() {
        let with = |lines| POST.replace("Host: a", lines);
        let mut kept = PlainHead::default();
        for text in [
            with("A: 1\r\nB: 2"),
            with("A: 1\r\nB: 2").replace("[]", "{}"),
            with("a: 1\r\nB: 2"),
            with("A: 1\r\nB: 3"),
            with("A: 1"),
            with("A: 1\r\nA: 1"),
            with("B: 1"),
            POST.to_owned(),
            POST.replace("true", "TRUE"),
            POST.replace(": 2", ": 1"),
            POST.to_owned(),
            "GET /a HTTP/1.1\r\nExpect: a\r\n\r\n".to_owned(),
            POST.to_owned(),
            POST.replace("[]", "["),
            "GET /a HTTP/1.1\r\n\r\n".to_owned(),
        ] {
            let read = |head: &mut PlainHead| match head.read(text.as_bytes()) {
                Input::Other => None,
                input => Some(format!("{input:?} {head:?}")),
            };
            assert_eq!(read(&mut kept), read(&mut PlainHead::default()), "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn hyper_reads_a_damaged_request_alike_if_it_is_plain(
            edits in prop::collection::vec((0..POST.len(), 0..2_usize, DAMAGE), 1..3),
        ) {
            let mut bytes = POST.as_bytes().to_vec();
            for (at, removed, text) in edits {
                bytes.splice(at..at + removed, text.bytes());
            }
            plain_request(&bytes);
        }
    }
}
