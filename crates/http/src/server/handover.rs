//! Passes a connection from the front to hyper.
//!
//! Invariant: no byte is lost or read twice. hyper first reads the input that the front has left
//! unanswered.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::connection::caller::Caller;

/// The state of a connection between two requests.
pub(super) struct Handover {
    /// Input that was taken from the stream, and is not answered yet.
    pub unread: Vec<u8>,
    /// When the head of the next request must be complete.
    pub deadline: Instant,
}

/// The stream of a connection that hyper serves.
pub(super) struct ResumedStream<S> {
    pub stream: S,
    pub unread: Bytes,
    pub caller: Caller,
}

impl<S: AsyncRead + Unpin> AsyncRead for ResumedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.caller.note_buffer(buffer.remaining());
        if !self.unread.is_empty() {
            self.caller.note_input();
            let bytes = self.unread.len().min(buffer.remaining());
            // The last split releases the memory.
            buffer.put_slice(&self.unread.split_to(bytes));
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ResumedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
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
