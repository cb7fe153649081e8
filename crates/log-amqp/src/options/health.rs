//! The current broker errors, for readiness checks.
//!
//! Invariant: errors are only reported, and no decision depends on them. The latest error is kept
//! for each purpose (such as "publishing") until an operation with that purpose succeeds. An error
//! about a lock also expires, because the node may stop asking for that lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long an error about a lock outlasts the last refusal. Bridges the reconnect between two
/// waits for the lock.
const LOCK_ERROR_LIFETIME: Duration = Duration::from_secs(20);

/// The current errors by purpose; cheap to clone, and shared by the connections of a node.
#[derive(Debug, Clone, Default)]
pub struct BrokerHealth(Arc<Mutex<BTreeMap<String, RecordedError>>>);

#[derive(Debug)]
struct RecordedError {
    error: String,
    /// Whether the error names an unresponsive or locked queue, which often causes other errors.
    names_queue: bool,
    expires: Option<Instant>,
}

impl BrokerHealth {
    pub(crate) fn note(&self, purpose: &str, error: String) {
        self.insert(purpose, error, false, None);
    }

    /// Records an error that names an unresponsive queue.
    pub(crate) fn note_queue_timeout(&self, purpose: &str, error: String) {
        self.insert(purpose, error, true, None);
    }

    /// Records an error that names a lock which the broker has just refused.
    pub(crate) fn note_locked(&self, purpose: &str, error: String) {
        let expires = Instant::now() + LOCK_ERROR_LIFETIME;
        self.insert(purpose, error, true, Some(expires));
    }

    fn insert(&self, purpose: &str, error: String, names_queue: bool, expires: Option<Instant>) {
        let recorded = RecordedError {
            error,
            names_queue,
            expires,
        };
        self.0.lock().insert(purpose.to_owned(), recorded);
    }

    pub(crate) fn clear(&self, purpose: &str) {
        let mut errors = self.0.lock();
        // The map is usually empty.
        if !errors.is_empty() {
            errors.remove(purpose);
        }
    }

    /// Returns one current error with its purpose, preferring an error that names a queue.
    pub fn error(&self) -> Option<String> {
        self.queue_error().or_else(|| self.first(|_| true))
    }

    /// Returns one current error about an unresponsive or locked queue, with its purpose.
    pub fn queue_error(&self) -> Option<String> {
        self.first(|recorded| recorded.names_queue)
    }

    fn first(&self, is_wanted: impl Fn(&RecordedError) -> bool) -> Option<String> {
        let mut errors = self.0.lock();
        errors.retain(|_, recorded| recorded.expires.is_none_or(|at| Instant::now() < at));
        let (purpose, recorded) = errors.iter().find(|(_, recorded)| is_wanted(recorded))?;
        Some(format!("{} ({purpose})", recorded.error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_error_about_a_lock_expires() {
        let health = BrokerHealth::default();
        health.note("control", "no".into());
        health.note_locked("waiting", "locked".into());
        assert_eq!(health.error().as_deref(), Some("locked (waiting)"));
        tokio::time::sleep(LOCK_ERROR_LIFETIME).await;
        assert_eq!(health.error().as_deref(), Some("no (control)"));
    }

    #[test]
    fn an_error_is_reported_until_it_is_over() {
        let health = BrokerHealth::default();
        let same = health.clone();
        assert_eq!(health.error(), None);
        same.note("control", "no".into());
        same.note("announcing", "never".into());
        assert_eq!(health.error().as_deref(), Some("never (announcing)"));
        same.note_queue_timeout("counter", "silent".into());
        assert_eq!(health.error().as_deref(), Some("silent (counter)"));
        same.clear("counter");
        assert_eq!(health.queue_error(), None);
        same.clear("announcing");
        assert_eq!(health.error().as_deref(), Some("no (control)"));
        same.clear("control");
        same.clear("control");
        assert_eq!(health.error(), None);
    }
}
