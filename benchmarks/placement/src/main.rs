//! `cargo xtask scale`: grows clusters one counter at a time, replaces a lost counter at each step,
//! and prints what the placements are like.
//!
//! Invariant: the placements are those of [`Placement`], and nothing is drawn at random: two runs
//! print the same.

#![allow(clippy::print_stdout, reason = "a tool that reports")]

use std::collections::BTreeSet;

use headcount_model::Partitioning;
use headcount_replication::{CounterName, Placement};

/// The partitions of each cluster.
const PARTITIONS: u16 = 256;
/// The sizes of clusters, in counters.
const SIZES: [usize; 8] = [3, 4, 5, 8, 16, 50, 100, 200];
/// The numbers of replicas.
const REPLICAS: [usize; 3] = [2, 3, 5];

const YEAR_S: f64 = 365.0 * 24.0 * 3600.0;
/// How often a counter restarts in a year, by a crash or an upgrade, and for how long.
const RESTARTS_A_YEAR: f64 = 12.0;
const RESTART_S: f64 = 60.0;
/// How many of a hundred counters lose their disk in a year. Disks alone: 1.4 (Backblaze, "Drive
/// stats for 2023").
const LOST_PERCENT_A_YEAR: f64 = 4.0;
/// How long it takes until an operator replaces a lost counter.
const REPLACED_AFTER_S: f64 = 3600.0;
/// What is stored: 10¹¹ ids of 14 bytes.
const STORED_BYTES: f64 = 14e11;
/// The speed at which one counter copies.
const COPIED_BYTES_PER_S: f64 = 100e6;

/// A cluster that has grown, and lost counters.
struct Grown {
    counters: BTreeSet<CounterName>,
    placement: Placement,
    /// The share of all replicas that the last counter to join made move; none if none joined.
    moved: Option<f64>,
}

fn counter(number: usize) -> Option<CounterName> {
    CounterName::new(&format!("c{number:04}"))
}

/// Grows a cluster from the least size. At each step the oldest counter is lost and replaced.
fn grow(partitioning: Partitioning, size: usize, replicas: usize) -> Grown {
    let mut names = (1..).map_while(counter);
    let counters: BTreeSet<_> = names.by_ref().take(SIZES[0]).collect();
    let mut grown = Grown {
        placement: Placement::new(partitioning, &counters, replicas),
        counters,
        moved: None,
    };
    for joins in names
        .by_ref()
        .take(2 * (size - SIZES[0]))
        .collect::<Vec<_>>()
        .chunks(2)
    {
        let [replacement, new] = joins else { break };
        grown.counters.pop_first();
        grown.counters.insert(replacement.clone());
        let replaced = grown.placement.changed(&grown.counters, replicas);
        grown.counters.insert(new.clone());
        grown.placement = replaced.changed(&grown.counters, replicas);
        let all = f64::from(partitioning.count()) * replicas.min(grown.counters.len()) as f64;
        grown.moved = Some(grown.placement.added_since(&replaced) as f64 / all);
    }
    grown
}

/// The seconds of a year in which some partition has no counter that runs, and the chance that
/// within a year all replicas of a partition lose their disks before one is replaced. Failures are
/// independent of each other.
fn risks(grown: &Grown, replicas: usize) -> (f64, f64) {
    let sets = grown.placement.sets().len() as f64;
    let size = grown.counters.len() as f64;
    let replicas = replicas.min(grown.counters.len()) as i32;
    let held_bytes = STORED_BYTES * f64::from(replicas) / size;
    // The replacement is empty and receives all of it.
    let copied_s = held_bytes / COPIED_BYTES_PER_S;
    let lost = LOST_PERCENT_A_YEAR / 100.0;
    let replaced_s = REPLACED_AFTER_S + copied_s;
    let down = (RESTARTS_A_YEAR * RESTART_S + lost * replaced_s) / YEAR_S;
    let without_s = sets * down.powi(replicas) * YEAR_S;
    let together = (lost * replaced_s / YEAR_S).powi(replicas - 1);
    (without_s, sets * f64::from(replicas) * lost * together)
}

/// Failures are not as independent of each other as a smaller number would claim.
fn shown(number: f64) -> String {
    match number {
        ..1e-9 => "< 10⁻⁹".to_owned(),
        ..0.01 => format!("{number:.0e}"),
        _ => format!("{number:.2}"),
    }
}

fn main() {
    println!(
        "| counters | replicas | partitions each | moved when one joins \
         | without a counter, s a year | lost a year |"
    );
    println!("|---|---|---|---|---|---|");
    let Some(partitioning) = Partitioning::new(PARTITIONS) else {
        return;
    };
    for size in SIZES {
        for replicas in REPLICAS.into_iter().filter(|replicas| *replicas <= size) {
            let grown = grow(partitioning, size, replicas);
            let loads = || {
                grown
                    .counters
                    .iter()
                    .map(|counter| grown.placement.load(counter))
            };
            let least = loads().min().unwrap_or(0);
            let most = loads().max().unwrap_or(0);
            let (without_s, lost) = risks(&grown, replicas);
            let moved = grown.moved.map(|moved| format!("{:.1} %", 100.0 * moved));
            let moved = moved.unwrap_or_default();
            let without_s = shown(without_s);
            let lost = shown(lost);
            println!(
                "| {size} | {replicas} | {least} to {most} | {moved} | {without_s} | {lost} |"
            );
        }
    }
}
