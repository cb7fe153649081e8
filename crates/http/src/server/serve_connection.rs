//! Serves one connection: its TLS handshake, then HTTP/1.1 in the front and in hyper.
//!
//! Invariant: the handshake and the head of each request have a timeout, and buffers a limit.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::BoxError;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;

use super::front::{Front, Handover};
use super::malformed::WithProblems;
use super::timer::{ConnectionTimer, FIRST_HEAD_TIMEOUT};
use crate::Routes;
use crate::connection::Bytes;
use crate::connection::caller::Caller;
use crate::routing::fast_path::FastPath;

/// Maximum size of the buffers of a connection, in bytes. A path with its query may have 64 KiB.
const BUFFER_BYTES_MAX: usize = 96 * 1024;

/// What serves one connection.
pub(crate) struct Serving {
    pub routes: Routes,
    pub fast_path: Option<Arc<FastPath>>,
    pub caller: Caller,
    /// Changes when the server drains, which lasts until all receivers are dropped.
    pub drain: watch::Receiver<()>,
    pub idle_timeout: Duration,
}

impl Serving {
    pub(crate) async fn run<S>(self, mut stream: S) -> Result<(), BoxError>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let mut handover = Handover {
            unread: Vec::new(),
            deadline: Instant::now() + FIRST_HEAD_TIMEOUT.min(self.idle_timeout),
        };
        if let Some(fast_path) = &self.fast_path {
            let front = Front {
                stream: &mut stream,
                fast_path,
                caller: &self.caller,
                idle_timeout: self.idle_timeout,
            };
            match front.run(handover.deadline, pin!(self.draining())).await? {
                Some(rest) => handover = rest,
                None => return Ok(()),
            }
        }
        // Boxed, so that a connection that stays in the front does not hold its state.
        Ok(Box::pin(self.run_hyper(stream, handover)).await?)
    }

    async fn draining(&self) {
        // An error means that the server is gone.
        let _ = self.drain.clone().changed().await;
    }

    async fn run_hyper<S>(&self, stream: S, handover: Handover) -> hyper::Result<()>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (routes, caller) = (self.routes.clone(), self.caller.clone());
        let answer = move |request| routes.clone().answer(request, caller.clone());
        let stream = WithProblems::new(stream, handover.unread, self.caller.clone());
        let connection = http1::Builder::new()
            .timer(ConnectionTimer::first_until(handover.deadline))
            .header_read_timeout(self.idle_timeout)
            .max_buf_size(BUFFER_BYTES_MAX)
            // A client may close its side after its request and still wait for the response;
            // `Caller` detects a client that is gone.
            .half_close(true)
            .serve_connection(TokioIo::new(stream), service_fn(answer));
        let mut connection = pin!(connection);
        tokio::select! {
            // The connection comes first, so that it reads a request that was handed over.
            biased;
            ended = &mut connection => return ended,
            () = self.draining() => connection.as_mut().graceful_shutdown(),
        }
        connection.await
    }

    /// Serves a connection after its TLS handshake, which must be as fast as a first request.
    pub(crate) async fn run_encrypted(
        self,
        acceptor: TlsAcceptor,
        bytes: Bytes,
    ) -> Result<(), String> {
        let limit = FIRST_HEAD_TIMEOUT.min(self.idle_timeout);
        let accepted = timeout(limit, acceptor.accept(bytes)).await;
        let accepted = accepted.map_err(|_| "no TLS handshake in time".to_owned())?;
        let bytes = accepted.map_err(|error| format!("TLS handshake: {error}"))?;
        self.run(bytes).await.map_err(|error| error.to_string())
    }
}
