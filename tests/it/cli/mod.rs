//! The commands that are clients of a running node.
//!
//! Invariant: the commands report what happened, and it is safe to run them again.

pub(crate) mod bench;
pub(crate) mod carry;
pub(crate) mod close;
pub(crate) mod cohorts;
pub(crate) mod demo;
pub(crate) mod expire;
pub(crate) mod export;
pub(crate) mod guides;
pub(crate) mod load;
mod load_checks;
pub(crate) mod load_exports;
pub(crate) mod load_files;
pub(crate) mod load_readings;
mod load_rules;
pub(crate) mod load_times;
pub(crate) mod manuals;
pub(crate) mod meter_hints;
pub(crate) mod outages;
pub(crate) mod pid_1;
pub(crate) mod readings;
pub(crate) mod refusals;
pub(crate) mod spend;
pub(crate) mod taking_back;
pub(crate) mod terminal;
pub(crate) mod usage;
pub(crate) mod usage_meters;
mod void_checks;

use std::fmt::Write;
use std::io::Write as _;
use std::process::{Child, ChildStdin, Stdio};
use std::time::Instant;

use serde_json::json;

use crate::node::{Node, TEST_TIMEOUT, headcount, items, lines, run};
use headcount_testkit::process::{self, wait};
use headcount_testkit::{ports, reaper};

#[tokio::test(flavor = "multi_thread")]
async fn count_prints_a_line_a_tenant() {
    let node = Node::start(&[]);
    node.post(&items("a b", 0, 3)).await;
    let counted = run(&["count", "--url", node.url(), "a b", "none"]);
    assert_eq!(counted.stdout, "a b\t3\nnone\t0\n");
    assert_eq!(counted.status.code(), Some(0));
    let weak = run(&[
        "count",
        "--url",
        node.url(),
        "--consistency",
        "eventual",
        "a b",
    ]);
    assert_eq!(weak.stdout, "a b\t3\tnot exact\n");
    let many: Vec<String> = (0..1_200).map(|n| format!("t{n}")).collect();
    let mut args = vec!["count", "--url", node.url()];
    args.extend(many.iter().map(String::as_str));
    assert_eq!(run(&args).stdout.lines().count(), 1_200);
}

#[test]
fn count_is_retried_as_the_other_commands_are() {
    let counts = json!({"counts": [{"tenant": "a", "count": 7}], "exact": true}).to_string();
    let flaky = load::server(move |_, before| match before {
        0 => load::answer("503 Service Unavailable", "", ""),
        1 => load::answer("408 Request Timeout", "", ""),
        _ => load::answer("200 OK", "", &counts),
    });
    let once = run(&["count", "--url", &flaky.url, "--retry-for-s=0", "a"]);
    assert_eq!(once.status.code(), Some(1));
    assert_eq!(run(&["count", "--url", &flaky.url, "a"]).stdout, "a\t7\n");
}

