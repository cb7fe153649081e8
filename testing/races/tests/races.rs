//! Runs each scenario under many schedules.
//!
//! Invariant: a failure prints the schedule, which `shuttle::replay` runs again.

use headcount_races::{store, wake_ups};
use shuttle::scheduler::RandomScheduler;
use shuttle::{Config, Runner};

/// Bytes of a thread's stack. The store writes records on it.
const STACK_BYTES: usize = 1 << 20;

/// Runs a scenario under this many schedules, or ten times as many in a long test.
fn check(schedules: usize, scenario: fn()) {
    let is_long = std::env::var_os("HEADCOUNT_TEST_LONG").is_some();
    let mut config = Config::new();
    config.stack_size = STACK_BYTES;
    let schedules = if is_long { 10 * schedules } else { schedules };
    Runner::new(RandomScheduler::new(schedules), config).run(scenario);
}

#[test]
fn look_ups_see_whole_commits() {
    check(200, store::look_ups_beside_a_writer);
}

#[test]
fn snapshots_have_each_key_once() {
    check(200, store::snapshots_beside_a_writer);
}

#[test]
fn running_totals_count_each_line_once() {
    check(200, store::totals_beside_a_writer);
}

#[test]
fn no_wake_up_is_lost() {
    check(5_000, wake_ups::commits_wake_the_queries_that_lack_them);
    check(2_000, wake_ups::an_end_reaches_every_query);
}
