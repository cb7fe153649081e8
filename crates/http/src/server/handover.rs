//! Passes a connection between the front and hyper.
//!
//! Invariant: no byte is lost or read twice. hyper first reads the input that the front has left
//! unanswered, and gives the connection back only when its write buffer is empty.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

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

/// The stream of a connection while hyper serves it.
pub(super) struct LentStream<'c, S> {
    stream: &'c mut S,
    unread: Bytes,
    caller: &'c Caller,
    /// Whether hyper's last read found no input.
    is_starved: bool,
    /// Set while hyper waits for input, and has flushed all output since it began to wait.
    is_quiet: &'c AtomicBool,
}

impl<'c, S> LentStream<'c, S> {
    pub(super) fn new(
        stream: &'c mut S,
        unread: Vec<u8>,
        caller: &'c Caller,
        is_quiet: &'c AtomicBool,
    ) -> Self {
        Self {
            stream,
            unread: unread.into(),
            caller,
            is_starved: false,
            is_quiet,
        }
    }
}

impl<S: Unpin> LentStream<'_, S> {
    /// Returns the stream for an operation, which ends a quiet period.
    fn active(&mut self) -> Pin<&mut S> {
        self.is_quiet.store(false, Ordering::Relaxed);
        Pin::new(self.stream)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LentStream<'_, S> {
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
        let read = self.active().poll_read(context, buffer);
        self.is_starved = read.is_pending();
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LentStream<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.active().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.active().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// hyper flushes the stream only after it has written its whole buffer.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.active().poll_flush(context))?;
        self.is_quiet.store(self.is_starved, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.active().poll_shutdown(context)
    }
}
