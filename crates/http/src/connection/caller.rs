//! The client of a connection. Detects whether it still waits for the response to its request.
//!
//! Invariant: watching a client consumes none of its input. A read is cancelled when the client
//! resets the connection. After a half-close, the read continues for at most [`HALF_CLOSED_MAX`],
//! and then returns what is known.
//!
//! hyper allows half-closed connections, and does not poll a connection while a request is being
//! handled. So only this module detects a disconnect. An abandoned read would hold memory, a
//! connection, and one of the limited slots for waiting reads.

use std::net::IpAddr;
use std::os::fd::AsFd;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, Version};
use futures_util::FutureExt;
use tokio::io::Interest;
use tokio::sync::watch;
use tokio::time::sleep;

use super::audit::{AuditLog, Line, Voids};
use super::{Bytes, Connection, ConnectionOptions, Terms};
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::headers::Headers;
use crate::request::origin::{Foreign, HTTP, HTTPS};
use headcount_coordinator::{Read, ReadError, ReadOptions};
use headcount_keys::{Keys, hide_keys};
use headcount_net::Stream;
use headcount_runtime::clock::now_ms;

/// How long a read may wait after the client half-closes the connection. The server cannot
/// distinguish a half-close from a closed socket.
pub(crate) const HALF_CLOSED_MAX: Duration = Duration::from_secs(1);

/// Maximum size of the `Host` that a connection caches, in bytes. No DNS name is longer (RFC 1035
/// §2.3.4).
const HOST_BYTES_MAX: usize = 255;

/// The client of a connection; cheap to clone. The default is a client that never disconnects.
#[derive(Clone, Default)]
pub(crate) struct Caller(Option<Arc<Connection>>);

/// Marks that a request is being answered, until it is dropped.
pub(crate) struct Answering<'c>(&'c Caller);

/// How a client has closed its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Closed {
    /// A half-close: the client sends no more bytes, but may read a response.
    Half,
    /// The client neither sends nor reads.
    Both,
}

/// Splits a stream into the client of the connection and its byte stream.
pub(crate) fn split(
    stream: Stream,
    terms: Arc<Terms>,
    options: ConnectionOptions,
) -> (Caller, Bytes) {
    let (connection, bytes) = Connection::open(stream, terms, options);
    (Caller(Some(connection)), bytes)
}

