//! What one client, with a key or without, can take from a service.
//!
//! Invariant: another client is still served.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use reqwest::Method;

use super::hostile::GOOD;
use super::keys::add;
use crate::node::{ApiResponse, Node, client_builder, free_address, items, run};
use headcount_testkit::wait;

async fn post(node: &Node, key: &str, count: u64) -> ApiResponse {
    let request = node.request(Method::POST, "/items").bearer_auth(key);
    ApiResponse::of(request.json(&items("asd", 0, count))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_without_a_key_give_way_to_one_with_a_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let key = add(dir.path(), "k", &["--scope=admin"]);
    let node = Node::start_in(
        dir.path(),
        &["--connections-max=8", "--idle-timeout-ms=600s"],
    );
    let head = "GET /tenants HTTP/1.1\r\nHost: localhost\r\n";
    let (known, _) = node.send_raw(
        format!("{head}Authorization: Bearer {key}\r\n\r\n").as_bytes(),
        "true}",
    );
    let stranger = |_| node.send_raw(format!("{head}\r\n").as_bytes(), "401").0;
    let _strangers: Vec<_> = (0..7).map(stranger).collect();
    wait::until("a connection for the key", async || {
        let posted = post(&node, &key, 1).await;
        (posted.status == 200).ok_or(posted.text)
    })
    .await;
    known
        .set_read_timeout(Some(Duration::from_millis(50)))
        .expect("set");
    assert!(
        known.peek(&mut [0]).is_err(),
        "the oldest connection has a key, and stays"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn small_bodies_that_never_end_stop_no_other_client() {
    let dir = tempfile::tempdir().expect("a directory");
    let [hostile, good] = ["hostile", "good"].map(|name| add(dir.path(), name, &["--scope=write"]));
    let limits = [
        "--bodies-bytes-max=4MiB",
        "--body-bytes-max=1MiB",
        "--body-timeout-ms=600s",
    ];
    let node = Node::start_in(dir.path(), &limits);
    let head = "POST /items HTTP/1.1\r\nHost: localhost\r\nContent-Length: 65500";
    let most = format!(
        "{head}\r\nAuthorization: Bearer {hostile}\r\n\r\n{}",
        " ".repeat(65_000)
    );
    let mut held = Vec::new();
    for _ in 0..80 {
        held.push(send(node.url(), &most));
        let posted = post(&node, &good, 3_000).await;
        assert_eq!(posted.status, 200, "{}", posted.text);
    }
}

#[test]
fn world_writable_keys_are_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    add(dir.path(), "k", &["--scope=read"]);
    fs::set_permissions(dir.path().join("KEYS"), Permissions::from_mode(0o666)).expect("set");
    let refused = run(&[
        "serve",
        "--listen=127.0.0.1:0",
        "--data-dir",
        &dir.path().display().to_string(),
    ]);
    assert!(refused.stderr.contains("chmod o-w"), "{}", refused.stderr);
}

/// A request whose body never arrives.
const ENDLESS: &str = "POST /items HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n";

fn send(address: &str, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address.trim_start_matches("http://")).expect("connected");
    // It may be refused before its end.
    drop(stream.write_all(request.as_bytes()));
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_clients_cannot_hold_the_connections_for_probes() {
    let probes = free_address().to_string();
    let node = Node::start(&["--connections-max=2", "--probe-listen", &probes]);
    for url in [node.url(), &format!("http://{probes}")] {
        let _held: Vec<_> = (0..60)
            .map(|_| send(url, &format!("{ENDLESS}\r\n")))
            .collect();
        // Each of them could otherwise stay for half a minute.
        let probe = reqwest::Client::new().get(format!("{url}/healthz"));
        let answer = ApiResponse::of(probe.timeout(Duration::from_secs(20))).await;
        assert_eq!(answer.status, 200, "{url}");
    }
}

#[test]
fn a_revoked_key_keeps_no_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let key = add(dir.path(), "stolen", &["--scope=write"]);
    let node = Node::start_in(dir.path(), &[]);
    // One socket, because a client's pool may open a second connection that never showed the key.
    let head = format!("POST /items HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {key}");
    let body = r#"{"id":"5","tenant":"asd"}"#;
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let (stream, posted) = node.send_raw(request.as_bytes(), "}");
    assert!(posted.starts_with("HTTP/1.1 200"), "{posted}");
    let probe_closes = || {
        let probe = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n";
        let mut response = Vec::new();
        (&stream).write_all(probe).expect("sent");
        BufReader::new(&stream)
            .read_until(b'}', &mut response)
            .expect("a response");
        String::from_utf8_lossy(&response).contains("connection: close")
    };
    assert!(!probe_closes());
    run(&[
        "key",
        "revoke",
        "stolen",
        "--data-dir",
        &dir.path().display().to_string(),
    ]);
    wait::until_blocking("the end of the connection", || {
        probe_closes().ok_or("kept alive")
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_arrives_after_its_key_was_revoked_does_not_count() {
    let dir = tempfile::tempdir().expect("a directory");
    let key = add(dir.path(), "stolen", &["--scope=write"]);
    let node = Node::start_in(dir.path(), &[]);
    let head = format!("{ENDLESS}Authorization: Bearer {key}\r\nExpect: 100-continue\r\n\r\n");
    let (mut held, _) = node.send_raw(head.as_bytes(), "100 Continue\r\n\r\n");
    let dir = dir.path().display().to_string();
    run(&["key", "revoke", "stolen", "--data-dir", &dir]);
    wait::until("a revoked key", async || {
        let refused = post(&node, &key, 1).await;
        (refused.status == 401).ok_or(refused.text)
    })
    .await;
    write!(held, "{:100}", r#"{"id":"5","tenant":"asd"}"#).expect("sent");
    let mut status = [0; 12];
    held.read_exact(&mut status).expect("an answer");
    assert_eq!(&status, b"HTTP/1.1 401");
}

#[test]
fn a_request_that_is_cut_is_audited() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let audit = dir.path().join("audit");
    let key = add(&data_dir, "ops", &["--scope=admin"]);
    let audit_file = format!("--audit-file={}", audit.display());
    let mut node = Node::start_in(&data_dir, &[&audit_file, "--drain-timeout-ms=100"]);
    let head = format!("{ENDLESS}Authorization: Bearer {key}\r\nExpect: 100-continue\r\n\r\n");
    let _held = node.send_raw(head.as_bytes(), "100 Continue");
    node.terminate();
    let line = fs::read_to_string(audit).expect("read");
    assert!(
        line.contains("key ops") && line.contains(r#""status":null"#),
        "{line}"
    );
}

#[test]
fn a_silent_connection_is_closed_long_before_an_idle_one() {
    let node = Node::start(&["--idle-timeout-ms=600000"]);
    let mut silent = send(node.url(), "");
    silent
        .set_read_timeout(Some(Duration::from_secs(30)))
        .expect("set");
    silent.read_to_end(&mut Vec::new()).expect("closed");
}

#[test]
fn connections_keep_no_memory_for_huge_heads() {
    let node = Node::start_with_many_cores(&["--idle-timeout-ms=600000"]);
    let before = node.resident_bytes();
    let long = "x".repeat(380_000);
    let head = format!("GET /healthz HTTP/1.1\r\nHost: localhost\r\nX-Long: {long}\r\n\r\n");
    let stay = |_| {
        let mut stream = send(node.url(), &head);
        // An answer, or the end of the connection.
        drop(stream.read(&mut [0]));
        stream
    };
    let _held: Vec<_> = (0..400).map(stay).collect();
    let grown = node.resident_bytes().saturating_sub(before);
    assert!(grown < 80 << 20, "{grown} bytes more");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_bodies_that_never_end_stop_no_other_address() {
    let node = Node::start(&[
        "--bodies-bytes-max=4194304",
        "--body-bytes-max=1048576",
        "--body-timeout-ms=600000",
    ]);
    let head = "POST /items HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json";
    let most = format!(
        "{head}\r\nContent-Length: 100100\r\n\r\n{}",
        " ".repeat(100_000)
    );
    let good = client_builder()
        .local_address(GOOD)
        .build()
        .expect("a client");
    let mut held = Vec::new();
    let body = items("asd", 0, 5_000);
    for _ in 0..50 {
        held.push(send(node.url(), &most));
        let posted = ApiResponse::of(good.post(format!("{}/items", node.url())).json(&body)).await;
        assert_eq!(posted.status, 200, "{}", posted.text);
    }
}
