//! `headcount readings` and `load --readings` against real nodes and against fake servers.
//!
//! Invariant: an export loads into the same readings, and a list that is incomplete, or less exact
//! than asked for, never has exit status 0.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use headcount_client::PublicClient;
use serde_json::{Value, json};

use super::export::{at, failure, fill, output, parsed, problem, scripted};
use super::load::file;
use crate::node::{Node, headcount, run};
use headcount_testkit::process;

/// As the command writes them. The second id has two entries.
const ROWS: &str = concat!(
    r#"{"tenant":"a","id":"=1","time":"2025-05-01T09:23:41.250Z","revision":9223372036854775807,"#,
    r#""values":{"cost":"-0.5","tokens":"7"},"dimensions":{"model":"x,\"y\"\n"}}"#,
    "\n",
    r#"{"tenant":"a","id":"2","time":"2025-05-02T00:00:00Z","revision":0,"#,
    r#""values":{"cost":"1.137"},"dimensions":{}}"#,
    "\n",
    r#"{"tenant":"a","id":"2","time":"2025-06-02T00:00:00Z","revision":0,"#,
    r#""values":{"ms":"99999999999999999999"},"dimensions":{"region":"eu"}}"#,
    "\n",
    r#"{"tenant":"b/\"c","id":"3","time":"2025-05-03T00:00:00Z","revision":0,"#,
    r#""values":{"cost":"2"},"dimensions":{}}"#,
    "\n",
);

async fn node_with(rows: String, flags: &[&str]) -> Node {
    let node = Node::start(flags);
    let client = PublicClient::new(node.url()).expect("a URL");
    let posted = client.post_readings(rows.into(), false);
    posted.await.expect("accepted");
    node
}

