//! Keeps long computations off Tokio's workers.
//!
//! Invariant: while such a computation runs, the other tasks of its worker run on another thread.
//! Otherwise every request that the worker would serve waits, even a health check.

use tokio::runtime::{Handle, RuntimeFlavor};

/// JSON of up to this size is encoded or decoded on a worker, in about 0.1 ms. Handing the worker's
/// tasks to another thread would cost about as much.
pub const SHORT_JSON_BYTES_MAX: usize = 32 << 10;

/// Runs `work`, which may borrow from its task. If it `is_long`, first hands the other tasks of
/// this worker to another thread. A runtime with one thread, as in a simulation, just runs `work`.
pub fn off_workers_if<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    let has_workers = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    if is_long && Handle::try_current().is_ok_and(has_workers) {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the tests need two tasks")]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_long_work() {
        let waits_for_a_task = tokio::spawn(async {
            let (sender, receiver) = mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            off_workers_if(true, || receiver.recv_timeout(Duration::from_secs(30)))
        });
        assert_eq!(waits_for_a_task.await.unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn a_single_thread_runs_long_work_itself() {
        assert_eq!(off_workers_if(true, || 7), 7);
    }
}
