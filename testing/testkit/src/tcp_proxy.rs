//! A TCP proxy between a node and its peer, with which a test can break the connection in various
//! ways.
//!
//! Invariant: it forwards bytes unchanged and in order, or not at all.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::wait;

/// AMQP 0-9-1's `basic.ack`: a publisher confirm, if the broker sends it.
pub const BASIC_ACK: &[u8] = &[0, 60, 0, 80];

/// AMQP 0-9-1's `basic.deliver`.
pub const BASIC_DELIVER: &[u8] = &[0, 60, 0, 60];

/// Proxies have their own threads, so that a test that blocks does not stop them.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder
        .worker_threads(2)
        .thread_name("proxy")
        .enable_all()
        .build()
        .expect("a runtime")
});

/// What happens to the bytes of one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Forwarding {
    /// They are forwarded.
    #[default]
    Pass,
    /// They are held back while this is set, and neither side is notified.
    Stall,
    /// They are forwarded at 20 KiB a second.
    Slow,
    /// They are received and discarded: for the sender, TCP has acknowledged them. Only a cut may
    /// follow.
    Swallow,
}

/// Bytes that a slow direction forwards at a time.
const SLOW_BYTES: usize = 1_024;
/// The interval at which it does.
const SLOW_INTERVAL: Duration = Duration::from_millis(50);

/// What happens to connections.
#[derive(Debug, Default)]
struct ConnectionFaults {
    /// The directions: from clients, and from servers.
    flows: [Forwarding; 2],
    /// New connections are reset at once.
    refuses: bool,
    /// Connections opened before this number of cuts are reset.
    cut: u64,
    /// Connections opened before this number of orphanings have lost their client, and their server
    /// does not notice it.
    orphan: u64,
    /// Bytes from a client at which its direction is stalled.
    held_at: Option<Vec<u8>>,
    /// Bytes from servers that were discarded.
    swallowed: Vec<u8>,
}

const TO_SERVER: usize = 0;
const TO_CLIENT: usize = 1;

fn contains(bytes: &[u8], pattern: &[u8]) -> bool {
    bytes.windows(pattern.len()).any(|at| at == pattern)
}

/// A proxy. All its connections are reset when it is dropped.
pub struct TcpProxy {
    port: u16,
    faults: Arc<watch::Sender<ConnectionFaults>>,
    accepting: tokio::task::JoinHandle<()>,
}

impl TcpProxy {
    /// A proxy to a port of this machine.
    pub fn to_port(port: u16) -> Self {
        Self::to(SocketAddr::from(([127, 0, 0, 1], port)))
    }

    pub fn to(upstream: SocketAddr) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.set_nonblocking(true).expect("set");
        let port = listener.local_addr().expect("an address").port();
        let faults = Arc::new(watch::Sender::new(ConnectionFaults::default()));
        let accepting = RUNTIME.spawn(accept(listener, upstream, Arc::clone(&faults)));
        Self {
            port,
            faults,
            accepting,
        }
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Sets both directions.
    pub fn flow(&self, to_server: Forwarding, to_client: Forwarding) {
        self.faults
            .send_modify(|faults| faults.flows = [to_server, to_client]);
    }

    /// Resets all connections. New connections are forwarded.
    pub fn cut(&self) {
        self.faults.send_modify(|faults| faults.cut += 1);
    }

    /// Resets all connections and all new ones.
    pub fn down(&self) {
        self.faults.send_modify(|faults| faults.refuses = true);
        self.cut();
    }

    /// Ends all stalls, and forwards new connections.
    pub fn up(&self) {
        self.flow(Forwarding::Pass, Forwarding::Pass);
        self.faults.send_modify(|faults| faults.refuses = false);
    }

    /// Disconnects the client of each connection without notifying the server, as when a host
    /// fails. Bytes from the server are no longer read. New connections are forwarded.
    pub fn orphan(&self) {
        self.faults.send_modify(|faults| faults.orphan += 1);
    }

    /// Stalls the direction from clients as soon as one sends `pattern` in one piece, which is not
    /// forwarded before [`up`](Self::up).
    pub fn hold_at(&self, pattern: &[u8]) {
        self.faults
            .send_modify(|faults| faults.held_at = Some(pattern.to_vec()));
    }

    /// Waits until [`hold_at`](Self::hold_at) has stalled a client.
    pub async fn held(&self) {
        wait::until("a client to hold", async || {
            match self.faults.borrow().flows[TO_SERVER] {
                Forwarding::Stall => Ok(()),
                flow => Err(flow),
            }
        })
        .await;
    }

