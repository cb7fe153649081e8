//! Sends a sequence of requests over one connection, once with the front and once to hyper alone.
//!
//! Invariant: both runs use the server's own connection loop. Only the handlers are replaced: they
//! echo each request, so that a different parse, a lost byte or a reordered response shows.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, Method, header};
use futures_util::stream;
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::sync::watch;
use tokio::task::yield_now;

use crate::Routes;
use crate::connection::caller::Caller;
use crate::request::grant::Needed;
use crate::request::plain::PlainHead;
use crate::route_table::RouteTable;
use crate::routing::fast_path::{PlainHandler, PlainOutcome};
use crate::server::serve_connection::Serving;

/// In the input, this byte is not sent. The client yields to the server instead.
const PAUSE: u8 = 0xff;
/// The path that the fast path answers, and a path that only the router answers.
const FAST_PATH: &str = "/items";
const OTHER_PATH: &str = "/other";
const ECHO: &str = "echo ";
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

fn echo(method: &Method, query: &str, headers: &HeaderMap, body: Option<&[u8]>) -> String {
    let headers = headers
        .iter()
        .filter(|(name, _)| *name != header::CONTENT_LENGTH);
    let headers = Vec::from_iter(headers);
    let body = body.map(|body| body.escape_ascii().to_string());
    format!("{ECHO}{method} {query} {headers:?} {body:?}\n")
}

/// The handler of the fast path. Counts the requests that it answers.
#[derive(Default)]
struct FrontEcho(AtomicUsize);

impl PlainHandler for FrontEcho {
    fn has_route(&self, _: &Method, path: &str) -> bool {
        path == FAST_PATH
    }

    async fn answer(&self, request: &PlainHead, body: &[u8], _: &Caller) -> PlainOutcome {
        if !self.has_route(&request.method, request.path()) {
            return PlainOutcome::Declined;
        }
        self.0.fetch_add(1, Ordering::Relaxed);
        PlainOutcome::Json(
            echo(
                &request.method,
                request.query(),
                &request.headers,
                Some(body),
            )
            .into(),
        )
    }
}

async fn router_echo(request: Request) -> String {
    let (head, body) = request.into_parts();
    let body = body.collect().await.ok().map(|body| body.to_bytes());
    let query = head.uri.query().unwrap_or_default();
    echo(&head.method, query, &head.headers, body.as_deref())
}

/// Echoes in a chunked response, whose body is not ready when its head is sent.
async fn streamed_echo(request: Request) -> Body {
    let text = router_echo(request).await;
    Body::from_stream(stream::once(async {
        yield_now().await;
        Ok::<_, !>(text)
    }))
}

fn routes() -> Routes {
    let mut table = RouteTable::new(Default::default());
    for method in [Method::GET, Method::POST] {
        table = table
            .plain(Needed::Nothing, method.clone(), FAST_PATH, router_echo)
            .plain(Needed::Nothing, method, OTHER_PATH, streamed_echo);
    }
    Routes::new(table, ())
}

/// The capacity of the pipe to the client: less than any response, so that writes block.
///
/// After a request for a protocol upgrade, hyper ends a connection without waiting for a blocked
/// write. It is no reference then, unless writes never block.
fn output_capacity(input: &[u8]) -> usize {
    let sent = input.iter().filter(|byte| **byte != PAUSE);
    let text = String::from_iter(sent.map(|byte| char::from(byte.to_ascii_lowercase())));
    let may_upgrade = text.contains("upgrade:") || text.contains("connect ");
    if may_upgrade { usize::MAX } else { 64 }
}

/// The echo or the status in a line of output.
///
/// Rejections of malformed heads are left out: whether hyper rejects a truncated head or only
/// closes the connection depends on how its reads happen to split the input.
fn compared_part(line: &str) -> Option<&str> {
    if line.starts_with(ECHO) {
        return Some(line);
    }
    let status = line.rsplit_once("HTTP/1.")?.1.split(' ').nth(1)?;
    let is_compared = !matches!(status.parse::<u16>().ok()?, 400 | 414 | 431);
    is_compared.then_some(status)
}

