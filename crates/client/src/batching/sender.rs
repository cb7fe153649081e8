//! The task that delivers a queue in rounds, and what happens if its runtime ends first.
//!
//! Invariant: while items are pending, a sender runs, or they have a copy in the default spool, or
//! their loss has been logged.

use std::error::Error;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::time::timeout;

use super::delivery::{Action, DeliveryOutcome, deliver};
use super::queue::Queue;
use super::warnings::log;

/// The pause after a round that has left items, unless a call waits for the next.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);

/// Runs only while items are pending, also after the last clone of its client is dropped.
pub(super) struct Sender {
    queue: Arc<Queue>,
    is_done: bool,
}

impl Sender {
    pub(super) fn start(queue: Arc<Queue>) {
        let is_done = false;
        #[allow(clippy::disallowed_methods, reason = "applications have no supervisor")]
        tokio::spawn(Self { queue, is_done }.run());
    }

    async fn run(mut self) {
        let queue = Arc::clone(&self.queue);
        while !self.is_done {
            let wait = {
                let state = queue.state.lock();
                let age = state.oldest.map(|oldest| oldest.elapsed());
                let max_age = state.outage.as_ref().map(|_| OUTAGE_PAUSE);
                let max_age = max_age.unwrap_or(queue.transport.options.max_age);
                max_age.saturating_sub(age.unwrap_or_default())
            };
            let _ = timeout(wait, queue.until(|state| state.is_due)).await;
            let items = queue.state.lock().take();
            let outcome = deliver(&queue.transport, Action::Add, &items).await;
            let mut state = queue.state.lock();
            queue.settle(&mut state, outcome);
            self.is_done = state.pending() == 0;
            state.has_sender = !self.is_done;
        }
    }

    /// Runs a round on a runtime of its own. That needs a thread, because runtimes do not nest.
    fn last_round(&self) -> Result<DeliveryOutcome, Box<dyn Error + Send + Sync>> {
        let round = || {
            let transport = self.queue.transport.for_another_runtime()?;
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let items = self.queue.state.lock().take();
            Ok(runtime.block_on(deliver(&transport, Action::Add, &items)))
        };
        thread::scope(|scope| {
            let thread = thread::Builder::new().spawn_scoped(scope, round)?;
            thread.join().map_err(|_| "the delivery has panicked")?
        })
    }
}

/// The runtime ends, and most likely the process. That waits for one more round.
impl Drop for Sender {
    fn drop(&mut self) {
        if self.is_done {
            return;
        }
        // The process may be killed while it waits.
        let _ = self.queue.save();
        match self.last_round() {
            Ok(outcome) => self.queue.settle(&mut self.queue.state.lock(), outcome),
            Err(error) => log(format_args!(
                "cannot deliver after the runtime's end: {error}"
            )),
        }
        self.queue.lose_sender();
        let saved = self.queue.save();
        let pending = self.queue.state.lock().pending();
        match saved {
            Ok(None) => {}
            Ok(Some(folder)) => log(format_args!(
                "{pending} item(s) wait in {} for the next client",
                folder.display()
            )),
            Err(error) => log(format_args!(
                "{pending} item(s) are lost if the process ends, because the spool cannot be \
                 written: {error}"
            )),
        }
    }
}
