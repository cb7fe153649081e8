//! The contenders that Headcount is measured against: its own engine alone, another store, a
//! minimal server, and the load for Valkey, Kvrocks and RabbitMQ.
//!
//! Invariant: every measurement starts with empty data, checks the counts, and prints one JSON
//! object.

#![allow(
    clippy::disallowed_methods,
    reason = "a measurement waits for all that it starts"
)]

mod broker;
mod engine;
mod floor;
mod reads;
mod sets;
mod stores;
mod workload;

use clap::Parser;
use hdrhistogram::Histogram;
use serde_json::{Value, json};

/// The contenders of `cargo xtask bench`, one measurement at a time.
#[derive(Debug, Parser)]
#[command(name = "headcount-bench")]
enum Cli {
    /// Publish one message at a time to three quorum queues, as a coordinator does
    Broker(broker::Options),
    /// Drive a store directly: batches of items, each committed durably
    Engine(engine::Options),
    /// Serve durable single posts with the least work, until stopped
    Floor(floor::Options),
    /// Count in the Valkey or Kvrocks on a port of this machine
    Sets(sets::Options),
}

fn main() -> anyhow::Result<()> {
    match Cli::parse() {
        Cli::Broker(options) => broker::run(&options),
        Cli::Engine(options) => engine::run(&options),
        Cli::Floor(options) => floor::run(&options),
        Cli::Sets(options) => sets::run(&options),
    }
}

/// Latencies in microseconds, with the field names of `headcount bench`; none is null.
fn latency_json(latencies: &Histogram<u64>) -> Value {
    let at = |quantile| latencies.value_at_quantile(quantile);
    if latencies.is_empty() {
        Value::Null
    } else {
        json!({
            "mean": latencies.mean(),
            "p50": at(0.5),
            "p90": at(0.9),
            "p99": at(0.99),
            "p999": at(0.999),
            "max": latencies.max(),
            "count": latencies.len(),
        })
    }
}
