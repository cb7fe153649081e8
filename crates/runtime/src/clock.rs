//! Wall-clock timestamps for people and other machines, and timeouts that usually need no timer.
//!
//! Invariant: no count, bill or acknowledgement depends on the wall clock. It only decides when an
//! estimate is released, and which of two processes ends that must not run at the same time.
//! Timeouts use the runtime's monotonic clock.

use std::pin::pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::FutureExt;
use tokio::time::error::Elapsed;

/// Milliseconds since the Unix epoch; 0 if the machine's clock is before it.
pub fn now_ms() -> u64 {
    since_epoch().as_millis() as u64
}

/// Nanoseconds since the Unix epoch, with the resolution of the system's clock; 0 if the machine's
/// clock is before it.
pub fn now_ns() -> u128 {
    since_epoch().as_nanos()
}

#[cfg(feature = "test-util")]
thread_local! {
    /// Replaces the machine's clock on this thread: it returns the time since the Unix epoch.
    pub static SIMULATED: std::cell::Cell<Option<fn() -> Duration>> = Default::default();
}

fn since_epoch() -> Duration {
    #[cfg(feature = "test-util")]
    if let Some(clock) = SIMULATED.get() {
        return clock();
    }
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Waits for a future with a timeout. A timer is created only if the future is not ready at the
/// first poll: usually it is ready, and all workers contend for the lock of the timers.
///
/// # Errors
/// When the future takes longer than `limit`.
pub async fn within<F: Future>(limit: Duration, awaited: F) -> Result<F::Output, Elapsed> {
    let mut awaited = pin!(awaited);
    match awaited.as_mut().now_or_never() {
        Some(output) => Ok(output),
        None => tokio::time::timeout(limit, awaited).await,
    }
}
