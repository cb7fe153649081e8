//! `headcount expire`, and the other commands and the Rust client after an expiry.
//!
//! Invariant: a command that refuses leaves the horizon where it was.

use serde_json::{Value, json};

use super::close::exchange;
use super::export::{at, failure, output, parsed};
use super::load::{answer, file, server};
use crate::node::{Node, headcount};
use crate::texts::texts_in;
use headcount_client::{Client, Limit, MeterParams, Reading, ReadingsParams, UsageParams};
use headcount_testkit::process;

const JUNE: &str = "2025-06-01T00:00:00Z";
const END_OF_MAY: &str = "2025-05-31T23:59:59.999Z";
const EXPIRE: &str = "expire --before 2025-06-01 --tz UTC";

fn row(tenant: &str, id: &str, time: &str, amount: i64) -> String {
    json!({"tenant": tenant, "id": id, "time": time, "values": {"m": amount}}).to_string() + "\n"
}

fn load(url: &str, rows: &[String], flags: &str) -> String {
    let (_dir, path) = file("a.ndjson", rows.concat());
    output(url, &format!("load --readings {path}{flags}"))
}

/// A node with one reading just before June, and two in June.
fn filled() -> Node {
    let node = Node::start(&["--partitions", "2"]);
    let rows = [("OLD-ID", END_OF_MAY), ("KEPT-ID", JUNE), ("other", JUNE)];
    load(
        node.url(),
        &rows.map(|(id, time)| row("a", id, time, 700)),
        "",
    );
    node
}

fn horizon(node: &Node) -> Value {
    let plan = output(node.url(), &format!("{EXPIRE} --dry-run --json"));
    parsed(&plan)["current_horizon"].take()
}

fn ok(body: &Value) -> String {
    answer("200 OK", "", &body.to_string())
}

#[test]
fn an_expiry_is_shown_and_confirmed_first() {
    let node = filled();
    let shown = output(node.url(), &format!("{EXPIRE} --dry-run --yes"));
    let words = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in ["2025-06-01 00:00:00 UTC", "m 1 700 2 1,400", "books", "410"] {
        assert!(words.contains(part), "{shown}");
    }
    failure(node.url(), EXPIRE, "pass --yes");
    failure(node.url(), "expire --before 2025-06-01 --yes", "--tz");
    for before in ["30d", "12", "1979-01-01", "2999-01-01"] {
        let command = format!("expire --before {before} --tz UTC --yes --force");
        failure(node.url(), &command, "nothing was expired");
    }
    assert_eq!(horizon(&node), Value::Null);

    let mut command = headcount();
    command.args(EXPIRE.split(' ')).args(["--url", node.url()]);
    let ran = process::run(&mut command, "yes\n");
    assert!(
        ran.status.success() && ran.stderr.contains("1,400"),
        "{ran:?}"
    );
    assert_eq!(
        texts_in(node.data_dir(), &["OLD-ID", "KEPT-ID"]),
        ["KEPT-ID"]
    );
    output(node.url(), "expire --before 2020-01-01 --tz UTC --yes");
    assert_eq!(horizon(&node), JUNE);
}

#[test]
fn more_amounts_must_stay_than_expire() {
    let node = Node::start(&[]);
    let expire = format!("{EXPIRE} --yes");
    failure(node.url(), &expire, "no readings");
    load(
        node.url(),
        &[row("a", "1", END_OF_MAY, 1), row("b", "1", JUNE, 9)],
        "",
    );
    failure(node.url(), &expire, "half of all amounts");
    assert!(output(node.url(), &format!("{EXPIRE} --dry-run")).contains("Needs --force"));
    assert_eq!(horizon(&node), Value::Null);
    let ahead = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(12);
    load(node.url(), &[row("c", "1", &ahead.to_string(), 1)], "");
    output(node.url(), &expire);

    let later = "expire --before 2025-07-01 --tz UTC --yes";
    failure(node.url(), later, "--force");
    output(node.url(), &format!("{later} --force"));
    output(node.url(), later);
}

