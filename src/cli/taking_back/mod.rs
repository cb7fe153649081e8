//! The commands that remove data: `void`, `erase`, `expire` and `purge`.
//!
//! Invariant: the exit status is 0 only if the service acknowledged all that was asked for.

mod erase;
mod expire;
mod purge;
mod reading_count;
mod void;

pub use erase::{EraseArgs, EraseError, erase};
pub use expire::{ExpireArgs, ExpireError, expire};
pub use purge::{PurgeArgs, PurgeError, purge};
pub use void::{VoidArgs, VoidError, void};
