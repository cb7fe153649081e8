//! The configuration of syslog-ng in docs/guides/shippers.md.
//!
//! Invariant: every valid line of the log counts, whatever happens to the service, a proxy, the
//! shipper or the file.

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command};

use reqwest::Method;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::block;
use super::nginx::Proxy;
use crate::node::{ApiResponse, Node, free_address};
use crate::security::keys::add;
use headcount_testkit::wait::{TEST_TIMEOUT, until};
use headcount_testkit::{process, reaper};

const PAGE: &str = include_str!("../../../docs/guides/shippers.md");

/// The longest line that the page promises to ship, with its line feed.
const LINE_BYTES_MAX: usize = 8 << 20;

/// A log, and the syslog-ng that ships it.
struct Shipper {
    dir: TempDir,
    process: Option<Child>,
}

impl Shipper {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self { dir, process: None }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn append(&self, lines: &str) {
        let mut options = File::options();
        let log = options
            .create(true)
            .append(true)
            .open(self.path("app.jsonl"));
        let written = log.expect("a file").write_all(lines.as_bytes());
        written.expect("written");
    }

    fn start(&mut self, url: &str) {
        self.start_with(url, |recipe| recipe);
    }

    fn start_with(&mut self, url: &str, edit: impl FnOnce(String) -> String) {
        let dir = self.dir.path().display().to_string();
        let recipe = block(PAGE, "destination headcount")
            .replace("http://localhost:3000", url)
            .replace("/var/log", &dir)
            .replace("/var/lib/syslog-ng", &dir);
        // Its pause between attempts is a minute by default.
        let config = "@version: 3.38\noptions { time-reopen(1); };\n".to_owned() + &edit(recipe);
        fs::write(self.path("cfgfile"), config).expect("written");
        let mut command = Command::new("sh");
        command.arg(process::builds().join("tools/syslog-ng/run"));
        command.args(["--foreground", "--no-caps"]);
        for flag in ["cfgfile", "persist-file", "pidfile", "control"] {
            command.arg(format!("--{flag}")).arg(self.path(flag));
        }
        self.process = Some(reaper::spawn(&mut command));
    }

    /// `kill -9`, if it runs.
    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            reaper::kill(&mut process);
        }
    }
}

impl Drop for Shipper {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The page's example line, with a path that is longer by `padding` bytes.
fn line(tenant: &str, id: u32, padding: usize) -> String {
    block(PAGE, "\"org\"")
        .replace("acme", tenant)
        .replace(":7", &format!(":{id}"))
        .replace("/report", &format!("/report{}", "x".repeat(padding)))
}

fn lines(ids: Range<u32>, padding: usize) -> String {
    ids.map(|id| line("acme", id, padding)).collect()
}

async fn get(node: &Node, key: &str, path: &str) -> Value {
    let request = node.request(Method::GET, path).bearer_auth(key);
    ApiResponse::of(request).await.json
}

/// Waits until `acme` has this number of ids, at the time of the example line.
async fn counts(node: &Node, key: &str, ids: u32) {
    let path = "/items/acme/usage?from=2025-05-01T12:00Z&to=2025-05-01T12:15Z";
    until(&format!("{ids} shipped lines"), async || {
        let total = get(node, key, path).await["total"].clone();
        (total == ids).ok_or(total)
    })
    .await;
}

#[tokio::test]
async fn lines_count_past_broken_erased_and_forbidden_ones_and_an_outage() {
    let mut shipper = Shipper::new();
    let address = free_address().to_string();
    let data_dir = shipper.path("data");
    let admin = add(&data_dir, "ops", &["--scope=admin"]);
    let rights = ["--scope=write", "--tenant=acme", "--tenant=gone"];
    let key = add(&data_dir, "shipper", &rights);
    let flags = ["--listen", &address];
    let mut node = Node::start_in(&data_dir, &flags);
    let erasure = node.request(Method::DELETE, "/tenants/gone");
    ApiResponse::of(erasure.bearer_auth(&admin)).await;
    for tenant in ["acme", "gone", "\"", "globex", "acme"] {
        shipper.append(&line(tenant, 0, 0));
    }
    shipper.append(&line("acme", 1, 0));
    let headers = format!("headers(\"Authorization: Bearer {key}\" ");
    shipper.start_with(node.url(), |recipe| recipe.replace("headers(", &headers));
    counts(&node, &admin, 2).await;
    let flagged = get(&node, &admin, "/flagged").await;
    let rows = flagged["flagged"].as_array().expect("a list").iter();
    let mut rows = Vec::from_iter(rows.map(|row| {
        assert_eq!(row["outcome"], "left-out", "{row}");
        (row["reason"].as_str().expect("a reason"), &row["items"])
    }));
    rows.sort_by_key(|(reason, _)| *reason);
    let once = &Value::from(1);
    let expected = ["erased", "forbidden", "not-an-object"].map(|reason| (reason, once));
    assert_eq!(rows, expected);

    shipper.append(&lines(2..2_500, 0));
    node.kill_and_restart(&flags);
    counts(&node, &admin, 2_500).await;
    assert_eq!(get(&node, &admin, "/items/globex/count").await["count"], 0);
}

#[tokio::test]
async fn long_lines_count_through_nginx_and_an_overlong_one_stops_no_other() {
    let mut shipper = Shipper::new();
    let node = Node::start(&[]);
    let proxy = Proxy::at_the_root(&node).await;
    // A thousand of these exceed the service's limit.
    shipper.append(&lines(0..1_200, 12_000));
    let longest = LINE_BYTES_MAX - line("acme", 1_200, 0).len();
    shipper.append(&line("acme", 1_200, longest));
    shipper.append(&line("overlong", 0, 12 << 20));
    shipper.append(&line("acme", 1_201, 0));
    shipper.start(&proxy.url);
    counts(&node, "", 1_202).await;
    let flagged = get(&node, "", "/flagged").await;
    assert_eq!(
        flagged["flagged"][0]["reason"], "not-an-object",
        "{flagged}"
    );
}

/// Answers the next request with a status. Returns its first line and its body.
async fn refuse(listener: &TcpListener, status: u16) -> (String, String) {
    let accepted = tokio::time::timeout(TEST_TIMEOUT, listener.accept()).await;
    let accepted = accepted.unwrap_or_else(|_| panic!("nothing is posted after {status}"));
    let mut stream = BufReader::new(accepted.expect("a connection").0);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.expect("read"), 0);
    }
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("Content-Length: "));
    let mut body = vec![0; length.expect("a length").parse().expect("a number")];
    stream.read_exact(&mut body).await.expect("a body");
    let answer = format!(
        "HTTP/1.1 {status} No\r\nLocation: /login\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(answer.as_bytes()).await.expect("sent");
    let target = head.lines().next().expect("a line").to_owned();
    (target, String::from_utf8(body).expect("text"))
}

