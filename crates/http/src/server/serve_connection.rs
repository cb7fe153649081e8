//! Serves one connection: its TLS handshake, then HTTP/1.1 in the front and in hyper by turns.
//!
//! Invariant: the handshake and the head of each request have a timeout, and buffers a limit.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use axum::BoxError;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;

use super::front::Front;
use super::handover::{Handover, LentStream};
use super::malformed::WithProblems;
use super::timer::{ConnectionTimer, FIRST_HEAD_TIMEOUT};
use crate::Routes;
use crate::connection::Bytes;
use crate::connection::caller::Caller;
use crate::routing::fast_path::PlainHandler;

/// Maximum size of a request's head and of the buffers of a connection, in bytes. A path with its
/// query may have 64 KiB.
const BUFFER_BYTES_MAX: usize = 96 * 1024;

/// How long a client may go on sending after a failed TLS handshake.
const REFUSED_LINGER_MAX: Duration = Duration::from_secs(1);

/// What serves one connection.
pub(crate) struct Serving<H> {
    pub routes: Routes,
    pub fast_path: Option<Arc<H>>,
    pub caller: Caller,
    /// Changes when the server drains, which lasts until all receivers are dropped.
    pub drain: watch::Receiver<()>,
    pub idle_timeout: Duration,
}

impl<H: PlainHandler> Serving<H> {
    pub(crate) async fn run<S>(self, mut stream: S) -> Result<(), BoxError>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let mut handover = Handover {
            unread: Vec::new(),
            deadline: Instant::now() + FIRST_HEAD_TIMEOUT.min(self.idle_timeout),
        };
        loop {
            if let Some(fast_path) = self.fast_path.as_deref() {
                let front = Front {
                    stream: &mut stream,
                    fast_path,
                    caller: &self.caller,
                    idle_timeout: self.idle_timeout,
                };
                match front.run(handover, pin!(self.draining())).await? {
                    Some(next) => handover = next,
                    None => return Ok(()),
                }
            }
            // Boxed, so that a connection in the front does not hold hyper's state.
            match Box::pin(self.run_hyper(&mut stream, handover)).await? {
                Some(next) => handover = next,
                None => return Ok(()),
            }
        }
    }

    async fn draining(&self) {
        // An error means that the server is gone.
        let _ = self.drain.clone().changed().await;
    }

    /// Lets hyper answer at least one request, and takes the connection back for the front as soon
    /// as hyper is idle. Returns `None` if hyper has closed the connection.
    async fn run_hyper<S>(
        &self,
        stream: &mut S,
        handover: Handover,
    ) -> hyper::Result<Option<Handover>>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let timer = ConnectionTimer::first_until(handover.deadline);
        let answer = |request| {
            timer.note_head();
            self.routes.clone().answer(request, self.caller.clone())
        };
        let is_quiet = AtomicBool::new(false);
        let stream = LentStream::new(stream, handover.unread, &self.caller, &is_quiet);
        let stream = WithProblems::new(stream, self.caller.clone());
        let mut connection = http1::Builder::new()
            .timer(timer.clone())
            .header_read_timeout(self.idle_timeout)
            .max_buf_size(BUFFER_BYTES_MAX)
            // A read may fill the buffer beyond its limit, which hyper checks only for a head that
            // is incomplete.
            .max_header_size(BUFFER_BYTES_MAX)
            // A client may close its side after its request and still wait for the response;
            // `Caller` detects a client that is gone.
            .half_close(true)
            .serve_connection(TokioIo::new(stream), service_fn(answer));
        // Needs no waker: its inputs change only while the connection is polled, just before.
        let idle = poll_fn(|_| match timer.next_head_deadline() {
            Some(deadline) if is_quiet.load(Ordering::Relaxed) => Poll::Ready(deadline),
            _ => Poll::Pending,
        });
        tokio::select! {
            // The connection comes first, so that it reads a request that was handed over.
            biased;
            ended = &mut connection => return ended.map(|()| None),
            deadline = idle, if self.fast_path.is_some() => {
                // The buffer may hold the beginning of the next head.
                let unread = connection.into_parts().read_buf.to_vec();
                self.caller.release_buffer();
                return Ok(Some(Handover { unread, deadline }));
            }
            () = self.draining() => {}
        }
        Pin::new(&mut connection).graceful_shutdown();
        connection.await.map(|()| None)
    }

    /// Serves a connection after its TLS handshake, which must be as fast as a first request.
    pub(crate) async fn run_encrypted(
        self,
        acceptor: TlsAcceptor,
        bytes: Bytes,
    ) -> Result<(), String> {
        let limit = FIRST_HEAD_TIMEOUT.min(self.idle_timeout);
        let accepted = timeout(limit, acceptor.accept(bytes).into_fallible()).await;
        let accepted = accepted.map_err(|_| "no TLS handshake in time".to_owned())?;
        match accepted {
            Ok(bytes) => self.run(bytes).await.map_err(|error| error.to_string()),
            Err((error, mut bytes)) => {
                // A client that posts without TLS must get to read the alert, to know its mistake.
                self.caller.linger();
                let _ = timeout(REFUSED_LINGER_MAX, bytes.shutdown()).await;
                Err(format!("TLS handshake: {error}"))
            }
        }
    }
}
