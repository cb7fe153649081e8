//! `headcount load` against real nodes and against fake servers.
//!
//! Invariant: no row is dropped silently. Each item that was not acknowledged is reported with its
//! line, and the exit status is not 0.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::node::{Node, Ran, headcount, lines, run};
use headcount_testkit::wait;

/// Creates a file with this name and content.
pub fn file(name: &str, content: impl AsRef<[u8]>) -> (TempDir, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join(name);
    std::fs::write(&path, content).expect("written");
    (dir, path.display().to_string())
}

pub fn load(url: &str, flags: &[&str], path: &str) -> Ran {
    run(&[&["load", "--url", url], flags, &[path]].concat())
}

/// A request as a server receives it: the request line and the body.
type Request = (String, String);

/// A server that answers each request with the result of `answer`, which gets the request and the
/// number of earlier ones. It records all requests.
pub fn server(answer: impl Fn(&Request, usize) -> String + Send + 'static) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let requests: Arc<Mutex<Vec<Request>>> = Arc::default();
    let kept = Arc::clone(&requests);
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let request = receive(&stream);
            let before = kept.lock().len();
            kept.lock().push(request.clone());
            let _ = (&stream).write_all(answer(&request, before).as_bytes());
        }
    });
    Server { url, requests }
}

pub struct Server {
    pub url: String,
    pub requests: Arc<Mutex<Vec<Request>>>,
}

fn receive(stream: &TcpStream) -> Request {
    let mut reader = BufReader::new(stream);
    let mut first = String::new();
    let mut length = 0;
    reader.read_line(&mut first).expect("a request");
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).expect("a header");
        let line = line.trim().to_ascii_lowercase();
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse().expect("a number");
        }
        if line.is_empty() {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).expect("a body");
    (first, String::from_utf8(body).expect("UTF-8"))
}

pub fn answer(status: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n{headers}\r\n{body}"
    )
}

