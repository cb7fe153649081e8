//! The formula for memory in docs/operating/sizing.md.
//!
//! Invariant: at its peak, a service needs no more than the formula says, with each kind of data.

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use crate::api::meters::post;
use crate::node::{ApiResponse, Node, items};

const MIB: u64 = 1024 * 1024;
/// What the program itself takes as users build it. A test build is more than twice as large.
const PROGRAM_BYTES: u64 = 14 * MIB;

/// The terms of the formula, beside `memory-mb`.
const BASE_MIB: u64 = 34;
const BYTES_PER_KEY: f64 = 0.15;
const BYTES_PER_KEY_OF_MANY_TENANTS: f64 = 0.5;
/// What a commit needs for each reading with two values and two short dimensions.
const COMMIT_KB_PER_READING: f64 = 0.8;
/// What each of the posts that are being parsed needs for such a reading.
const PARSED_KB_PER_READING: f64 = 0.3;
const PARSED_POSTS: u64 = 4;

/// Number of tenants from which on their names take up to a quarter of `memory-mb` more.
const MANY_TENANTS: u64 = 100_000;

const PER_POST: u64 = 10_000;

#[derive(Debug, Clone, Copy)]
enum Kind {
    Items,
    Events,
    Readings,
}

/// What a service is given.
#[derive(Debug)]
struct Load {
    kind: Kind,
    memory_mb: u64,
    ids: u64,
    tenants: u64,
}

impl Load {
    /// The most memory by the formula, in bytes.
    fn bytes_max(&self) -> u64 {
        let budget = self.memory_mb * MIB;
        let (names, per_key) = if self.tenants < MANY_TENANTS {
            (0, BYTES_PER_KEY)
        } else {
            (budget / 4, BYTES_PER_KEY_OF_MANY_TENANTS)
        };
        let commit = (COMMIT_KB_PER_READING * 1_000.0) as u64 * PER_POST;
        let (keys, added) = match self.kind {
            Kind::Items => (self.ids, 0),
            Kind::Events => (2 * self.ids, 0),
            Kind::Readings => (self.ids, budget / 2 + commit),
        };
        BASE_MIB * MIB + budget + names + (keys as f64 * per_key) as u64 + added
    }

    fn path(&self) -> &'static str {
        match self.kind {
            Kind::Items => "/items",
            Kind::Events => "/events",
            Kind::Readings => "/readings",
        }
    }

    fn line(&self, id: u64) -> String {
        let tenant = id % self.tenants;
        let time = 1_746_057_600 + id;
        let rest = match self.kind {
            Kind::Items => String::new(),
            Kind::Events => format!(r#","time":{time}"#),
            Kind::Readings => format!(
                r#","time":{time},"values":{{"in":{},"out":7}},"dimensions":{{"m":"{}","r":"eu"}}"#,
                id % 1_000,
                id % 3
            ),
        };
        format!("{{\"id\":\"{id}\",\"tenant\":\"t{tenant:07}\"{rest}}}\n")
    }

    /// Checks the peak while the service takes the load, and while it recovers from `kill -9`.
    async fn check(self) {
        let flags = ["--memory-mb", &self.memory_mb.to_string()];
        let mut node = Node::start_with_many_cores(&flags);
        for first in (0..self.ids).step_by(PER_POST as usize) {
            let lines = String::from_iter((first..first + PER_POST).map(|id| self.line(id)));
            let request = node.request(Method::POST, self.path()).body(lines);
            let request = request.header("Content-Type", "application/x-ndjson");
            let answer = ApiResponse::of(request).await;
            assert_eq!(answer.status, 200, "{}", answer.text);
        }
        self.assert_peak(&node, "posts");
        node.kill_and_restart(&flags);
        node.count("t0000000").await;
        self.assert_peak(&node, "recovery");
    }

    fn assert_peak(&self, node: &Node, during: &str) {
        let peak = PROGRAM_BYTES + node.peak_anonymous_bytes();
        let most = self.bytes_max();
        let told = format!("{self:?}, {during}: {} of {} MiB", peak / MIB, most / MIB);
        eprintln!("{told}");
        assert!(peak <= most, "{told}");
    }
}

