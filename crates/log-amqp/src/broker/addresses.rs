//! Connects to a host whose name resolves to several addresses.
//!
//! Invariant: a bad address never prevents the others from being tried, whether it refuses
//! connections, drops packets, or accepts and then hangs. A sole address gets the whole timeout.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::error::BrokerError;

/// How long to wait for an address before trying the next one in parallel (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to the first of `addresses` that accepts, and runs `handshake`. If the handshake fails,
/// tries the remaining addresses. `limit` is the timeout for each connect and each handshake.
///
/// # Errors
/// Returns the first failure, because a wrong password is more informative than a closed port at
/// another address.
pub(super) async fn reach<T, F: Future<Output = Result<T, BrokerError>>>(
    mut addresses: Vec<SocketAddr>,
    limit: Duration,
    handshake: impl Fn(TcpStream) -> F,
) -> Result<T, BrokerError> {
    let mut first_failure = None;
    loop {
        let (address, stream) = match race(&addresses, limit).await {
            Ok(accepted) => accepted,
            Err(error) => return Err(first_failure.unwrap_or(error)),
        };
        match within(limit, handshake(stream)).await {
            Ok(opened) => return Ok(opened),
            Err(error) => first_failure = first_failure.or(Some(error)),
        }
        addresses.retain(|other| *other != address);
    }
}

/// Runs one step of connecting for at most `limit`.
pub(super) async fn within<T>(
    limit: Duration,
    step: impl Future<Output = Result<T, BrokerError>>,
) -> Result<T, BrokerError> {
    let ended = timeout(limit, step).await;
    ended.unwrap_or(Err(BrokerError::Timeout(limit)))
}

/// Wraps a socket error the same way lapin does.
pub(super) fn socket_error(error: io::Error) -> BrokerError {
    lapin::Error::from(error).into()
}

/// Returns the first connection to be accepted. Each attempt starts when the previous attempt has
/// failed or has been pending for [`ATTEMPT_DELAY`].
async fn race(
    addresses: &[SocketAddr],
    limit: Duration,
) -> Result<(SocketAddr, TcpStream), BrokerError> {
    let attempt = |address: SocketAddr| {
        within(limit, async move {
            let stream = TcpStream::connect(address).await.map_err(socket_error)?;
            Ok((address, stream))
        })
    };
    let mut untried = addresses.iter().copied();
    let mut attempts = FuturesUnordered::new();
    let mut failure = BrokerError::undone("the broker's name has no address");
    loop {
        attempts.extend(untried.next().map(attempt));
        tokio::select! {
            ended = attempts.next() => match ended {
                Some(Ok(accepted)) => return Ok(accepted),
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            },
            () = sleep(ATTEMPT_DELAY), if untried.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// Longer than any test, so that a hanging attempt can only be overtaken by a parallel one.
    const NEVER: Duration = Duration::from_secs(3_600);

    /// A listener that drops further connections, because its backlog is full.
    async fn dropping() -> (SocketAddr, impl Sized) {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("bound");
        let listener = socket.listen(1).expect("listening");
        let address = listener.local_addr().expect("an address");
        let mut waiting = Vec::new();
        while let Ok(stream) = timeout(ATTEMPT_DELAY, TcpStream::connect(address)).await {
            waiting.push(stream.expect("connected"));
        }
        (address, (listener, waiting))
    }

    /// A server that sends `greeting` to each client, and keeps the connection open.
    async fn greeting(greeting: &'static [u8]) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("an address");
        #[expect(clippy::disallowed_methods, reason = "it ends with the test")]
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                stream.write_all(greeting).await.expect("written");
                open.push(stream);
            }
        });
        address
    }

    /// An address that refuses connections.
    fn closed() -> (SocketAddr, TcpSocket) {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("bound");
        (socket.local_addr().expect("an address"), socket)
    }

    async fn handshake(mut stream: TcpStream) -> Result<SocketAddr, BrokerError> {
        match stream.read_u8().await.map_err(socket_error)? {
            b'+' => stream.peer_addr().map_err(socket_error),
            _ => Err(BrokerError::undone("wrong password")),
        }
    }

    #[tokio::test]
    async fn addresses_that_drop_packets_or_refuse_do_not_hide_the_last() {
        let (silent, _kept) = dropping().await;
        let (refusing, _bound) = closed();
        let live = greeting(b"+").await;
        let reached = reach(vec![silent, refusing, silent, live], NEVER, handshake);
        assert_eq!(
            timeout(Duration::from_secs(60), reached).await,
            Ok(Ok(live))
        );
        let alone = reach(vec![silent], ATTEMPT_DELAY, handshake).await;
        assert_eq!(alone, Err(BrokerError::Timeout(ATTEMPT_DELAY)));
    }

    #[tokio::test]
    async fn an_address_that_accepts_and_hangs_has_a_timeout_of_its_own() {
        let hanging = greeting(b"").await;
        let live = greeting(b"+").await;
        let reached = reach(vec![hanging, live], Duration::from_secs(2), handshake).await;
        assert_eq!(reached, Ok(live));
    }

    #[tokio::test]
    async fn a_refused_login_is_reported_rather_than_a_closed_port() {
        let (refusing, _bound) = closed();
        let strict = greeting(b"-").await;
        for addresses in [vec![strict, refusing], vec![refusing, strict]] {
            let reached = reach(addresses, NEVER, handshake).await;
            assert_eq!(reached, Err(BrokerError::undone("wrong password")));
        }
    }
}
