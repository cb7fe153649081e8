//! The present errors of the broker's operations, for readiness checks.
//!
//! Invariant: errors are only reported, and no decision depends on them. Each purpose has at most
//! one, the latest, until an operation for that purpose succeeds.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The present errors, by purpose; cheap to clone, and shared by the connections of a node.
#[derive(Debug, Clone, Default)]
pub struct BrokerHealth(Arc<Mutex<BTreeMap<String, String>>>);

impl BrokerHealth {
    pub(crate) fn note(&self, purpose: &str, error: String) {
        self.0.lock().insert(purpose.to_owned(), error);
    }

    pub(crate) fn clear(&self, purpose: &str) {
        let mut errors = self.0.lock();
        // Usually there are none.
        if !errors.is_empty() {
            errors.remove(purpose);
        }
    }

    /// One of the present errors, with its purpose.
    #[must_use]
    pub fn error(&self) -> Option<String> {
        let errors = self.0.lock();
        let (purpose, error) = errors.first_key_value()?;
        Some(format!("{error} ({purpose})"))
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
        same.clear("announcing");
        assert_eq!(health.error().as_deref(), Some("no (control)"));
        same.clear("control");
        same.clear("control");
        assert_eq!(health.error(), None);
    }
}
