//! Reaches a host whose name has several addresses.
//!
//! Invariant: no address keeps another from being tried, whether it refuses, drops packets, or
//! accepts and then says nothing. A slow address that is the only one has the whole timeout.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::error::BrokerError;

/// How long an address may be silent before the next one is tried beside it (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to the first of `addresses` that accepts, and runs `handshake` there. If that fails,
/// it goes on with the others. Each connection and each handshake has `limit`.
///
/// # Errors
/// The first failure: a wrong password says more than a closed port at the other address.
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

/// The error of a socket, as lapin reports those of its own.
pub(super) fn of_socket(error: io::Error) -> BrokerError {
    lapin::Error::from(error).into()
}

/// The first connection that is accepted. An attempt begins when the one before it has failed, or
/// has been silent for [`ATTEMPT_DELAY`].
async fn race(
    addresses: &[SocketAddr],
    limit: Duration,
) -> Result<(SocketAddr, TcpStream), BrokerError> {
    let attempt = |address: SocketAddr| {
        within(limit, async move {
            let stream = TcpStream::connect(address).await.map_err(of_socket)?;
            Ok((address, stream))
        })
    };
    let (mut untried, mut attempts) = (addresses.iter().copied(), FuturesUnordered::new());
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

    /// Longer than any test, so that only an attempt beside a silent one can succeed.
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
        match stream.read_u8().await.map_err(of_socket)? {
            b'+' => stream.peer_addr().map_err(of_socket),
            _ => Err(BrokerError::undone("wrong password")),
        }
    }

    #[tokio::test]
    async fn addresses_that_drop_packets_or_refuse_do_not_hide_the_last() {
        let ((silent, _kept), (refusing, _bound)) = (dropping().await, closed());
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
        let (hanging, live) = (greeting(b"").await, greeting(b"+").await);
        let reached = reach(vec![hanging, live], Duration::from_secs(2), handshake).await;
        assert_eq!(reached, Ok(live));
    }

    #[tokio::test]
    async fn a_refused_login_is_reported_rather_than_a_closed_port() {
        let ((refusing, _bound), strict) = (closed(), greeting(b"-").await);
        for addresses in [vec![strict, refusing], vec![refusing, strict]] {
            let reached = reach(addresses, NEVER, handshake).await;
            assert_eq!(reached, Err(BrokerError::undone("wrong password")));
        }
    }
}
