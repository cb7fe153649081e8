//! Serves one connection: its TLS handshake, then HTTP/1.1 in the front, and then in hyper.
//!
//! Invariant: the handshake and the head of each request have a timeout, and buffers a limit.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::BoxError;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::TlsAcceptor;

use super::bypass;
use super::front::Front;
use super::handover::{Handover, ResumedStream};
use super::malformed::WithProblems;
use crate::Routes;
use crate::connection::Bytes;
use crate::connection::caller::Caller;
use crate::routing::fast_path::PlainHandler;

/// Maximum size of a request's head and of the buffers of a connection, in bytes. A path with its
/// query may have 64 KiB.
const BUFFER_BYTES_MAX: usize = 96 * 1024;

/// The timeout for the head of a connection's first request. It is short because a client that
/// connects and sends nothing keeps other clients out.
const FIRST_HEAD_TIMEOUT: Duration = Duration::from_secs(10);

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
        let deadline = Instant::now() + FIRST_HEAD_TIMEOUT.min(self.idle_timeout);
        let handover = match self.fast_path.as_deref() {
            Some(fast_path) => {
                let front = Front {
                    stream: &mut stream,
                    routes: &self.routes,
                    fast_path,
                    caller: &self.caller,
                    idle_timeout: self.idle_timeout,
                };
                front.run(deadline, pin!(self.draining())).await?
            }
            None => Some(Handover {
                unread: Vec::new(),
                deadline,
            }),
        };
        match handover {
            // Boxed, so that a connection in the front does not hold hyper's state.
            Some(handover) => Box::pin(self.run_hyper(stream, handover)).await,
            None => Ok(()),
        }
    }

    async fn draining(&self) {
        // An error means that the server is gone.
        let _ = self.drain.clone().changed().await;
    }

    /// Lets hyper serve the rest of the connection.
    async fn run_hyper<S>(&self, stream: S, handover: Handover) -> Result<(), BoxError>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let has_head = AtomicBool::new(false);
        let answer = |request| {
            has_head.store(true, Ordering::Relaxed);
            bypass::answer(
                &self.routes,
                self.fast_path.as_deref(),
                request,
                &self.caller,
            )
        };
        let stream = ResumedStream {
            stream,
            unread: handover.unread.into(),
            caller: self.caller.clone(),
        };
        let stream = WithProblems::new(stream, self.caller.clone());
        let mut connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.idle_timeout)
            .max_buf_size(BUFFER_BYTES_MAX)
            // A read may fill the buffer beyond its limit, which hyper checks only for a head that
            // is incomplete.
            .max_header_size(BUFFER_BYTES_MAX)
            // A client may close its side after its request and still wait for the response;
            // `Caller` detects a client that is gone.
            .half_close(true)
            .serve_connection(TokioIo::new(stream), service_fn(answer));
        // hyper's own timeout begins anew here, so it would prolong the wait for this head.
        let first_head_is_late = async {
            sleep_until(handover.deadline).await;
            if has_head.load(Ordering::Relaxed) {
                std::future::pending().await
            }
        };
        tokio::select! {
            // The connection comes first, so that it reads a request that was handed over.
            biased;
            ended = &mut connection => return Ok(ended?),
            () = first_head_is_late => return Err("no request in time".into()),
            () = self.draining() => {}
        }
        Pin::new(&mut connection).graceful_shutdown();
        Ok(connection.await?)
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
