//! Tests of the distributed system: real coordinators and counters around a real RabbitMQ, and
//! faults in all of their parts.
//!
//! Invariant: a test starts what it needs, breaks only what it started, and asserts what a user
//! would notice.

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

mod alerts;
mod amqp;
mod broker_tests;
mod conflicts;
mod copies;
mod epochs;
mod faults;
mod following;
mod forgery;
mod founded_alone;
mod full_disk;
mod healing;
mod lagging;
mod late_history;
mod limits;
mod locked;
mod loss_acceptance;
mod moves;
mod operator;
mod panics;
mod partitions;
mod placement;
mod placement_faults;
mod procedures;
mod remaking;
mod repartition;
mod restore;
mod risks;
mod rolling;
mod status;
mod tcp_proxy_tests;
mod three_nodes;
mod tls;
mod waiting;

use headcount_testkit::cluster::{ending, invariant_checker};
use headcount_testkit::{
    broker, broker_node, checker, cluster, node, ports, process, reaper, small_disk, tcp_proxy,
    vhost, wait,
};
