//! What a counter exchanges with its peers and with backups.
//!
//! Invariant: the store is changed only through `CounterControl`.

pub(crate) mod anti_entropy;
pub(crate) mod backup;
pub(crate) mod barriers;
pub(crate) mod handover;
pub(crate) mod peer;
mod peer_position;