#[test]
fn add_and_void_halve_what_is_too_slow_or_too_large() {
    for command in [&["add"][..], &["void", "--unchecked"]] {
        let strict = load::server(|(_, body), _| match body.lines().count() {
            4 => load::answer("408 Request Timeout", "", ""),
            2 => load::answer("413 Content Too Large", "", ""),
            _ => load::answer("200 OK", "", r#"{"accepted":1}"#),
        });
        let ran = run(&[command, &["--url", &strict.url, "t", "1", "2", "3", "4"]].concat());
        assert!(ran.stdout.starts_with("4 "), "{}", ran.stderr);
        let requests = strict.requests.lock();
        let posts = requests.iter().filter(|(line, _)| line.starts_with("POST"));
        let sizes = Vec::from_iter(posts.map(|(_, body)| body.lines().count()));
        assert_eq!(sizes, [4, 2, 1, 1, 1, 1]);
    }
}

#[test]
fn an_unreachable_coordinator_is_reported_in_one_line() {
    let gone = run(&[
        "count",
        "--url",
        "http://127.0.0.1:1",
        "--retry-for-s=1",
        "a",
    ]);
    assert_eq!(gone.status.code(), Some(1));
    assert!(
        gone.stderr.starts_with("headcount: no response: "),
        "{}",
        gone.stderr
    );
    assert_eq!(gone.stderr.lines().count(), 1);
    let wrong = run(&["count", "--url", "nonsense", "a"]);
    assert!(
        wrong.stderr.contains("is not the URL of a coordinator"),
        "{}",
        wrong.stderr
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn health_is_what_the_node_says_of_itself() {
    let mut node = Node::start(&[]);
    for flags in [&[][..], &["--ready"]] {
        let well = run(&[&["health", "--url", node.url()], flags].concat());
        assert_eq!(well.stdout, "ok\n");
        assert_eq!(well.status.code(), Some(0), "{}", well.stderr);
    }
    // An answer of the wrong form is not from a node.
    let other = run(&["health", "--url", &format!("{}/docs", node.url())]);
    assert_eq!(other.status.code(), Some(1));
    node.kill();
    let dead = run(&["health", "--url", node.url()]);
    assert_eq!(dead.status.code(), Some(1));
    assert!(dead.stderr.contains("no response"), "{}", dead.stderr);
    assert_eq!(dead.stdout, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_without_certificate_authorities_reaches_its_node() {
    let node = Node::start(&[]);
    let mut health = headcount();
    health
        .args(["health", "--url", node.url()])
        .env("SSL_CERT_FILE", "/dev/null")
        .env("SSL_CERT_DIR", "/nonexistent");
    let well = process::run(&mut health, "");
    assert_eq!(well.status.code(), Some(0), "{}", well.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn load_posts_files_and_may_be_run_again() {
    let node = Node::start(&[]);
    let dir = tempfile::tempdir().expect("a directory");
    let ndjson = dir.path().join("items.ndjson").display().to_string();
    let csv = dir.path().join("items.csv").display().to_string();
    let mut lines = String::new();
    let mut rows = "tenant,id\n".to_owned();
    for id in 0..25_000 {
        writeln!(
            lines,
            "{}",
            json!({"id": id.to_string(), "tenant": format!("t{}", id % 7)})
        )
        .expect("text");
        writeln!(rows, "c,{}", id % 1_000).expect("text");
    }
    std::fs::write(&ndjson, lines).expect("written");
    std::fs::write(&csv, rows).expect("written");
    for _ in 0..2 {
        let loaded = run(&[
            "load",
            "--url",
            node.url(),
            "--batch-items",
            "1000",
            &ndjson,
            &csv,
        ]);
        assert_eq!(loaded.status.code(), Some(0), "{}", loaded.stderr);
        assert!(
            loaded.stdout.starts_with("Loaded 50,000 items in "),
            "{}",
            loaded.stdout
        );
        assert_eq!(node.count("t0").await, 3_572);
        assert_eq!(node.count("c").await, 1_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn load_names_the_lines_that_are_refused() {
    let node = Node::start(&[]);
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("bad.ndjson").display().to_string();
    let good = "{\"id\":\"1\",\"tenant\":\"a\"}\n";
    std::fs::write(
        &path,
        format!("{good}\n{good}{{\"id\":true,\"tenant\":\"a\"}}\n"),
    )
    .expect("written");
    let refused = run(&["load", "--url", node.url(), "--batch-items", "1", &path]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(
        refused
            .stderr
            .contains("line 4: id must be a string or an integer, not a boolean"),
        "{}",
        refused.stderr
    );
    let missing = run(&["load", "--url", node.url(), "/none.ndjson"]);
    assert_eq!(missing.status.code(), Some(1));
    assert!(
        missing.stderr.contains("/none.ndjson: No such file"),
        "{}",
        missing.stderr
    );
}

/// The writing end of a pipe without a reader.
fn broken_pipe() -> Stdio {
    let (_, writer) = std::io::pipe().expect("a pipe");
    writer.into()
}

/// Starts `load` with its standard input.
fn load_stdin(url: &str, batch_items: &str) -> (Child, ChildStdin) {
    let mut child = headcount()
        .args(["load", "--url", url, "--batch-items", batch_items, "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let stdin = child.stdin.take().expect("piped");
    (child, stdin)
}

#[tokio::test(flavor = "multi_thread")]
async fn load_from_standard_input_outlives_the_node() {
    let address = format!("127.0.0.1:{}", ports::free_port());
    let flags = ["--listen", &address];
    let mut node = Node::start(&flags);
    let (mut child, mut stdin) = load_stdin(node.url(), "50");
    stdin.write_all(lines(0..1_000).as_bytes()).expect("read");
    let deadline = Instant::now() + TEST_TIMEOUT;
    while node.count("a").await == 0 {
        assert!(Instant::now() < deadline, "nothing was loaded");
    }
    node.kill();
    // In place of the node, a listener that never answers: it proves that `load` noticed the
    // outage.
    let gap = tokio::net::TcpListener::bind(&address).await.expect("free");
    stdin
        .write_all(lines(1_000..2_000).as_bytes())
        .expect("read");
    let met = tokio::time::timeout(TEST_TIMEOUT, gap.accept()).await;
    drop(met.expect("in time").expect("a connection"));
    reaper::stop_listening(gap);
    node.kill_and_restart(&flags);
    stdin
        .write_all(lines(1_500..3_000).as_bytes())
        .expect("read");
    drop(stdin);
    assert_eq!(
        wait(&mut child, TEST_TIMEOUT).expect("an end").code(),
        Some(0)
    );
    let output = child.wait_with_output().expect("output");
    let summary = String::from_utf8(output.stdout).expect("UTF-8");
    assert!(summary.starts_with("Loaded 3,500 items in "), "{summary}");
    assert!(!summary.contains(" 0 retries"), "{summary}");
    assert_eq!(node.count("a").await, 3_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_ends_load_while_its_input_stays_open() {
    let node = Node::start(&[]);
    let (mut child, mut stdin) = load_stdin(node.url(), "1");
    stdin.write_all(b"\n{\"id\":\n").expect("read");
    assert_eq!(
        wait(&mut child, TEST_TIMEOUT).expect("an end").code(),
        Some(1)
    );
    drop(stdin);
    let output = child.wait_with_output().expect("output");
    let error = String::from_utf8(output.stderr).expect("UTF-8");
    assert!(error.contains("line 2: "), "{error}");
    assert!(!error.contains("line index"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_file_keeps_load_from_posting_the_others() {
    let node = Node::start(&[]);
    let dir = tempfile::tempdir().expect("a directory");
    let good = dir.path().join("good.ndjson").display().to_string();
    std::fs::write(&good, lines(0..3)).expect("written");
    let loaded = run(&["load", "--url", node.url(), &good, "/none.ndjson"]);
    assert_eq!(loaded.status.code(), Some(1));
    assert_eq!(
        loaded.stdout,
        "Nothing was loaded\n3 rows read: 3 not loaded\n"
    );
    assert_eq!(node.count("a").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_output_pipe_stops_neither_server_nor_commands() {
    let dir = tempfile::tempdir().expect("a directory");
    let url = format!("http://127.0.0.1:{}", ports::free_port());
    let mut server = headcount()
        .args([
            "serve",
            "--log",
            "debug",
            "--listen",
            &url[7..],
            "--data-dir",
        ])
        .arg(dir.path().join("data"))
        .stdout(broken_pipe())
        .stderr(broken_pipe())
        .spawn()
        .expect("the program starts");
    let good = dir.path().join("good.ndjson").display().to_string();
    std::fs::write(&good, lines(0..3)).expect("written");
    // It retries until the server listens.
    let loaded = run(&["load", "--url", &url, "--retry-for-s", "30", &good]);
    assert_eq!(loaded.status.code(), Some(0), "{}", loaded.stderr);
    assert_eq!(run(&["count", "--url", &url, "a"]).stdout, "a\t3\n");
    let mut count = headcount()
        .args(["count", "--url", &url, "a"])
        .stdout(broken_pipe())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    assert_eq!(
        wait(&mut count, TEST_TIMEOUT).expect("an end").code(),
        Some(1)
    );
    let output = count.wait_with_output().expect("output");
    assert_eq!(String::from_utf8(output.stderr).expect("UTF-8"), "");
    let pid = server.id().to_string();
    let killed = std::process::Command::new("kill")
        .args(["-TERM", &pid])
        .status();
    assert!(killed.expect("kill runs").success());
    assert_eq!(
        wait(&mut server, TEST_TIMEOUT).expect("an end").code(),
        Some(0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_url_needs_no_scheme() {
    let node = Node::start(&[]);
    let dir = tempfile::tempdir().expect("a directory");
    let bare = node.url().strip_prefix("http://").expect("a URL");
    for args in CLIENTS.into_iter().chain(["health", "backup --to b"]) {
        let mut command = headcount();
        command.args(args.split(' ')).args(["--url", bare]);
        let ran = process::run(command.current_dir(&dir), &lines(0..1));
        assert_eq!(ran.status.code(), Some(0), "{args}: {}", ran.stderr);
    }
}

/// Commands that send an API key.
const CLIENTS: [&str; 5] = [
    "count a",
    "spend a 1 m=1 --limit meter=m,max=1",
    "status",
    "load -",
    "bench --requests 1 --connections 1 --warmup-s 0",
];

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_is_refused_says_where_its_key_goes() {
    let dir = tempfile::tempdir().expect("a directory");
    let weak = crate::security::keys::add(dir.path(), "weak", &["--scope=read", "--tenant=other"]);
    let node = Node::start_in(dir.path(), &[]);
    for args in CLIENTS {
        for (key, status) in [("", "401"), ("hck_0", "401"), (&weak, "403")] {
            let mut command = headcount();
            command.args(args.split(' ')).args(["--url", node.url()]);
            let ran = process::run(command.env("HEADCOUNT_KEY", key), &lines(0..1));
            let said = ran.stderr;
            assert_eq!(ran.status.code(), Some(1), "{args}: {said}");
            assert!(said.contains(status), "{args}: {said}");
            assert!(said.contains("HEADCOUNT_KEY"), "{args}: {said}");
            assert!(!said.contains("hck_"), "{args}: {said}");
        }
    }
}

#[test]
fn the_key_list_separates_tenant_names_unambiguously() {
    let dir = tempfile::tempdir().expect("a directory");
    let key = |args: &str| {
        let mut command = headcount();
        process::run(
            command
                .env("HEADCOUNT_DATA_DIR", dir.path())
                .arg("key")
                .args(args.split(' ')),
            "",
        )
    };
    let odd = key("add odd --scope read,write --tenant a,b --tenant c* --prefix d,e").stderr;
    for warning in [
        r#""a,b" is one tenant"#,
        r#""d,e" is one prefix"#,
        r#""c*" is one tenant"#,
    ] {
        assert!(odd.contains(warning), "{odd}");
    }
    let plain = key("add plain --scope read --tenant a --tenant all --expires 2099-06-01").stderr;
    assert!(!plain.contains("is one"), "{plain}");
    let list = key("list").stdout;
    for cell in [
        r#" "a,b","c*","d,e"* "#,
        r#" a,"all" "#,
        "01 Jun 2099 00:00:00 GMT",
    ] {
        assert!(list.contains(cell), "{list}");
    }
    let listed: serde_json::Value = serde_json::from_str(&key("list --json").stdout).expect("JSON");
    assert_eq!(listed[0]["tenants"], json!(["a,b", "c*"]));
    assert_eq!(listed[0]["scopes"], json!(["read", "write"]));
    for (expires, why) in [
        ("2020-01-01", "in the past"),
        ("9999-01-01", "100 years"),
        ("2099-02-30", "a date that exists"),
    ] {
        let refused = key(&format!("add k --scope read --expires {expires}"));
        assert_eq!(refused.status.code(), Some(2));
        assert!(refused.stderr.contains(why), "{}", refused.stderr);
    }
}
