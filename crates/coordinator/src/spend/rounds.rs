//! Lets concurrent callers share one request.
//!
//! Invariant: a caller only gets the result of a request that began after its call.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

/// Runs one request at a time. Callers that arrive during a request share the next one.
pub(super) struct SharedRequests<T> {
    begun: AtomicU64,
    /// The last result, with the number of rounds before it. The mutex is fair, so all callers that
    /// share a result get it before the next round begins.
    last: Mutex<Option<(u64, T)>>,
}

impl<T: Clone> SharedRequests<T> {
    pub(super) fn new() -> Self {
        Self {
            begun: AtomicU64::new(0),
            last: Mutex::new(None),
        }
    }

    /// Awaits `linger` and then `request`, unless another caller's request serves as well. Callers
    /// that arrive during `linger` share the request.
    pub(super) async fn share(
        &self,
        linger: impl Future<Output = ()>,
        request: impl Future<Output = T>,
    ) -> T {
        let too_early = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(round, _)| *round >= too_early) {
            return result.clone();
        }
        linger.await;
        let round = self.begun.fetch_add(1, Ordering::SeqCst);
        let result = request.await;
        *last = Some((round, result.clone()));
        result
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_share_only_a_request_that_began_after_their_call() {
        let rounds = SharedRequests::new();
        let start = Instant::now();
        let request = async || {
            let began_s = start.elapsed().as_secs();
            sleep(Duration::from_secs(10)).await;
            began_s
        };
        let call = async |at_s| {
            sleep(Duration::from_secs(at_s)).await;
            let linger = async { sleep(Duration::from_secs(2)).await };
            rounds.share(linger, request()).await
        };
        assert_eq!(
            join_all([0, 1, 3, 11, 13, 15, 50].map(call)).await,
            [2, 2, 14, 14, 14, 26, 52]
        );
    }
}
