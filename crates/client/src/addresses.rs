//! Chooses among the addresses of a host name.
//!
//! Invariant: after an unanswered request, the next connection starts with the next address.
//! Otherwise an address that accepts connections and hangs would hide all others.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

/// The resolver of one client. Clones share what it has learned.
#[derive(Debug, Clone, Default)]
pub(crate) struct Addresses(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The address that the last connection tried first.
    preferred: Option<SocketAddr>,
    /// Concurrent requests fail together, and must move on by one address only.
    has_failed: bool,
}

impl State {
    /// Moves the next address to try to the front.
    fn order(&mut self, all: &mut [SocketAddr]) {
        if let Some(preferred) = self.preferred.filter(|address| all.contains(address)) {
            // A name server may shuffle the addresses.
            all.sort_unstable();
            let at =
                all.partition_point(|address| *address < preferred) + usize::from(self.has_failed);
            all.rotate_left(at);
        }
        (self.preferred, self.has_failed) = (all.first().copied(), false);
    }
}

impl Resolve for Addresses {
    fn resolve(&self, name: Name) -> Resolving {
        let state = Arc::clone(&self.0);
        Box::pin(async move {
            let mut all = Vec::from_iter(tokio::net::lookup_host((name.as_str(), 0)).await?);
            state.lock().order(&mut all);
            Ok(Box::new(all.into_iter()) as Addrs)
        })
    }
}

/// Guards a request in flight. Dropping the guard early, as at a deadline, records a failure.
pub(crate) struct Unanswered<'a>(Option<&'a Addresses>);

impl Addresses {
    pub(crate) fn begin_request(&self) -> Unanswered<'_> {
        Unanswered(Some(self))
    }
}

impl Unanswered<'_> {
    pub(crate) fn answered(mut self) {
        self.0 = None;
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if let Some(Addresses(state)) = self.0 {
            state.lock().has_failed = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_rotate_addresses_and_success_keeps_the_current_one() {
        let addresses = Addresses::default();
        let first = |order: [u16; 3]| {
            let mut all = order.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
            addresses.0.lock().order(&mut all);
            all[0].port()
        };
        assert_eq!(first([2, 1, 3]), 2);
        addresses.begin_request().answered();
        assert_eq!(first([1, 3, 2]), 2);
        for next in [3, 1, 2] {
            drop([addresses.begin_request(), addresses.begin_request()]);
            assert_eq!(first([2, 1, 3]), next);
        }
    }
}
