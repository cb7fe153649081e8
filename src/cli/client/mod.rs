//! What the commands that are clients of a running service share: flags, retries and hints.
//!
//! Invariant: a hint never changes standard output or the exit status.

pub(crate) mod client_args;
pub(crate) mod connect;
pub(crate) mod consistency;
pub(crate) mod known_names;
pub(crate) mod listing;
pub(crate) mod meter_hint;
pub(crate) mod retry;