/// An answer that accepts all items of a body.
pub fn accepted(body: &str) -> String {
    let items = body.lines().count();
    answer("200 OK", "", &json!({"accepted": items}).to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_from_a_slow_pipe_are_posted_without_waiting_for_more() {
    let node = Node::start(&[]);
    for (format, head) in [("ndjson", ""), ("csv", "id,tenant\n")] {
        let args = ["load", "--url", node.url(), "--format", format, "-"];
        let mut loading = headcount()
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("started");
        let mut pipe = loading.stdin.take().expect("a pipe");
        let line = |id: u64| match format {
            "csv" => format!("{id},{format}\n"),
            _ => format!("{}\n", json!({"id": id.to_string(), "tenant": format})),
        };
        write!(pipe, "{head}").expect("written");
        for id in 1..=2 {
            write!(pipe, "{}", line(id)).expect("written");
            let count = async || match node.count(format).await {
                count if count == id => Ok(()),
                count => Err(count),
            };
            wait::until("the items so far", count).await;
        }
        drop(pipe);
        assert!(loading.wait().expect("ended").success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stray_quote_is_an_error_and_nothing_of_its_file_is_loaded() {
    let node = Node::start(&[]);
    let mut rows = "id,tenant,note\n".to_owned();
    for id in 0..3_000 {
        let note = if id == 999 { "5\" nail" } else { "x" };
        rows.push_str(&format!("{id},q,{note}\n"));
    }
    for (note, why) in [
        ("\"5\" nail", "there is text after the closing quote"),
        (
            "\"5 nail",
            "the quote that opens a field here is never closed",
        ),
    ] {
        let (_dir, path) = file("items.CSV", rows.replace("5\" nail", note));
        let loaded = load(node.url(), &[], &path);
        assert_eq!(loaded.status.code(), Some(1));
        let told = format!("headcount: {path}, line 1001: {why}");
        assert!(loaded.stderr.starts_with(&told), "{}", loaded.stderr);
        let summary = "Nothing was loaded\n1,000 rows read: 999 not loaded, 1 rejected\n";
        assert!(loaded.stdout.starts_with(summary), "{}", loaded.stdout);
        assert_eq!(node.count("q").await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn csv_is_trimmed_in_header_and_fields_and_the_summary_says_so() {
    let node = Node::start(&[]);
    let (_dir, path) = file("items.csv", "id, tenant\n1, acme\n2,acme\n3, acme\n");
    let loaded = load(node.url(), &[], &path);
    assert_eq!(loaded.status.code(), Some(0), "{}", loaded.stderr);
    assert_eq!(node.count("acme").await, 3);
    assert!(
        loaded.stdout.contains(" from 4 lines read, 0 retries\n"),
        "{}",
        loaded.stdout
    );
    assert!(
        loaded
            .stdout
            .ends_with("Spaces around fields were removed on 2 lines of CSV\n"),
        "{}",
        loaded.stdout
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_items_are_named_by_line_and_left_out_on_request() {
    let node = Node::start(&[]);
    let mut content = String::new();
    for line in 1..=400 {
        content.push_str(&match line {
            7 => "{\"id\":7.5,\"tenant\":\"a\"}\n".to_owned(),
            8 => "\n".to_owned(),
            9 => "no JSON\n".to_owned(),
            // More errors than are shown one by one.
            200..=350 => format!("{{\"id\":\"\",\"tenant\":\"a{line}\"}}\n"),
            _ => format!("{{\"id\":\"{line}\",\"tenant\":\"a\"}}\n"),
        });
    }
    let (_dir, path) = file("items.ndjson", content);
    let stopped = load(node.url(), &[], &path);
    assert_eq!(stopped.status.code(), Some(1));
    let summary = "Nothing was loaded\n7 rows read: 6 not loaded, 1 rejected\n";
    assert!(stopped.stdout.starts_with(summary), "{}", stopped.stdout);
    assert_eq!(node.count("a").await, 0);
    let loaded = load(node.url(), &["--skip-invalid"], &path);
    assert_eq!(loaded.status.code(), Some(1));
    assert_eq!(node.count("a").await, 399 - 153);
    let named = |line: u32| {
        let told = format!("headcount: {path}, line {line}: ");
        loaded.stderr.contains(&told)
    };
    assert!((200..210).chain([7, 9]).all(named), "{}", loaded.stderr);
    assert_eq!(loaded.stderr.lines().count(), 14, "{}", loaded.stderr);
    let others = format!("141 more ({path}, lines 210 to 350): id must not be empty");
    assert!(loaded.stderr.contains(&others), "{}", loaded.stderr);
    assert!(
        loaded
            .stderr
            .ends_with("headcount: 153 items were rejected\n"),
        "{}",
        loaded.stderr
    );
    let json = load(node.url(), &["--skip-invalid", "--json"], &path);
    assert_eq!(json.status.code(), Some(1));
    let summary: Value = serde_json::from_str(&json.stdout).expect("JSON");
    assert_eq!(summary["loaded"], false);
    assert_eq!(summary["lines"], 400);
    assert_eq!(summary["items"], 399 - 153);
    assert_eq!(summary["refused"], 153);
    let told = json.stderr.lines().map(serde_json::from_str);
    let told: Vec<Value> = told.collect::<Result<_, _>>().expect("JSON");
    for (told, line) in told.iter().zip([7, 9].into_iter().chain(200..=350)) {
        assert_eq!((&told["file"], &told["line"]), (&json!(path), &json!(line)));
    }
    assert_eq!(told[153]["error"], "153 items were rejected");
}

#[test]
fn transient_proxy_errors_are_retried_and_reported() {
    let server = server(|(_, body), before| match before {
        0 => answer("502 Bad Gateway", "", "<html>"),
        1 => answer("429 Too Many Requests", "retry-after: 1\r\n", ""),
        2 => answer("500 Internal Server Error", "", ""),
        _ => accepted(body),
    });
    let (_dir, path) = file("items.ndjson", lines(0..3));
    let started = std::time::Instant::now();
    let loaded = load(&server.url, &["--connections", "1"], &path);
    assert_eq!(loaded.status.code(), Some(0), "{}", loaded.stderr);
    assert!(started.elapsed().as_millis() >= 1_000);
    assert!(
        loaded.stdout.ends_with(", 3 retries\n"),
        "{}",
        loaded.stdout
    );
    // Without a terminal, a line reports the retry. The next such line would come ten seconds
    // later.
    assert_eq!(
        loaded.stderr,
        "headcount: retrying: answered with 502: Bad Gateway\n"
    );
    assert_eq!(server.requests.lock().len(), 4);
}

#[test]
fn oversized_or_slow_requests_are_halved() {
    for (status, posts) in [("413 Payload Too Large", 3), ("408 Request Timeout", 4)] {
        let server = server(move |(_, body), _| match body.lines().count() {
            0..=25 => accepted(body),
            _ => answer(status, "", ""),
        });
        let (_dir, path) = file("items.ndjson", lines(0..100));
        let flags = ["--connections", "1", "--batch-items", "50"];
        let loaded = load(&server.url, &flags, &path);
        assert_eq!(loaded.status.code(), Some(0), "{}", loaded.stderr);
        let requests = server.requests.lock();
        let taken = requests.iter().map(|(_, body)| body.as_str());
        let taken = taken.filter(|body| body.lines().count() <= 25);
        assert_eq!(
            taken.collect::<String>(),
            lines(0..100),
            "each once, in order"
        );
        // A batch that was too large is not sent again as a whole.
        let refused = requests.len() - 4;
        assert_eq!(refused, posts - 2, "{status}");
    }
}

#[test]
fn a_redirect_is_named_and_not_followed() {
    let target = server(|(_, body), _| accepted(body));
    let location = format!("location: {}/items\r\n", target.url);
    let moved = server(move |_, _| answer("301 Moved Permanently", &location, ""));
    let (_dir, path) = file("items.ndjson", lines(0..3));
    for args in [&["load", &path][..], &["count", "a"], &["health"]] {
        let ran = run(&[args, &["--url", &moved.url]].concat());
        assert_eq!(ran.status.code(), Some(1));
        let told = format!("redirected with 301 to {}/items: ", target.url);
        assert!(ran.stderr.contains(&told), "{}", ran.stderr);
    }
    assert!(target.requests.lock().is_empty());
}

#[test]
fn an_answer_that_accepted_something_else_is_no_success() {
    let short = server(|_, _| answer("200 OK", "", "{\"accepted\":2}"));
    let (_dir, path) = file("items.ndjson", lines(0..3));
    let loaded = load(&short.url, &[], &path);
    assert_eq!(loaded.status.code(), Some(1));
    assert!(
        loaded.stderr.contains(
            "lines 1 to 3: the response is not from a coordinator: \
                 it accepted 2 and refused 0 of 3 items"
        ),
        "{}",
        loaded.stderr
    );
    // A coordinator that accepts the valid items lists the others in an answer with status 200.
    let partial = server(|_, _| {
        let body =
            json!({"accepted": 2, "errors": [{"index": 1, "pointer": "/id", "detail": "is bad"}]});
        answer("200 OK", "", &body.to_string())
    });
    let loaded = load(&partial.url, &["--skip-invalid"], &path);
    assert_eq!(loaded.status.code(), Some(1));
    assert!(
        loaded
            .stderr
            .starts_with(&format!("headcount: {path}, line 2: is bad\n")),
        "{}",
        loaded.stderr
    );
    assert!(
        partial.requests.lock()[0]
            .0
            .starts_with("POST /items?partial=true ")
    );
}

/// Runs a client command with an unreachable proxy in the environment.
fn behind_a_proxy(args: &[&str], no_proxy: &str) -> std::process::Output {
    let mut command = headcount();
    for name in ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"] {
        command.env(name, "http://127.0.0.1:9");
    }
    for name in ["no_proxy", "NO_PROXY"] {
        command.env(name, no_proxy);
    }
    command.args(args).output().expect("ran")
}

#[tokio::test(flavor = "multi_thread")]
async fn loopback_bypasses_the_proxy_and_other_hosts_use_it() {
    let node = Node::start(&[]);
    let (_dir, path) = file("items.ndjson", lines(0..3));
    let port = node.url().rsplit(':').next().expect("a port");
    for host in ["127.0.0.1", "localhost"] {
        let url = format!("http://{host}:{port}");
        for args in [
            &["health"][..],
            &["count", "a"],
            &["load", &path],
            &["bench", "--requests", "1", "--warmup-s", "0"],
        ] {
            let output = behind_a_proxy(&[args, &["--url", &url]].concat(), "");
            assert!(
                output.status.success(),
                "{args:?}: {}",
                String::from_utf8_lossy(&output.stderr)
            );
        }
    }
    // The name does not exist, so only a proxy could resolve it.
    let proxy = server(|_, _| answer("200 OK", "", "{\"status\":\"ok\"}"));
    let ask = |no_proxy: &str| {
        let mut command = headcount();
        command
            .env("http_proxy", &proxy.url)
            .env("no_proxy", no_proxy)
            .env("NO_PROXY", no_proxy)
            .env("HEADCOUNT_URL", "http://node.invalid:3000");
        command.arg("health").output().expect("ran").status.code()
    };
    assert_eq!(ask(""), Some(0));
    assert_eq!(ask("other,.invalid"), Some(1));
    assert_eq!(proxy.requests.lock().len(), 1);
}
