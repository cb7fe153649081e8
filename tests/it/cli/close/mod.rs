//! `headcount close` against real nodes.
//!
//! Invariant: the closings of a folder add up to what counts, and a run that fails leaves them as
//! they were.

mod crowded;
mod dates;
mod example;
mod expiry;
mod memos;
mod model;
mod omissions;
mod requests;
mod routes;
mod safeguards;
mod stops;
mod stretches;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use flate2::read::MultiGzDecoder;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::export::{at, output, parsed};
use super::load::{Server, server};
use crate::api::meters::post;
use crate::api::reading_list::listed;
use crate::node::{Node, Ran, headcount, items};
use crate::security::keys::add;
use headcount_testkit::process;

const MAY: &str = "--meter cost --from 2025-05-01 --to 2025-06-01";
const FILES: [&str; 5] = [
    "closing.json",
    "entries.ndjson.gz",
    "index.ndjson",
    "totals.csv",
    "totals.ndjson",
];

/// `day` is like `05-14`.
fn reading(tenant: &str, id: u64, day: &str, cost: i64, revision: u64) -> Value {
    json!({
        "tenant": tenant, "id": id, "time": format!("2025-{day}T12:00:00Z"), "revision": revision,
        "values": {"cost": cost}, "dimensions": {"model": if cost % 2 == 0 { "l" } else { "=s" }},
    })
}

/// The folder, and a parent that keeps it from being the sibling of other books.
struct Books(
    TempDir,
    #[expect(dead_code, reason = "it is removed on drop")] TempDir,
);

impl Books {
    fn new() -> Self {
        let parent = TempDir::new().expect("made");
        Self(TempDir::new_in(&parent).expect("made"), parent)
    }

    fn run(&self, url: &str, flags: &str) -> Ran {
        at(url, &format!("close {} {flags}", self.0.path().display()))
    }

    #[track_caller]
    fn close(&self, url: &str, flags: &str) -> Ran {
        let ran = self.run(url, flags);
        assert!(ran.status.success(), "{flags}: {}", ran.stderr);
        ran
    }

    #[track_caller]
    fn refuses(&self, url: &str, flags: &str, why: &str) {
        let ran = self.refusal(url, flags);
        assert!(ran.stderr.contains(why), "{flags}: {}", ran.stderr);
    }

    /// Returns the refusal, after which the closings are as they were.
    #[track_caller]
    fn refusal(&self, url: &str, flags: &str) -> Ran {
        let before = self.closings();
        let ran = self.run(url, flags);
        let state = (ran.status.code(), self.closings());
        assert_eq!(state, (Some(1), before), "{flags}: {}", ran.stderr);
        ran
    }

    /// Unfinished ones too.
    fn closings(&self) -> Vec<PathBuf> {
        let all = fs::read_dir(self.0.path()).expect("listed");
        let mut all = Vec::from_iter(all.map(|entry| entry.expect("listed").path()));
        all.retain(|path| path.is_dir());
        all.sort();
        all
    }

    /// The entries of all closings.
    fn entries(&self) -> Vec<Value> {
        self.closings()
            .iter()
            .flat_map(|dir| entries(dir))
            .collect()
    }

    /// The last closing's rows of CSV, without times of day and years.
    fn csv(&self) -> Vec<String> {
        let last = self.closings().pop().expect("a closing");
        let csv = fs::read_to_string(last.join("totals.csv")).expect("read");
        let csv = csv.replace("T00:00:00Z", "").replace("2025-", "");
        csv.lines().map(str::to_owned).collect()
    }

    /// What all closings leave of a tenant, as [`by_value`] has it.
    fn billed(&self, tenant: &str) -> BTreeMap<String, i64> {
        let lines = self.entries().into_iter();
        by_value(&Vec::from_iter(
            lines.filter(|entry| entry["tenant"] == tenant),
        ))
    }
}

