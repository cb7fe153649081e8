//! Serves the plain requests of a connection in front of hyper
//! (docs/internals/serving.md#the-fast-path).
//!
//! Invariant: at anything but a plain request that the fast path answers, hyper gets the connection
//! with all unanswered bytes and the rest of the timeout. So the front rejects no malformed
//! request, and closes no idle connection.

use std::io::{self, Write};
use std::pin::{Pin, pin};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::response::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use bytes::Buf;
use http_body_util::BodyExt;
use httpdate::HttpDate;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep_until, timeout};

use super::handover::Handover;
use crate::Routes;
use crate::connection::caller::Caller;
use crate::request::plain::{Input, PlainHead, REQUEST_BYTES_MAX};
use crate::response::JSON;
use crate::routing::fast_path::{PlainHandler, PlainOutcome};

/// Maximum wait for a body after its head. Python's `http.client` writes them separately.
pub(super) const BODY_WAIT_MAX: Duration = Duration::from_millis(100);

/// The front of one connection.
pub(super) struct Front<'c, S, H> {
    pub stream: &'c mut S,
    pub routes: &'c Routes,
    pub fast_path: &'c H,
    pub caller: &'c Caller,
    pub idle_timeout: Duration,
}

impl<S: AsyncRead + AsyncWrite + Unpin, H: PlainHandler> Front<'_, S, H> {
    /// Answers requests until hyper is needed, or `stop` resolves between two requests. The first
    /// head is due at `deadline`. Returns `None` if it has closed the connection.
    pub(super) async fn run(
        self,
        mut deadline: Instant,
        mut stop: Pin<&mut impl Future<Output = ()>>,
    ) -> io::Result<Option<Handover>> {
        let mut input = Vec::with_capacity(REQUEST_BYTES_MAX);
        let mut request = PlainHead::default();
        let mut head = ResponseHead::default();
        // Reset only when it fires, so that a request does not touch the runtime's timers.
        let mut timer = pin!(sleep_until(deadline));
        loop {
            if input.is_empty() {
                tokio::select! {
                    biased;
                    read = self.stream.read_buf(&mut input) => read?,
                    () = &mut stop => break,
                    () = &mut timer => {
                        if timer.deadline() >= deadline {
                            break;
                        }
                        timer.as_mut().reset(deadline);
                        continue;
                    }
                };
            }
            let body = match request.read(&input) {
                Input::Plain(body) => body,
                Input::Head => {
                    if read_body(self.stream, &mut input, &request).await? {
                        continue;
                    }
                    break;
                }
                Input::Other => break,
            };
            let answer = self.fast_path.answer(&request, body, self.caller);
            let (body, closes) = match answer.await {
                PlainOutcome::Json(json) => {
                    head.set_json(json.len(), self.routes);
                    (json, false)
                }
                PlainOutcome::Response(response) => {
                    let (parts, body) = response.into_parts();
                    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
                    head.set(&parts, body.len());
                    (body, parts.headers.contains_key(header::CONNECTION))
                }
                PlainOutcome::Declined => break,
            };
            input.drain(..request.request_bytes());
            // A large body is not copied: it holds its share of the memory until it is sent.
            let mut response = Buf::chain(&head.bytes[..], body);
            self.stream.write_all_buf(&mut response).await?;
            if closes {
                return self.stream.shutdown().await.map(|()| None);
            }
            self.stream.flush().await?;
            deadline = Instant::now() + self.idle_timeout;
        }
        let unread = input;
        Ok(Some(Handover { unread, deadline }))
    }
}

/// Reads until `input` has the body after `head`. Returns whether it arrived in time.
async fn read_body(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut Vec<u8>,
    head: &PlainHead,
) -> io::Result<bool> {
    let bytes = head.request_bytes();
    let read = async {
        while input.len() < bytes && stream.read_buf(input).await? > 0 {}
        Ok(input.len() >= bytes)
    };
    timeout(BODY_WAIT_MAX, read).await.unwrap_or(Ok(false))
}

/// The encoded head of a connection's last response.
#[derive(Default)]
struct ResponseHead {
    bytes: Vec<u8>,
    /// The Unix second and the body size for which [`Self::set_json`] can reuse it.
    cached_for: Option<(u64, usize)>,
}

impl ResponseHead {
    /// Encodes the head for status 200 and JSON, unless it is cached.
    fn set_json(&mut self, body_bytes: usize, routes: &Routes) {
        let now = SystemTime::now();
        let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        if self.cached_for != Some((second, body_bytes)) {
            let json = (header::CONTENT_TYPE, HeaderValue::from_static(JSON));
            let headers = [json].into_iter().chain(routes.common_headers());
            self.encode(StatusCode::OK, headers, now, body_bytes);
            self.cached_for = Some((second, body_bytes));
        }
    }

    fn set(&mut self, parts: &Parts, body_bytes: usize) {
        let headers = parts.headers.iter();
        let headers = headers.filter(|(name, _)| *name != header::CONTENT_LENGTH);
        self.encode(parts.status, headers, SystemTime::now(), body_bytes);
        self.cached_for = None;
    }

    fn encode(
        &mut self,
        status: StatusCode,
        headers: impl Iterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
        now: SystemTime,
        body_bytes: usize,
    ) {
        let out = &mut self.bytes;
        out.clear();
        // Writing to a vector does not fail.
        let _ = write!(out, "HTTP/1.1 {status}\r\n");
        for (name, value) in headers {
            for part in [name.as_ref(), b": ", value.as_ref(), b"\r\n"] {
                out.extend_from_slice(part);
            }
        }
        let date = HttpDate::from(now);
        let _ = write!(out, "content-length: {body_bytes}\r\ndate: {date}\r\n\r\n");
    }
}

#[cfg(test)]
mod tests;
