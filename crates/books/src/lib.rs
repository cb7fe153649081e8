//! Closes billing periods into a folder: the books (docs/closing.md).
//!
//! Invariant: a closing is the difference between what counts from the folder's start to its end,
//! and what the earlier closings have. So all closings add up to the service's sums, and none is
//! ever rewritten.
//!
//! A `survey` compares the totals of each period with the `accounts`, and each `tenant` that
//! differs is listed. `diff` matches the list with what is billed, and a `draft` takes the rest.

mod accounts;
mod close;
mod diff;
mod draft;
mod entries;
mod error;
mod folder;
mod manifest;
mod plan;
mod service;
mod sort;
mod survey;
mod tenant;
mod totals;

pub use close::{Event, Options, close};
pub use error::Error;
pub use folder::Closing;
pub use manifest::{Manifest, Period, Tenants};
pub use plan::Request;
pub use totals::Total;

/// Reads bytes as each format of a closing, for the fuzz target.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    if let Ok(manifest) = Manifest::decode(bytes) {
        assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
    }
    if let Ok(line) = entries::Line::decode(bytes) {
        let mut again = Vec::new();
        line.encode("t", &mut again);
        assert_eq!(entries::Line::decode(&again), Ok(line));
    }
    let _ = entries::index(std::io::Cursor::new(bytes), |_| {});
}
