//! The log, line by line, as a program reads it.
//!
//! Invariant: in JSON, every line of the log is an object. An error response is logged with the id
//! of its request.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Instant;

use serde_json::{Value, json};

use crate::node::{ApiResponse, Node, TEST_TIMEOUT, client_builder, headcount};
use headcount_testkit::process::wait;
use headcount_testkit::wait::until;

/// Starts a node whose output and log go to the same file.
fn start_into(log: &File, mut command: Command, data: &Path, flags: &[&str]) -> Child {
    command
        .args(["serve", "--listen", "127.0.0.1:0", "--data-dir"])
        .arg(data)
        .args(flags)
        .stdout(log.try_clone().expect("a file"))
        .stderr(log.try_clone().expect("a file"));
    command.spawn().expect("the program starts")
}

/// The log line with the address of the node, as soon as it is in the log.
async fn greeting_in(log: &Path) -> Value {
    until("a node that listens", async || {
        let text = std::fs::read_to_string(log).expect("a log");
        match text.lines().find(|line| line.contains("is listening on")) {
            Some(line) => Ok(serde_json::from_str(line).expect("JSON")),
            None => Err(text),
        }
    })
    .await
}

/// The messages of a log. Asserts that each line is JSON with a message.
fn messages(log: &str) -> Vec<String> {
    let message = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap_or_else(|_| panic!("no JSON: {line}"));
        line["message"].as_str().expect("a message").to_owned()
    };
    log.lines().map(message).collect()
}

#[tokio::test]
async fn every_line_of_a_json_log_is_json() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let log = dir.path().join("log");
    let file = File::create(&log).expect("a file");
    let json = ["--log-format", "json"];
    let mut node = start_into(&file, headcount(), &data, &json);
    let greeting = greeting_in(&log).await;
    let url = greeting["url"].as_str().expect("an address");
    assert!(url.starts_with("http://127.0.0.1:"), "{greeting}");
    // Errors before the log is started, by wrong usage, and later.
    for (args, status) in [
        (&["--items-max", "0"][..], 2),
        (&["--nonsense"], 2),
        (&[], 1),
    ] {
        let mut twin = start_into(&file, headcount(), &data, &[&json, args].concat());
        assert_eq!(
            wait(&mut twin, TEST_TIMEOUT).expect("an end").code(),
            Some(status)
        );
    }
    // A panic in a task; debug builds let a test choose the task.
    let mut command = headcount();
    command
        .env("HEADCOUNT_TEST_PANIC", "metrics-upkeep")
        .env("RUST_BACKTRACE", "1");
    let mut panics = start_into(&file, command, &dir.path().join("panics"), &json);
    assert_eq!(
        wait(&mut panics, TEST_TIMEOUT).expect("an end").code(),
        Some(1)
    );
    node.kill().expect("killed");
    node.wait().expect("waited");
    let text = std::fs::read_to_string(&log).expect("a log");
    let lines = messages(&text);
    for told in [
        "items-max is \"0\"",
        "unexpected argument '--nonsense' found",
        "is in use by another process",
        "a thread panicked",
        "the task metrics-upkeep panicked",
    ] {
        assert!(
            lines.iter().any(|line| line.contains(told)),
            "{told} in {text}"
        );
    }
}

/// Sends strong reads with a timeout of 0 until one is answered with 503. Returns the id of that
/// request, which header and body of the answer contain.
async fn refused_for_want_of_time(node: &Node, id: Option<&str>) -> String {
    // Such a read has no answer, unless the commit is faster.
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let path = "/items/a/count?consistency=strong&timeout_ms=0";
        let mut request = node.request(reqwest::Method::GET, path);
        if let Some(id) = id {
            request = request.header("X-Request-Id", id);
        }
        let answer = ApiResponse::of(request).await;
        if answer.status == 503 {
            answer.assert_problem(503, "no-majority");
            assert_eq!(
                answer.json["request_id"],
                json!(answer.header("x-request-id"))
            );
            return answer.header("x-request-id").to_owned();
        }
        assert!(Instant::now() < deadline, "{}", answer.text);
    }
}

/// The log lines about failed requests, once they report `count` requests.
async fn lines_of_refusals(node: &Node, count: u64) -> Vec<Value> {
    until(&format!("{count} logged failures"), async || {
        let log = node.log();
        let lines = log
            .lines()
            .map(|line| serde_json::from_str(line).expect("JSON"));
        let refused = lines.filter(|line: &Value| line["message"] == "request failed");
        let refused: Vec<Value> = refused.collect();
        let times = refused.iter().filter_map(|line| line["times"].as_u64());
        if times.sum::<u64>() == count {
            Ok(refused)
        } else {
            Err(log)
        }
    })
    .await
}