/// Sends the input and closes the client's side. Returns the statuses and echoes that arrive.
async fn echoes(input: &[u8], routes: Routes, fast_path: Option<Arc<FrontEcho>>) -> Vec<String> {
    let (mut requests, server_input) = duplex(input.len() + 1);
    let (mut responses, server_output) = duplex(output_capacity(input));
    let (_sender, drain) = watch::channel(());
    let serving = Serving {
        routes,
        fast_path,
        caller: Caller::default(),
        drain,
        idle_timeout: IDLE_TIMEOUT,
    };
    let send = async move {
        for part in input.split(|byte| *byte == PAUSE) {
            // The server may have closed the connection.
            let _ = requests.write_all(part).await;
            yield_now().await;
        }
    };
    let serve = serving.run(tokio::io::join(server_input, server_output));
    let mut output = Vec::new();
    let _ = tokio::join!(send, serve, responses.read_to_end(&mut output));
    let output = String::from_utf8_lossy(&output);
    let parts = output.lines().filter_map(compared_part);
    parts.map(str::to_owned).collect()
}

/// Serves `input` as one connection. Returns how many requests the fast path and the router have
/// echoed.
///
/// # Panics
/// If hyper alone gives other responses.
#[expect(clippy::expect_used, reason = "only tests and fuzzing call this")]
pub fn request_sequence(input: &[u8]) -> (usize, usize) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().build().expect("a runtime");
    let front = Arc::new(FrontEcho::default());
    let with_front = runtime.block_on(echoes(input, routes(), Some(Arc::clone(&front))));
    assert_eq!(with_front, runtime.block_on(echoes(input, routes(), None)));
    let by_front = front.0.load(Ordering::Relaxed);
    let echoed = with_front.iter().filter(|part| part.starts_with(ECHO));
    (by_front, echoed.count() - by_front)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const POST: &str = "POST /items HTTP/1.1\r\nContent-Length: 2\r\n\r\n[]";
    /// Requests that hyper answers, and after which it keeps the connection.
    const KEEPING: [&str; 7] = [
        "GET /other HTTP/1.1\r\n\r\n",
        "GET /items HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}",
        "GET /items HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
        "GET /items HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n",
        "POST /items HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n[]\r\n0\r\nA: b\r\n\r\n",
        "POST /items HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n[]",
        "POST /other HTTP/1.1\r\nContent-Length: 23\r\n\r\nGET /items HTTP/1.1\r\n\r\n",
    ];
    /// Requests after which hyper closes the connection.
    const CLOSING: [&str; 4] = [
        "GET /items HTTP/1.1\r\nConnection: close\r\n\r\n",
        "GET /items HTTP/1.0\r\n\r\n",
        "GET /items HTTP/1.1\r\nHost : a\r\n\r\n",
        "POST /items HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nx\r\n",
    ];
    /// Enough for a client to receive a response.
    const WAIT: [u8; 40] = [PAUSE; 40];

    fn one_by_one(parts: &[&str]) -> (usize, usize) {
        let parts = Vec::from_iter(parts.iter().map(|part| part.as_bytes()));
        request_sequence(&parts.join(&WAIT[..]))
    }

    #[test]
    fn plain_requests_bypass_the_router_after_any_other() {
        for other in KEEPING {
            assert_eq!(
                one_by_one(&[POST, other, POST, other, POST]),
                (3, 2),
                "{other}"
            );
        }
    }

    #[test]
    fn a_pause_within_a_request_does_not_end_the_request() {
        for other in KEEPING {
            let both = other.repeat(2);
            for at in 1..both.len() {
                assert_eq!(
                    one_by_one(&[&both[..at], &both[at..], POST]),
                    (1, 2),
                    "{at}: {other}"
                );
            }
        }
    }

    #[test]
    fn the_router_gets_a_plain_body_that_hyper_reads_in_parts() {
        let (begin, end) = POST.split_at(POST.len() - 1);
        assert_eq!(one_by_one(&[KEEPING[0], begin, end, POST]), (1, 2));
    }

    proptest! {
        #[test]
        fn any_sequence_with_any_pauses_is_read_alike(
            requests in prop::collection::vec(prop_oneof![
                5 => Just(POST),
                1 => Just("POST /unread HTTP/1.1\r\nContent-Length: 2\r\n\r\n[]"),
                5 => prop::sample::select(&KEEPING[..]),
                1 => prop::sample::select(&CLOSING[..]),
            ], 1..8),
            pauses in prop::collection::vec((0..100_usize, 0..WAIT.len()), 8),
        ) {
            let mut input = Vec::new();
            for (request, (at, pause)) in requests.iter().zip(pauses) {
                let (begin, end) = request.as_bytes().split_at(at.min(request.len()));
                input.extend([begin, &WAIT[..pause], end].concat());
            }
            request_sequence(&input);
        }
    }
}
