//! Closings of tenants that are large enough to have several stretches in a period.
//!
//! Invariant: a closing that lists only the changed stretches equals one with `--recheck`.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};

use super::{
    Books, Node, Ran, Server, assert_warns, by_value, copy_of, entries, exchange, items, listed,
    parsed, post, recording, server,
};
use crate::checker::Dice;

/// The readings of May, which have three stretches.
const READINGS: u64 = 7_000;
const MAY_SECONDS: u64 = 1_746_057_600;
const INTERVAL_SECONDS: u64 = 360;
const SUMS: &str = "--meter cost --meter ms --by model";
const MEASURES: &str = "--meter cost:max --meter cost:latest --meter cost:distinct:user";

/// `place` is the time, in intervals since May began.
fn reading(id: u64, place: u64, revision: u64, values: &Value) -> Value {
    let model = ["l", "s"][id as usize % 2];
    json!({
        "tenant": "a", "id": id.to_string(), "time": MAY_SECONDS + INTERVAL_SECONDS * place,
        "revision": revision, "values": values,
        "dimensions": {"model": model, "user": format!("u{}", id % 5)},
    })
}

/// Starts a node with the readings that the books of releases 0.8 and 0.9 have billed for May.
async fn node_with_may() -> Node {
    let node = Node::start(&["--partitions", "2"]);
    let may = (0..READINGS).map(|id| reading(id, id, 0, &json!({"cost": id % 7, "ms": 1})));
    post(&node, "/readings", may.collect()).await;
    node
}

fn close_may(node: &Node, meters: &str) -> Books {
    let books = Books::new();
    books.close(
        node.url(),
        &format!("{meters} --from 2025-05-01 --to 2025-06-01"),
    );
    books
}

