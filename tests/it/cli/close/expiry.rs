//! Closings against a service whose old readings have expired.
//!
//! Invariant: an expiry causes neither a refund nor an empty bill.

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::json;

use super::{Books, MAY, Node, Server, assert_warns, exchange, output, post, reading, server};
use crate::cli::load::answer;

const JUNE_ROW: &str = "a,cost,06-01,07-01,6,1,false,6";
const REMEDY: &str = "add --final-before 2025-06-01T00:00:00Z";
const FINAL_MAY: &str = "--to 2025-07-01 --final-before 2025-06-01";

/// Raises the horizon and purges. `day` is like `06-01`.
fn expire(url: &str, day: &str) {
    output(
        url,
        &format!("expire --before 2025-{day} --tz UTC --yes --force"),
    );
}

/// May is closed. From May to July, a month's reading has the month's number as id and cost.
async fn closed_may(flags: &str) -> (Node, Books) {
    let node = Node::start(&["--partitions", "2"]);
    let books = Books::new();
    let monthly =
        (5..=7).map(|month| reading("a", month, &format!("0{month}-10"), month as i64, 0));
    post(&node, "/readings", monthly.collect()).await;
    books.close(node.url(), &format!("{MAY}{flags}"));
    (node, books)
}

/// A proxy that calls `action` with the node's URL before each request that contains `text`.
fn before(
    node: &Node,
    text: &'static str,
    action: impl Fn(&str) + Send + Sync + 'static,
) -> Server {
    let url = node.url().to_owned();
    server(move |(line, _), _| {
        if line.contains(text) {
            action(&url);
        }
        exchange(&url, line, "")
    })
}

fn raise_to_june(url: &str) {
    let response = exchange(url, "POST /expire?before=2025-06-01&tz=UTC HTTP/1.1", "");
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_open_period_stops_a_closing_until_it_is_made_final() {
    let (node, books) = closed_may("").await;
    expire(node.url(), "06-01");
    for flag in ["--refund-missing", "--recheck", "--dry-run"] {
        books.refuses(node.url(), &format!("--to 2025-07-01 {flag}"), REMEDY);
    }
    let june = books.close(
        node.url(),
        &format!("{FINAL_MAY} --recheck --refund-missing"),
    );
    assert_warns(&june, "have expired, so the periods from 2025-05-01");
    assert_eq!(books.csv()[1..], [JUNE_ROW]);
    assert!(books.close(node.url(), MAY).stdout.contains("5  1 reading"));

    expire(node.url(), "06-01T00:00:00.001");
    let july = "--to 2025-08-01 --final-before";
    books.refuses(
        node.url(),
        &format!("{july} 2025-06-01"),
        "add --final-before 2025-07-01",
    );
    books.close(node.url(), &format!("{july} 2025-07-01T00:00:00Z"));
    assert_eq!(books.csv()[1..], ["a,cost,07-01,08-01,7,1,false,7"]);
    assert_eq!(books.close(node.url(), "--to 2025-09-01").stderr, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_period_that_expired_before_its_closing_needs_a_new_folder() {
    let (node, books) = closed_may("").await;
    let new = Books::new();
    expire(node.url(), "06-05");
    let from = "--from 2025-06-05T00:00:00Z";
    books.refuses(
        node.url(),
        "--to 2025-07-01 --final-before 2025-07-01",
        from,
    );
    new.refuses(node.url(), &format!("{MAY} --tenant unknown"), from);
    new.close(node.url(), &format!("--meter cost {from} --to 2025-07-01"));
    assert_eq!(new.csv()[1..], ["a,cost,06-05,07-01,6,1,false,6"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn books_whose_usage_has_all_expired_keep_closing() {
    for tenants in ["", " --tenant a"] {
        let (node, books) = closed_may(tenants).await;
        books.close(node.url(), "--to 2025-08-01 --final-before 2025-08-01");
        expire(node.url(), "07-20");
        let august = books.close(node.url(), "--to 2025-09-01 --final-before 2025-09-01");
        assert_eq!((&*august.stderr, books.csv().len()), ("", 1));

        let other = Node::start(&[]);
        raise_to_june(other.url());
        let september = "--to 2025-10-01 --final-before 2025-10-01";
        books.refuses(other.url(), september, "none of the billed meters");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stub_is_a_successor_from_the_billed_revision_on() {
    let (node, books) = closed_may("").await;
    post(&node, "/readings", reading("a", 6, "06-10", 6, 1)).await;
    books.close(node.url(), FINAL_MAY);
    let other = Node::start(&[]);
    raise_to_june(other.url());
    post(&other, "/readings", reading("a", 6, "05-10", 6, 0)).await;
    books.refuses(other.url(), "--to 2025-08-01", "post again");
    post(&other, "/readings", reading("a", 6, "05-10", 6, 1)).await;
    books.close(other.url(), "--to 2025-08-01");
    assert_eq!(books.csv()[1..], ["a,cost,06-01,07-01,-6,-1,true,0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_horizon_that_rises_during_a_closing_has_the_same_effect() {
    for request in ["measure=digest", " /meters?", "/readings?"] {
        let (node, books) = closed_may("").await;
        let proxy = before(&node, request, raise_to_june);
        books.refuses(
            &proxy.url,
            "--to 2025-07-01 --recheck --refund-missing",
            REMEDY,
        );

        let (node, books) = closed_may("").await;
        let proxy = before(&node, request, raise_to_june);
        let june = books.close(
            &proxy.url,
            &format!("{FINAL_MAY} --recheck --refund-missing"),
        );
        assert_warns(&june, "have expired");
        assert_eq!(books.csv()[1..], [JUNE_ROW], "{request}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_reading_that_returns_and_expires_before_its_lookup_is_not_refunded() {
    let (_live, books) = closed_may("").await;
    let restored = Node::start(&[]);
    let proxy = before(&restored, "/readings/by-id", |url| {
        let again = reading("a", 5, "05-10", 5, 0).to_string();
        exchange(url, "POST /readings HTTP/1.1", &again);
        raise_to_june(url);
    });
    books.refuses(&proxy.url, "--to 2025-07-01", REMEDY);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_may_block_the_route_of_the_horizon() {
    for status in ["403 Forbidden", "404 Not Found"] {
        let (node, books) = closed_may("").await;
        let url = node.url().to_owned();
        raise_to_june(&url);
        let proxy = server(move |(line, _), _| {
            if line.contains(" /expire") {
                answer(status, "", "")
            } else {
                exchange(&url, line, "")
            }
        });
        books.refuses(&proxy.url, "--to 2025-07-01", REMEDY);
        books.close(&proxy.url, FINAL_MAY);
        assert_eq!(books.csv()[1..], [JUNE_ROW]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_tenant_does_not_keep_expired_periods_open() {
    let (node, books) = closed_may("").await;
    raise_to_june(node.url());
    let next_id = AtomicU64::new(100);
    let proxy = before(&node, " /items/a/", move |url| {
        let id = next_id.fetch_add(1, Ordering::Relaxed);
        let late = json!([reading("a", id, "06-20", 1, 0)]);
        exchange(url, "POST /readings HTTP/1.1", &late.to_string());
    });
    assert_warns(&books.close(&proxy.url, FINAL_MAY), "still changing");
}
