//! What a closing asks of the service, as a proxy sees it.
//!
//! Invariant: requests depend on what has changed, not on the number of periods or voids.

use serde_json::json;

use super::routes::widen;
use super::{Books, MAY, Node, by_value, exchange, items, listed, post, reading, recording};
use crate::cli::load::{answer, server};

/// Closes a period, and returns the request lines.
fn requests(node: &Node, books: &Books, flags: &str) -> Vec<String> {
    let proxy = recording(node);
    books.close(&proxy.url, flags);
    let requests = proxy.requests.lock();
    requests.iter().map(|(line, _)| line.clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn among_many_periods_only_the_changed_one_is_listed() {
    let node = Node::start(&[]);
    let books = Books::new();
    let daily = (10..22).map(|day| reading("a", day, &format!("05-{day}"), 2, 0));
    post(&node, "/readings", daily.collect()).await;
    books.close(node.url(), "--meter cost --from 2025-05-10 --to 2025-05-11");
    for day in 12..=22 {
        let sent = requests(&node, &books, &format!("--to 2025-05-{day}"));
        assert_eq!(
            sent.len(),
            7,
            "service, horizon, two digests, key, names, list: {sent:?}"
        );
    }
    // These leave the sum and the count as they are.
    post(&node, "/readings/voids", items("a", 13, 1)).await;
    post(&node, "/readings", reading("a", 99, "05-13", 2, 0)).await;
    let mut lists = requests(&node, &books, "--to 2025-05-23");
    lists.retain(|line| line.contains("/readings?"));
    assert_eq!(lists.len(), 1, "{lists:?}");
    assert!(lists[0].contains("from=2025-05-13") && lists[0].contains("to=2025-05-14"));
    assert_eq!(books.billed("a"), by_value(&listed(&node, "a", "").await));
    assert_eq!(requests(&node, &books, "--to 2025-05-24").len(), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_tenants_are_consulted_before_a_name_is_called_a_typo() {
    let node = Node::start(&[]);
    let mut other = reading("b", 1, "05-10", 5, 0);
    (other["values"]["seats"], other["dimensions"]["region"]) = (json!(1), json!("eu"));
    post(
        &node,
        "/readings",
        json!([reading("a", 1, "05-10", 5, 0), other]),
    )
    .await;
    let first = format!("{MAY} --tenant a");
    let close = |flags| Books::new().close(node.url(), &format!("{first} {flags}"));
    assert_eq!(close("--meter seats:latest --by region").stderr, "");
    assert_eq!(close("--meter unused").stderr, "");
    for (flags, nearest) in [
        ("--by modle", "model"),
        ("--meter cost:distinct:Model", "model"),
    ] {
        let why = format!("is {nearest:?}) in this period, so nothing was closed");
        Books::new().refuses(node.url(), &format!("{first} {flags}"), &why);
    }
    let typo = format!("{} --ignore-other-meters", first.replace("cost", "cots"));
    Books::new().refuses(node.url(), &typo, "is \"cost\"), so nothing was closed");
    let unused = format!("{MAY} --meter images --ignore-other-meters --tenant b");
    Books::new().refuses(node.url(), &unused, "confirm it with --ignore-meter seats");
    let confirmed = Books::new().close(node.url(), &format!("{unused} --ignore-meter seats"));
    assert_eq!(confirmed.stderr, "");
    let sent = requests(&node, &Books::new(), &first);
    assert!(!sent.concat().contains(" /meters?"), "{sent:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn many_voids_take_few_requests() {
    let node = Node::start(&["--partitions", "2"]);
    let books = Books::new();
    let all = (0..1_101).map(|id| reading("a", id, "05-10", 1, 0));
    post(&node, "/readings", all.collect()).await;
    books.close(node.url(), MAY);
    post(&node, "/readings/voids", items("a", 0, 1_100)).await;
    let sent = requests(&node, &books, "--to 2025-07-01").len();
    assert!(sent <= 12, "{sent}");
    assert_eq!(books.csv()[1..], ["a,cost,05-01,06-01,-1100,-1100,true,1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_that_are_too_much_for_one_lookup_are_looked_up_alone() {
    for status in ["400 Bad Request", "414 URI Too Long"] {
        let node = Node::start(&[]);
        let books = Books::new();
        let all = (0..3).map(|id| reading("a", id, "05-10", 1, 0));
        post(&node, "/readings", all.collect()).await;
        books.close(node.url(), MAY);
        post(&node, "/readings/voids", items("a", 0, 2)).await;
        let url = node.url().to_owned();
        let proxy = server(move |(line, _), _| match line.matches("&id=").count() {
            0 | 1 => exchange(&url, line, ""),
            _ => answer(status, "", ""),
        });
        books.close(&proxy.url, "--to 2025-07-01");
        assert_eq!(books.csv()[1..], ["a,cost,05-01,06-01,-2,-2,true,1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_id_is_billed_although_its_meters_fit_in_no_answer() {
    let node = Node::start(&["--body-bytes-max=1MiB", "--bodies-bytes-max=8MiB"]);
    let books = Books::new();
    let first = format!("{MAY} --ignore-other-meters");
    post(&node, "/readings", reading("a", 0, "05-10", 2, 0)).await;
    books.close(node.url(), &first);
    post(&node, "/readings", reading("a", 0, "06-10", 4, 1)).await;
    widen(&node, 24).await;
    let whole = node.get("/readings/by-id?tenant=a&id=0").await;
    whole.assert_problem(400, "invalid-parameter");
    books.close(node.url(), "--to 2025-07-01");
    let rows = [
        "a,cost,05-01,06-01,-2,-1,true,0",
        "a,cost,06-01,07-01,4,1,false,4",
    ];
    assert_eq!(books.csv()[1..], rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_are_looked_up_together_if_their_meters_make_the_url_too_long() {
    let node = Node::start(&[]);
    let books = Books::new();
    let all = (0..3).map(|id| reading("a", id, "05-10", 1, 0));
    post(&node, "/readings", all.collect()).await;
    books.close(node.url(), MAY);
    post(&node, "/readings/voids", items("a", 0, 2)).await;
    let url = node.url().to_owned();
    let proxy = server(move |(line, _), _| {
        if line.contains("/by-id?") && line.contains("&meter=") {
            answer("414 URI Too Long", "", "")
        } else {
            exchange(&url, line, "")
        }
    });
    books.close(&proxy.url, "--to 2025-07-01");
    assert_eq!(books.csv()[1..], ["a,cost,05-01,06-01,-2,-2,true,1"]);
    let requests = proxy.requests.lock();
    let mut lookups = requests.iter().filter(|(line, _)| line.contains("/by-id?"));
    assert!(lookups.all(|(line, _)| line.matches("&id=").count() == 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn small_tenants_take_no_request_each() {
    let node = Node::start(&["--partitions", "2"]);
    let books = Books::new();
    let all = (0..1_200).map(|id| reading(&format!("t{}", id % 600), id, "05-10", 1, 0));
    post(&node, "/readings", all.collect()).await;
    let sent = requests(&node, &books, MAY);
    assert!(sent.len() <= 15, "{sent:?}");
    assert_eq!(books.csv().len(), 1 + 600);
    assert_eq!(
        books.billed("t599"),
        by_value(&listed(&node, "t599", "").await)
    );
}