/// The number of entries in the lists that a proxy was asked for.
fn listed_entries(node: &Node, proxy: &Server) -> usize {
    let requests = proxy.requests.lock();
    let lists = requests
        .iter()
        .filter(|(line, _)| line.contains("/readings?"));
    let bodies = lists.map(|(line, _)| exchange(node.url(), line, ""));
    bodies
        .map(|body| body.matches("\"revision\"").count())
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_reading_costs_its_stretch_and_not_its_period() {
    let node = node_with_may().await;
    let all = [SUMS, &format!("{SUMS} {MEASURES}")].map(|meters| close_may(&node, meters));
    let index = fs::read_to_string(all[0].closings()[0].join("index.ndjson")).expect("read");
    assert_eq!(index.lines().count(), 3, "{index}");
    for (month, place, entries, total) in
        [(7, READINGS - 1, 1_001, 10_550), (8, 4_000, 3_001, 10_600)]
    {
        let late = reading(READINGS + 2 * month, place, 0, &json!({"cost": 50}));
        post(&node, "/readings", late).await;
        for books in &all {
            let proxy = recording(&node);
            books.close(&proxy.url, &format!("--to 2025-{month:02}-01"));
            assert_eq!(
                books.csv()[1],
                format!("a,cost,l,05-01,06-01,50,1,true,{total}")
            );
            assert_eq!(listed_entries(&node, &proxy), entries);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stretches_that_release_0_9_has_booked_are_not_listed_again() {
    let node = node_with_may().await;
    post(&node, "/readings", reading(1, 1, 1, &json!({"cost": 100}))).await;
    post(&node, "/readings/voids", items("a", 2, 1)).await;
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let books = copy_of(&root.join("tests/fixtures/261e863a/books"));
    let late = reading(READINGS, READINGS - 1, 0, &json!({"cost": 50}));
    post(&node, "/readings", late).await;
    let proxy = recording(&node);
    books.close(&proxy.url, "--to 2025-08-01");
    assert_eq!(books.csv()[1], "a,cost,l,05-01,06-01,50,1,true,10548");
    assert_eq!(listed_entries(&node, &proxy), 1_001);
    assert_eq!(books.billed("a"), by_value(&listed(&node, "a", "").await));
}

/// A proxy that moves an id of May to June before each of the first `moves` lists of June.
fn correcting(node: &Node, moves: u64) -> Server {
    let url = node.url().to_owned();
    let lists = AtomicU64::new(0);
    server(move |(line, _), _| {
        if line.contains("/readings?") && line.contains("from=2025-06-01") {
            let id = lists.fetch_add(1, Ordering::Relaxed);
            if id < moves {
                exchange(
                    &url,
                    "POST /readings HTTP/1.1",
                    &moved_to_june(id).to_string(),
                );
            }
        }
        exchange(&url, line, "")
    })
}

/// A correction that moves an id of May to June.
fn moved_to_june(id: u64) -> Value {
    reading(id, READINGS + 500, 9, &json!({"cost": 1}))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_that_moves_during_the_listing_is_billed_once() {
    // After two moves, the last attempt reads both months in one list.
    for moves in [1, 2] {
        let node = node_with_may().await;
        let books = close_may(&node, SUMS);
        let late = reading(READINGS, 5, 0, &json!({"cost": 50}));
        post(&node, "/readings", json!([late, moved_to_june(10)])).await;
        let ran = books.close(&correcting(&node, moves).url, "--to 2025-07-01");
        assert_eq!(ran.stderr, "");
        let billed = books.billed("a");
        assert_eq!(billed.len() as u64, 2 * READINGS + 1);
        assert_eq!(billed, by_value(&listed(&node, "a", "").await));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_tenant_is_billed_each_id_once_and_the_next_closing_catches_up() {
    let node = node_with_may().await;
    let books = close_may(&node, SUMS);
    post(&node, "/readings", moved_to_june(0)).await;
    let url = node.url().to_owned();
    let ids = AtomicU64::new(1);
    let proxy = server(move |(line, _), _| {
        let moved = moved_to_june(ids.fetch_add(1, Ordering::Relaxed));
        exchange(&url, "POST /readings HTTP/1.1", &moved.to_string());
        exchange(&url, line, "")
    });
    assert_warns(
        &books.close(&proxy.url, "--to 2025-07-01"),
        "still changing",
    );
    assert_eq!(books.billed("a").len() as u64, 2 * READINGS);
    books.close(node.url(), "--to 2025-08-01");
    assert_eq!(books.billed("a"), by_value(&listed(&node, "a", "").await));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reading_whose_meters_were_corrected_in_turn_comes_back_whole() {
    let live = node_with_may().await;
    let restored = node_with_may().await;
    let books = close_may(&live, SUMS);
    for (month, values) in [(7, json!({"cost": 9})), (8, json!({"ms": 9}))] {
        post(&live, "/readings", reading(5, 5, month, &values)).await;
        books.close(live.url(), &format!("--to 2025-{month:02}-01"));
    }
    assert!(!close_both_ways(
        &books,
        restored.url(),
        "--to 2025-09-01",
        0
    ));
}

/// A late reading, a correction or a void. Ids and times are few, so that changes meet.
fn random_change(dice: &mut Dice, revision: u64) -> (&'static str, Value) {
    let mut place = || dice.of(&[0, 2_995, 4_000, 5_995, READINGS, 7_500]) + dice.below(8);
    let id = place();
    let elsewhere = place();
    let cost = dice.below(120) as i64 - 10;
    let ms = dice.below(9);
    let values = dice.of(&[
        json!({"cost": cost}),
        json!({"ms": ms}),
        json!({"cost": cost, "ms": ms}),
    ]);
    match dice.below(5) {
        0 => ("/readings/voids", items("a", id, 1)),
        1 => ("/readings", reading(id, id, revision, &values)),
        2 => ("/readings", reading(id, elsewhere, revision, &values)),
        _ => {
            let mut late = reading(10_000 + dice.below(1_000), elsewhere, 0, &values);
            late["dimensions"]["user"] = json!(format!("é\"{ms}"));
            ("/readings", late)
        }
    }
}

/// What a run has printed and booked, in an order that does not depend on its path.
fn outcome(books: &Books, ran: &Ran) -> (Option<i32>, Vec<String>, String, Vec<String>) {
    let last = books.closings().pop().expect("a closing");
    let mut printed = Vec::from_iter(ran.stderr.lines().map(str::to_owned));
    printed.retain(|line| line.contains(" again: "));
    let mut lines = Vec::from_iter(entries(&last).iter().map(Value::to_string));
    let index = fs::read_to_string(last.join("index.ndjson")).expect("read");
    let records = index
        .lines()
        .map(parsed)
        .filter(|record| record["digests"] != json!({}));
    let fields = ["period", "stretch", "digests"];
    lines.extend(records.map(|record| json!(fields.map(|field| &record[field])).to_string()));
    printed.sort();
    lines.sort();
    let totals = fs::read_to_string(last.join("totals.ndjson")).expect("read");
    (ran.status.code(), printed, totals, lines)
}

/// Closes a month in `books`, and in a copy with `--recheck`. Returns whether both succeeded.
#[track_caller]
fn close_both_ways(books: &Books, url: &str, flags: &str, seed: u64) -> bool {
    let copy = copy_of(books.0.path());
    let short = books.run(url, flags);
    let complete = copy.run(url, &format!("{flags} --recheck"));
    assert_eq!(
        outcome(books, &short),
        outcome(&copy, &complete),
        "seed {seed}: {flags}"
    );
    if !short.status.success() {
        assert_warns(&short, " again: ");
    }
    short.status.success()
}

/// Returns the number of closings that stopped at a loss.
async fn change_and_close(seed: u64) -> usize {
    let live = node_with_may().await;
    let restored = node_with_may().await;
    let (books, first_month) = match seed % 3 {
        0 => (close_may(&live, SUMS), 7),
        1 => (close_may(&live, &format!("{SUMS} {MEASURES}")), 7),
        _ => {
            post(&live, "/readings", reading(1, 1, 1, &json!({"cost": 100}))).await;
            post(&live, "/readings/voids", items("a", 2, 1)).await;
            let root = Path::new(env!("CARGO_MANIFEST_DIR"));
            (copy_of(&root.join("tests/fixtures/45519acf/books")), 8)
        }
    };
    let mut dice = Dice::seeded(seed);
    let mut losses = 0;
    for (round, month) in (first_month..first_month + 4).enumerate() {
        for _ in 0..dice.of(&[2, 12]) {
            let (path, body) = random_change(&mut dice, 1 + round as u64);
            post(&live, path, body.clone()).await;
            if dice.below(3) > 0 {
                post(&restored, path, body).await;
            }
        }
        // The third closing reads a node that has lost changes, and the fourth finds them again.
        let url = if round == 2 {
            restored.url()
        } else {
            live.url()
        };
        let flags = format!("--to 2025-{month:02}-01 --ignore-other-meters");
        if !close_both_ways(&books, url, &flags, seed) {
            losses += 1;
            assert!(close_both_ways(
                &books,
                url,
                &format!("{flags} --refund-missing"),
                seed
            ));
        }
    }
    let mut billed = listed(&live, "a", "").await;
    if first_month == 8 {
        // The older books do not bill `ms`.
        for entry in &mut billed {
            entry["values"]
                .as_object_mut()
                .expect("values")
                .remove("ms");
        }
    }
    assert_eq!(books.billed("a"), by_value(&billed), "seed {seed}");
    losses
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_the_changed_stretches_bills_what_a_recheck_bills() {
    let is_long = std::env::var_os("HEADCOUNT_TEST_LONG").is_some();
    let mut losses = 0;
    for seed in 0..if is_long { 30 } else { 3 } {
        losses += change_and_close(seed).await;
    }
    assert!(losses > 0, "no closing met a loss");
}
