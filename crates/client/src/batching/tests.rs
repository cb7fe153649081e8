//! The client in outages, at its end, and with conflicts, against the real program.
//!
//! Invariant: no test flushes where an application would not.

use std::path::Path;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use super::spool::Spool;
use super::transport::Transport;
use super::{Client, DeliveryErrorKind, Options, ReadError};
use crate::Reading;
use headcount_testkit::node::{Node, free_address};
use headcount_testkit::wait::until;

fn spool(node: &Node, home: &Path) -> Spool {
    Spool::below(Some(home.to_owned()), home, &[node.url().to_owned()], None)
}

/// A client that gives up a request at once, and has its default spool below `home`.
fn client(node: &Node, home: &Path, max_pending: usize) -> Client {
    let urls = vec![node.url().to_owned()];
    let options = Options {
        retry_for: Duration::ZERO,
        max_age: Duration::from_secs(3_600),
        max_pending,
        ..Options::default()
    };
    Client::over(
        Transport::new(urls, options).expect("a URL"),
        spool(node, home),
    )
}

fn restart(node: &mut Node) {
    let address = node.url().trim_start_matches("http://").to_owned();
    node.kill_and_restart(&["--listen", &address]);
}

/// Listens outside the range of ephemeral ports, so that nobody takes its port during an outage.
fn start() -> Node {
    Node::start(&["--listen", &free_address().to_string()])
}

fn runtime() -> Runtime {
    let runtime = Builder::new_multi_thread().enable_all().build();
    runtime.expect("a runtime")
}

fn tokens(id: &str, amount: u64, revision: u64) -> Reading {
    let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_746_100_800);
    let reading = Reading::new("acme", id).value("tokens", amount);
    reading.revision(revision).at(time)
}

async fn add_all(client: &Client) {
    client.add("acme", "é").await.expect("room");
    let event = client.add_event("acme", "ann", SystemTime::now());
    event.await.expect("room");
    client.add_reading(tokens("r", 7, 1)).await.expect("room");
}

/// Asserts that the items of [`add_all`] count, without flushing.
async fn assert_counted(client: &Client) {
    let client = client.without_flush();
    assert_eq!(client.count("acme").await.expect("exact"), 2);
    let reading = client.lookup_reading("acme", "r").await.expect("exact");
    assert_eq!(reading.meters["tokens"].value, "7");
}

#[tokio::test]
async fn an_outage_loses_nothing_and_a_full_queue_refuses_only_the_new_item() {
    let mut node = start();
    let home = TempDir::new().expect("made");
    let client = client(&node, home.path(), 3);
    node.kill();
    add_all(&client).await;
    let kept = client.flush().await.expect_err("an outage");
    assert_eq!(
        (kept.kind(), kept.failures().len()),
        (DeliveryErrorKind::Kept, 3)
    );
    let full = client.add("acme", "bob").await.expect_err("no room");
    let ids = Vec::from_iter(full.failures().iter().map(|it| &it.item.id));
    assert_eq!(
        (full.kind(), ids),
        (DeliveryErrorKind::Returned, vec![&"bob".to_owned()])
    );
    assert!(client.erase("acme").await.is_err());
    assert_eq!(
        spool(&node, home.path()).files().len(),
        2,
        "a failed flush leaves a copy"
    );

    restart(&mut node);
    let is_empty = async || match client.queue.state.lock().pending() {
        0 => Ok(()),
        pending => Err(pending),
    };
    until("the queue is delivered", is_empty).await;
    assert_counted(&client).await;
}

#[test]
fn the_end_of_the_runtime_delivers_even_for_a_client_that_is_never_dropped() {
    let node = start();
    let home = TempDir::new().expect("made");
    let client = client(&node, home.path(), 10);
    runtime().block_on(add_all(&client));
    runtime().block_on(assert_counted(&client));
    assert!(spool(&node, home.path()).files().is_empty());
}

#[test]
fn the_next_client_delivers_what_was_left_in_an_outage() {
    // A program that exits at once drops its client, but not its runtime.
    for exits in [false, true] {
        let mut node = start();
        let home = TempDir::new().expect("made");
        node.kill();
        let first = client(&node, home.path(), 10);
        let frozen = Builder::new_current_thread().enable_all().build();
        let frozen = frozen.expect("a runtime");
        frozen.block_on(add_all(&first));
        drop(first);
        let _frozen = exits.then_some(frozen);

        restart(&mut node);
        let next = client(&node, home.path(), 10);
        runtime().block_on(async {
            next.flush().await.expect("nothing of its own");
            assert_counted(&next).await;
        });
    }
}

#[tokio::test]
async fn only_a_flush_reports_a_conflict_and_only_once() {
    let node = start();
    let home = TempDir::new().expect("made");
    let client = client(&node, home.path(), 10);
    for (reading, expected) in [
        (tokens("a", 100, 0), None),
        (tokens("a", 100, 0), None),
        (tokens("a", 900, 0), Some("conflicting")),
        (tokens("a", 700, 2), None),
        (tokens("a", 100, 0), None),
        (tokens("a", 0, 1), None),
        (tokens("a", 70, 1), Some("outranked")),
    ] {
        client.add_reading(reading.clone()).await.expect("room");
        assert!(!matches!(
            client.count("acme").await,
            Err(ReadError::Delivery(_))
        ));
        let found = client.flush().await.err().map(|error| {
            assert_eq!(error.kind(), DeliveryErrorKind::Conflict);
            assert!(error.failures().is_empty() && error.to_string().contains("greater revision"));
            assert_eq!(error.conflicts()[0].reading, reading);
            error.conflicts()[0].code.clone()
        });
        assert_eq!(found.as_deref(), expected, "{reading:?}");
        client.flush().await.expect("reported already");
    }
}
