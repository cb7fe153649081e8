//! Serves one connection: its TLS handshake, and HTTP/1.1.
//!
//! Invariant: the handshake and the head of each request have a timeout, and buffers a limit.

use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::graceful::Watcher;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::malformed::WithProblems;
use super::timer::{ConnectionTimer, FIRST_HEAD_TIMEOUT};
use crate::Routes;
use crate::connection::Bytes;
use crate::connection::caller::Caller;

/// Maximum size of the buffers of a connection, in bytes. A path with its query may have 64 KiB.
const BUFFER_BYTES_MAX: usize = 96 * 1024;

/// What serves one connection.
pub(crate) struct Serving {
    pub routes: Routes,
    pub caller: Caller,
    pub watcher: Watcher,
    pub idle_timeout: Duration,
}

impl Serving {
    pub(crate) async fn run<S>(self, bytes: S) -> hyper::Result<()>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (routes, caller) = (self.routes, self.caller.clone());
        let answer = move |request| routes.clone().answer(request, caller.clone());
        let bytes = WithProblems::new(bytes, self.caller);
        let connection = http1::Builder::new()
            .timer(ConnectionTimer::default())
            .header_read_timeout(self.idle_timeout)
            .max_buf_size(BUFFER_BYTES_MAX)
            // A client may close its side after its request and still wait for the response;
            // `Caller` detects a client that is gone.
            .half_close(true)
            .serve_connection(TokioIo::new(bytes), service_fn(answer));
        self.watcher.watch(connection).await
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
