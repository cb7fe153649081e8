//! The part of `parking_lot` that Headcount uses, with shuttle's scheduler below it.
//!
//! Invariant: at each lock, release, wait and notification, any thread may continue.

use std::sync::{Mutex as StdMutex, PoisonError};
use std::time::Instant;

use shuttle::thread::{self, Thread};
pub use shuttle_parking_lot_impl::*;

/// A condition variable. As with the original, a wait may end without a notification.
#[derive(Debug, Default)]
pub struct Condvar {
    // Held between two scheduling points only, so no thread ever waits for it.
    waiting: StdMutex<Vec<Thread>>,
}

/// Whether a wait ended because its time had passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaitTimeoutResult(bool);

impl WaitTimeoutResult {
    /// Whether the time had passed.
    #[must_use]
    pub fn timed_out(self) -> bool {
        self.0
    }
}

impl Condvar {
    /// Makes a condition variable for which nobody waits.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            waiting: StdMutex::new(Vec::new()),
        }
    }

    /// Waits for a notification, without the lock.
    pub fn wait<T: ?Sized>(&self, guard: &mut MutexGuard<'_, T>) {
        self.waiting().push(thread::current());
        MutexGuard::unlocked(guard, thread::park);
    }

    /// Waits until the deadline has passed. Time is not modelled: it may pass at any moment.
    pub fn wait_until<T: ?Sized>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        _deadline: Instant,
    ) -> WaitTimeoutResult {
        MutexGuard::unlocked(guard, thread::yield_now);
        WaitTimeoutResult(true)
    }

    /// Wakes all threads that wait.
    pub fn notify_all(&self) -> usize {
        let woken = std::mem::take(&mut *self.waiting());
        woken.iter().for_each(Thread::unpark);
        woken.len()
    }

    fn waiting(&self) -> std::sync::MutexGuard<'_, Vec<Thread>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
