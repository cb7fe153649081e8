//! The memory that all request bodies share.
//!
//! Invariant: one client's large or waiting bodies never use the whole budget, and a reserve is
//! kept for small bodies. So a slow client cannot block the posts of other clients.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum size of a small body, in bytes.
pub(crate) const SMALL_BYTES: usize = 64 * 1024;
/// Divisor of the budget: the fraction that is reserved for small bodies.
const SMALL_DIVISOR: usize = 16;
/// Divisor of the budget: the fraction that one client's large bodies may use.
const CLIENT_DIVISOR: usize = 2;
/// Divisor of the budget: the extra fraction that one client's small bodies may use while waiting.
const WAITING_DIVISOR: usize = 8;

/// The identity to which per-client limits apply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Client {
    /// Another node.
    #[default]
    Trusted,
    /// Any client of the Unix socket, possibly a proxy.
    Socket,
    /// The machine, or the proxy, that has this address.
    Address(IpAddr),
    /// Whoever has the API key with this hash.
    Key([u8; 32]),
}

/// Truncates an IPv6 address to its /64 network, because one client usually controls the whole
/// network (RFC 6177).
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
        address => address,
    }
}

/// The budget: a general pool, a reserve for small bodies, and per-client quotas.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    all: Arc<Semaphore>,
    small: Arc<Semaphore>,
    /// How many bytes of `small` must be free for a body in that reserve to be allowed to wait.
    small_bytes_min: usize,
    /// The size of `all`, in bytes.
    all_bytes: usize,
    shares: Arc<Shares>,
}

/// The bytes that each client holds in large or waiting bodies.
#[derive(Debug)]
struct Shares {
    client_bytes_max: usize,
    waiting_bytes_max: usize,
    held: Mutex<HashMap<Client, usize>>,
}

impl MemoryBudget {
    /// Creates a budget of `bytes_max` bytes, for bodies of at most `body_bytes_max` each.
    pub(crate) fn new(bytes_max: usize, body_bytes_max: usize) -> Self {
        let bytes_max = bytes_max.min(Semaphore::MAX_PERMITS);
        let spare = bytes_max.saturating_sub(body_bytes_max);
        let small = (bytes_max / SMALL_DIVISOR).min(spare);
        let shares = Shares {
            client_bytes_max: (bytes_max / CLIENT_DIVISOR).max(body_bytes_max),
            waiting_bytes_max: bytes_max / WAITING_DIVISOR,
            held: Mutex::default(),
        };
        Self {
            all: Arc::new(Semaphore::new(bytes_max - small)),
            small: Arc::new(Semaphore::new(small)),
            small_bytes_min: small / 2,
            all_bytes: bytes_max - small,
            shares: Arc::new(shares),
        }
    }

    /// Makes an empty permit for a body of `client`.
    pub(crate) fn permit(self: &Arc<Self>, client: Client) -> BodyPermit {
        BodyPermit {
            of: Some((Arc::clone(self), client)),
            held: None,
            share: None,
            error_bytes: 0,
        }
    }

    /// Grows `permit` by `bytes`, on behalf of `client`. Returns whether the memory was available.
    fn add(&self, permit: &mut BodyPermit, client: Client, bytes: usize) -> bool {
        let held = permit.bytes();
        let whole = held + bytes;
        let is_small = whole <= SMALL_BYTES;
        if !is_small && !self.shares.add(&mut permit.share, client, whole) {
            return false;
        }
        let is_in_reserve =
            |permit: &OwnedSemaphorePermit| Arc::ptr_eq(permit.semaphore(), &self.small);
        let moves = permit.held.as_ref().is_some_and(is_in_reserve) && !is_small;
        if moves {
            return permit.replace(&self.all, whole);
        }
        permit.extend(&self.all, bytes)
            || (is_small && permit.replace(&self.small, whole))
            || permit.replace(&self.all, whole)
    }
}

impl Shares {
    /// Resizes a body's reservation to `bytes`. Returns `false` if that would exceed the client's
    /// quota.
    fn add(
        self: &Arc<Self>,
        share: &mut Option<ClientReservation>,
        client: Client,
        bytes: usize,
    ) -> bool {
        if client == Client::Trusted {
            return true;
        }
        let own = share.as_ref().map_or(0, |share| share.bytes);
        let mut clients = self.held.lock();
        let held = clients.entry(client).or_default();
        let more = if bytes <= SMALL_BYTES {
            self.waiting_bytes_max
        } else {
            0
        };
        if *held - own + bytes > self.client_bytes_max + more {
            return false;
        }
        *held = *held - own + bytes;
        drop(clients);
        match share {
            Some(share) => share.bytes = bytes,
            None => {
                *share = Some(ClientReservation {
                    of: Arc::clone(self),
                    client,
                    bytes,
                });
            }
        }
        true
    }
}

