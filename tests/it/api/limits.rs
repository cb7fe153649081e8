//! Limits from the view of a client.
//!
//! Invariant: requests that are too large, too slow or too many are rejected with the reason, and
//! the node continues.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::node::{ApiResponse, Node, TEST_TIMEOUT, free_address, items};
use headcount_testkit::Signal;

#[tokio::test]
async fn too_many_bytes_or_items_are_refused() {
    let node = Node::start(&["--body-bytes-max", "10000", "--items-max", "10"]);
    assert_eq!(node.post(&items("a", 0, 10)).await.status, 200);
    node.post(&items("a", 0, 11))
        .await
        .assert_problem(413, "too-many-items");
    let ndjson = "{\"id\":\"1\",\"tenant\":\"a\"}\n".repeat(11);
    node.post_as(Some("application/x-ndjson"), ndjson)
        .await
        .assert_problem(413, "too-many-items");
    let long = format!(
        "{{\"id\":\"1\",\"tenant\":\"a\",\"pad\":\"{}\"}}",
        "x".repeat(10_000)
    );
    node.post_as(None, long.clone())
        .await
        .assert_problem(413, "body-too-large");

    // Without an announced length, the limit applies while the body arrives.
    let head = "POST /items HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n";
    let chunk = format!("{:x}\r\n{long}\r\n", long.len());
    let (_, text) = node.send_raw(format!("{head}{chunk}").as_bytes(), "\r\n\r\n");
    assert!(text.starts_with("HTTP/1.1 413 "), "{text}");
    assert_eq!(node.count("a").await, 10);
}

#[tokio::test]
async fn a_body_that_comes_too_slowly_times_out() {
    let node = Node::start(&["--body-timeout-ms", "200"]);
    let head = "POST /items HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{\"id\"";
    let (_, text) = node.send_raw(head.as_bytes(), "urn:headcount:problem:");
    assert!(text.starts_with("HTTP/1.1 408 "), "{text}");
    assert!(
        text.contains("urn:headcount:problem:request-timeout"),
        "{text}"
    );
}

#[tokio::test]
async fn a_connection_that_says_nothing_is_closed() {
    let node = Node::start(&["--idle-timeout-ms", "200"]);
    let (_, text) = node.send_raw(b"GET /healthz HT", "never");
    assert_eq!(text, "");
}

#[tokio::test]
async fn connections_are_limited_per_address() {
    let node = Node::start(&["--address-connections-max", "3"]);
    let ask = "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n";
    let mut open = Vec::new();
    for _ in 0..3 {
        let (stream, answer) = node.send_raw(ask.as_bytes(), "\r\n\r\n");
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
        open.push(stream);
    }
    let is_served = || {
        let address = node.url().trim_start_matches("http://");
        let mut stream = TcpStream::connect(address).expect("connected");
        stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("set");
        // The connection may be closed before or after the request was sent.
        let sent = stream.write_all(ask.as_bytes());
        sent.and_then(|()| stream.read(&mut [0]))
            .is_ok_and(|read| read > 0)
    };
    assert!(!is_served(), "a fourth one");
    drop(open);
    headcount_testkit::wait::until("a free place", async || is_served().ok_or(())).await;
}

/// An orchestrator must not kill a node because it has many clients.
#[tokio::test]
async fn probes_are_answered_at_the_connection_limit() {
    let node = Node::start(&["--connections-max", "2"]);
    let ask = |path: &str| format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
    let held: Vec<_> = (0..2)
        .map(|_| node.send_raw(ask("/healthz").as_bytes(), "ok").0)
        .collect();
    for _ in 0..3 {
        for path in ["/healthz", "/readyz", "/metrics"] {
            let (_, text) = node.send_raw(ask(path).as_bytes(), "never");
            assert!(text.starts_with("HTTP/1.1 200 "), "{path}: {text}");
            assert!(text.contains("connection: close"), "{text}");
        }
        let (_, text) = node.send_raw(ask("/items/a/count").as_bytes(), "never");
        assert!(text.starts_with("HTTP/1.1 503 "), "{text}");
        assert!(text.contains("urn:headcount:problem:overloaded"), "{text}");
    }
    drop(held);
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !node
        .send_raw(ask("/items/a/count").as_bytes(), "}")
        .1
        .starts_with("HTTP/1.1 200 ")
    {
        assert!(Instant::now() < deadline, "places come back");
    }
}

/// The address for probes answers only probes, until the node ends.
#[tokio::test]
async fn probes_have_an_address_of_their_own() {
    let address = free_address().to_string();
    let node = Node::start(&["--probe-listen", &address]);
    let url = format!("http://{address}");
    let get = async |path: &str| {
        ApiResponse::of(reqwest::Client::new().get(format!("{url}{path}"))).await
    };
    for path in ["/healthz", "/readyz", "/metrics"] {
        assert_eq!(get(path).await.status, 200, "{path}");
    }
    get("/items/a/count").await.assert_problem(404, "not-found");
    assert_eq!(node.get("/healthz").await.status, 200, "there too");
}