fn entries(closing: &Path) -> Vec<Value> {
    let file = fs::File::open(closing.join("entries.ndjson.gz")).expect("opened");
    let text = std::io::read_to_string(MultiGzDecoder::new(file)).expect("read");
    text.lines().map(parsed).collect()
}

/// How often each value of an entry is there, by the sum of its signs.
fn by_value(entries: &[Value]) -> BTreeMap<String, i64> {
    let mut times = BTreeMap::new();
    for entry in entries {
        for value in entry["values"].as_object().expect("values") {
            let key = json!([
                entry["id"],
                entry["time"],
                entry["revision"],
                entry["dimensions"],
                value
            ]);
            *times.entry(key.to_string()).or_default() += entry["sign"].as_i64().unwrap_or(1);
        }
    }
    times.retain(|_, times| *times != 0);
    times
}

fn copy_of(folder: &Path) -> Books {
    let books = Books::new();
    let mut copy = std::process::Command::new("cp");
    let copied = copy.arg("-r").arg(folder.join(".")).arg(books.0.path());
    assert!(copied.status().expect("ran").success());
    books
}

/// Sends a request as it is, and returns the whole response.
pub(super) fn exchange(url: &str, line: &str, body: &str) -> String {
    // A closing that starts again drops its other connections, perhaps before their requests.
    if line.is_empty() {
        return String::new();
    }
    let mut node = TcpStream::connect(url.trim_start_matches("http://")).expect("connected");
    let line = line.trim_end();
    let length = body.len();
    let head =
        format!("{line}\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {length}");
    write!(node, "{head}\r\n\r\n{body}").expect("sent");
    let mut response = String::new();
    node.read_to_string(&mut response).expect("read");
    response
}

/// A proxy that records the requests.
fn recording(node: &Node) -> Server {
    let url = node.url().to_owned();
    server(move |(line, _), _| exchange(&url, line, ""))
}

