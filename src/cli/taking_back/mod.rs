//! The commands that take back: `void`, `erase` and `purge`.
//!
//! Invariant: the exit status is 0 only if the service acknowledged all that was asked for.

mod erase;
mod purge;
mod void;

pub use erase::{EraseArgs, EraseError, erase};
pub use purge::{PurgeArgs, PurgeError, purge};
pub use void::{VoidArgs, VoidError, void};
