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
mod backup;
mod bench;
mod bodies;
mod cli;
mod clients;
mod crash;
mod dashboard;
mod data_dir;
mod deploy;
mod edge;
mod export;
mod full_disk;
mod hostile;
mod keys;
mod lifecycle;
mod limits;
mod load;
mod load_files;
mod log_lines;
mod memory;
mod partitions;
mod readme;
mod reads;
mod refusals;
mod repartition;
mod risks;
mod sockets;
mod strangers;
mod tls;
mod verify;
mod waiting;

use headcount_testkit::{checker, node};