#[track_caller]
fn assert_warns(ran: &Ran, warning: &str) {
    assert!(ran.stderr.contains(warning), "{warning}: {}", ran.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closing_has_its_period_and_what_has_changed_in_earlier_ones() {
    let node = Node::start(&["--partitions", "2"]);
    let books = Books::new();
    let may = [("a", 1, 2), ("a", 2, 9), ("a", 3, 4), ("still", 1, 6)];
    let may = may.map(|(tenant, id, cost)| reading(tenant, id, "05-10", cost, 0));
    post(&node, "/readings", json!(may)).await;
    let first = format!("{MAY} --by model");
    let dry = books
        .close(node.url(), &format!("{first} --dry-run"))
        .stdout;
    assert!(books.closings().is_empty());
    let printed = books.close(node.url(), &first).stdout;
    assert!(
        printed.ends_with(&dry) && dry.contains("model==s   9  1 reading\n"),
        "{dry}"
    );
    let changes = [
        ("a", 2, "06-02", 1),
        ("a", 4, "05-30", 0),
        ("new", 1, "06-02", 0),
    ];
    let changes = changes.map(|(tenant, id, day, revision)| reading(tenant, id, day, 8, revision));
    post(&node, "/readings", json!(changes)).await;
    post(&node, "/readings/voids", items("a", 3, 1)).await;
    assert_eq!(
        books.close("localhost:1", "--to 2025-06-01").stdout,
        printed
    );
    let proxy = recording(&node);
    books.close(&proxy.url, "--to 2025-07-01 --by=");
    let expected = [
        "tenant,meter,model,from,to,value,count,adjustment,period_total",
        "a,cost,\"'=s\",05-01,06-01,-9,-1,true,0",
        "a,cost,l,05-01,06-01,4,0,true,10",
        "a,cost,,06-01,07-01,8,1,false,8",
        "new,cost,,06-01,07-01,8,1,false,8",
    ];
    assert_eq!(books.csv(), expected);
    let voided = books
        .entries()
        .into_iter()
        .filter(|entry| entry["voided"] == true);
    assert_eq!(
        Vec::from_iter(voided.map(|entry| entry["id"].clone())),
        ["3"]
    );
    let asks_for_id = |line: &str| line.starts_with("GET /expire ");
    for (line, _) in proxy.requests.lock().iter() {
        assert!(
            line.contains("consistency=strong") && !line.contains("still") || asks_for_id(line),
            "{line}"
        );
    }
    changed_books_are_refused(&node, &books);
}

/// `books` has May and June.
fn changed_books_are_refused(node: &Node, books: &Books) {
    for name in FILES {
        // Nothing else has a hash of the last manifest.
        let path = books.closings()[1].join(name);
        let bytes = fs::read(&path).expect("read");
        assert!(path.metadata().expect("found").permissions().readonly());
        fs::remove_file(&path).expect("removed");
        fs::write(&path, [&bytes[..], b"\n"].concat()).expect("written");
        books.refuses(
            node.url(),
            "--to 2025-08-01",
            &format!("{name}: it was changed"),
        );
        fs::remove_file(&path).expect("removed");
        books.refuses(
            node.url(),
            "--to 2025-08-01",
            &format!("{name}: it is missing"),
        );
        fs::write(&path, bytes).expect("written");
    }
    fs::remove_dir_all(&books.closings()[0]).expect("removed");
    books.refuses(
        node.url(),
        "--to 2025-08-01",
        "2025-06-01T00:00:00Z is missing",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_has_lost_readings_corrections_or_voids_is_refused() {
    let live = Node::start(&[]);
    let restored = Node::start(&[]);
    let books = Books::new();
    let old = json!([1, 2].map(|id| reading("a", id, "05-10", 5, 0)));
    let new = json!([
        reading("a", 1, "05-10", 6, 1),
        reading("a", 3, "05-10", 7, 0)
    ]);
    post(&restored, "/readings", old.clone()).await;
    post(&live, "/readings", old).await;
    post(&live, "/readings", new.clone()).await;
    books.close(live.url(), MAY);
    post(&live, "/readings/voids", items("a", 2, 1)).await;
    books.close(live.url(), "--to 2025-07-01");
    let post_again = r#"post again: {"tenant":"a","id":"1","time":"2025-05-10T12:00:00Z","#;
    let rest = r#""revision":1,"values":{"cost":"6"},"dimensions":{"model":"l"}}"#;
    let void_again = r#"void again: {"tenant":"a","id":"2""#;
    for remedy in [&format!("{post_again}{rest}"), void_again, r#""id":"3""#] {
        books.refuses(restored.url(), "--to 2025-08-01", remedy);
    }
    let accepted = books.close(restored.url(), "--to 2025-08-01 --refund-missing");
    assert!(
        accepted.stderr.contains("--refund-missing: \"a\""),
        "{}",
        accepted.stderr
    );
    assert_eq!(books.csv()[1..], ["a,cost,05-01,06-01,-3,0,true,10"]);
    post(&restored, "/readings", new).await;
    books.close(restored.url(), "--to 2025-09-01");
    assert_eq!(books.csv()[1..], ["a,cost,05-01,06-01,8,1,true,18"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_tenant_is_final_and_one_that_the_key_hides_is_an_error() {
    let node = Node::start(&[]);
    let books = Books::new();
    let both = ["gone", "hidden"].map(|tenant| reading(tenant, 1, "05-10", 5, 0));
    post(&node, "/readings", json!(both)).await;
    books.close(node.url(), MAY);
    output(node.url(), "erase gone --yes");
    let june = books.close(node.url(), "--to 2025-07-01");
    assert!(
        june.stdout.contains("nothing is refunded: \"gone\""),
        "{june:?}"
    );
    assert_eq!(june.stderr, "");
    assert_eq!(books.csv().len(), 1);
    post(&node, "/tenants/gone/reopen", json!({})).await;
    let again = [(1, "06-10"), (2, "07-10")].map(|(id, day)| reading("gone", id, day, 3, 0));
    post(&node, "/readings", json!(again)).await;
    let july = books.close(node.url(), "--to 2025-08-01");
    assert_warns(&july, "\"gone\" was reopened");
    assert_eq!(books.csv()[1..], ["gone,cost,07-01,08-01,3,1,false,3"]);
    let key = add(
        node.data_dir(),
        "one",
        &["--scope", "read", "--tenant", "gone"],
    );
    headcount_testkit::wait::until("the key is needed", async || {
        let status = node.get("/tenants").await.status;
        (status == 401).ok_or(status)
    })
    .await;
    let flags = format!("--to 2025-09-01 --refund-missing --key {key}");
    books.refuses(node.url(), &flags, "the key may read only some tenants");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_that_keeps_changing_is_closed_as_last_read_with_each_id_once() {
    let node = Node::start(&[]);
    let books = Books::new();
    let all = (0..6).map(|id| reading("a", id, &format!("05-1{id}"), 2, 0));
    post(&node, "/readings", all.collect()).await;
    let url = node.url().to_owned();
    let first_pages = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&first_pages);
    let proxy = server(move |(line, _), _| {
        let is_list = line.contains("/readings?");
        let limit = if is_list { "limit=3" } else { "limit=10000" };
        let response = exchange(&url, &line.replace("limit=10000", limit), "");
        if is_list && !line.contains("cursor") {
            // One of that page moves ahead of the cursor, and another arrives behind it.
            let turn = counted.fetch_add(1, Ordering::SeqCst);
            let moved = reading("a", if turn == 0 { 0 } else { 9 + turn }, "05-31", 2, 1);
            let body = json!([moved, reading("a", 10 + turn, "05-01", 2, 0)]);
            exchange(&url, "POST /readings HTTP/1.1", &body.to_string());
        }
        response
    });
    let warned = books.close(&proxy.url, MAY).stderr;
    assert!(warned.contains("closed as last read"), "{warned}");
    assert_eq!(first_pages.load(Ordering::SeqCst), 3);
    assert_eq!(books.csv()[1..], ["a,cost,05-01,06-01,16,8,false,16"]);
    let finally = "--to 2025-07-01 --final-before 2025-06-01";
    books.refuses(&proxy.url, finally, "\"a\" keeps changing");
    books.close(node.url(), finally);
    assert_eq!(books.billed("a"), by_value(&listed(&node, "a", "").await));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_write_a_kill_and_a_second_run_leave_no_part_of_a_closing() {
    let node = Node::start(&[]);
    let books = Books::new();
    let all = (0..2_000).map(|id| reading("a", id * 7_919_317, "05-10", 1, 0));
    post(&node, "/readings", all.collect()).await;
    let program = headcount().get_program().display().to_string();
    let close = format!("{program} close {} {MAY} --url", books.0.path().display());
    let small_disk = format!("trap '' XFSZ; ulimit -f 4; exec {close} {}", node.url());
    let failed = process::run(process::command("sh").args(["-c", &small_disk]), "");
    assert!(
        failed.stderr.contains("nothing was closed"),
        "{}",
        failed.stderr
    );
    assert!(books.closings().is_empty());

    let url = node.url().to_owned();
    let (asked, is_asked) = std::sync::mpsc::channel();
    let hanging = server(move |(line, _), _| {
        while line.contains("/readings?") && asked.send(()).is_ok() {
            std::thread::park();
        }
        exchange(&url, line, "")
    });
    let script = format!("exec {close} {}", hanging.url);
    let mut first = process::command("sh")
        .args(["-c", &script])
        .spawn()
        .expect("started");
    is_asked.recv().expect("it lists");
    books.refuses(node.url(), MAY, "another run");
    first.kill().and_then(|()| first.wait()).expect("killed");
    assert_eq!(books.closings().len(), 1, "the unfinished one");
    books.close(node.url(), MAY);
    assert_eq!(
        books.closings(),
        [books.0.path().join("2025-06-01T000000.000Z")]
    );
    assert_eq!(books.billed("a").len(), 2_000);
}
