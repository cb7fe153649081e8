//! What travels through the log, and what identifies a replica's history.
//!
//! Invariant: these values name batches and stores, and never depend on a batch's time of arrival.

pub(crate) mod acceptance;
pub(crate) mod barrier_epochs;
pub(crate) mod batch;
pub(crate) mod generation;
pub(crate) mod origin;
pub(crate) mod token;
