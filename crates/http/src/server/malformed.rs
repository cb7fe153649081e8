//! Adds a problem to the responses to bytes that are not a request. The HTTP library sends these
//! responses on its own, with a status and without a body.
//!
//! Invariant: such a response is recognised by its head, which has no header `Server`; all
//! responses of this service have one. Its status and its other headers stay the same. A malformed
//! HEAD is also answered with a body, because the method is not known here.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::http::StatusCode;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::connection::caller::Caller;
use crate::error::{PROBLEM_JSON, Problem};
use crate::json::to_json;
use crate::response::SERVER;

/// Maximum size of a head that the HTTP library generates, in bytes.
const HEAD_BYTES_MAX: usize = 256;
/// The end of a head.
const END: &str = "\r\n\r\n";
/// The beginning of a head.
const BEGIN: &[u8] = b"HTTP/1.";
/// The header of a response without a body, as the HTTP library writes it.
const NO_BODY: &str = "content-length: 0\r\n";
/// The beginning of the header `Server`.
const WHO: &str = "\r\nserver: ";

/// The byte stream of a connection as the HTTP library reads and writes it.
pub(crate) struct WithProblems<S> {
    stream: S,
    caller: Caller,
    /// The rest of the replacement of a response that the HTTP library generated.
    instead: Option<Vec<u8>>,
}

impl<S> WithProblems<S> {
    pub(crate) fn new(stream: S, caller: Caller) -> Self {
        Self {
            stream,
            caller,
            instead: None,
        }
    }
}

impl<S: AsyncWrite + Unpin> WithProblems<S> {
    /// Writes the whole replacement, and then reports that `bytes` bytes are written.
    fn poll_write_instead(
        &mut self,
        context: &mut Context<'_>,
        bytes: usize,
    ) -> Poll<io::Result<usize>> {
        while let Some(rest) = self.instead.as_mut().filter(|rest| !rest.is_empty()) {
            let written = ready!(Pin::new(&mut self.stream).poll_write(context, rest))?;
            rest.drain(..written);
        }
        Poll::Ready(Ok(bytes))
    }

    /// Whether `slices` are a response that is replaced.
    fn is_replaced(&mut self, slices: &[IoSlice<'_>]) -> bool {
        if self.instead.is_none() {
            self.instead = answer(slices);
            if self.instead.is_some() {
                // The client may still be sending.
                self.caller.linger();
            }
        }
        self.instead.is_some()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WithProblems<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WithProblems<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.is_replaced(slices) {
            let bytes = slices.iter().map(|slice| slice.len()).sum();
            return self.poll_write_instead(context, bytes);
        }
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Returns the bytes that replace `slices`, if these end with a response that the HTTP library
/// generated.
fn answer(slices: &[IoSlice<'_>]) -> Option<Vec<u8>> {
    let last = slices.iter().rev().find(|slice| !slice.is_empty())?;
    // Nearly all other responses end with a body.
    if !last.ends_with(END.as_bytes()) {
        return None;
    }
    let tail = &last[last.len().saturating_sub(HEAD_BYTES_MAX)..];
    let begin = tail.windows(BEGIN.len()).rposition(|part| part == BEGIN)?;
    let head = std::str::from_utf8(&tail[begin..]).ok()?;
    let is_whole = head.find(END)? + END.len() == head.len();
    if !is_whole || head.contains(WHO) || !head.contains(NO_BODY) {
        return None;
    }
    let status = head.split(' ').nth(1)?.parse().ok()?;
    let body = to_json(&problem(status)?);
    let length = body.len();
    let headers =
        format!("content-type: {PROBLEM_JSON}\r\ncontent-length: {length}\r\nserver: {SERVER}\r\n");
    let written = slices.iter().map(|slice| slice.len()).sum::<usize>() - head.len();
    let mut bytes = Vec::with_capacity(written + 2 * HEAD_BYTES_MAX);
    for slice in slices {
        bytes.extend_from_slice(slice);
    }
    bytes.truncate(written);
    bytes.extend_from_slice(head.replacen(NO_BODY, &headers, 1).as_bytes());
    bytes.extend_from_slice(&body);
    Some(bytes)
}

fn problem(status: StatusCode) -> Option<Problem> {
    Some(match status {
        StatusCode::BAD_REQUEST => Problem::invalid_request(
            "The request line or a header is not valid HTTP/1.1 (RFC 9112).",
        ),
        StatusCode::URI_TOO_LONG => {
            Problem::uri_too_long("A path with its query may have at most 65,534 bytes.")
        }
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => Problem::head_too_large(
            "A request may have at most 100 headers, and 96 KiB of headers and request line. Send \
             fewer or shorter headers, such as cookies, or split a long query.",
        ),
        _ => return None,
    })
}
