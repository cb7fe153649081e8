//! The program in parts: settings, commands, the composition of a node, and logs and metrics.
//!
//! Invariant: this library serves only `main.rs` and benchmarks. Other code depends directly on the
//! Headcount crate that it needs.

pub mod cli;
pub mod config;
pub mod node;
mod program;
pub mod telemetry;

pub use program::run;