#[tokio::test]
async fn server_errors_are_logged_with_the_request_id() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    std::fs::create_dir(&data).expect("made");
    let node = Node::start_in(&data, &[]);
    let ask = async |id: Option<&str>| refused_for_want_of_time(&node, id).await;
    assert_eq!(ask(Some("night-1")).await, "night-1");
    let made = ask(None).await;
    assert!(made.len() > 8, "{made}");
    let mut last = String::new();
    for _ in 0..20 {
        last = ask(None).await;
    }
    assert_ne!(made, last);
    let lines = lines_of_refusals(&node, 22).await;
    assert_eq!(lines[0]["request_id"], "night-1");
    assert_eq!(lines[0]["times"], 1);
    assert_eq!(lines[0]["status"], 503);
    assert_eq!(lines[0]["route"], "/items/{tenant}/count");
    assert_eq!(
        lines.last().map(|line| &line["request_id"]),
        Some(&json!(last))
    );
    assert!(lines.len() < 22, "they are counted: {lines:?}");
    // A successful response has no id.
    let answer = node.get("/items/a/count").await;
    assert_eq!(
        (answer.status.as_u16(), answer.header("x-request-id")),
        (200, "")
    );
}

/// The procedure of docs/reference/logs.md: from the id of a request to its batch, and from there
/// to the commit.
#[tokio::test]
async fn an_item_can_be_traced_by_its_request_id() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let log = dir.path().join("log");
    let file = File::create(&log).expect("a file");
    let flags = ["--log-format", "json", "--log", "debug"];
    let mut node = start_into(&file, headcount(), &data, &flags);
    let greeting = greeting_in(&log).await;
    let url = greeting["url"].as_str().expect("an address");
    let client = client_builder().build().expect("a client");
    for id in ["order-6", "order-7"] {
        let post = client.post(format!("{url}/items"));
        let post = post.header("X-Request-Id", id);
        let answer = post.json(&json!({"id": id, "tenant": "a"})).send().await;
        assert_eq!(answer.expect("answered").status(), 200);
    }
    node.kill().expect("killed");
    node.wait().expect("waited");
    let text = std::fs::read_to_string(&log).expect("a log");
    let lines: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    let says = |message: &'static str| lines.iter().filter(move |line| line["message"] == message);
    let mut acknowledged = says("post acknowledged");
    let acknowledged = acknowledged
        .find(|line| line["span"]["request_id"] == "order-7")
        .expect("the request is in the log");
    assert_eq!(acknowledged["sequence"], 2, "{text}");
    let batch = |line: &Value| ["epoch", "sequence"].map(|name| line[name].clone());
    let committed = says("batch committed").filter(|line| batch(line) == batch(acknowledged));
    assert_eq!(committed.count(), 1, "{text}");
}

#[tokio::test]
async fn flagged_posts_are_logged_once_a_minute_and_without_ids() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let log = dir.path().join("log");
    let file = File::create(&log).expect("a file");
    let mut node = start_into(&file, headcount(), &data, &["--log-format", "json"]);
    let url = greeting_in(&log).await["url"]
        .as_str()
        .expect("an address")
        .to_owned();
    let client = client_builder().build().expect("a client");
    let begun = Instant::now();
    let event = json!({"id": "secret", "tenant": "a", "time": "2025-05-01"});
    for _ in 0..20 {
        let post = client.post(format!("{url}/events?partial=true"));
        ApiResponse::of(post.json(&[&event, &event])).await;
    }
    let minutes = begun.elapsed().as_secs() / 60;
    let lines = until("the line", async || {
        let text = std::fs::read_to_string(&log).expect("a log");
        let lines = text.lines().filter(|line| line.contains("post flagged"));
        let lines = Vec::from_iter(lines.map(str::to_owned));
        if lines.is_empty() {
            Err(text)
        } else {
            Ok(lines)
        }
    })
    .await;
    node.kill().expect("killed");
    node.wait().expect("ended");
    assert!(lines.len() as u64 <= 1 + minutes, "{lines:?}");
    assert!(!lines[0].contains("secret"), "{lines:?}");
    let line: Value = serde_json::from_str(&lines[0]).expect("JSON");
    let fields = ["outcome", "reason", "items", "last_tenant"].map(|field| line[field].clone());
    assert_eq!(
        json!(fields),
        json!(["left-out", "time-without-offset", 2, "a"])
    );
}
