//! Recognises plain requests: small, HTTP/1.1, kept alive, and framed by one `Content-Length`.
//!
//! Invariant: hyper reads the bytes of a plain request as the same request, with the same end.
//! Nothing is rejected here: whatever is not plain is left to hyper.

use std::mem::MaybeUninit;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, header};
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

/// A whole plain request, apart from its headers.
#[derive(Debug)]
pub(crate) struct PlainRequest<'b> {
    pub method: Method,
    /// The path and the query.
    pub target: &'b str,
    path_bytes: usize,
    pub body: &'b [u8],
    /// Its size with the head.
    pub bytes: usize,
}

impl PlainRequest<'_> {
    pub(crate) fn path(&self) -> &str {
        &self.target[..self.path_bytes]
    }

    pub(crate) fn query(&self) -> &str {
        self.target.get(self.path_bytes + 1..).unwrap_or_default()
    }
}

/// What the input of a connection begins with.
#[derive(Debug)]
pub(crate) enum Input<'b> {
    Plain(PlainRequest<'b>),
    /// The head of a plain request that has this size with its body.
    Head(usize),
    Other,
}

/// Reads the first request of `input`. If it is plain, `headers` gets its headers, without
/// `Content-Length`. A client mostly repeats them, so the caller passes those of its last request.
pub(crate) fn parse<'b>(input: &'b [u8], headers: &mut HeaderMap) -> Input<'b> {
    parse_plain(input, headers).unwrap_or(Input::Other)
}

fn parse_plain<'b>(input: &'b [u8], headers: &mut HeaderMap) -> Option<Input<'b>> {
    let mut slots = [const { MaybeUninit::uninit() }; HEADERS_MAX];
    let mut head = httparse::Request::new(&mut []);
    let Ok(Status::Complete(head_bytes)) = head.parse_with_uninit_headers(input, &mut slots) else {
        return None;
    };
    let method = match (head.method?, head.version?) {
        ("POST", 1) => Method::POST,
        ("GET", 1) => Method::GET,
        _ => return None,
    };
    let target = head.path.filter(|it| is_plain_target(it))?;
    let is_length = |it: &&Header<'_>| it.name.eq_ignore_ascii_case("content-length");
    let mut lengths = head.headers.iter().filter(is_length);
    let body_bytes = match (lengths.next(), lengths.next()) {
        (None, _) if method == Method::GET => 0,
        (Some(only), None) if method == Method::POST => length(only.value)?,
        _ => return None,
    };
    let bytes = Some(head_bytes + body_bytes).filter(|it| *it <= REQUEST_BYTES_MAX)?;
    let others = head.headers.iter().filter(|it| !is_length(it));
    if !are_same(headers, others.clone()) {
        *headers = plain_headers(others)?;
    }
    let Some(body) = input.get(head_bytes..bytes) else {
        return Some(Input::Head(bytes));
    };
    Some(Input::Plain(PlainRequest {
        method,
        target,
        path_bytes: target.bytes().take_while(|it| *it != b'?').count(),
        body,
        bytes,
    }))
}

/// Whether a target is a path and a query of the characters that RFC 3986 allows there.
fn is_plain_target(target: &str) -> bool {
    let is_allowed =
        |byte: u8| byte.is_ascii_alphanumeric() || b"/?=&%-._~:,;+@!$'()*".contains(&byte);
    target.starts_with('/') && target.bytes().all(is_allowed)
}

fn length(value: &[u8]) -> Option<usize> {
    // `parse` would also take a sign.
    let digits = str::from_utf8(value).ok().filter(|it| !it.starts_with('+'));
    digits?.parse::<u16>().ok().map(usize::from)
}

fn are_same<'h>(known: &HeaderMap, mut given: impl Iterator<Item = &'h Header<'h>>) -> bool {
    let is_next = |(name, value): (&HeaderName, &HeaderValue)| {
        given.next().is_some_and(|it| {
            it.value == value.as_bytes() && it.name.eq_ignore_ascii_case(name.as_str())
        })
    };
    known.iter().all(is_next) && given.next().is_none()
}

/// The map of these headers, unless one of them makes a request not plain.
fn plain_headers<'h>(given: impl Iterator<Item = &'h Header<'h>>) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for Header { name, value } in given {
        let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
        let closes = name == header::CONNECTION && !value.eq_ignore_ascii_case(b"keep-alive");
        if closes || NOT_PLAIN.contains(&name) {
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
    fn only_what_is_framed_beyond_doubt_is_plain() {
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
    fn a_request_never_gets_the_headers_of_an_earlier_one() {
        let mut headers = HeaderMap::new();
        for lines in [
            "A: 1\r\nB: 2",
            "a: 1\r\nB: 2",
            "A: 1\r\nB: 3",
            "A: 1",
            "A: 1\r\nA: 1",
            "B: 1",
        ] {
            let (text, mut fresh) = (POST.replace("Host: a", lines), HeaderMap::new());
            for headers in [&mut headers, &mut fresh] {
                assert!(matches!(parse(text.as_bytes(), headers), Input::Plain(_)));
            }
            assert_eq!(headers, fresh, "{lines:?}");
            assert_eq!(headers.len(), lines.lines().count());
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