#[tokio::test]
async fn no_error_status_makes_it_give_up_a_batch() {
    // By default it drops a batch at the first of these, or at the third.
    let dropped = [410, 416, 422, 424, 425, 451, 508, 304, 428, 504, 999];
    let kept = [302, 307, 400, 401, 403, 408, 413, 429, 500, 502, 503];
    let mut cases = JoinSet::new();
    for status in dropped.into_iter().chain(kept) {
        cases.spawn(async move {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let mut shipper = Shipper::new();
            let line = line("acme", 1, 0);
            shipper.append(&line);
            let address = listener.local_addr().expect("an address");
            shipper.start(&format!("http://{address}"));
            for _ in 0..5 {
                let (target, body) = refuse(&listener, status).await;
                assert!(target.starts_with("POST /events?"), "{status}: {target}");
                assert_eq!(body, line.trim_end(), "{status}");
            }
        });
    }
    cases.join_all().await;
}

#[tokio::test]
async fn buffered_lines_survive_a_kill_and_a_corrected_url() {
    let mut shipper = Shipper::new();
    let node = Node::start(&[]);
    let wrong = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = wrong.local_addr().expect("an address");
    shipper.append(&lines(0..100, 0));
    shipper.start(&format!("http://{address}"));
    while !refuse(&wrong, 404).await.1.contains(":99}") {}
    shipper.kill();
    fs::remove_file(shipper.path("app.jsonl")).expect("removed");
    shipper.start(node.url());
    counts(&node, "", 100).await;
}

#[tokio::test]
async fn a_full_buffer_drops_no_line() {
    let mut shipper = Shipper::new();
    let node = Node::start(&[]);
    let down = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = down.local_addr().expect("an address");
    // The reserve holds 20 of these lines, as the default one holds 19 of the longest.
    let small = "disk-buf-size(4000000) mem-buf-size(2000000)";
    let shrink = |recipe: String| recipe.replace("disk-buf-size(1073741824)", small);
    shipper.append(&lines(0..100, 100_000));
    shipper.start_with(&format!("http://{address}"), shrink);
    for _ in 0..3 {
        refuse(&down, 503).await;
    }
    shipper.kill();
    shipper.start_with(node.url(), shrink);
    counts(&node, "", 100).await;
}

#[tokio::test]
async fn the_unread_end_of_a_rotated_log_counts() {
    let mut shipper = Shipper::new();
    let node = Node::start(&[]);
    let [log, rotated, older] =
        ["", ".1", ".2"].map(|end| shipper.path(&format!("app.jsonl{end}")));
    shipper.append(&lines(0..10, 0));
    shipper.start(node.url());
    counts(&node, "", 10).await;

    // The log is renamed while the shipper is down.
    shipper.kill();
    shipper.append(&lines(10..20, 0));
    fs::rename(&log, &rotated).expect("renamed");
    shipper.append(&lines(20..30, 0));
    shipper.start(node.url());
    counts(&node, "", 30).await;

    // What logrotate's `copytruncate` does, between two of the shipper's looks at the log.
    fs::rename(&rotated, older).expect("renamed");
    shipper.append(&lines(30..40, 0));
    fs::copy(&log, &rotated).expect("copied");
    fs::write(&log, lines(40..45, 0)).expect("truncated");
    counts(&node, "", 45).await;
}
