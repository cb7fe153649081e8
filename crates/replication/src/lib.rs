//! What replicas exchange and agree on, as plain values: batches, positions, tokens and placements.
//!
//! Invariant: nothing in this crate does I/O or reads a clock. Every value that exists is valid.

mod acceptance;
mod barrier_epochs;
mod batch;
mod generation;
mod json;
mod origin;
mod placement;
mod position;
mod token;

pub use acceptance::*;
pub use barrier_epochs::*;
pub use batch::*;
pub use generation::*;
pub use origin::*;
pub use placement::counter_history::*;
pub use placement::counter_name::*;
pub use placement::division::*;
pub use placement::*;
pub use position::requirement::*;
pub use position::sequences::*;
pub use position::*;
pub use token::*;
