//! Turns a read of meters into queries: sizes its pages, reserves their memory, and ranks or adds
//! up the rows of several pages.
//!
//! Invariant: every query runs within the limits of its share, and dropping a read's future
//! releases all its permits.

mod fold;
mod folded_reads;
mod pages;
mod planner;
mod runs;
mod unknown_names;

pub use planner::{PlanError, Planner, Reserved};
pub use runs::PAGE_TENANTS_MAX;
