//! The sockets under AMQP connections: TCP, with TLS for `amqps://`.
//!
//! Invariant: nothing is sent to a broker over `amqps://` before it has proved its identity with a
//! certificate that the system or the given authorities vouch for.
//!
//! lapin's own TLS support is not used, because it pulls in fifty crates for PKCS #12 key stores.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use async_compat::{Compat, CompatExt};
use async_rs::traits::Reactor;
use async_rs::util::RuntimeParts;
use async_rs::{Runtime, Tokio};
use futures_util::future::BoxFuture;
use futures_util::{Stream, TryFutureExt};
use lapin::tcp::AsyncTcpStream;
use lapin::uri::{AMQPScheme, AMQPUri};
use lapin::{Connection, ConnectionProperties};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls_platform_verifier::Verifier;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;

use super::addresses::{reach, socket_error, within};
use super::error::BrokerError;
use super::read_window::ReadWindow;
use super::wrong_protocol;

/// Opens a connection. For `amqps://`, trusts the PEM certificates in `authorities` in addition to
/// the system's. `limit` is the timeout for each address of the host. The future is boxed so that
/// lapin's generic code is compiled in this crate only.
pub(super) fn open(
    uri: AMQPUri,
    properties: ConnectionProperties,
    authorities: Option<&str>,
    limit: Duration,
    window: &Arc<ReadWindow>,
) -> BoxFuture<'static, Result<Connection, BrokerError>> {
    let window = Arc::clone(window);
    let tls = match uri.scheme {
        AMQPScheme::AMQP => Ok(None),
        AMQPScheme::AMQPS => tls_config(authorities.unwrap_or_default()).map(Some),
    };
    Box::pin(async move {
        let tls = tls.map_err(socket_error)?;
        let name = (host(&uri).to_owned(), uri.authority.port);
        let found = within(limit, lookup_host(name).map_err(socket_error)).await?;
        let first_byte = Arc::new(OnceLock::new());
        let has_tls = tls.is_some();
        let answered = Arc::clone(&first_byte);
        let handshake = move |stream| {
            let socket = Windowed {
                stream,
                window: Arc::clone(&window),
                first_byte: Arc::clone(&first_byte),
            };
            open_over(socket, uri.clone(), properties.clone(), tls.clone())
        };
        let reached = reach(found.collect(), limit, handshake).await;
        reached.map_err(|error| wrong_protocol::explain(error, has_tls, answered.get().copied()))
    })
}

fn host(uri: &AMQPUri) -> &str {
    uri.authority.host.trim_matches(['[', ']'])
}

async fn open_over(
    socket: Windowed,
    uri: AMQPUri,
    properties: ConnectionProperties,
    tls: Option<Arc<ClientConfig>>,
) -> Result<Connection, BrokerError> {
    let runtime = Runtime::new(RuntimeParts::new(
        Tokio::current(),
        Sockets(Tokio::current()),
    ));
    // lapin would ask for a second socket only to recover a connection, which is turned off.
    socket.stream.set_nodelay(true).map_err(socket_error)?;
    let stream = Mutex::new(Some(socket));
    let connect = async move |uri: AMQPUri, _| {
        let stream = stream.lock().take();
        let stream = stream.ok_or(io::Error::from(io::ErrorKind::NotConnected))?;
        let socket: Box<dyn Socket> = match &tls {
            None => Box::new(stream),
            Some(config) => {
                let name = ServerName::try_from(host(&uri)).map_err(io::Error::other)?;
                let connector = TlsConnector::from(Arc::clone(config));
                let connected = connector.connect(name.to_owned(), stream).await;
                Box::new(connected.map_err(|error| {
                    io::Error::new(
                        error.kind(),
                        headcount_client::with_tls_remedy(error.to_string()),
                    )
                })?)
            }
        };
        Ok(AsyncTcpStream::Plain(socket.compat()))
    };
    Ok(Connection::connector(uri, runtime, connect, properties).await?)
}

fn tls_config(authorities: &str) -> io::Result<Arc<ClientConfig>> {
    let authorities: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(authorities.as_bytes()).collect();
    let authorities = authorities.map_err(io::Error::other)?;
    #[expect(deprecated, reason = "ring builds much faster than aws-lc-rs")]
    let provider = Arc::new(ring::default_provider());
    let verifier = Verifier::new_with_extra_roots(authorities, Arc::clone(&provider))
        .map_err(io::Error::other)?;
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        // rustls requires `dangerous()` for any custom verifier. Certificates are still verified.
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

/// A TCP stream that is read only as far as its window allows.
struct Windowed {
    stream: TcpStream,
    window: Arc<ReadWindow>,
    /// The first byte that any address of the host has sent, which shows the port's protocol.
    first_byte: Arc<OnceLock<u8>>,
}

impl AsyncRead for Windowed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.window.poll_open(context))?;
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.window.spend(buffer.filled().len() - before);
        if let Some(&byte) = buffer.filled().get(before) {
            self.first_byte.get_or_init(|| byte);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Windowed {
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
        slices: &[io::IoSlice<'_>],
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

/// A TCP or TLS stream.
trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// Tokio's timers and sockets, with [`Socket`] as the type of a stream.
#[derive(Debug, Clone)]
struct Sockets(Tokio);

impl Reactor for Sockets {
    type TcpStream = Compat<Box<dyn Socket>>;
    type Sleep = <Tokio as Reactor>::Sleep;

    fn register<H: Read + Write + AsFd + AsRawFd + Send + 'static>(
        &self,
        socket: H,
    ) -> io::Result<impl futures_io::AsyncRead + futures_io::AsyncWrite + Send + Unpin + 'static>
    {
        self.0.register(socket)
    }

    fn sleep(&self, duration: Duration) -> Self::Sleep {
        self.0.sleep(duration)
    }

    fn interval(&self, period: Duration) -> impl Stream<Item = Instant> + Send + 'static {
        self.0.interval(period)
    }

    #[expect(
        clippy::manual_async_fn,
        reason = "the future of an `async fn` would borrow `self`, but the trait wants `'static`"
    )]
    fn tcp_connect_addr(
        &self,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::TcpStream>> + Send + 'static {
        async move {
            let socket: Box<dyn Socket> = Box::new(TcpStream::connect(address).await?);
            Ok(socket.compat())
        }
    }
}
