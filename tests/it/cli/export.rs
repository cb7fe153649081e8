//! `headcount add`, `tenants` and `export` against real nodes and against fake servers.
//!
//! Invariant: a list that is incomplete, or less exact than asked for, never has exit status 0.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Stdio;
use std::sync::mpsc::{Receiver, channel};

use serde_json::{Value, json};

use crate::node::{Node, Ran, headcount, run};
use headcount_testkit::process;

/// Names in the order of the list, each with its field in CSV.
pub(crate) const FIELDS: [(&str, &str); 14] = [
    (" =1", "\"' =1\""),
    (" a", "\" a\""),
    ("'=1+1", "\"''=1+1\""),
    ("'s", "'s"),
    ("+1", "\"'+1\""),
    ("-x", "\"'-x\""),
    ("=1+1", "\"'=1+1\""),
    ("@a", "\"'@a\""),
    ("a \"b\"", "\"a \"\"b\"\"\""),
    ("a&b-c", "a&b-c"),
    ("a,b", "\"a,b\""),
    ("a;=1", "\"a;'=1\""),
    ("é\u{202e}", "é\u{202e}"),
    ("＝1", "\"'＝1\""),
];

/// Gives each tenant one item.
pub(crate) async fn fill(node: &Node, tenants: impl IntoIterator<Item = impl AsRef<str>>) {
    let item = |tenant: &str| json!({"id": "1", "tenant": tenant});
    let items = tenants.into_iter().map(|tenant| item(tenant.as_ref()));
    let posted = node.post(&items.collect()).await;
    assert_eq!(posted.status, 200, "{}", posted.text);
}

/// Runs a command whose arguments have no spaces.
pub(crate) fn at(url: &str, command: &str) -> Ran {
    let args = command.split(' ');
    process::run(headcount().env("HEADCOUNT_URL", url).args(args), "")
}

#[track_caller]
pub(crate) fn output(url: &str, command: &str) -> String {
    let ran = at(url, command);
    assert!(ran.status.success(), "{command}: {}", ran.stderr);
    ran.stdout
}

/// Returns the output of a command that fails for this reason.
#[track_caller]
pub(crate) fn failure(url: &str, command: &str, why: &str) -> String {
    let ran = at(url, command);
    assert_eq!(ran.status.code(), Some(1), "{command}: {}", ran.stderr);
    assert!(ran.stderr.contains(why), "{command}: {}", ran.stderr);
    ran.stdout
}

pub(crate) fn parsed(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

/// A server that gives these answers in turn. Returns its URL and the targets of its requests.
pub(crate) fn scripted(answers: Vec<(u16, Value)>) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let (sender, targets) = channel();
    std::thread::spawn(move || {
        for (stream, (status, body)) in listener.incoming().map_while(Result::ok).zip(answers) {
            let mut line = String::new();
            let mut reader = BufReader::new(&stream);
            reader.read_line(&mut line).expect("a request");
            let _ = sender.send(line.split(' ').nth(1).expect("a target").to_owned());
            let length = body.to_string().len();
            let headers = format!("content-length: {length}\r\nconnection: close");
            let _ = write!(&stream, "HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}");
            // Closing with unread bytes would reset the connection.
            let _ = reader.read_to_string(&mut line);
        }
    });
    (url, targets)
}

fn page(tenant: &str, exact: bool, more: bool) -> (u16, Value) {
    let tenants = [json!({"tenant": tenant, "count": 2})];
    let next = more.then_some(tenant);
    (
        200,
        json!({"tenants": tenants, "exact": exact, "next_cursor": next}),
    )
}

pub(crate) fn problem(status: u16) -> (u16, Value) {
    (status, json!({"detail": "no"}))
}

#[test]
fn added_ids_count_once_and_are_listed() {
    let node = Node::start(&[]);
    let out = |command: &str| output(node.url(), command);
    assert_eq!(out("export"), "tenant,count\n");
    assert_eq!(out("tenants --json"), "{\"tenants\":[],\"exact\":true}\n");
    assert_eq!(out("add a 1 2 2"), "3 accepted, 2 new\n");
    assert_eq!(out("add a 2 -3 --json"), "{\"accepted\":2,\"new\":1}\n");
    assert_eq!(out("add -- -t -hX --json"), "2 accepted, 2 new\n");
    let many: String = (0..2_500).map(|id| format!(" {id}")).collect();
    assert_eq!(out(&format!("add -7{many}")), "2500 accepted, 2500 new\n");
    assert_eq!(out("tenants"), "-7\t2500\n-t\t2\na\t3\n");
    assert_eq!(out("tenants --prefix -t --consistency strong"), "-t\t2\n");
    let line = "{\"tenant\":\"a\",\"count\":3,\"exact\":true}\n";
    assert_eq!(out("export --prefix a --json"), line);
}

