//! The sockets under AMQP connections: TCP, with TLS for `amqps://`.
//!
//! Invariant: nothing is sent to a broker over `amqps://` before it has proved its identity with a
//! certificate that the system or the given authorities vouch for.
//!
//! lapin offers TLS of its own, but with it come fifty crates that read PKCS #12 key stores.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_compat::{Compat, CompatExt};
use async_rs::traits::Reactor;
use async_rs::util::RuntimeParts;
use async_rs::{Runtime, Tokio};
use futures_util::Stream;
use futures_util::future::BoxFuture;
use lapin::tcp::AsyncTcpStream;
use lapin::uri::{AMQPScheme, AMQPUri};
use lapin::{Connection, ConnectionProperties};
use rustls::ClientConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls_platform_verifier::Verifier;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Opens a connection. Over `amqps://` it trusts the system's certificate authorities and
/// `authorities`, certificates in PEM. The future is boxed, so that lapin's code, which is generic
/// over the sockets, is compiled in this crate only.
pub(super) fn open(
    uri: AMQPUri,
    properties: ConnectionProperties,
    authorities: Option<&str>,
) -> BoxFuture<'static, lapin::Result<Connection>> {
    let tls = match uri.scheme {
        AMQPScheme::AMQP => Ok(None),
        AMQPScheme::AMQPS => tls_config(authorities.unwrap_or_default()).map(Some),
    };
    Box::pin(async move { open_over(uri, properties, tls?).await })
}

async fn open_over(
    uri: AMQPUri,
    properties: ConnectionProperties,
    tls: Option<Arc<ClientConfig>>,
) -> lapin::Result<Connection> {
    let runtime = Runtime::new(RuntimeParts::new(
        Tokio::current(),
        Sockets(Tokio::current()),
    ));
    let connect = async move |uri: AMQPUri, _| {
        let host = uri.authority.host.trim_matches(['[', ']']);
        let stream = TcpStream::connect((host, uri.authority.port)).await?;
        stream.set_nodelay(true)?;
        let socket: Box<dyn Socket> = match &tls {
            None => Box::new(stream),
            Some(config) => {
                let name = ServerName::try_from(host).map_err(io::Error::other)?;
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
    Connection::connector(uri, runtime, connect, properties).await
}

fn tls_config(authorities: &str) -> io::Result<Arc<ClientConfig>> {
    let authorities: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(authorities.as_bytes()).collect();
    let authorities = authorities.map_err(io::Error::other)?;
    let provider = Arc::new(ring::default_provider());
    let verifier = Verifier::new_with_extra_roots(authorities, Arc::clone(&provider))
        .map_err(io::Error::other)?;
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        // This is how rustls takes a verifier; it does verify.
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

/// What carries AMQP frames.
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
