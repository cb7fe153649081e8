//! Code of the store and of the counter whose threads share memory, in small scenarios.
//!
//! Invariant: a scenario runs the product's code. Only `parking_lot` is replaced, so that shuttle
//! (<https://github.com/awslabs/shuttle>) decides at every lock which thread continues. Atomics are
//! not replaced: threads change places before and after them, but see every write at once.
//!
//! A scenario panics if a promise is broken. shuttle reports a deadlock, which is also what a lost
//! wake-up looks like.

pub mod store;
pub mod wake_ups;

/// The index of queries that wait for a commit. The counter does not export it.
#[cfg_attr(not(test), expect(dead_code, reason = "no scenario needs all of it"))]
#[path = "../../../crates/counter/src/query/waiting.rs"]
mod waiting;
