//! The program in parts: settings, commands, the composition of a node, and logs and metrics.
//!
//! Invariant: this library serves only `main.rs` and benchmarks.
//!
//! Your own program should depend on `headcount-client`, with `headcount-model` and
//! `headcount-net`. This crate and all others are parts of the `headcount` program. What a release
//! of them has exported keeps working, but is not designed for other uses.

pub mod cli;
pub mod config;
pub mod node;
mod program;
pub mod telemetry;

pub use program::run;
