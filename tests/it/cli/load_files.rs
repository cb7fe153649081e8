//! `headcount load` as a user meets it: flags, dry runs, pipes and signals. `crates/import` has the
//! spellings of each format.
//!
//! Invariant: what a summary says is compared with what the service counts.

use std::io::Write;
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::load::{accepted, answer, file, load, server};
use crate::node::{Node, free_address, headcount, lines, run};
use headcount_testkit::{process, wait};

/// Rows read, then acknowledged, left out, rejected, in doubt and not loaded.
fn totals(summary: impl AsRef<[u8]>) -> [u64; 6] {
    let summary: Value = serde_json::from_slice(summary.as_ref()).expect("JSON");
    [
        "read",
        "items",
        "left_out",
        "refused",
        "in_doubt",
        "not_loaded",
    ]
    .map(|name| summary[name].as_u64().expect(name))
}

fn piped(url: &str) -> Child {
    let mut command = headcount();
    command.args(["load", "--json", "--url", url]);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("started")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_is_tried_then_loaded_with_the_command_that_its_error_suggests() {
    let node = Node::start(&[]);
    let text = "Sales\r\nCustomer ID;Country\r\n1.0;fr\r\n;fr\r\n2.0;fr\r\n1.0;fr\r\n";
    let (_dir, path) = file("a b.dat", zstd::encode_all(text.as_bytes(), 0).unwrap());
    let refused = load(node.url(), &["--null", ""], &path);
    let (_, suggested) = refused.stderr.trim().split_once("Try: headcount").unwrap();
    let shell = |words: &str| {
        let mut shell = process::command("sh");
        shell.args(["-c", &format!("\"$0\" {words} --url {}", node.url())]);
        let ran = process::run(shell.arg(headcount().get_program()), "");
        assert_eq!(ran.status.code(), Some(0), "{}", ran.stderr);
        ran
    };
    let tried = shell(suggested).stdout;
    let shown = format!(
        "{path}: csv, zstd, UTF-8, delimiter ';', header on line 2, id from \"Customer ID\", \
         tenant from \"Country\"\n  line 3: {{\"id\":\"1.0\",\"tenant\":\"fr\"}}\n"
    );
    assert!(tried.starts_with(&shown), "{tried}");
    assert_eq!(node.count("fr").await, 0);
    let loaded = shell(&suggested.replace("--dry-run", &format!("'{path}'")));
    let told = "8 rows read: 6 acknowledged (2 new), 2 left out\n";
    assert!(loaded.stdout.ends_with(told), "{}", loaded.stdout);
    assert_eq!(loaded.stderr.matches("line 3: \"1.0\" looks").count(), 1);
    assert_eq!(node.count("fr").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_flag_about_files_has_its_effect() {
    let node = Node::start(&[]);
    let (_dir, text) = file("a", b"x:y\ncaf\xe9:1\ncaf\xe9:2\n");
    for (path, flags, count) in [
        (
            &*text,
            "--encoding latin1 --delimiter : --skip-lines 1 --no-header --id-column 2 \
          --tenant-column 1",
            2,
        ),
        ("crates/import/samples/types.parquet", "--null=", 4),
        (
            "crates/import/samples/book.xlsx",
            "--sheet June --tenant café",
            5,
        ),
    ] {
        let loaded = load(node.url(), &flags.split(' ').collect::<Vec<_>>(), path);
        assert_eq!(loaded.status.code(), Some(0), "{}", loaded.stderr);
        assert_eq!(node.count("café").await, count);
    }
}

#[test]
fn a_dry_run_needs_no_service_and_tells_every_problem_in_few_lines() {
    let (_dir, path) = file("a", format!("id,tenant\n{}7\n", ",a\n1,a\n".repeat(15_000)));
    let tried = run(&["load", "--dry-run", "/none.csv", &path]);
    assert_eq!(tried.status.code(), Some(1));
    assert!(
        tried
            .stdout
            .ends_with("30,001 rows read: 15,000 valid, 15,001 rejected\n")
    );
    for told in [
        "14,990 more (",
        "line 30002: wrong number",
        "/none.csv: No such",
    ] {
        assert!(tried.stderr.contains(told), "{}", tried.stderr);
    }
    assert_eq!(tried.stderr.lines().count(), 13, "{}", tried.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_rows_are_cut_into_bodies_that_the_service_takes() {
    let server = server(|(_, body), _| accepted(body));
    let (_dir, path) = file(
        "a",
        format!("id\n{}", format!("{:0500}\n", 1).repeat(9_000)),
    );
    let loaded = load(&server.url, &["--tenant", "a", "--json"], &path);
    assert_eq!(totals(loaded.stdout), [9_000, 9_000, 0, 0, 0, 0]);
    let requests = server.requests.lock();
    assert!(requests.iter().all(|(_, body)| body.len() < 3 << 20));
}

#[test]
fn a_load_that_fails_awaits_its_requests_and_tells_what_is_in_doubt() {
    let (_dir, path) = file("a", lines(0..40));
    let full = r#"{"type":"urn:headcount:problem:disk-full","detail":"No items were accepted"}"#;
    let flags = ["--json", "--retry-for-s", "0", "--batch-items", "10"];
    for (failure, doubted) in [
        (answer("503 Service Unavailable", "", full), 0),
        (answer("403 Forbidden", "", ""), 0),
        (answer("502 Bad Gateway", "", ""), 10),
        (String::new(), 10),
    ] {
        let server = server(move |(_, body), before| match before {
            0 => failure.clone(),
            _ => {
                std::thread::sleep(Duration::from_millis(50));
                accepted(body)
            }
        });
        let loaded = load(&server.url, &flags, &path);
        let taken = 10 * (server.requests.lock().len() as u64 - 1);
        assert_eq!(totals(loaded.stdout)[1..5], [taken, 0, 0, doubted]);
        // Other requests have counted, so the service's sentence must not stand alone.
        let scoped = "No items were accepted (This concerns only these lines";
        let rest = loaded.stderr.replace(scoped, "");
        assert!(!rest.contains("No items"), "{}", loaded.stderr);
    }
    let unreachable = load(&format!("http://{}", free_address()), &flags[..3], &path);
    assert_eq!(totals(unreachable.stdout), [40, 0, 0, 0, 0, 40]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_steady_pipe_is_posted_and_a_signal_posts_its_whole_rows() {
    let node = Node::start(&[]);
    for (signal, status) in [(Signal::TERM, 143), (Signal::INT, 130)] {
        let mut loading = piped(node.url());
        let mut pipe = loading.stdin.take().unwrap();
        let mut rows = 0;
        writeln!(pipe, "tenant,id").unwrap();
        while node.count(&status.to_string()).await == 0 {
            assert!(rows < 600, "nothing is posted while the pipe is busy");
            writeln!(pipe, "{status},{rows}").unwrap();
            rows += 1;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        write!(pipe, "{status},last\n{status},unfini").unwrap();
        kill_process(Pid::from_child(&loading), signal).unwrap();
        let ended = loading.wait_with_output().unwrap();
        assert_eq!(ended.status.code(), Some(status));
        assert_eq!(totals(ended.stdout), [rows + 1, rows + 1, 0, 0, 0, 0]);
        assert_eq!(node.count(&status.to_string()).await, rows + 1);
    }
}

#[test]
fn a_request_abandoned_on_a_signal_has_an_unknown_outcome() {
    let server = server(|_, _| {
        loop {
            std::thread::park();
        }
    });
    let mut loading = piped(&server.url);
    let item = json!({"id": 1, "tenant": "a"});
    writeln!(loading.stdin.take().unwrap(), "{item}").unwrap();
    wait::until_blocking("a request", || server.requests.lock().pop().ok_or("none"));
    for signal in [Signal::TERM, Signal::INT] {
        kill_process(Pid::from_child(&loading), signal).unwrap();
    }
    let ended = loading.wait_with_output().unwrap();
    assert_eq!(totals(ended.stdout), [1, 0, 0, 0, 1, 0]);
}

#[test]
fn a_signal_cancels_the_lookups_after_a_load_of_readings() {
    // Like a cluster, this service does not say how many readings were new.
    let server = server(|(head, _), _| {
        while head.starts_with("GET") {
            std::thread::park();
        }
        super::load::answer("200 OK", "", r#"{"accepted":1,"token":"t"}"#)
    });
    let (_dir, path) = file("a.csv", "id,tenant,time,n\na,t,2025-05-02T10:00:00Z,1\n");
    let mut command = headcount();
    command.args(["load", &path, "--value-column=n", "--url", &server.url]);
    let loading = command.stdout(Stdio::null()).stderr(Stdio::piped());
    let loading = loading.spawn().unwrap();
    wait::until_blocking("a lookup", || {
        server.requests.lock().get(1).cloned().ok_or("none")
    });
    kill_process(Pid::from_child(&loading), Signal::TERM).unwrap();
    let ended = loading.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&ended.stderr);
    assert!(stderr.contains("cancelled the comparison"), "{stderr}");
    assert!(ended.status.success());
}