impl Caller {
    /// Marks that a request is being answered.
    pub(crate) fn answering(&self) -> Answering<'_> {
        self.set_answering(true);
        Answering(self)
    }

    /// Whether a request may be from a foreign page, by DNS rebinding.
    pub(crate) fn may_be_rebound(&self, heads: &Headers<'_>) -> bool {
        let connection = self.0.as_ref();
        connection.is_some_and(|connection| connection.terms.access.may_be_rebound(heads))
    }

    /// Checks whether a request is allowed. A request with the same `Host` as an earlier one that
    /// passed, and without an `Origin`, is not checked again.
    pub(crate) fn check(&self, heads: &Headers<'_>, version: Version) -> Result<Foreign, Problem> {
        let Some(connection) = &self.0 else {
            return Ok(None);
        };
        let alone = heads
            .host
            .filter(|_| heads.origin.is_none() && !heads.has_more_hosts);
        let known = connection.host.get().map(|host| &**host);
        if alone.is_some() && alone.map(HeaderValue::as_bytes) == known {
            return Ok(None);
        }
        let terms = &connection.terms;
        let scheme = if self.has_tls() { HTTPS } else { HTTP };
        let foreign = terms.access.check(heads, version, terms.is_local, scheme)?;
        if let Some(host) = alone.filter(|host| host.len() <= HOST_BYTES_MAX) {
            connection.host.get_or_init(|| host.as_bytes().into());
        }
        Ok(foreign)
    }

    /// Marks the connection as authenticated, by a valid API key or a signature.
    pub(crate) fn set_known(&self) {
        if let Some(connection) = &self.0 {
            connection.is_known.store(true, Ordering::Relaxed);
        }
    }

    /// Records a request's grant, if any. Once the API key that first authenticated the connection
    /// has become invalid, a request without a valid key closes the connection.
    pub(crate) fn note_grant(&self, grant: Option<&Grant>, keys: &Keys) {
        let Some(connection) = &self.0 else { return };
        match (
            grant.filter(|grant| grant.key().is_some()),
            connection.grant.get(),
        ) {
            (Some(grant), None) => {
                connection.grant.get_or_init(|| grant.clone());
                self.set_known();
            }
            (None, Some(first)) if !first.is_valid(keys) => {
                connection.is_revoked.store(true, Ordering::Relaxed);
            }
            _ => {}
        }
    }

    /// Whether any request on this connection had a valid API key or signature.
    pub(crate) fn is_known(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|connection| connection.is_known.load(Ordering::Relaxed))
    }

    /// Whether the connection is encrypted.
    pub(crate) fn has_tls(&self) -> bool {
        let connection = self.0.as_ref();
        connection.is_some_and(|connection| connection.terms.certificate.is_some())
    }

    /// The client's IP address; `None` on the Unix socket.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.0.as_ref()?.options.address
    }

    /// The audit log, if there is one.
    pub(crate) fn audit_log(&self) -> Option<&AuditLog> {
        Some(&self.0.as_ref()?.terms.audit).filter(|log| log.is_on())
    }

    /// How long to delay a response with this status, if at all.
    pub(crate) fn delay(&self, status: StatusCode) -> Option<Duration> {
        self.0.as_ref()?.terms.rejections.delay(status)
    }

    /// Records the size of the connection's read buffer.
    pub(crate) fn note_buffer(&self, bytes: usize) {
        if let Some(connection) = &self.0 {
            connection.note_buffer(bytes);
        }
    }

    /// Notes that bytes of a request have arrived.
    pub(crate) fn note_input(&self) {
        if let Some(connection) = &self.0 {
            connection.has_begun.store(true, Ordering::Relaxed);
        }
    }

    /// Whether its connection should be closed after the next response: the node was told to stop,
    /// the connection is for one probe, its key was revoked, or buffers take too much memory.
    pub(crate) fn ends(&self) -> bool {
        self.0.as_ref().is_some_and(|connection| {
            connection.terms.supervisor.is_leaving()
                || connection.terms.is_draining.load(Ordering::Relaxed)
                || connection.options.only_probes
                || connection.terms.only_probes
                || connection.is_revoked.load(Ordering::Relaxed)
                || connection.holds_too_much()
        })
    }

    /// Whether only probes are served on its connection.
    pub(crate) fn only_probes(&self) -> bool {
        self.0.as_ref().is_some_and(|connection| {
            connection.options.only_probes || connection.terms.only_probes
        })
    }

    /// Whether the connection came through the probe listener.
    pub(crate) fn probes(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|connection| connection.terms.only_probes)
    }

    /// The error for a request other than a probe, on a probe-only connection.
    pub(crate) fn why_only_probes(&self) -> Problem {
        match &self.0 {
            Some(connection) if connection.options.only_probes => Problem::overloaded(
                "The limit of open connections is reached. The request was not processed. \
                     Retry it.",
            ),
            _ => Problem::not_found(),
        }
    }

    fn set_answering(&self, answering: bool) {
        if let Some(connection) = &self.0 {
            connection.answering.store(answering, Ordering::Relaxed);
            connection.has_begun.store(false, Ordering::Relaxed);
        }
    }

    /// Enables a lingering close: after this response, remaining input is read and discarded. A
    /// client that is cut off while sending would never see the response.
    pub(crate) fn linger(&self) {
        if let Some(connection) = &self.0 {
            connection.lingers.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the connection awaits no response, but has an incomplete request head or is
    /// lingering.
    pub(crate) fn is_idle(&self) -> bool {
        self.0.as_deref().is_some_and(|connection| {
            let is = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
            let is_between = !is(&connection.answering) && !is(&connection.write_waits);
            is_between && (is(&connection.has_begun) || is(&connection.lingers))
        })
    }

    /// Runs `action` at the end of the connection if the client turns out to have left, so that
    /// the response to its current request is refused. For a client that [`Self::has_closed`].
    pub(crate) fn if_gone(&self, action: impl FnOnce() + Send + 'static) {
        if let Some(connection) = &self.0 {
            connection.receipt.if_refused(action);
        }
    }

    /// Decides about the actions of [`Self::if_gone`], after the connection's last response.
    pub(crate) async fn settle(&self) {
        if let Some(connection) = &self.0 {
            connection.receipt.settle(&connection.write).await;
        }
    }

    /// Whether the client has closed its side or reset the connection by now.
    pub(crate) fn has_closed(&self) -> bool {
        // Tokio reads a new connection before it has seen any event. So it misses the close of a
        // client that gave up in the backlog.
        let is_at_end = |connection: &Arc<Connection>| is_at_end(&connection.write);
        self.closed().now_or_never().is_some() || self.0.as_ref().is_some_and(is_at_end)
    }

    /// Resolves once the client has closed its side or reset the connection.
    async fn closed(&self) -> Closed {
        if let Some(connection) = &self.0 {
            match closing(&connection.write).await {
                Ok(ready) if !ready.is_error() && ready.is_read_closed() => return Closed::Half,
                Ok(ready) if !ready.is_error() => {}
                Ok(_) | Err(_) => return Closed::Both,
            }
        }
        std::future::pending().await
    }

    /// Resolves once the client can no longer read a response.
    async fn reset(&self) {
        match &self.0 {
            // An error means that the connection is no longer watched.
            Some(connection) => drop(connection.write.ready(Interest::ERROR).await),
            None => std::future::pending().await,
        }
    }

    /// After a half-close, waits up to [`HALF_CLOSED_MAX`] for a reset. Returns the resulting
    /// state.
    async fn wait_after_half_close(&self) -> Closed {
        tokio::select! {
            () = sleep(HALF_CLOSED_MAX) => Closed::Half,
            () = self.reset() => Closed::Both,
        }
    }

    /// Runs `work`, unless the client is gone before it finishes. A client that has closed its side
    /// counts as gone after [`HALF_CLOSED_MAX`].
    ///
    /// # Errors
    /// If the client is gone. No client sees the problem.
    pub(crate) async fn unless_gone<T>(&self, work: impl Future<Output = T>) -> Result<T, Problem> {
        let gone = async {
            if self.closed().await == Closed::Half {
                self.wait_after_half_close().await;
            }
        };
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = gone => Err(Problem::client_gone()),
        }
    }

    /// Runs a plan of several queries until the client resets the connection. After the client has
    /// closed its side, each step waits for at most [`HALF_CLOSED_MAX`].
    ///
    /// # Errors
    /// The errors of the plan, or an error if the client is gone, which no client sees.
    pub(crate) async fn plan<T, E, F>(
        &self,
        mut options: ReadOptions,
        run: impl FnOnce(ReadOptions) -> F,
    ) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, E>>,
        Problem: From<E>,
    {
        let (limit, patience) = watch::channel(None);
        options.patience = Some(patience);
        let gone = async {
            if self.closed().await == Closed::Half {
                limit.send_replace(Some(HALF_CLOSED_MAX));
                self.reset().await;
            }
        };
        tokio::select! {
            biased;
            done = run(options) => Ok(done?),
            () = gone => Err(Problem::client_gone()),
        }
    }

    /// Runs a read while its client is connected. If the client has closed its side for
    /// [`HALF_CLOSED_MAX`], `read` is run again without waiting.
    ///
    /// # Errors
    /// The errors of `read`, or an error if the client is gone, which no client sees.
    pub(crate) async fn read<T, F>(
        &self,
        options: ReadOptions,
        read: impl Fn(ReadOptions) -> F,
    ) -> Result<Read<T>, Problem>
    where
        F: Future<Output = Result<Read<T>, ReadError>>,
    {
        {
            let mut reading = pin!(read(options.clone()));
            // Most reads are answered immediately, and the client need not be watched.
            if let Some(answer) = reading.as_mut().now_or_never() {
                return Ok(answer?);
            }
            let mut closed = tokio::select! {
                biased;
                answer = &mut reading => return Ok(answer?),
                closed = self.closed() => closed,
            };
            if closed == Closed::Half {
                closed = tokio::select! {
                    biased;
                    answer = &mut reading => return Ok(answer?),
                    // Boxed because it is rare: unboxed, it would enlarge the future of every
                    // request.
                    closed = Box::pin(self.wait_after_half_close()) => closed,
                };
            }
            if closed == Closed::Both {
                return Err(Problem::client_gone());
            }
        }
        let at_once = ReadOptions {
            timeout: Duration::ZERO,
            ..options
        };
        // Boxed for the same reason.
        Ok(Box::pin(read(at_once)).await?)
    }
}

