//! Checks a coordinator's answers over HTTP by the rules of [`headcount_checker`].
//!
//! Invariant: whatever answers, the rules are the same.

mod ask;

pub use ask::{Done, ask};
pub use headcount_checker::*;
