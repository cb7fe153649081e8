//! Tests of the TCP proxy: each fault has the effect that its name says.
//!
//! Invariant: each fault is observed on both sides.

use std::io::ErrorKind;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::tcp_proxy::{Forwarding, TcpProxy};
use crate::{ports, reaper};

/// Long enough for bytes to pass through the proxy, if it forwards them.
const A_MOMENT: Duration = Duration::from_millis(300);

async fn pair(listener: &TcpListener, relay: &TcpProxy) -> (TcpStream, TcpStream) {
    let client = TcpStream::connect(("127.0.0.1", relay.port()));
    let (client, server) = tokio::join!(client, listener.accept());
    (client.expect("connected"), server.expect("accepted").0)
}

async fn relay() -> (TcpListener, TcpProxy) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
    let relay = TcpProxy::to(listener.local_addr().expect("bound"));
    (listener, relay)
}

async fn passes(from: &mut TcpStream, to: &mut TcpStream, text: &str) {
    from.write_all(text.as_bytes()).await.expect("sent");
    let mut got = vec![0; text.len()];
    to.read_exact(&mut got).await.expect("received");
    assert_eq!(got, text.as_bytes());
}

async fn is_silent(stream: &mut TcpStream) -> bool {
    tokio::time::timeout(A_MOMENT, stream.read_u8())
        .await
        .is_err()
}

async fn is_reset(stream: &mut TcpStream) -> bool {
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(Duration::from_secs(10), stream.read_to_end(&mut rest)).await;
    ended
        .expect("in time")
        .is_err_and(|why| why.kind() == ErrorKind::ConnectionReset)
}

#[tokio::test]
async fn a_relay_forwards_data_and_cuts_connections() {
    let (listener, relay) = relay().await;
    let (mut client, mut server) = pair(&listener, &relay).await;
    passes(&mut client, &mut server, "hello").await;
    passes(&mut server, &mut client, "hello yourself").await;
    relay.cut();
    assert!(is_reset(&mut client).await);
    assert!(is_reset(&mut server).await);
    let (mut client, mut server) = pair(&listener, &relay).await;
    passes(&mut client, &mut server, "again").await;
}

#[tokio::test]
async fn a_relay_that_is_down_resets_new_connections() {
    let (listener, relay) = relay().await;
    relay.down();
    match TcpStream::connect(("127.0.0.1", relay.port())).await {
        Ok(mut client) => assert!(is_reset(&mut client).await),
        // The connection was reset before the client saw it open.
        Err(why) => assert_eq!(why.kind(), ErrorKind::ConnectionReset),
    }
    relay.up();
    let (mut client, mut server) = pair(&listener, &relay).await;
    passes(&mut client, &mut server, "again").await;
}

#[tokio::test]
async fn the_end_of_a_stream_passes_too() {
    let (listener, relay) = relay().await;
    let (mut client, mut server) = pair(&listener, &relay).await;
    client.shutdown().await.expect("shut");
    assert_eq!(server.read(&mut [0; 1]).await.expect("read"), 0);
    passes(&mut server, &mut client, "the other way goes on").await;
}

#[tokio::test]
async fn a_stall_blocks_one_direction_and_loses_nothing() {
    let (listener, relay) = relay().await;
    let (mut client, mut server) = pair(&listener, &relay).await;
    relay.flow(Forwarding::Stall, Forwarding::Pass);
    client.write_all(b"late").await.expect("sent");
    assert!(is_silent(&mut server).await);
    passes(&mut server, &mut client, "on time").await;
    relay.flow(Forwarding::Pass, Forwarding::Stall);
    let mut got = [0; 4];
    server.read_exact(&mut got).await.expect("received");
    assert_eq!(&got, b"late");
    server.write_all(b"x").await.expect("sent");
    assert!(is_silent(&mut client).await);
    relay.up();
    assert_eq!(client.read_u8().await.expect("received"), b'x');
}

#[tokio::test]
async fn a_relay_blocks_a_client_once_at_a_byte_pattern() {
    let (listener, relay) = relay().await;
    let (mut client, mut server) = pair(&listener, &relay).await;
    relay.hold_at(b"wait");
    passes(&mut client, &mut server, "hello").await;
    client.write_all(b"I wait").await.expect("sent");
    relay.held().await;
    assert!(is_silent(&mut server).await);
    passes(&mut server, &mut client, "the other way goes on").await;
    relay.up();
    let mut got = [0; 6];
    server.read_exact(&mut got).await.expect("received");
    assert_eq!(&got, b"I wait");
    passes(&mut client, &mut server, "once only: wait").await;
}

#[tokio::test]
async fn swallowed_bytes_are_never_delivered() {
    let (listener, relay) = relay().await;
    let (mut client, mut server) = pair(&listener, &relay).await;
    let answer = async {
        let mut asked = [0; 3];
        server.read_exact(&mut asked).await.expect("received");
        server.write_all(b"so be it").await.expect("sent");
        is_reset(&mut server).await
    };
    client.write_all(b"ask").await.expect("sent");
    let ((), server_is_reset) = tokio::join!(relay.swallow(b"be"), answer);
    assert!(server_is_reset);
    let mut got = Vec::new();
    assert!(client.read_to_end(&mut got).await.is_err());
    assert_eq!(got, b"");
}

#[tokio::test]
async fn a_half_open_connection_stays_open_for_the_server() {
    let (listener, relay) = relay().await;
    let (mut client, mut server) = pair(&listener, &relay).await;
    relay.orphan();
    assert!(is_reset(&mut client).await);
    server.write_all(b"still there?").await.expect("sent");
    assert!(is_silent(&mut server).await);
    let (mut client, mut second) = pair(&listener, &relay).await;
    passes(&mut client, &mut second, "a new life").await;
    relay.cut();
    assert!(is_reset(&mut server).await);
}

/// The copy represents the one that a child process has between its fork and its exec.
#[test]
fn a_port_is_free_again_although_its_listener_was_copied() {
    let port = ports::free_port();
    let listener = std::net::TcpListener::bind(("127.0.0.1", port)).expect("free");
    let _copy = listener.try_clone().expect("copied");
    reaper::stop_listening(listener);
    std::net::TcpListener::bind(("127.0.0.1", port)).expect("free again");
}
