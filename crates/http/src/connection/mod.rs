//! The byte stream of a connection, and the state that it records as bytes pass.
//!
//! Invariant: a connection that is closed after a response gives its client a bounded time to read
//! that response first. A connection whose client reads nothing is closed.

pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod caller;
pub(crate) mod drain_body;
mod receipt;
pub(crate) mod rejections;
pub(crate) mod tls;

use std::io::{self, ErrorKind, IoSlice, Write};
use std::mem::MaybeUninit;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use crate::request::grant::Grant;
use crate::request::origin::AccessLimits;
use audit::AuditLog;
use headcount_net::{ReadHalf, Stream, WriteHalf};
use headcount_runtime::supervisor::Supervisor;
use receipt::ResponseReceipt;
use rejections::Rejections;
use tls::Certificate;

/// How long input is read and dropped after the response to a client that is still sending, so that
/// the client gets to read the response (RFC 9112 §9.6).
const LINGER_MAX: Duration = Duration::from_secs(30);

/// Maximum size of the receive buffers of all connections, in bytes. Beyond it, connections with a
/// large one are closed after their next response.
const BUFFERED_BYTES_MAX: usize = 128 << 20;

/// Size of a receive buffer that every connection may keep, in bytes.
const KEPT_BYTES_MAX: usize = 16 * 1024;

/// Maximum size of slices that are joined before they are written, in bytes.
const JOINED_BYTES_MAX: usize = 512;

/// Bytes of dropped input that are read at once.
const UNWANTED_BYTES: usize = 16 * 1024;

/// The terms under which the connections of a listener are served.
#[derive(Debug, Default)]
pub(super) struct Terms {
    /// Which origins and host names are allowed.
    pub access: AccessLimits,
    /// Whether the listener has a loopback address. Then names of other hosts are rejected.
    pub is_local: bool,
    /// Whether the listener serves only probes.
    pub only_probes: bool,
    /// The certificate for TLS, if the listener has one.
    pub certificate: Option<Certificate>,
    /// The log of requests by administrators and operators.
    pub audit: AuditLog,
    /// Signals that the node is shutting down.
    pub supervisor: Supervisor,
    /// Delays responses while rejected requests keep arriving.
    pub rejections: Rejections,
    /// The total bytes by which the receive buffers exceed [`KEPT_BYTES_MAX`].
    pub buffered_bytes: AtomicUsize,
    /// Whether the listener waits for its last responses.
    pub is_draining: AtomicBool,
}

/// The options of one connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConnectionOptions {
    /// Whether the connection is reserved for probes.
    pub only_probes: bool,
    /// The address of its client; none for a client on this machine that uses the socket file.
    pub address: Option<IpAddr>,
    /// How long the socket may stay unwritable while a response is being written; `None` if the
    /// operating system enforces that timeout. A socket of either kind becomes writable again only
    /// after the client has read a large part, so slow TCP clients are left to the operating
    /// system.
    pub untaken_timeout: Option<Duration>,
}

/// The state that the byte stream and the `Caller` of a connection share.
pub(super) struct Connection {
    pub write: WriteHalf,
    pub terms: Arc<Terms>,
    pub options: ConnectionOptions,
    /// The header `Host` of the first request that passed the check. Most later requests have the
    /// same. It is a copy because the header refers to the buffer of the connection.
    pub host: OnceLock<Box<[u8]>>,
    /// Whether the connection is closed while its client is still sending: input is read and
    /// dropped.
    pub lingers: AtomicBool,
    /// Whether a request has had a valid API key, or was signed.
    pub is_known: AtomicBool,
    /// The grant of the connection's first request with an API key.
    pub grant: OnceLock<Grant>,
    /// Whether that key was found to be revoked or expired.
    pub is_revoked: AtomicBool,
    /// Whether a request is being answered.
    pub answering: AtomicBool,
    /// Whether bytes have arrived since `answering` changed last.
    pub has_begun: AtomicBool,
    /// Whether bytes of a response wait for the client to read.
    pub write_waits: AtomicBool,
    /// Whether responses have reached a client that had closed its side.
    receipt: ResponseReceipt,
    /// The peak size of hyper's receive buffer beyond [`KEPT_BYTES_MAX`].
    buffer_bytes: AtomicUsize,
}

impl Connection {
    /// Notes the free part of the receive buffer.
    pub(crate) fn note_buffer(&self, bytes: usize) {
        let bytes = bytes.saturating_sub(KEPT_BYTES_MAX);
        let before = self.buffer_bytes.load(Ordering::Relaxed);
        if bytes > before {
            self.buffer_bytes.store(bytes, Ordering::Relaxed);
            let all = &self.terms.buffered_bytes;
            all.fetch_add(bytes - before, Ordering::Relaxed);
        }
    }

