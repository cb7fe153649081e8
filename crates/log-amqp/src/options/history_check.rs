//! How a restored counter learns whether its history may join the cluster.
//!
//! Invariant: this crate only calls the check. The application implements it, because the check
//! must read stores and reach other partitions.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;

/// The effect that merging a node's restored stores into the cluster would have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistoryVerdict {
    /// The merge would only add items.
    Harmless,
    /// The merge would do the harm that the text describes.
    Harmful(String),
    /// The effect cannot be determined yet; the text gives the reason.
    Unknown(String),
}

/// Callback that checks whether a node's restored stores are safe to merge.
#[derive(Clone)]
pub struct HistoryCheck(pub Arc<dyn Fn() -> BoxFuture<'static, HistoryVerdict> + Send + Sync>);

impl fmt::Debug for HistoryCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HistoryCheck")
    }
}
