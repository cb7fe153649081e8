//! Limits each tenant's spends on their way to the holder, so that a slow tenant leaves connections
//! and the budget of waiting posts to the others.
//!
//! Invariant: a tenant has an entry only while one of its spends has a [`OutboundPlace`].

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::limit::{TURN_SPENDS_MAX, WAITING_BYTES_MAX, WAITING_MAX};
use crate::WriteError;
use headcount_model::TenantName;

/// The spends that this coordinator routes to another, by tenant.
#[derive(Default)]
pub(super) struct Outbound(Mutex<HashMap<TenantName, Entry>>);

struct Entry {
    spends: usize,
    bytes: usize,
    in_flight: Arc<Semaphore>,
}

/// Counts a spend until it is dropped.
pub(super) struct OutboundPlace<'o> {
    outbound: &'o Outbound,
    tenant: &'o TenantName,
    bytes: usize,
    /// The tenant's permits to forward: enough to fill a turn.
    pub(super) in_flight: Arc<Semaphore>,
}

impl Outbound {
    /// Applies the same limits as the tenant's queue at the holder.
    pub(super) fn enter<'o>(
        &'o self,
        tenant: &'o TenantName,
        bytes: usize,
    ) -> Result<OutboundPlace<'o>, WriteError> {
        let mut tenants = self.0.lock();
        let entry = tenants.entry(tenant.clone()).or_insert_with(|| Entry {
            spends: 0,
            bytes: 0,
            in_flight: Arc::new(Semaphore::new(TURN_SPENDS_MAX)),
        });
        if entry.spends >= WAITING_MAX || entry.bytes >= WAITING_BYTES_MAX {
            return Err(WriteError::Overloaded);
        }
        entry.spends += 1;
        entry.bytes += bytes;
        Ok(OutboundPlace {
            outbound: self,
            tenant,
            bytes,
            in_flight: Arc::clone(&entry.in_flight),
        })
    }
}

impl Drop for OutboundPlace<'_> {
    fn drop(&mut self) {
        let mut tenants = self.outbound.0.lock();
        if let Some(entry) = tenants.get_mut(self.tenant) {
            entry.spends -= 1;
            entry.bytes -= self.bytes;
            if entry.spends == 0 {
                tenants.remove(self.tenant);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_fills_only_its_own_places_and_leaves_no_entry() {
        let [slow, other] = ["slow", "other"].map(|name| TenantName::new(name).expect("valid"));
        let outbound = Outbound::default();
        for (bytes, fitting) in [(1, WAITING_MAX), (WAITING_BYTES_MAX / 2, 2)] {
            let places = (0..=WAITING_MAX).filter_map(|_| outbound.enter(&slow, bytes).ok());
            let places: Vec<_> = places.collect();
            assert_eq!(places.len(), fitting);
            assert!(outbound.enter(&other, bytes).is_ok());
            drop(places);
            assert!(outbound.0.lock().is_empty());
        }
    }
}
