//! Runs the counter of an open store.
//!
//! Invariant: the end of a counter is always reported, whatever caused it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use headcount_counter::{BackupChunks, CopyFiles, CounterError, CounterTask, host};
use headcount_log::Deliveries;
use headcount_runtime::supervisor::{Ended, Supervisor, Task};
use headcount_store::Store;
use headcount_store::disk::DiskReader;

/// A running counter.
pub(crate) struct RunningCounter {
    task: JoinHandle<()>,
    /// Whether the counter is expected to stop while the node keeps running.
    is_asked: Arc<AtomicBool>,
    result: oneshot::Receiver<Result<(), CounterError>>,
}

/// Starts a counter, and runs `beside` until it ends. `local_logs` is the number of counters in
/// the process that have no broker; only those commit on the runtime.
pub(crate) fn run_counter<S: Store, D: Deliveries>(
    supervisor: &Supervisor,
    task: CounterTask<S, D>,
    local_logs: usize,
    beside: impl Future<Output = !> + Send + 'static,
) -> RunningCounter {
    let (ended, result) = oneshot::channel();
    let is_asked = Arc::<AtomicBool>::default();
    let asked = Arc::clone(&is_asked);
    let task = supervisor.spawn(Task::Counter, async move {
        let outcome = tokio::select! {
            biased;
            outcome = host(task, local_logs) => outcome,
            never = beside => match never {},
        };
        let how = match &outcome {
            Ok(()) if asked.load(Ordering::Relaxed) => Ended::Done,
            Ok(()) => Ended::GaveUp("its log ended".to_owned()),
            Err(error) => Ended::Failed(error.to_string()),
        };
        let _ = ended.send(outcome);
        how
    });
    RunningCounter {
        task,
        is_asked,
        result,
    }
}

impl RunningCounter {
    /// Allows the counter to stop without stopping the node.
    pub(crate) fn may_end(&self) {
        self.is_asked.store(true, Ordering::Relaxed);
    }

    /// Waits until the counter ends. A panic leaves no result here; the supervisor reports it.
    pub(crate) async fn end(self) -> Result<(), CounterError> {
        let _ = self.task.await;
        self.result.await.unwrap_or(Ok(()))
    }
}

/// Copies the files of a store for backups.
pub(crate) fn copy_files(reader: DiskReader) -> CopyFiles {
    Arc::new(move |has, taken_at_ms| {
        let chunks = reader.backup(has, taken_at_ms)?;
        Ok(Box::new(chunks) as BackupChunks)
    })
}
