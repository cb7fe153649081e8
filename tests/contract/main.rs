//! The contract of the log: one suite, run against every implementation.
//!
//! Invariant: what is asserted here is what coordinators and counters rely on.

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

mod amqp;
mod amqp_tests;
mod broker;
mod broker_faults;
mod copies;
mod counter;
mod elsewhere;
mod generations;
mod layout;
mod log;
mod model;
mod removal;
mod sealing;
mod spend_lock;
mod vanishing;
