//! The formula for memory in docs/sizing.md.
//!
//! Invariant: a service never needs more than the formula says.

use reqwest::StatusCode;

use crate::node::Node;

const MIB: u64 = 1024 * 1024;
/// What the program itself takes as users build it. A test build is more than twice as large.
const PROGRAM_BYTES: u64 = 14 * MIB;

/// The formula as operators read it, without what many tenants take more.
const FORMULA: &str = "**34 MiB + `memory-mb` + 0.15 bytes an item**, however many tenants there \
                       are, and what the table adds.";

/// Number of tenants from which on their names take up to a quarter of `memory-mb` more.
const MANY_TENANTS: u64 = 100_000;

/// The most memory by the formula, in bytes.
fn bytes_max(memory_mb: u64, items: u64, tenants: u64) -> u64 {
    match tenants < MANY_TENANTS {
        true => (34 + memory_mb) * MIB + items * 15 / 100,
        false => (34 + memory_mb + memory_mb / 4) * MIB + items / 2,
    }
}

/// Posts `items` items of `tenants` tenants, and compares.
async fn check(memory_mb: u64, items: u64, tenants: u64) {
    const PER_POST: u64 = 10_000;
    let node = Node::start(&["--memory-mb", &memory_mb.to_string()]);
    for first in (0..items).step_by(PER_POST as usize) {
        let line = |id| format!("{{\"id\":\"{id}\",\"tenant\":\"t{:07}\"}}\n", id % tenants);
        let lines: String = (first..first + PER_POST).map(line).collect();
        let answer = node.post_as(Some("application/x-ndjson"), lines).await;
        assert_eq!(answer.status, StatusCode::OK, "{}", answer.text);
    }
    let resident = PROGRAM_BYTES + node.anonymous_bytes();
    let most = bytes_max(memory_mb, items, tenants);
    assert!(
        resident <= most,
        "memory-mb {memory_mb}, {items} items, {tenants} tenants: {} MiB, by the formula {} MiB",
        resident / MIB,
        most / MIB
    );
}

/// Apart from the measurement, which is too long for `cargo xtask test`.
#[test]
fn the_manual_states_the_formula_that_is_measured() {
    let sizing = include_str!("../../docs/sizing.md").replace('\n', " ");
    assert!(
        sizing.replace("  ", " ").contains(FORMULA),
        "docs/sizing.md must say: {FORMULA}"
    );
}

#[tokio::test]
async fn memory_is_within_the_documented_formula() {
    check(8, 600_000, 10).await;
    check(64, 1_200_000, 1_000).await;
    check(16, 400_000, 200_000).await;
}
