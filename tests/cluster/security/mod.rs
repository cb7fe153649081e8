//! Secrets, API keys and TLS in a cluster.
//!
//! Invariant: a stranger changes no answer.

pub(crate) mod forgery;
pub(crate) mod locked;
pub(crate) mod tls;
