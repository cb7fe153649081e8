//! The permit that a read needs to fill a large table, to read ahead, or to finish a long seeding
//! without its caller.
//!
//! Invariant: at most one read of a store holds the permit, and one scan of that read uses it.

use std::sync::atomic::{AtomicBool, Ordering};

/// One read's claim to its store's permit. Dropping the claim releases the permit.
pub(crate) struct SeedingPermit<'c> {
    /// Whether any read of the store holds the permit.
    is_taken: &'c AtomicBool,
    is_held: AtomicBool,
    has_overflowed: AtomicBool,
    /// A page of many tenants scans on several threads.
    is_reserved: AtomicBool,
}

/// One scan's use of the permit. Unlike a lock's guard, it may move between the scan's threads.
pub(crate) struct Reservation<'p>(&'p AtomicBool);

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl<'c> SeedingPermit<'c> {
    pub(super) fn new(is_taken: &'c AtomicBool) -> Self {
        Self {
            is_taken,
            is_held: AtomicBool::new(false),
            has_overflowed: AtomicBool::new(false),
            is_reserved: AtomicBool::new(false),
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Relaxed)
    }

    /// Takes the permit if it is free. Returns whether this read holds it.
    pub(crate) fn try_acquire(&self) -> bool {
        if !self.is_held() && !self.is_taken.swap(true, Ordering::Acquire) {
            self.is_held.store(true, Ordering::Relaxed);
        }
        self.is_held()
    }

    /// Lets one scan collect up to a tenant's share of the cache.
    pub(crate) fn try_reserve(&self) -> Option<Reservation<'_>> {
        let is_free = self.try_acquire() && !self.is_reserved.swap(true, Ordering::Acquire);
        is_free.then(|| Reservation(&self.is_reserved))
    }

    /// Notes that a scan has found no memory. The plain scan that follows fills no table.
    pub(crate) fn note_overflow(&self) {
        self.has_overflowed.store(true, Ordering::Relaxed);
    }

    /// Whether the read may go on although its caller has left.
    pub(crate) fn may_outlast_caller(&self) -> bool {
        !self.has_overflowed.load(Ordering::Relaxed) && self.try_acquire()
    }
}

impl Drop for SeedingPermit<'_> {
    fn drop(&mut self) {
        if self.is_held() {
            self.is_taken.store(false, Ordering::Release);
        }
    }
}