/// Incomplete headers do not delay a shutdown.
#[tokio::test]
async fn incomplete_headers_do_not_delay_shutdown() {
    let mut node = Node::start(&["--drain-timeout-ms", "60000"]);
    let (_half, _) = node.send_raw(b"GET /healthz HT", "");
    let (_half_after_a_post, _) = node.send_raw(
        b"POST /items HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n[]POST /it",
        "accepted",
    );
    let (mut begun, _) = node.send_raw(
        b"POST /items HTTP/1.1\r\nHost: x\r\nContent-Length: 25\r\n\r\n{\"id\"",
        "",
    );
    assert_eq!(node.get("/healthz").await.status, 200, "all have come");
    let started = Instant::now();
    node.signal(Signal::TERM);
    std::thread::sleep(Duration::from_millis(1_500));
    begun
        .write_all(b":\"5\",\"tenant\":\"asd\"}")
        .expect("sent");
    let mut answer = String::new();
    begun.read_to_string(&mut answer).expect("an answer");
    assert!(
        answer.starts_with("HTTP/1.1 200 ") || answer.starts_with("HTTP/1.1 503 "),
        "{answer}"
    );
    assert!(node.wait().success());
    assert!(
        started.elapsed() < Duration::from_secs(30),
        "{:?}",
        started.elapsed()
    );
}

#[tokio::test]
async fn concurrent_bodies_share_a_memory_limit() {
    let node = Node::start(&["--body-bytes-max", "10000", "--bodies-bytes-max", "10000"]);
    let item = json!({"id": "1", "tenant": "a", "pad": "x".repeat(2_000)});
    // An announced body reserves no room.
    let head = "POST /items HTTP/1.1\r\nHost: x\r\nContent-Length: 10000\r\n\r\n";
    let (mut first, _) = node.send_raw(head.as_bytes(), "");
    assert_eq!(node.post(&item).await.status, 200);
    first.write_all(&[b' '; 9_000]).expect("sent");
    first.set_nonblocking(true).expect("set");
    let deadline = Instant::now() + TEST_TIMEOUT;
    let refused = loop {
        let answer = node.post(&item).await;
        if answer.status != 200 {
            break answer;
        }
        assert!(Instant::now() < deadline, "the first body takes room");
        // The later of the two is rejected. If that is the first body, it is sent again.
        let mut text = [0; 4096];
        if let Ok(read) = first.read(&mut text) {
            assert!(text[..read].starts_with(b"HTTP/1.1 503 "), "{text:?}");
            (first, _) = node.send_raw(head.as_bytes(), "");
            first.write_all(&[b' '; 9_000]).expect("sent");
            first.set_nonblocking(true).expect("set");
        }
    };
    refused.assert_problem(503, "overloaded");
    drop(first);
    while node.post(&item).await.status != 200 {
        assert!(Instant::now() < deadline, "the room comes back");
    }
}

/// Connections must not use the open files that the store needs.
#[tokio::test]
async fn connections_leave_file_descriptors_for_the_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let node = Node::start_limited(
        &data_dir,
        "-n 232",
        // Idle connections are closed after a while, so that a new connection of this client is
        // accepted.
        &["--memory-mb", "2", "--idle-timeout-ms", "500"],
    );
    let address = node.url().trim_start_matches("http://").to_owned();
    assert_eq!(node.post(&items("a", 0, 1)).await.status, 200);
    let idle: Vec<_> = (0..300)
        .map(|_| TcpStream::connect(&address).expect("at least in the backlog"))
        .collect();
    // Enough items for several runs.
    let deadline = Instant::now() + TEST_TIMEOUT;
    for post in 0..20 {
        let items = items("a", post * 10_000, 10_000);
        loop {
            let request = node.request(reqwest::Method::POST, "/items").json(&items);
            match ApiResponse::try_of(request).await {
                // The kept connection may have been closed because it was idle, and there may be no
                // place for a new one. The client retries like any other.
                Ok(answer) if answer.status == 503 => assert!(Instant::now() < deadline),
                Ok(answer) => break assert_eq!(answer.status, 200, "{}", answer.text),
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
        }
    }
    drop(idle);
    assert_eq!(node.count("a").await, 200_000);
}

/// The client closes its side and waits for the answer, as `nc -N` does.
#[tokio::test]
async fn a_half_closed_connection_is_answered() {
    let node = Node::start(&[]);
    let item = r#"{"id":"1","tenant":"a"}"#;
    let head = format!(
        "POST /items HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n",
        item.len()
    );
    for _ in 0..20 {
        let (mut stream, _) = node.send_raw(format!("{head}{item}").as_bytes(), "");
        stream.shutdown(Shutdown::Write).expect("ended");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("an answer");
        assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
    }
}

#[tokio::test]
async fn posts_that_would_wait_beyond_the_limit_get_503_and_nothing_is_lost() {
    let node = Node::start(&["--waiting-posts-max", "1"]);
    let posts = (0..64_u64).map(|id| {
        let node = &node;
        async move { node.post(&items("a", id, 1)).await }
    });
    let mut accepted = 0;
    for answer in futures_util::future::join_all(posts).await {
        if answer.status == 200 {
            accepted += 1;
        } else {
            answer.assert_problem(503, "overloaded");
        }
    }
    assert!(
        (1..64).contains(&accepted),
        "{accepted} of 64 were accepted"
    );
    assert_eq!(
        node.count("a").await,
        accepted,
        "a refused post counts nothing"
    );
}

/// More clients than the library's default backlog may connect while the node is busy.
#[test]
fn many_connections_may_wait_to_be_accepted() {
    const WAITING: usize = 500;
    let node = Node::start(&[]);
    let limit = std::fs::read_to_string("/proc/sys/net/core/somaxconn").expect("a limit");
    let limit: usize = limit.trim().parse().expect("a number");
    let address = node
        .url()
        .trim_start_matches("http://")
        .parse()
        .expect("an address");
    node.pause();
    let connected = (0..WAITING.min(limit))
        .map(|_| TcpStream::connect_timeout(&address, Duration::from_millis(500)));
    let connected: Vec<_> = connected.collect::<Result<_, _>>().expect("all connect");
    node.resume();
    drop(connected);
}
