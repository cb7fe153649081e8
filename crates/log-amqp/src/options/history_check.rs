//! How a restored counter learns whether its history may join the cluster.
//!
//! Invariant: the log only asks. What can read stores and reach other partitions answers.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;

/// What a merge with the restored stores of a node would do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistoryVerdict {
    /// It would only add items.
    Harmless,
    /// It would do this.
    Harmful(String),
    /// That can't be told yet, for this reason.
    Unknown(String),
}

/// Judges the restored stores of a node.
#[derive(Clone)]
pub struct HistoryCheck(pub Arc<dyn Fn() -> BoxFuture<'static, HistoryVerdict> + Send + Sync>);

impl fmt::Debug for HistoryCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HistoryCheck")
    }
}