impl Drop for Answering<'_> {
    fn drop(&mut self) {
        self.0.set_answering(false);
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        Ok(parts.extensions.get().cloned().unwrap_or_default())
    }
}

/// Asks the kernel whether the client's last byte has been read.
fn is_at_end(socket: &headcount_net::WriteHalf) -> bool {
    let socket = match socket {
        headcount_net::WriteHalf::Tcp(half) => half.as_ref().as_fd(),
        headcount_net::WriteHalf::Unix(half) => half.as_ref().as_fd(),
    };
    let peeked = rustix::net::recv(socket, &mut [0], rustix::net::RecvFlags::PEEK);
    matches!(peeked, Ok((0, _)))
}

/// Resolves once the client has closed its side, or the connection has an error.
#[cfg(target_os = "linux")]
async fn closing(socket: &headcount_net::WriteHalf) -> std::io::Result<tokio::io::Ready> {
    // Both `READABLE` and `PRIORITY` report a half-close. `PRIORITY` does not also fire for
    // incoming data, such as pipelined requests.
    socket.ready(Interest::PRIORITY | Interest::ERROR).await
}

/// The portable fallback. Polls, because `READABLE` also fires for pipelined requests.
#[cfg(not(target_os = "linux"))]
async fn closing(socket: &headcount_net::WriteHalf) -> std::io::Result<tokio::io::Ready> {
    const POLL_INTERVAL: Duration = Duration::from_millis(100);
    loop {
        let ready = socket.ready(Interest::READABLE | Interest::ERROR).await?;
        if ready.is_read_closed() || ready.is_error() {
            return Ok(ready);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Writes a request's audit line on drop, whether or not the request was answered.
pub(crate) struct Audited {
    caller: Caller,
    who: String,
    method: Method,
    path: String,
    status: Option<u16>,
    pub voids: Option<Voids>,
}

impl Audited {
    pub(crate) fn new(caller: &Caller, who: String, method: &Method, path: String) -> Self {
        Self {
            caller: caller.clone(),
            who,
            method: method.clone(),
            path,
            status: None,
            voids: None,
        }
    }

    pub(crate) fn answered(mut self, status: StatusCode) {
        self.status = Some(status.as_u16());
    }
}

impl Drop for Audited {
    fn drop(&mut self) {
        if let Some(log) = self.caller.audit_log() {
            log.note(&Line {
                time_ms: now_ms(),
                who: &self.who,
                from: self.caller.address(),
                method: self.method.as_str(),
                path: &hide_keys(&self.path),
                status: self.status,
                voids: self.voids.as_ref(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::{Instant, timeout};

    use super::*;
    use headcount_coordinator::Consistency;
    use headcount_net::ReadHalf;

    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    /// Returns a client's socket, and the server's view of the connection.
    async fn connection() -> (TcpStream, Caller, Bytes) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let (client, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        let options = ConnectionOptions {
            only_probes: false,
            address: None,
            untaken_timeout: None,
        };
        let stream = Stream::Tcp(accepted.expect("accepted").0);
        let (caller, bytes) = split(stream, Arc::default(), options);
        (client.expect("connected"), caller, bytes)
    }

    fn reset(client: TcpStream) {
        client.set_zero_linger().expect("set");
        drop(client);
    }

    async fn soon<T>(what: impl Future<Output = T>) -> T {
        timeout(TEST_TIMEOUT, what).await.expect("within its time")
    }

    fn options() -> ReadOptions {
        ReadOptions::new(Consistency::Session, 2 * TEST_TIMEOUT)
    }

    /// A read that is answered only at its timeout.
    async fn never(options: ReadOptions) -> Result<Read<Duration>, ReadError> {
        sleep(options.timeout).await;
        Ok(Read {
            value: options.timeout,
            exact: false,
            missing: Vec::new(),
        })
    }

    #[tokio::test]
    async fn eof_reset_and_pending_bytes_are_distinguished() {
        let (mut client, caller, bytes) = connection().await;
        client.write_all(b"GET /next").await.expect("sent");
        let ReadHalf::Tcp(read) = &bytes.read else {
            panic!("another kind of socket");
        };
        read.readable().await.expect("readable");
        assert_eq!(
            caller.closed().now_or_never(),
            None,
            "bytes do not close it"
        );
        client.shutdown().await.expect("ended");
        assert_eq!(soon(caller.closed()).await, Closed::Half);
        assert_eq!(caller.reset().now_or_never(), None);
        reset(client);
        soon(caller.reset()).await;
        assert_eq!(soon(caller.closed()).await, Closed::Both);
    }

    #[tokio::test]
    async fn a_read_ends_with_its_client() {
        let (client, caller, _bytes) = connection().await;
        let mut reading = pin!(caller.read(options(), never));
        assert!(reading.as_mut().now_or_never().is_none());
        reset(client);
        assert!(soon(reading).await.is_err());

        let (client, caller, _bytes) = connection().await;
        let mut work = pin!(caller.unless_gone(std::future::pending::<()>()));
        assert!(work.as_mut().now_or_never().is_none());
        // The client has closed its socket. Until the server writes, that looks like a client that
        // has only closed its side.
        drop(client);
        assert!(soon(work).await.is_err());
    }

    #[tokio::test]
    async fn a_read_on_a_half_closed_connection_gets_the_known_answer() {
        let (mut client, caller, _bytes) = connection().await;
        client.shutdown().await.expect("ended");
        let begun = Instant::now();
        let asked = AtomicUsize::new(0);
        let read = soon(caller.read(options(), |options| {
            asked.fetch_add(1, Ordering::Relaxed);
            never(options)
        }));
        let read = read.await.expect("answered");
        assert_eq!((read.value, read.exact), (Duration::ZERO, false));
        assert_eq!(asked.load(Ordering::Relaxed), 2);
        assert!(begun.elapsed() >= HALF_CLOSED_MAX);
        // A read that finishes within that time is not run again.
        let at_once = ReadOptions {
            timeout: HALF_CLOSED_MAX / 10,
            ..options()
        };
        let timeout_of = at_once.timeout;
        let read = soon(caller.read(at_once, never)).await.expect("answered");
        assert_eq!(read.value, timeout_of);
    }

    #[tokio::test]
    async fn a_plan_outlasts_a_half_close_but_not_a_reset() {
        let (mut client, caller, _bytes) = connection().await;
        client.shutdown().await.expect("ended");
        let long = async |options: ReadOptions| {
            sleep(HALF_CLOSED_MAX * 3 / 2).await;
            let patience = options.patience.and_then(|patience| *patience.borrow());
            Ok::<_, ReadError>((options.timeout, patience))
        };
        let planned = soon(caller.plan(options(), long)).await.expect("answered");
        assert_eq!(planned, (options().timeout, Some(HALF_CLOSED_MAX)));
        reset(client);
        assert!(soon(caller.plan(options(), never)).await.is_err());
    }
}
