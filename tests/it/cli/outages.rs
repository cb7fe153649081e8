//! Long commands during an outage of the service.
//!
//! Invariant: the commands run with their default `--retry-for-s`.

use std::fs::{self, File};
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use tempfile::TempDir;

use super::close::exchange;
use super::export::{at, failure};
use super::load::{answer, server};
use crate::api::meters::post;
use crate::node::{Node, headcount, items};
use headcount_testkit::tcp_proxy::{Forwarding, TcpProxy};
use headcount_testkit::{ports, process, reaper, wait};

/// Longer than a short command retries, and than the interval between two lines of progress.
const OUTAGE: Duration = Duration::from_secs(12);

/// The commands, each of which makes several requests.
fn commands(dir: &TempDir) -> [String; 4] {
    let books = dir.path().join("books").display().to_string();
    [
        format!("close {books} --meter m --from 2025-05-01 --to 2025-06-01"),
        "readings --format ndjson".to_owned(),
        "export".to_owned(),
        "expire --before 2025-01-01 --tz UTC --yes".to_owned(),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_that_have_begun_outlast_an_outage_and_say_so() {
    let node = Node::start(&[]);
    let dir = TempDir::new().unwrap();
    let reading = json!({"tenant": "a", "id": 1, "time": 1_747_213_200, "values": {"m": 1}});
    let mut second = reading.clone();
    second["id"] = json!(2);
    post(&node, "/readings", json!([reading, second])).await;
    let run = |command: &String| {
        let url = node.url().to_owned();
        let began = OnceLock::new();
        let relay = server(move |(line, body), earlier| {
            if earlier > 0 && began.get_or_init(Instant::now).elapsed() < OUTAGE {
                return answer("503 X", "", "");
            }
            // Pages of one entry make `export` and `readings` ask again.
            exchange(&url, &line.replace("limit=10000", "limit=1"), body)
        });
        let ran = at(&relay.url, command);
        assert!(ran.status.success(), "{command}: {}", ran.stderr);
        assert!(ran.stderr.contains("retrying for up to 300s"), "{ran:?}");
        let has_progress = ran.stderr.contains("0 readings listed");
        assert_eq!(has_progress, command.starts_with("close"), "{ran:?}");
    };
    node.post(&items("b", 0, 1)).await;
    let commands = commands(&dir);
    thread::scope(|scope| {
        for command in &commands {
            scope.spawn(|| run(command));
        }
    });
}

#[test]
fn a_wrong_url_fails_without_the_long_wait() {
    let url = format!("127.0.0.1:{}", ports::free_port());
    let dir = TempDir::new();
    let dir = dir.unwrap();
    let url = url.as_str();
    let backup = format!("backup --to {}/backup", dir.path().display());
    failure(url, &backup, "did not perform");
    thread::scope(|scope| {
        for command in commands(&dir).into_iter().chain(["purge".to_owned()]) {
            scope.spawn(move || failure(url, &command, "retrying for up to 10s"));
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_reports_progress_and_continues_after_an_outage() {
    for partitions in ["--partitions=1", "--partitions=2"] {
        let node = Node::start(&[partitions]);
        let dir = TempDir::new().unwrap();
        for first in [0, 50_000] {
            node.post(&items("a", first, 50_000)).await;
        }
        let port = node.url().rsplit(':').next().unwrap().parse().unwrap();
        let proxy = TcpProxy::to_port(port);
        let log = dir.path().join("log");
        proxy.flow(Forwarding::Pass, Forwarding::Slow);
        let mut command = headcount();
        command.current_dir(&dir).args(["backup", "--to", "backup"]);
        command.arg(format!("--url=127.0.0.1:{}", proxy.port()));
        let output = File::create(&log).unwrap();
        command.stdout(output.try_clone().unwrap()).stderr(output);
        let mut backup = reaper::spawn(&mut command);
        let says = |text: &str| {
            wait::until_blocking(text, || {
                let said = fs::read_to_string(&log).unwrap();
                said.contains(text).ok_or(said)
            });
        };
        says("KiB received");
        proxy.down();
        says("retrying for up to 300s");
        proxy.up();
        proxy.flow(Forwarding::Pass, Forwarding::Pass);
        let status = process::wait(&mut backup, wait::TEST_TIMEOUT);
        assert!(status.is_some_and(|status| status.success()));
        says("100000 items");
    }
}
