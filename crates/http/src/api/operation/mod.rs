//! The routes for operators: health, metrics, cluster state, loss acceptance, and deletion.
//!
//! Invariant: no route here adds items or readings.

pub(crate) mod counters;
pub(crate) mod erasure;
pub(crate) mod erasure_notices;
pub(crate) mod expiry;
pub(crate) mod flagged;
pub(crate) mod gauges;
pub(crate) mod growth;
pub(crate) mod health;
pub(crate) mod loss;
pub(crate) mod purge;