#[test]
fn the_manual_has_the_numbers_that_are_measured() {
    let (_, memory) = include_str!("../../docs/operating/sizing.md")
        .split_once("\n## Memory\n")
        .expect("the section");
    let words = memory.split(|character: char| !character.is_ascii_digit() && character != '.');
    let numbers = Vec::from_iter(words.filter_map(|word| word.parse::<f64>().ok()));
    assert_eq!(numbers[..2], [BASE_MIB as f64, BYTES_PER_KEY]);
    for number in [
        BYTES_PER_KEY_OF_MANY_TENANTS,
        COMMIT_KB_PER_READING,
        PARSED_KB_PER_READING,
    ] {
        assert!(
            numbers.contains(&number),
            "docs/operating/sizing.md lacks {number}"
        );
    }
}

async fn check(kind: Kind, memory_mb: u64, ids: u64, tenants: u64) {
    let load = Load {
        kind,
        memory_mb,
        ids,
        tenants,
    };
    load.check().await;
}

#[tokio::test]
async fn memory_is_within_the_formula_for_items() {
    check(Kind::Items, 8, 600_000, 10).await;
    check(Kind::Items, 64, 1_200_000, 1_000).await;
    check(Kind::Items, 16, 400_000, 200_000).await;
}

#[tokio::test]
async fn memory_is_within_the_formula_for_events_and_readings() {
    check(Kind::Events, 8, 300_000, 10).await;
    check(Kind::Readings, 16, 150_000, 10).await;
}

/// A void is a few bytes, but its commit reads and takes out all that it displaces.
#[tokio::test]
async fn one_post_that_voids_many_wide_readings_stays_within_the_formula() {
    const IDS: u64 = 5_000;
    let flags = ["--memory-mb", "16"];
    let mut node = Node::start_with_many_cores(&flags);
    let wide = |id: u64| {
        let values = (0..16).map(|at| (format!("meter_{at}"), json!(id + at)));
        let text = |at| json!(format!("{:x<128}", (id + at) % 5));
        json!({
            "tenant": "a", "id": id, "time": 1_746_057_600 + id,
            "values": Value::from_iter(values),
            "dimensions": Value::from_iter((0..8).map(|at| (format!("d{at}"), text(at)))),
        })
    };
    for first in (0..IDS).step_by(200) {
        post(&node, "/readings", (first..first + 200).map(wide).collect()).await;
    }
    post(&node, "/readings/voids", items("a", 0, IDS)).await;
    let load = Load {
        kind: Kind::Readings,
        memory_mb: 16,
        ids: IDS,
        tenants: 1,
    };
    load.assert_peak(&node, "the void");
    node.kill_and_restart(&flags);
    let sum = node.get("/items/a/meters/meter_0?from=2025-05-01").await;
    assert_eq!(sum.json["total"], "0");
    load.assert_peak(&node, "recovery");
}

/// Many threads receive and parse these posts, and each could keep what it has freed.
#[tokio::test]
async fn a_backfill_by_many_senders_stays_within_the_formula() {
    const SENDERS: usize = 24;
    const BUDGETS_MIB: u64 = 32 + 8;
    let node = Node::start_with_many_cores(&[
        "--bodies-bytes-max=32MiB",
        "--waiting-bytes-max=8MiB",
        "--memory-mb=8",
        "--accept-timeout-ms=30000",
    ]);
    let load = Load {
        kind: Kind::Readings,
        memory_mb: 8,
        ids: PER_POST,
        tenants: 10,
    };
    let body = bytes::Bytes::from(String::from_iter((0..load.ids).map(|id| load.line(id))));
    let send = async || {
        let request = node.request(Method::POST, load.path()).body(body.clone());
        let request = request.header("Content-Type", "application/x-ndjson");
        (request.send().await).is_ok_and(|answer| answer.status() == 200)
    };
    for _ in 0..3 {
        // The posts that exceed the budgets are refused.
        let accepted = join_all((0..SENDERS).map(|_| send())).await;
        assert!(accepted.contains(&true));
    }
    let parsed = PARSED_POSTS * PER_POST * (PARSED_KB_PER_READING * 1_000.0) as u64;
    let most = load.bytes_max() + BUDGETS_MIB * MIB + parsed;
    let peak = PROGRAM_BYTES + node.peak_anonymous_bytes();
    eprintln!("{} of {} MiB", peak / MIB, most / MIB);
    assert!(peak <= most, "{} of {} MiB", peak / MIB, most / MIB);
}