#[test]
fn a_mistake_adds_nothing() {
    let node = Node::start(&[]);
    for command in ["add a", "add a 1 --jsno", "add a 1 -hX", "add a 1 -h"] {
        assert_eq!(at(node.url(), command).status.code(), Some(2), "{command}");
    }
    failure(node.url(), "add a 1 \u{1b}", "the id \"\\u{1b}\" ");
    failure(node.url(), "add .. 1", "the tenant \"..\" ");
    assert!(output(node.url(), "add -h").contains("<TENANT> <ID>..."));
    assert_eq!(output(node.url(), "tenants"), "");
}

#[test]
fn add_reports_only_outcomes_that_are_certain() {
    let known = (200, json!({"accepted": 1, "new": 0}));
    let (url, _) = scripted(vec![problem(503), known.clone(), known, problem(503)]);
    assert_eq!(output(&url, "add a 1"), "1 accepted\n");
    failure(&url, "add a 1 2", "it accepted 1 of 2 items");
    failure(&url, "add a 1 --retry-for-s 0", "others may count");
}

#[tokio::test(flavor = "multi_thread")]
async fn names_stay_text_in_csv_and_unchanged_in_ndjson() {
    let node = Node::start(&[]);
    let names = FIELDS.map(|(name, _)| name);
    fill(&node, names).await;
    let rows = FIELDS.map(|(_, field)| format!("{field},1\n")).concat();
    assert_eq!(
        output(node.url(), "export"),
        format!("tenant,count\n{rows}")
    );
    let lines = output(node.url(), "export --format ndjson");
    let listed = lines.lines().map(|line| parsed(line)["tenant"].take());
    assert_eq!(listed.collect::<Vec<_>>(), names);
    assert_eq!(output(node.url(), "tenants --prefix a&"), "a&b-c\t1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_pages_are_listed_until_the_reader_leaves() {
    let node = Node::start(&["--partitions", "2"]);
    let names: Vec<_> = (0..20_001).map(|n| format!("tenant-{n:05}")).collect();
    fill(&node, &names).await;
    let expected = format!("tenant,count\n{},1\n", names.join(",1\n"));
    assert!(output(node.url(), "export") == expected);
    let object = parsed(&output(node.url(), "tenants --json"));
    assert_eq!(object["tenants"][20_000]["tenant"], "tenant-20000");

    let mut export = headcount();
    export.args(["export", "--url", node.url()]);
    export.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut export = export.spawn().expect("started");
    let pipe = BufReader::new(export.stdout.take().expect("a pipe"));
    assert_eq!(pipe.lines().next().unwrap().unwrap(), "tenant,count");
    let ended = export.wait_with_output().expect("ended");
    assert_eq!((ended.status.code(), ended.stderr), (Some(1), vec![]));
}

#[test]
fn a_key_lists_what_it_allows() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let write = crate::security::keys::add(&data_dir, "w", &["--scope=write"]);
    let read = crate::security::keys::add(&data_dir, "r", &["--scope=read", "--tenant=b"]);
    let node = Node::start_in(&data_dir, &[]);
    for tenant in ["a", "b"] {
        let added = run(&["add", tenant, "1", "--url", node.url(), "--key", &write]);
        assert_eq!(added.stdout, "1 accepted\n", "{}", added.stderr);
    }
    assert_eq!(failure(node.url(), "export", "401"), "");
    let listed = output(node.url(), &format!("export --key {read}"));
    assert_eq!(listed, "tenant,count\nb,1\n");
}

#[test]
fn one_page_that_is_not_exact_fails_the_list() {
    let url = || scripted(vec![page("a", false, true), page("b", true, false)]).0;
    let csv = "tenant,count\na,2\nb,2\n";
    assert_eq!(
        failure(&url(), "export --consistency session", "not exact"),
        csv
    );
    assert_eq!(output(&url(), "export --consistency eventual"), csv);
    let text = failure(&url(), "tenants --consistency session", "not exact");
    assert_eq!(text, "a\t2\tnot exact\nb\t2\n");
    let object = failure(
        &url(),
        "tenants --json --consistency session",
        "{\"error\":",
    );
    assert_eq!(parsed(&object)["exact"], false);
    let partial = json!({"tenants": [], "exact": false, "missing_partitions": [3]});
    let (url, _) = scripted(vec![(200, partial)]);
    failure(&url, "export --consistency eventual", "partitions [3]");
}

