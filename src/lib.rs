//! The program in parts: settings, commands, the composition of a node, and logs and metrics.
//!
//! Invariant: this library serves only `main.rs`, and exports only [`run`], so that the compiler
//! finds all unused code.
//!
//! Your own program should depend on `headcount-client`.

mod cli;
mod config;
mod node;
mod program;
mod telemetry;

pub use program::run;