fn rows(indexes: &[usize]) -> String {
    let all = Vec::from_iter(ROWS.split_inclusive('\n'));
    indexes.iter().map(|at| all[*at]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_format_has_the_readings_that_the_flags_select() {
    let node = node_with(ROWS.to_owned(), &["--partitions", "2"]).await;
    fill(&node, (0..40).map(|n| format!("a{n}"))).await;
    let out = |flags: &str| output(node.url(), &format!("readings {flags}"));
    for (flags, selected) in [
        ("--consistency strong", &[0, 1, 2, 3][..]),
        ("--prefix b", &[3]),
        ("a --order desc", &[2, 1, 0]),
        ("--to 2025-05-01T09:23:41.251Z", &[0]),
        ("a --from 2025-05-01T09:23:41.251Z", &[1, 2]),
        ("--from 2025-05-02 --to 2025-05-03 --tz America/Lima", &[3]),
        ("--meter ms --meter none", &[2]),
        ("--where region:eu", &[2]),
    ] {
        let printed = out(&format!("{flags} --format ndjson"));
        assert_eq!(printed, rows(selected), "{flags}");
    }
    let all = json!({"readings": Value::from_iter(ROWS.lines().map(parsed)), "exact": true});
    assert_eq!(parsed(&out("--json")), all);
    assert_eq!(out("a0 --json"), "{\"readings\":[],\"exact\":true}\n");
    let header = "tenant,id,time,revision,meter,value,dimensions\n";
    let first = "a,\"'=1\",2025-05-01T09:23:41.250Z,9223372036854775807";
    let model = r#""{""model"":""x,\""y\""\n""}""#;
    let csv = format!("{header}{first},cost,-0.5,{model}\n{first},tokens,7,{model}\n");
    assert_eq!(out("--to 2025-05-02 --format csv"), csv);
    assert_eq!(out("a0 --format csv"), header);
    let table = "\
tenant  time                      id  revision             values      dimensions
a       2025-05-01T09:23:41.250Z  =1  9223372036854775807  cost=-0.5   model=x,\"y\"\\u000a
a       2025-05-02T00:00:00Z      2   0                    cost=1.137
";
    assert_eq!(out("a --meter cost"), table);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_that_lacks_readings_says_why() {
    let node = node_with(ROWS.to_owned(), &["--reading-ids", "hash"]).await;
    output(node.url(), "erase b/\"c --yes");
    for (flags, hint) in [
        ("a --meter cost --meter token", "no meter \"token\"; it has"),
        (
            "a --where modl:x",
            "no dimension \"modl\"; it has \"model\"",
        ),
        ("--meter costs", "no tenant has such readings"),
        ("a --to 2020-01-01", "there are no such readings"),
        ("b/\"c", "is erased"),
        ("--format ndjson", "3 readings have no id"),
    ] {
        let ran = at(node.url(), &format!("readings {flags}"));
        assert!(ran.status.success() && ran.stderr.contains(hint), "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lists_stay_in_order_and_a_key_gets_those_of_its_tenants() {
    let row = |n: u64| {
        let tenant = format!("t{:02}", n.saturating_sub(10_100));
        let time = 1_746_100_800_000 + n;
        json!({"tenant": tenant, "id": n, "time": time, "values": {"n": n}}).to_string() + "\n"
    };
    let mut node = node_with((0..10_120).map(row).collect(), &[]).await;
    let ids = |url: &str, flags: &str| {
        let all = output(url, &format!("readings --format ndjson{flags}"));
        Vec::from_iter(all.lines().map(|line| parsed(line)["id"].clone()))
    };
    let expected = Vec::from_iter((0..10_120).map(|n| json!(n.to_string())));
    assert!(ids(node.url(), "") == expected);
    let dir = node.data_dir().to_str().expect("text");
    let add = ["key", "add", "k", "--scope=read", "--tenant=t07"];
    let key = run(&[&add[..], &["--data-dir", dir]].concat()).stdout;
    node.kill_and_restart(&[]);
    assert_eq!(
        ids(node.url(), &format!(" --key {}", key.trim())),
        ["10107"]
    );
}

#[test]
fn incomplete_and_inexact_lists_fail_and_an_outage_is_retried() {
    let page = |changes: Value| {
        let mut page = json!({"tenant": "a", "readings": [{"id": "1"}], "exact": true});
        for (name, value) in changes.as_object().expect("an object") {
            page[name] = value.clone();
        }
        (200, page)
    };
    let first = page(json!({"next_cursor": "x"}));
    for (second, why) in [
        (page(json!({"exact": false})), "is not exact"),
        (page(json!({"missing_partitions": [2]})), "partitions [2]"),
        (page(json!({"tenant": "b"})), "another tenant"),
        (page(json!({"readings": [5]})), "not a reading"),
        (first.clone(), "repeats a page"),
        (problem(403), "incomplete after 1 reading:"),
    ] {
        let (url, _) = scripted(vec![first.clone(), second]);
        failure(
            &url,
            "readings a --format ndjson --consistency session",
            why,
        );
    }
    let empty = page(json!({"readings": [], "next_cursor": "y"}));
    let (url, targets) = scripted(vec![first, problem(503), empty, page(json!({}))]);
    let line = "{\"tenant\":\"a\",\"id\":\"1\"}\n";
    assert_eq!(output(&url, "readings a --format ndjson"), line.repeat(2));
    let last = targets.try_iter().last().expect("a request");
    assert!(
        last.ends_with("limit=10000&consistency=session&cursor=y"),
        "{last}"
    );
    let tenants = json!({"tenants": [], "exact": false});
    let (url, _) = scripted(vec![problem(404), (200, tenants)]);
    let hidden = "a proxy hides the path";
    assert_eq!(failure(&url, "readings a --format csv", hidden), "");
    failure(&url, "readings --retry-for-s 0", "is not exact");
}

#[test]
fn an_export_loads_into_the_same_readings() {
    let node = Node::start(&[]);
    let out = |command: &str| output(node.url(), command);
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(ROWS.as_bytes()).expect("written");
    let (_dir, path) = file("all.gz", gzip.finish().expect("compressed"));
    let totals = "Totals: cost 2.637, ms 99999999999999999999, tokens 7\n";
    assert!(out(&format!("load --readings {path} --dry-run")).contains(totals));
    assert_eq!(out("readings --format ndjson"), "");
    let loaded = at(node.url(), &format!("load --readings {path}"));
    assert!(loaded.stdout.starts_with("Loaded 4 readings"), "{loaded:?}");
    assert_eq!(loaded.stderr, "");
    assert_eq!(out("readings --format ndjson"), ROWS);
    assert_eq!(out("count a"), "a\t0\n");

    let mut piped = headcount();
    piped.args([
        "load",
        "--readings",
        "--tenant=z",
        "--revision=3",
        "--url",
        node.url(),
    ]);
    let copied = process::run(&mut piped, &out("readings --prefix b --json"));
    assert!(copied.status.success(), "{copied:?}");
    let copy = rows(&[3]).replace("b/\\\"c", "z").replace(":0,", ":3,");
    assert_eq!(out("readings z --format ndjson"), copy);
    out(&format!("void --readings {path}"));
    assert_eq!(out("readings --format ndjson"), copy);
}

#[test]
fn a_row_without_an_id_or_with_an_unknown_field_is_invalid() {
    let node = Node::start(&[]);
    let unknown = rows(&[1]).replace("dimensions", "dimension");
    let hashed = rows(&[2]).replace("\"2\"", "null");
    let (_dir, path) = file(
        "a.ndjson",
        [rows(&[0]), unknown, hashed, rows(&[3])].concat(),
    );
    let load = format!("load --readings {path}");
    failure(node.url(), &load, "line 2: field \"dimension\" is unknown");
    assert_eq!(output(node.url(), "readings --format ndjson"), "");
    let why = "line 3: the reading has no id";
    failure(node.url(), &format!("{load} --skip-invalid"), why);
    assert_eq!(
        output(node.url(), "readings --format ndjson"),
        rows(&[0, 3])
    );
}
