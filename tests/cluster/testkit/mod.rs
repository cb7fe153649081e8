//! Tests of the testkit itself.
//!
//! Invariant: each fault is checked from outside, by a client.

pub(crate) mod brokers;
pub(crate) mod proxies;