    /// Discards bytes from the server until it has sent `pattern`, then resets the connections: the
    /// client does not learn what happened.
    pub async fn swallow(&self, pattern: &[u8]) {
        self.faults.send_modify(|faults| {
            faults.swallowed.clear();
            faults.flows[TO_CLIENT] = Forwarding::Swallow;
        });
        wait::until("bytes to swallow", async || {
            let swallowed = &self.faults.borrow().swallowed;
            if contains(swallowed, pattern) {
                Ok(())
            } else {
                Err(swallowed.len())
            }
        })
        .await;
        self.cut();
        self.faults
            .send_modify(|faults| faults.flows[TO_CLIENT] = Forwarding::Pass);
    }
}

impl Drop for TcpProxy {
    fn drop(&mut self) {
        self.accepting.abort();
        self.down();
    }
}

async fn accept(
    listener: std::net::TcpListener,
    upstream: SocketAddr,
    faults: Arc<watch::Sender<ConnectionFaults>>,
) {
    let listener = TcpListener::from_std(listener).expect("a listener");
    loop {
        if let Ok((client, _)) = listener.accept().await {
            // Read before anything else, so that every later cut applies to this connection.
            let (cut, orphan) = {
                let now = faults.borrow();
                (now.cut, now.orphan)
            };
            tokio::spawn(carry(client, upstream, Arc::clone(&faults), cut, orphan));
        }
    }
}

async fn carry(
    mut client: TcpStream,
    upstream: SocketAddr,
    faults: Arc<watch::Sender<ConnectionFaults>>,
    cut: u64,
    orphan: u64,
) {
    let refuses = faults.borrow().refuses;
    let server = if refuses {
        None
    } else {
        TcpStream::connect(upstream).await.ok()
    };
    let Some(mut server) = server else {
        let _ = client.set_zero_linger();
        return;
    };
    let _ = client.set_nodelay(true);
    let _ = server.set_nodelay(true);
    let mut ends = faults.subscribe();
    let is_orphaned = {
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        let forth = pump(from_client, to_server, &faults, TO_SERVER);
        let back = pump(from_server, to_client, &faults, TO_CLIENT);
        tokio::select! {
            _ = async { tokio::try_join!(forth, back) } => false,
            now = ends.wait_for(|now| (now.cut, now.orphan) != (cut, orphan)) => {
                now.is_ok_and(|now| now.cut == cut)
            }
        }
    };
    // A reset, whichever side ended the connection.
    let _ = client.set_zero_linger();
    drop(client);
    if is_orphaned {
        let _ = ends.wait_for(|now| now.cut != cut).await;
    }
    let _ = server.set_zero_linger();
}

/// Forwards bytes until the end of the stream, then ends the stream of the other side.
async fn pump(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    faults: &watch::Sender<ConnectionFaults>,
    way: usize,
) -> std::io::Result<()> {
    let mut now = faults.subscribe();
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let _ = now
            .wait_for(|faults| faults.flows[way] != Forwarding::Stall)
            .await;
        let count = from.read(&mut buffer).await?;
        let bytes = &buffer[..count];
        faults.send_if_modified(|faults| {
            let holds = |pattern: &Vec<u8>| way == TO_SERVER && contains(bytes, pattern);
            let is_held = faults.held_at.take_if(|pattern| holds(pattern)).is_some();
            if is_held {
                faults.flows[TO_SERVER] = Forwarding::Stall;
            }
            is_held
        });
        // The state may have changed while there was nothing to read.
        let _ = now
            .wait_for(|faults| faults.flows[way] != Forwarding::Stall)
            .await;
        let is_lost = faults.send_if_modified(|faults| {
            let is_lost = faults.flows[way] == Forwarding::Swallow && count > 0;
            if is_lost && way == TO_CLIENT {
                faults.swallowed.extend_from_slice(bytes);
            }
            is_lost
        });
        match count {
            0 => return to.shutdown().await,
            _ if is_lost => {}
            _ => write(&mut to, bytes, || now.borrow().flows[way]).await?,
        }
    }
}

/// Forwards bytes, slowly as long as the direction is slow.
async fn write(
    to: &mut WriteHalf<'_>,
    mut bytes: &[u8],
    flow: impl Fn() -> Forwarding,
) -> std::io::Result<()> {
    while flow() == Forwarding::Slow && !bytes.is_empty() {
        let (part, rest) = bytes.split_at(SLOW_BYTES.min(bytes.len()));
        to.write_all(part).await?;
        tokio::time::sleep(SLOW_INTERVAL).await;
        bytes = rest;
    }
    to.write_all(bytes).await
}
