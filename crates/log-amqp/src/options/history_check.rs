//! How a restored counter learns whether its history may join the cluster.
//!
//! Invariant: this crate only calls the check. The application implements it, because the check
//! must ask peers and reach other partitions.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;

/// What becomes of a restored store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistoryVerdict {
    /// The store joins, because the cluster has no other history.
    Joins,
    /// A complete peer has all its batches. The application replaces the store by an empty one.
    Redundant,
    /// The store would merge two histories.
    Refused {
        /// A counter that has data of the other history.
        with_data: String,
    },
    /// There is no verdict yet; the text gives the reason.
    Unknown(String),
}

/// Callback that judges a restored store.
#[derive(Clone)]
pub struct HistoryCheck(pub Arc<dyn Fn() -> BoxFuture<'static, HistoryVerdict> + Send + Sync>);

impl fmt::Debug for HistoryCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HistoryCheck")
    }
}