    /// Whether the connection should be closed after the next response, to release its buffer.
    pub(crate) fn holds_too_much(&self) -> bool {
        self.buffer_bytes.load(Ordering::Relaxed) > 0
            && self.terms.buffered_bytes.load(Ordering::Relaxed) > BUFFERED_BYTES_MAX
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let all = &self.terms.buffered_bytes;
        all.fetch_sub(*self.buffer_bytes.get_mut(), Ordering::Relaxed);
    }
}

/// The byte stream of a connection, under TLS if its listener has a certificate.
pub(super) struct Bytes {
    pub read: ReadHalf,
    connection: Arc<Connection>,
    lingering: Option<Pin<Box<Sleep>>>,
    /// The timeout of a write; set while bytes of a response wait.
    untaken: Option<Pin<Box<Sleep>>>,
}

impl Connection {
    /// Splits `stream` into its shared state and its byte stream.
    pub(crate) fn open(
        stream: Stream,
        terms: Arc<Terms>,
        options: ConnectionOptions,
    ) -> (Arc<Self>, Bytes) {
        let (read, write) = stream.into_split();
        // No client waits for an answer before the handshake.
        let has_begun = terms.certificate.is_some();
        let connection = Arc::new(Self {
            write,
            terms,
            options,
            host: OnceLock::new(),
            lingers: AtomicBool::new(false),
            is_known: AtomicBool::new(false),
            grant: OnceLock::new(),
            is_revoked: AtomicBool::new(false),
            answering: AtomicBool::new(false),
            has_begun: AtomicBool::new(has_begun),
            write_waits: AtomicBool::new(false),
            receipt: ResponseReceipt::default(),
            buffer_bytes: AtomicUsize::new(0),
        });
        let bytes = Bytes {
            read,
            connection: Arc::clone(&connection),
            lingering: None,
            untaken: None,
        };
        (connection, bytes)
    }
}

impl Bytes {
    /// Reads and drops input until the client closes its side, resets the connection, or
    /// [`LINGER_MAX`] has passed.
    fn poll_linger(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut unwanted = [MaybeUninit::uninit(); UNWANTED_BYTES];
        loop {
            let mut buffer = ReadBuf::uninit(&mut unwanted);
            match Pin::new(&mut self.read).poll_read(context, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {}
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => break,
            }
        }
        match &mut self.lingering {
            Some(time) => time.as_mut().poll(context),
            None => Poll::Ready(()),
        }
    }

    /// Calls `write`, which does not block, whenever the socket is writable, until it succeeds or
    /// fails.
    fn poll_write_by(
        &mut self,
        context: &mut Context<'_>,
        write: impl Fn(&WriteHalf) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        let socket = &self.connection.write;
        let waits = |waits| self.connection.write_waits.store(waits, Ordering::Relaxed);
        loop {
            if socket.poll_write_ready(context)?.is_pending() {
                waits(true);
                let Some(timeout) = self.connection.options.untaken_timeout else {
                    return Poll::Pending;
                };
                let untaken = self.untaken.get_or_insert_with(|| Box::pin(sleep(timeout)));
                return untaken
                    .as_mut()
                    .poll(context)
                    .map(|()| Err(ErrorKind::TimedOut.into()));
            }
            match write(socket) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                written => {
                    waits(false);
                    self.untaken = None;
                    if written.is_err() {
                        self.connection.receipt.note_failed_write();
                    }
                    return Poll::Ready(written);
                }
            }
        }
    }
}

/// Writes several slices at once. The system writes one short slice faster than two, so a head and
/// a short body are joined first.
fn write_slices(socket: &WriteHalf, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    let bytes = slices.iter().map(|slice| slice.len()).sum();
    let mut joined = [0; JOINED_BYTES_MAX];
    let Some(joined) = joined.get_mut(..bytes) else {
        return socket.try_write_vectored(slices);
    };
    let mut rest = &mut *joined;
    for slice in slices {
        rest.write_all(slice)?;
    }
    socket.try_write(joined)
}

impl AsyncRead for Bytes {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.read).poll_read(context, buffer))?;
        if buffer.filled().len() > before {
            self.connection.has_begun.store(true, Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Bytes {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut()
            .poll_write_by(context, |socket| match slices {
                [bytes] => socket.try_write(bytes),
                slices => write_slices(socket, slices),
            })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.lingering.is_none() {
            self.connection.write.shutdown()?;
            if !self.connection.lingers.load(Ordering::Relaxed) {
                return Poll::Ready(Ok(()));
            }
            self.lingering = Some(Box::pin(sleep(LINGER_MAX)));
        }
        self.poll_linger(context).map(Ok)
    }
}
