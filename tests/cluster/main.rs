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

mod amqp;
mod backlog;
mod conflicts;
mod copies;
mod dashboard;
mod doubts;
mod events;
mod exactness;
#[path = "../common/expiring.rs"]
mod expiring;
mod expiry;
mod faults;
mod full_disk;
#[path = "../common/kinds.rs"]
mod kinds;
mod lagging;
mod listing_commands;
mod lock_owner;
mod lost_corrections;
mod operations;
mod pacing;
mod panics;
mod partitions;
mod rabbitmq;
mod recovery;
mod risks;
mod security;
mod service_id;
mod spend_lock;
mod spend_outages;
mod spends;
mod taking_back;
mod testkit;
#[path = "../common/texts.rs"]
mod texts;
mod waiting;
mod year;

use headcount_testkit::cluster::{ending, invariant_checker};
use headcount_testkit::{
    broker, broker_node, checker, cluster, node, ports, process, reaper, small_disk, tcp_proxy,
    vhost, wait,
};
