//! Why a counter gives no answer.
//!
//! Invariant: the variants that are serialized are those that release 0.11 decodes.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use headcount_model::Horizon;

/// Why a query failed.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryError {
    /// The counter does not cover the requirement, and the limit of waiting queries is reached.
    /// Within a group this is sent as `Unreachable`.
    #[error("too many queries are waiting for the counter")]
    #[serde(skip)]
    Busy,
    /// The counter is not running, or can't be reached.
    #[error("the counter is unreachable: {0}")]
    Unreachable(String),
    /// The counter's store can't be read.
    #[error("the counter's store can't be read: {0}")]
    Store(String),
    /// The counter's release does not know the query.
    #[error("the counter's release does not know this request; upgrade it")]
    #[serde(skip)]
    Unknown,
    /// The query's period begins before the counter's horizon.
    /// Sent as [`Expired`](crate::messages::Expired).
    #[error("the period begins before the counter's horizon")]
    #[serde(skip)]
    Expired(Horizon),
}
