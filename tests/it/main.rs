//! Integration tests: they start the real program, send requests to it and kill it, as its users
//! do.
//!
//! Invariant: nothing here looks inside the process. Every assertion uses what a user can see.

#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::print_stdout,
    clippy::unwrap_used,
    unreachable_pub,
    reason = "these are tests"
)]

mod api;
mod cli;
mod clients;
mod clock;
mod dashboard;
mod deploy;
#[path = "../common/expiring.rs"]
mod expiring;
#[path = "../common/kinds.rs"]
mod kinds;
mod lifecycle;
mod log_lines;
mod memory;
mod monitoring;
mod proxied_names;
mod readme;
mod recipes;
mod risks;
mod rust_client;
mod security;
mod sockets;
mod storage;
#[path = "../common/texts.rs"]
mod texts;

use headcount_testkit::{checker, node};
