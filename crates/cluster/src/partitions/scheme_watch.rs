//! Tracks the partition settings that coordinators announce, for a node that has none configured.
//!
//! Invariant: a refused scheme changes nothing, and consecutive repeats are logged only once.

use tokio::sync::mpsc;

use headcount_log_amqp::{AmqpOptions, Heard, hear_divisions};
use headcount_replication::Division;
use headcount_runtime::supervisor::Task;

/// The most buffered announcements. Dropping the excess is safe, because coordinators repeat them.
const HEARD_MAX: usize = 64;

/// The announcements of coordinators.
pub struct SchemeWatch {
    heard: mpsc::Receiver<Heard>,
    /// The last scheme that was refused.
    refused: Option<Division>,
}

impl SchemeWatch {
    /// Starts to listen. Must be called on a Tokio runtime.
    pub fn start(amqp: &AmqpOptions) -> Self {
        let (hearing, heard) = mpsc::channel(HEARD_MAX);
        let hearing = hear_divisions(amqp.clone(), hearing);
        amqp.supervisor.spawn(Task::DivisionListener, hearing);
        let refused = None;
        Self { heard, refused }
    }

    /// Waits for the next announcement.
    pub async fn heard(&mut self) -> Heard {
        match self.heard.recv().await {
            Some(heard) => heard,
            // The listener has panicked, which ends the node.
            None => std::future::pending().await,
        }
    }

    /// Waits for a scheme in which `later` finds a change. Cancel-safe.
    pub async fn changed<T>(
        &mut self,
        later: impl Fn(&Division) -> Result<Option<T>, String>,
    ) -> T {
        loop {
            // Replicas detect on their own that the broker now holds a different cluster.
            let Heard::Several(cluster) = self.heard().await else {
                continue;
            };
            match later(&cluster) {
                Ok(None) => {}
                Ok(Some(later)) => return later,
                Err(_) if self.refused.as_ref() == Some(&cluster) => {}
                Err(error) => {
                    tracing::error!(error, "a coordinator has other counters; not following it");
                    self.refused = Some(cluster);
                }
            }
        }
    }
}
