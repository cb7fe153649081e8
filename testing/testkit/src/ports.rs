//! Free ports for processes that are started later, possibly more than once.
//!
//! Invariant: no two processes of this project choose the same port at the same time, even if the
//! port is not listened to yet, or not at the moment.

use std::hash::{BuildHasher, RandomState};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// All ports lie below those that the system uses for outgoing connections, so that a restarted
/// process finds its port free again.
const FIRST: u16 = 20_000;
const BLOCKS: u16 = 240;
const PORTS_PER_BLOCK: u16 = 50;

/// The ports that this process has reserved and not given away yet.
static RESERVED: Mutex<Range<u16>> = Mutex::new(0..0);

/// A port that nothing listens to and that no other process gets from this function before this
/// process ends.
///
/// # Panics
/// If other processes have reserved all ports.
pub fn free_port() -> u16 {
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let Some(port) = reserved.next() else {
            *reserved = reserve_block();
            continue;
        };
        // Programs of others may use it.
        if !has_listener(port) {
            return port;
        }
    }
}

/// A connection shows it, and a listener would not do: a child that is started in the meantime
/// would keep the listener until its exec.
fn has_listener(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).is_ok()
}

/// Claims a block of ports by the name of an abstract socket. The kernel frees the name when this
/// process ends, and names have the same scope as ports: the network namespace.
#[cfg(target_os = "linux")]
fn claim(first: u16) -> std::io::Result<std::os::unix::net::UnixListener> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixListener};
    let name = SocketAddr::from_abstract_name(format!("headcount-ports-{first}"));
    UnixListener::bind_addr(&name.expect("a short name"))
}

/// `cargo xtask dist` also runs on macOS, which has no abstract sockets.
#[cfg(not(target_os = "linux"))]
fn claim(first: u16) -> std::io::Result<std::net::UdpSocket> {
    std::net::UdpSocket::bind(("127.0.0.1", first))
}

fn reserve_block() -> Range<u16> {
    let start = (RandomState::new().hash_one(0) % u64::from(BLOCKS)) as u16;
    let firsts = (0..BLOCKS).map(|number| FIRST + (start + number) % BLOCKS * PORTS_PER_BLOCK);
    let mut blocks = firsts.map(|first| first..first + PORTS_PER_BLOCK);
    let block = blocks.find(|block| try_reserve(block.clone()));
    block.unwrap_or_else(|| panic!("other processes have reserved all ports from {FIRST} on"))
}

/// Reserves a block until this process ends, unless one of its ports has a listener. The children
/// of its last owner outlive that owner by a moment, and may take a port again that is free now:
/// RabbitMQ restarts its port mapper.
fn try_reserve(mut block: Range<u16>) -> bool {
    let reservation = claim(block.start).ok();
    let reservation = reservation.filter(|_| !block.any(has_listener));
    reservation.map(std::mem::forget).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserved_block_is_not_reserved_again() {
        let mut first: Vec<u16> = (0..20).map(|_| reserve_block().start).collect();
        first.sort_unstable();
        first.dedup();
        assert_eq!(first.len(), 20);
    }

    #[test]
    fn a_block_with_a_listener_is_not_reserved() {
        // Nobody claims a block by a port in the middle of another one.
        let own = reserve_block();
        let _listener = std::net::TcpListener::bind(("127.0.0.1", own.start + 9)).expect("free");
        assert!(!try_reserve(own.start + 1..own.end));
        assert!(try_reserve(own.start + 10..own.end));
    }
}
