//! Infrastructure for the tasks of a node: the clock, the timers, the supervisor of tasks that a
//! node requires, and what keeps long work from delaying requests or filling memory.
//!
//! Invariant: nothing here depends on what the tasks do.

pub mod clock;
#[cfg(feature = "test-util")]
pub mod pause;
pub mod sort;
pub mod supervisor;
pub mod timers;
pub mod workers;
pub mod writeback;