#[test]
fn only_commands_that_act_read_strongly_by_default() {
    for (command, level) in [
        ("count a", "session"),
        ("export", "session"),
        ("tenants", "session"),
        ("usage", "session"),
        ("usage a", "session"),
        ("usage a --meter m --by d", "session"),
        ("usage a --meter m --by d --consistency strong", "strong"),
        ("cohorts a", "session"),
        ("readings", "session"),
        ("readings a", "session"),
        ("erase --prefix a --yes", "strong"),
    ] {
        let (url, targets) = scripted(vec![problem(503); 2]);
        let printed = failure(&url, &format!("{command} --retry-for-s 0"), "503");
        let target = targets.recv().expect("a request");
        let expected = format!("consistency={level}");
        assert!(target.contains(&expected), "{command}: {target}");
        assert_eq!(printed, "", "{command}");
    }
}

fn not_ready() -> (u16, Value) {
    (503, json!({"detail": "The broker cannot be reached."}))
}

#[test]
fn an_inexact_count_is_retried_and_then_fails_with_the_cause() {
    let counts = |count: u64, exact: bool| {
        let counts = json!([{"tenant": "a", "count": count}]);
        (200, json!({"counts": counts, "exact": exact}))
    };
    let (url, _) = scripted(vec![counts(6, false), not_ready(), counts(7, true)]);
    assert_eq!(output(&url, "count a"), "a\t7\n");
    let (url, _) = scripted(vec![counts(6, false), not_ready()]);
    let cause = "not exact: The broker cannot be reached; see";
    let printed = failure(&url, "count a --retry-for-s 0", cause);
    assert_eq!(printed, "a\t6\tnot exact\n");
}

#[test]
fn an_inexact_page_is_retried_with_pauses_and_never_printed() {
    let first = page("a", true, true);
    let inexact = page("b", false, false);
    let outage = [inexact, not_ready()].into_iter().cycle();
    let answers = |failures: usize| {
        let outage = outage.clone().take(2 * failures);
        let answers = std::iter::once(first.clone()).chain(outage);
        answers.chain([page("c", true, false)]).collect()
    };
    let (url, _) = scripted(answers(2));
    assert_eq!(output(&url, "export"), "tenant,count\na,2\nc,2\n");
    let (url, _) = scripted(answers(10));
    let rows = failure(&url, "export --retry-for-s 1", "incomplete after 1 ");
    assert_eq!(rows, "tenant,count\na,2\n");
}

#[test]
fn pages_are_retried_and_shrink() {
    let first = page("a", true, true);
    let last = page("b", true, false);
    let (url, targets) = scripted(vec![problem(503), first, problem(503), last]);
    assert_eq!(output(&url, "export --after T"), "tenant,count\na,2\nb,2\n");
    let next = "cursor=a&limit=1000";
    let expected = ["limit=10000", "limit=1000", next, next];
    let expected = expected.map(|query| format!("/tenants?{query}&consistency=session&after=T"));
    assert_eq!(targets.try_iter().collect::<Vec<_>>(), expected);
}

#[test]
fn a_list_that_breaks_off_says_so() {
    for second in [problem(503), problem(403), page("a", true, true)] {
        let (url, _) = scripted(vec![page("a", true, true), second]);
        let rows = failure(&url, "export --retry-for-s 0", "incomplete after 1 ");
        assert_eq!(rows, "tenant,count\na,2\n");
    }
}

#[test]
fn control_characters_are_escaped_in_every_format() {
    for command in ["tenants", "tenants --json", "export", "export --json"] {
        let (url, _) = scripted(vec![page("a\u{1b}[2J\u{9b}\u{7f}", true, false)]);
        let text = output(&url, command);
        assert!(text.contains(r"a\u001b[2J\u009b\u007f"), "{text:?}");
    }
}

#[test]
fn a_terminal_shows_progress_or_rows_with_bidi_controls_escaped() {
    let on_terminal = |redirection: &str| {
        let (url, _) = scripted(vec![page("a\u{202e}", true, true), page("b", true, false)]);
        let line = format!("\"$PROGRAM\" export --url {url} {redirection}");
        let mut script = process::command("script");
        script
            .args(["-qec", &line, "/dev/null"])
            .env("TERM", "xterm");
        process::run(script.env("PROGRAM", headcount().get_program()), "").stdout
    };
    assert_eq!(on_terminal(""), "tenant,count\r\na\\u202e,2\r\nb,2\r\n");
    let progress = on_terminal("> /dev/null");
    assert!(progress.contains(" 1 tenant,"), "{progress:?}");
}
