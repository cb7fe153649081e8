//! Waiting for conditions.
//!
//! Invariant: a wait ends when its condition holds, or fails at its deadline with the last observed
//! value.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// The interval between two checks, at first and at most.
const POLL: Duration = Duration::from_millis(50);
#[cfg(feature = "client")]
const POLL_MAX: Duration = Duration::from_millis(250);

/// The longest wait for anything that the system does automatically: a start, a reconnect, a round
/// of catch-up.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Calls `look` until it returns a value. Its error is the observed value.
#[cfg(feature = "client")]
#[track_caller]
pub fn until<T, F, Seen>(what: &str, look: F) -> impl Future<Output = T> + use<'_, T, F, Seen>
where
    F: AsyncFnMut() -> Result<T, Seen>,
    Seen: Debug,
{
    until_within(what, TEST_TIMEOUT, look)
}

/// The same with a given limit.
#[cfg(feature = "client")]
#[track_caller]
pub fn until_within<T, F, Seen>(
    what: &str,
    limit: Duration,
    mut look: F,
) -> impl Future<Output = T> + use<'_, T, F, Seen>
where
    F: AsyncFnMut() -> Result<T, Seen>,
    Seen: Debug,
{
    let caller = std::panic::Location::caller();
    async move {
        let begun = Instant::now();
        loop {
            let seen = match look().await {
                Ok(value) => return value,
                Err(seen) => seen,
            };
            assert!(
                begun.elapsed() < limit,
                "{caller}: waited for {what}; last seen: {seen:?}"
            );
            // A check is often a request to every node, and takes CPU time from what it waits for.
            tokio::time::sleep((begun.elapsed() / 10).clamp(POLL, POLL_MAX)).await;
        }
    }
}

/// The same for code without an async runtime.
#[track_caller]
pub fn until_blocking<T, Seen: Debug>(what: &str, look: impl FnMut() -> Result<T, Seen>) -> T {
    until_blocking_every(what, POLL, look)
}

/// The same with a given interval between two checks.
#[track_caller]
pub fn until_blocking_every<T, Seen: Debug>(
    what: &str,
    interval: Duration,
    mut look: impl FnMut() -> Result<T, Seen>,
) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let seen = match look() {
            Ok(value) => return value,
            Err(seen) => seen,
        };
        assert!(
            Instant::now() < deadline,
            "waited for {what}; last seen: {seen:?}"
        );
        std::thread::sleep(interval);
    }
}

/// Whether the long versions of the tests are requested.
pub fn long() -> bool {
    std::env::var_os("HEADCOUNT_TEST_LONG").is_some()
}

/// The duration of a fault, or of the load between two faults.
pub fn phase() -> Duration {
    Duration::from_secs(if long() { 60 } else { 10 })
}

/// The duration of one step of a fault with several steps.
pub fn step() -> Duration {
    phase() / 4
}