#[test]
fn prepaid_balances_are_found_on_every_page() {
    let node = Node::start(&[]);
    let paying = (0..1_100).map(|n| row(&format!("a{n}"), "1", JUNE, 1));
    let prepaid = (10..35).map(|n| row(&format!("z{n}"), "1", END_OF_MAY, -1));
    let debtor = [row("debtor", "1", END_OF_MAY, 99)];
    load(
        node.url(),
        &paying.chain(prepaid).chain(debtor).collect::<Vec<_>>(),
        "",
    );
    let ran = at(node.url(), &format!("{EXPIRE} --yes"));
    for part in ["1,100", "z10", "z29", "and 5 more", "--force"] {
        assert!(ran.stderr.contains(part), "{ran:?}");
    }
    assert!(!ran.stderr.contains("debtor"), "{ran:?}");
    assert_eq!((ran.status.code(), horizon(&node)), (Some(1), Value::Null));
}

#[test]
fn a_fault_says_whether_readings_have_expired() {
    let problem = |status, kind| {
        let body = json!({"type": format!("urn:headcount:problem:{kind}"), "detail": "No."});
        answer(status, "", &body.to_string())
    };
    let page = |exact| ok(&json!({"meter": "m", "tz": "UTC", "tenants": [], "exact": exact}));
    let preview = "POST /expire?dry_run";
    let raise = "POST /expire?before";
    let force = " --force";
    let forbidden = problem("403 X", "forbidden");
    let older = problem("503 X", "older-counter");
    for (faulty, fault, flags, why, raises) in [
        (
            preview,
            problem("404 X", "not-found"),
            force,
            "a proxy hides the path",
            false,
        ),
        (preview, older, force, "nothing was expired", false),
        (
            "GET /expire",
            ok(&json!({"exact": false})),
            force,
            "exactly",
            false,
        ),
        ("GET /meters/m", page(false), force, "exactly", false),
        ("GET /expire", forbidden.clone(), "", "scope read", false),
        (
            "GET /expire",
            forbidden,
            force,
            "may still be on disk",
            true,
        ),
        (raise, String::new(), force, "may have begun", true),
    ] {
        let fake = server(move |(line, _), _| match line.split('?').next().unwrap() {
            _ if line.starts_with(faulty) => fault.clone(),
            "POST /expire" => ok(&json!({"expired_before": JUNE})),
            "GET /expire" => ok(&json!({"exact": true})),
            "GET /meters" => ok(&json!({"meters": [{"meter": "m", "dimensions": []}]})),
            "GET /meters/m" => page(true),
            _ => ok(&json!({"running": false, "counters": [
                {"name": "c1", "running": false, "keys_left": 0, "problem": "it is down"},
            ]})),
        });
        failure(
            &fake.url,
            &format!("{EXPIRE} --yes --retry-for-s=0{flags}"),
            why,
        );
        let requests = fake.requests.lock();
        assert_eq!(
            requests.iter().any(|(line, _)| line.starts_with(raise)),
            raises,
            "{why}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_client_reports_the_horizon() {
    let node = filled();
    let client = Client::new(node.url()).unwrap();
    assert_eq!(client.horizon().await.unwrap(), None);
    assert_eq!(
        client.expire("2025-06-01", Some("UTC")).await.unwrap(),
        JUNE
    );
    assert_eq!(client.horizon().await.unwrap().as_deref(), Some(JUNE));

    let params = MeterParams::new("m", UsageParams::new(END_OF_MAY));
    let refused = client.meter_with("a", &params).await.unwrap_err();
    assert_eq!(refused.expired_before(), Some(JUNE));
    let reading = Reading::new("a", "new").value("m", 1);
    let refused = client
        .spend(reading, &[Limit::sum("m", 9)])
        .await
        .unwrap_err();
    assert_eq!(
        (refused.expired_before(), refused.may_count),
        (Some(JUNE), false)
    );
    assert!(!refused.to_string().contains("later"), "{refused}");

    let found = client.lookup_reading("a", "OLD-ID").await.unwrap();
    assert_eq!((found.meters.len(), found.expired["m"]), (0, 0));
    let mut pages = client.readings_with("a", &ReadingsParams::default());
    assert_eq!(pages.next_page().await.unwrap().unwrap().len(), 2);
    assert_eq!(pages.expired_before(), Some(JUNE));
}

#[test]
fn other_commands_name_the_horizon() {
    let node = filled();
    let url = node.url();
    assert!(!output(url, "status").contains("expired"));
    assert!(output(url, "status").contains("time zones: tzdata 20"));
    output(url, &format!("{EXPIRE} --yes"));
    assert!(output(url, "status").contains(&format!("readings expired before: {JUNE}")));
    for command in ["status --json", "readings --json"] {
        assert_eq!(parsed(&output(url, command))["expired_before"], JUNE);
    }
    let listed = at(url, "readings --format ndjson");
    assert!(
        listed.stdout.lines().count() == 2 && listed.stderr.contains(JUNE),
        "{listed:?}"
    );
    for read in [
        "usage a",
        "usage",
        "usage --total",
        "usage --top 1",
        "readings a",
        "readings",
    ] {
        let read = format!("{read} --meter m --format csv");
        let remedy = format!("--from {JUNE}");
        assert_eq!(
            failure(url, &format!("{read} --from {END_OF_MAY}"), &remedy),
            ""
        );
        output(url, &format!("{read} {remedy}"));
    }
    let spend = "spend a new m=1 --limit meter=m,max=1401";
    let remedy = format!("from={JUNE}");
    failure(url, spend, &format!("exactly {remedy};"));
    output(url, &format!("{spend},{remedy}"));
    failure(url, "void --readings a OLD-ID", "has expired");
    let voided = output(url, "void --readings a OLD-ID KEPT-ID");
    assert_eq!(voided, "1 voided (m 700), 1 expired\n");
}

#[test]
fn a_load_counts_its_expired_rows() {
    let node = filled();
    output(node.url(), &format!("{EXPIRE} --yes"));
    let old = ["OLD-ID", "late", "late"].map(|id| row("a", id, END_OF_MAY, 1));
    let text = load(node.url(), &old, "");
    assert!(
        text.contains("3 rows were expired") && !text.contains("sample"),
        "{text}"
    );
    for (id, conflicting) in [("new", 0), ("OLD-ID", 1)] {
        let rows = [row("a", id, JUNE, 1)];
        let summary = parsed(&load(node.url(), &rows, " --json --allow-conflicts"));
        assert_eq!(
            [&summary["expired"], &summary["conflicting"]],
            [0, conflicting]
        );
    }
}

#[test]
fn a_load_counts_expired_rows_itself_if_responses_do_not() {
    let time = |n| if n < 1_500 { END_OF_MAY } else { JUNE };
    let rows: Vec<_> = (0..1_600)
        .map(|n| row("a", &n.to_string(), time(n), 1))
        .collect();
    for (horizon, expired) in [
        (
            ok(&json!({"expired_before": JUNE, "exact": true})),
            json!(1_500),
        ),
        (
            ok(&json!({"expired_before": null, "exact": false})),
            Value::Null,
        ),
        (answer("403 X", "", ""), Value::Null),
        (answer("404 X", "", ""), Value::Null),
    ] {
        let cluster = server(move |(line, body), _| match line {
            _ if line.starts_with("POST") => super::load::accepted(body),
            _ => horizon.clone(),
        });
        let summary = parsed(&load(&cluster.url, &rows, " --json --batch-items 400"));
        assert_eq!(summary["expired"], expired);
        let requests = cluster.requests.lock();
        assert_eq!(
            requests
                .iter()
                .filter(|(line, _)| line.contains("/expire"))
                .count(),
            1
        );
    }
}

#[test]
fn a_tenant_with_very_many_meters_is_listed_instead_of_read_meter_by_meter() {
    let node = Node::start(&[]);
    let reading = |tenant: &str, meter: u32, time: &str, amount: i64| {
        let values = json!({format!("m{meter}"): amount});
        let id = format!("{meter} {time} {amount}");
        json!({"tenant": tenant, "id": id, "time": time, "values": values}).to_string() + "\n"
    };
    let of_meter = |meter| {
        [(END_OF_MAY, 1), (JUNE, 2), (JUNE, 3)].map(|(time, it)| reading("wide", meter, time, it))
    };
    let mut rows = Vec::from_iter((0..1_200).flat_map(of_meter));
    rows.extend([
        reading("other", 5, JUNE, 40),
        reading("wide", 7, END_OF_MAY, -9),
        json!({"tenant": "wide", "id": "estimate", "time": END_OF_MAY, "values": {"m7": 4_000},
            "dimensions": {"headcount_reserved": "true"}})
        .to_string()
            + "\n",
    ]);
    load(node.url(), &rows, "");
    let url = node.url().to_owned();
    let proxy = server(move |(line, body), _| exchange(&url, line, body));
    let shown = output(&proxy.url, &format!("{EXPIRE} --dry-run"));
    let words = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in ["m0 1 1 2 5", "m5 1 1 3 45", "m7 2 -8 2 5", "negative sums"] {
        assert!(words.contains(part), "{part}: {shown}");
    }
    assert!(proxy.requests.lock().len() < 30);
}
