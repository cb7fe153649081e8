//! API keys, TLS and hostile clients.
//!
//! Invariant: a client gets what its key allows, and no more.

pub(crate) mod hostile;
pub(crate) mod keys;
pub(crate) mod staying_locked;
mod strangers;
pub(crate) mod taking_back;
pub(crate) mod tls;