/// What one body holds of its client's share; released on drop.
#[derive(Debug)]
struct ClientReservation {
    of: Arc<Shares>,
    client: Client,
    bytes: usize,
}

impl ClientReservation {
    fn shrink_to(&mut self, bytes: usize) {
        let released = self.bytes.saturating_sub(bytes);
        self.bytes -= released;
        if let Entry::Occupied(mut held) = self.of.held.lock().entry(self.client) {
            *held.get_mut() -= released;
            if *held.get() == 0 {
                held.remove();
            }
        }
    }
}

impl Drop for ClientReservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// Memory reserved for a body and for what is derived from it; released on drop.
#[derive(Debug, Default)]
pub(crate) struct BodyPermit {
    of: Option<(Arc<MemoryBudget>, Client)>,
    held: Option<OwnedSemaphorePermit>,
    share: Option<ClientReservation>,
    /// The part of the reservation that is for the errors of invalid items.
    error_bytes: usize,
}

impl BodyPermit {
    fn bytes(&self) -> usize {
        self.held.as_ref().map_or(0, |held| held.num_permits())
    }

    /// Reserves `bytes` more bytes from the permit's current pool, or from `budget` if it is empty.
    fn extend(&mut self, budget: &Arc<Semaphore>, bytes: usize) -> bool {
        let budget = self.held.as_ref().map_or(budget, |held| held.semaphore());
        let Some(more) = reserve(budget, bytes) else {
            return false;
        };
        match &mut self.held {
            Some(held) => held.merge(more),
            None => self.held = Some(more),
        }
        true
    }

    /// Replaces the reservation with `bytes` bytes from `budget`.
    fn replace(&mut self, budget: &Arc<Semaphore>, bytes: usize) -> bool {
        let reserved = reserve(budget, bytes);
        let is_reserved = reserved.is_some();
        if is_reserved {
            self.held = reserved;
        }
        is_reserved
    }

    /// Reserves memory for `bytes` more bytes, and returns whether it succeeded.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        let of = self.of.take();
        let is_taken = of
            .as_ref()
            .is_none_or(|(budget, client)| budget.add(self, *client, bytes));
        self.of = of;
        is_taken
    }

    /// Whether [`Self::take`] would succeed if no other request held memory. If not, a retry is
    /// futile.
    pub(crate) fn could_take(&self, bytes: usize) -> bool {
        let whole = self.bytes() + bytes;
        self.of.as_ref().is_none_or(|(budget, client)| {
            let has_quota = whole > SMALL_BYTES && *client != Client::Trusted;
            whole <= budget.all_bytes && (!has_quota || whole <= budget.shares.client_bytes_max)
        })
    }

    /// Like [`Self::take`], for errors that the response will list.
    pub(crate) fn take_for_errors(&mut self, bytes: usize) -> bool {
        let is_taken = self.take(bytes);
        self.error_bytes += if is_taken { bytes } else { 0 };
        is_taken
    }

    /// Releases all memory but that of the errors. A post may wait for seconds, and its body is
    /// gone by then.
    pub(crate) fn keep_only_errors(mut self) -> Self {
        self.held = (self.held.as_mut()).and_then(|held| held.split(self.error_bytes));
        if let Some(share) = &mut self.share {
            share.shrink_to(self.error_bytes);
        }
        self
    }

    /// Whether the body may keep its memory while waiting. A small body counts against its client's
    /// quota only from this call on, because most small bodies are parsed immediately.
    pub(crate) fn may_wait(&mut self) -> bool {
        let (Some((budget, client)), Some(held)) = (&self.of, &self.held) else {
            return true;
        };
        let is_in_reserve = Arc::ptr_eq(held.semaphore(), &budget.small);
        !(is_in_reserve && budget.small.available_permits() < budget.small_bytes_min)
            && budget
                .shares
                .add(&mut self.share, *client, held.num_permits())
    }

    /// Attaches the permit to a large buffer, until the buffer is sent or dropped. For a small
    /// buffer the permit is released immediately, because every connection may hold one.
    pub(crate) fn hold(self, bytes: Bytes) -> Bytes {
        struct Held(
            Bytes,
            #[expect(dead_code, reason = "held until the bytes are dropped")] BodyPermit,
        );

        impl AsRef<[u8]> for Held {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }

        if bytes.len() <= SMALL_BYTES {
            bytes
        } else {
            Bytes::from_owner(Held(bytes, self))
        }
    }
}

