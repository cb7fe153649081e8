//! The current broker errors, for readiness checks.
//!
//! Invariant: errors are only reported, and no decision depends on them. The latest error is kept
//! for each purpose (such as "publishing") until an operation with that purpose succeeds.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The current errors by purpose; cheap to clone, and shared by the connections of a node.
#[derive(Debug, Clone, Default)]
pub struct BrokerHealth(Arc<Mutex<BTreeMap<String, RecordedError>>>);

#[derive(Debug)]
struct RecordedError {
    error: String,
    /// Whether the error names an unresponsive queue, which is often the cause of the other errors.
    is_queue_timeout: bool,
}

impl BrokerHealth {
    pub(crate) fn note(&self, purpose: &str, error: String) {
        self.insert(purpose, error, false);
    }

    /// Records an error that names an unresponsive queue.
    pub(crate) fn note_queue_timeout(&self, purpose: &str, error: String) {
        self.insert(purpose, error, true);
    }

    fn insert(&self, purpose: &str, error: String, is_queue_timeout: bool) {
        let recorded = RecordedError {
            error,
            is_queue_timeout,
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

    /// Returns one current error with its purpose, preferring an error about an unresponsive queue.
    #[must_use]
    pub fn error(&self) -> Option<String> {
        self.queue_error().or_else(|| self.first(|_| true))
    }

    /// Returns one current error about an unresponsive queue, with its purpose.
    #[must_use]
    pub fn queue_error(&self) -> Option<String> {
        self.first(|recorded| recorded.is_queue_timeout)
    }

    fn first(&self, is_wanted: impl Fn(&RecordedError) -> bool) -> Option<String> {
        let errors = self.0.lock();
        let (purpose, recorded) = errors.iter().find(|(_, recorded)| is_wanted(recorded))?;
        Some(format!("{} ({purpose})", recorded.error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
