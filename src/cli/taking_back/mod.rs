//! The commands that remove data: `void`, `erase`, `expire` and `purge`.
//!
//! Invariant: the exit status is 0 only if the service acknowledged all that was asked for.

mod erase;
mod expire;
mod purge;
mod reading_count;
mod void;

pub(crate) use erase::{EraseArgs, erase};
pub(crate) use expire::{ExpireArgs, expire};
pub(crate) use purge::{PurgeArgs, purge};
pub(crate) use void::{VoidArgs, void};
