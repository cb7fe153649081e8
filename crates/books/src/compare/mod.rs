//! Compares the service with the books, to find the tenants, periods and stretches that have
//! changed.
//!
//! Invariant: a stretch is left unlisted only if its digests equal those of the books.

mod acceptance;
mod attempt;
mod booked_lines;
mod complete_path;
pub(crate) mod first_pages;
pub(crate) mod run;
mod search;
mod short_path;
pub(crate) mod survey;
mod tenant;