fn reserve(budget: &Arc<Semaphore>, bytes: usize) -> Option<OwnedSemaphorePermit> {
    let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
    Arc::clone(budget).try_acquire_many_owned(permits).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const ONE: Client = Client::Key([1; 32]);
    const OTHER: Client = Client::Key([2; 32]);

    fn body(budget: &Arc<MemoryBudget>, client: Client, parts: &[usize]) -> Option<BodyPermit> {
        let mut permit = budget.permit(client);
        let fits = parts.iter().all(|part| permit.take(*part));
        fits.then_some(permit)
    }

    #[test]
    fn a_post_that_waits_keeps_only_the_memory_of_its_errors() {
        let budget = Arc::new(MemoryBudget::new(64 * MIB, 8 * MIB));
        let waiting = |_| {
            let mut permit = budget.permit(ONE);
            assert!(permit.take(8 * MIB) && permit.take_for_errors(MIB));
            permit.keep_only_errors()
        };
        let posts = Vec::from_iter((0..24).map(waiting));
        assert!(!budget.permit(ONE).take(8 * MIB + 1));
        drop(posts);
        assert!(budget.shares.held.lock().is_empty());
    }

    #[test]
    fn one_client_leaves_half_of_the_room_to_others() {
        let budget = Arc::new(MemoryBudget::new(16 * MIB, 2 * MIB));
        let held: Vec<_> = (0..4).map(|_| body(&budget, ONE, &[MIB, MIB])).collect();
        assert!(held.iter().all(Option::is_some));
        assert!(body(&budget, ONE, &[MIB]).is_none());
        assert!(body(&budget, ONE, &[SMALL_BYTES]).is_some());
        assert!(body(&budget, OTHER, &[2 * MIB]).is_some());
        drop(held);
        assert!(budget.shares.held.lock().is_empty());
        assert!(body(&budget, ONE, &[2 * MIB]).is_some());
    }

    #[test]
    fn small_bodies_have_room_when_large_ones_have_taken_all() {
        let budget = Arc::new(MemoryBudget::new(16 * MIB, 2 * MIB));
        let clients = [ONE, OTHER, Client::Trusted];
        let large = clients.iter().cycle().take(100);
        let large: Vec<_> = large.map(|&client| body(&budget, client, &[MIB])).collect();
        assert!(large.last().is_some_and(Option::is_none));
        assert!(body(&budget, ONE, &[SMALL_BYTES / 2, SMALL_BYTES / 2]).is_some());
        assert!(body(&budget, ONE, &[SMALL_BYTES, 1]).is_none());
        drop(large);
        let all = budget.all.available_permits();
        let small = budget.small.available_permits();
        assert_eq!(all + small, 16 * MIB);
    }

    #[test]
    fn small_bodies_that_wait_leave_room_to_others() {
        let budget = Arc::new(MemoryBudget::new(16 * MIB, 2 * MIB));
        let fill = |client| -> Vec<_> {
            let bodies = (0..1_000).filter_map(|_| body(&budget, client, &[SMALL_BYTES]));
            bodies
                .filter_map(|mut body| body.may_wait().then_some(body))
                .collect()
        };
        let of_one = fill(ONE);
        assert_eq!(of_one.len() * SMALL_BYTES, 10 * MIB);
        assert!(body(&budget, OTHER, &[2 * MIB]).is_some());
        let of_other = fill(OTHER);
        assert!(body(&budget, Client::Socket, &[SMALL_BYTES]).is_some());
        drop((of_one, of_other));
        assert!(budget.shares.held.lock().is_empty());
    }

    #[test]
    fn a_permit_could_take_what_an_idle_budget_grants() {
        let budget = Arc::new(MemoryBudget::new(16 * MIB, 2 * MIB));
        for (client, most) in [(ONE, 8 * MIB), (Client::Trusted, 15 * MIB)] {
            let mut permit = body(&budget, client, &[MIB]).expect("room");
            let other = body(&budget, client, &[MIB]);
            let rest = most - MIB;
            assert!(!permit.take(rest) && permit.could_take(rest));
            drop(other);
            assert!(!permit.take(rest + 1) && !permit.could_take(rest + 1));
            assert!(permit.take(rest));
        }
    }

    #[test]
    fn one_client_has_one_ipv6_network() {
        let [one, same, other] = ["2001:db8::1", "2001:db8::ffff:2", "2001:db8:0:1::1"]
            .map(|text| network(text.parse().expect("an address")));
        assert_eq!(one, same);
        assert_ne!(one, other);
        assert_eq!(network([10, 0, 0, 7].into()), IpAddr::from([10, 0, 0, 7]));
    }

    #[test]
    fn a_room_for_one_body_takes_that_body() {
        let budget = Arc::new(MemoryBudget::new(2 * MIB, 2 * MIB));
        assert!(body(&budget, ONE, &[2 * MIB]).is_some());
        assert!(body(&budget, ONE, &[2 * MIB, 1]).is_none());
    }
}
