//! What release 0.10 wrote: a data directory, backups, keys, a token, and books with an open
//! reservation and a carry.
//!
//! Invariant: every expected value follows from the inputs that `tests/fixtures/README.md` lists,
//! and holds again after a crash.

use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::backup::{assert_output, shell};
use super::upgrade::{AUTO, Upgraded, restored};
use crate::api::meters::post;
use crate::node::{ApiResponse, Node, items};

const RELEASE: &str = "e70b870a";

/// The state of the service that wrote the fixture.
#[derive(Debug, Clone, Copy)]
enum Moment {
    /// What the runs have.
    Backup,
    /// With the changes of the journals.
    Crash,
}

const SOURCES: [(&str, Moment); 3] = [
    ("folder", Moment::Crash),
    ("backup", Moment::Backup),
    ("whole.backup", Moment::Backup),
];

/// A tenant, a meter, a query, and its total from the horizon on at each [`Moment`].
const TOTALS: [(&str, &str, &str, [&str; 2]); 15] = [
    ("acme", "tokens", "", ["8600", "9500"]),
    (
        "acme",
        "tokens",
        "where=headcount_reserved:true",
        ["4000"; 2],
    ),
    ("acme", "cost", "", ["35.25", "38.25"]),
    ("acme", "cost", "where=model:large", ["27.5", "29.5"]),
    ("busy", "tokens", "", ["1036080", "1033642"]),
    ("busy", "tokens", "where=model:l", ["517680", "516681"]),
    ("busy", "tokens", "measure=count", ["1440", "1439"]),
    ("busy", "tokens", "measure=max", ["1439", "1438"]),
    ("busy", "tokens", "measure=latest", ["1439", "1438"]),
    ("busy", "tokens", "measure=distinct&of=user", ["500"; 2]),
    ("hooli", "credits", "where=user:a", ["-62.5", "-60"]),
    ("hooli", "credits", "where=user:b", ["-20"; 2]),
    ("initech", "credits", "", ["5"; 2]),
    ("s9", "tokens", "", ["10"; 2]),
    ("gone", "tokens", "", ["0"; 2]),
];

async fn total(node: &Node, tenant: &str, meter: &str, query: &str) -> Value {
    let path = format!("/items/{tenant}/meters/{meter}?to=2025-06-01&{query}");
    node.get(path.trim_end_matches('&')).await.json["total"].clone()
}

async fn assert_has(node: &Node, moment: Moment) {
    let (count, first_of_may, left) = match moment {
        Moment::Backup => (35, 20, 10),
        Moment::Crash => (40, 15, 0),
    };
    assert_eq!(node.count("asd").await, count);
    assert_eq!(node.count("left").await, left);
    let usage = "/items/asd/usage?from=2025-05-01&to=2025-05-02";
    assert_eq!(node.get(usage).await.json["total"], first_of_may);
    assert_eq!(node.post(&items("gone", 0, 1)).await.status, 422);
    for (tenant, meter, query, totals) in TOTALS {
        let found = total(node, tenant, meter, &format!("from=2025-05-02&{query}")).await;
        assert_eq!(found, totals[moment as usize], "{tenant} {meter} {query}");
    }
    let expired = node.get("/items/acme/meters/tokens?from=2025-05-01").await;
    expired.assert_problem(410, "expired");
    assert_eq!(expired.json["expired_before"], "2025-05-02T00:00:00Z");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_opens_the_backups_restore_and_retries_change_nothing() {
    for (source, moment) in SOURCES {
        let mut service = Upgraded::from(RELEASE, source);
        assert_has(&service.node, moment).await;
        assert_eq!(service.node.post(&items("asd", 0, 40)).await.json["new"], 0);
        // An expired, a corrected, a voided and an ordinary reading, each with a later time.
        let retries = [1, 100, 105, 120].map(|id| {
            json!({
                "tenant": "acme", "id": id, "time": "2025-05-04T12:00:00Z",
                "values": {"tokens": 100, "cost": "0.25"},
                "dimensions": {"model": "small", "user": "u0"},
            })
        });
        post(&service.node, "/readings", json!(retries)).await;
        service.crash_and_verify();
        assert_has(&service.node, moment).await;
        service.run("purge --readings");
        service.crash_and_verify();
        assert_has(&service.node, moment).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_directory_is_continued() {
    let service = Upgraded::from(RELEASE, "folder");
    service.run("backup --to backup");
    assert_has(&restored(service.dir.path(), "backup"), Moment::Crash).await;
}

/// Closes the books. Returns the rows that bill something, sorted.
fn close(service: &Upgraded, flags: &str) -> Vec<String> {
    let command = format!("close books {flags} --json --url {}", service.node.url());
    let printed = assert_output(service.dir.path(), &command, 0, "");
    let rows = printed.lines().flat_map(serde_json::from_str::<Value>);
    let billing = rows.filter(|row| row["value"].is_string() && row["value"] != "0");
    let mut rows = Vec::from_iter(billing.map(|row| {
        let day = &row["from"].as_str().expect("a time")[5..10];
        let (tenant, meter, model) = (&row["tenant"], &row["meter"], &row["dimensions"]["model"]);
        let parts = [tenant, meter, model, &row["value"]].map(Value::as_str);
        Vec::from_iter([day].into_iter().chain(parts.into_iter().flatten())).join(" ")
    }));
    rows.sort();
    rows
}

async fn settle_the_reservation(node: &Node) {
    let settlement = json!({
        "tenant": "acme", "id": "open", "revision": 2, "time": "2025-05-02T12:00:00Z",
        "values": {"tokens": 1_250}, "dimensions": {"model": "large", "user": "u9"},
    });
    post(node, "/readings", settlement).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_adjust_their_billed_reservation_once_it_is_settled() {
    let service = Upgraded::from(RELEASE, "folder");
    settle_the_reservation(&service.node).await;
    let expected = [
        "05-02 acme cost large 2",
        "05-02 acme cost small -0.25",
        "05-02 acme tokens large -2750",
        "05-02 acme tokens small -100",
        "05-02 acme tokens:max -2750",
        "05-02 busy tokens l -999",
        "05-02 busy tokens s -1439",
        "05-02 busy tokens:max -1",
        "05-03 acme cost small 1.25",
        "05-03 acme tokens small 1000",
        "05-03 acme tokens:distinct:user 5",
        "05-03 acme tokens:max 100",
    ];
    assert_eq!(close(&service, "--to 2025-05-04"), expected);
    assert_eq!(close(&service, "--to 2025-05-05"), [""; 0]);
    // Compares the stored entries and measures too, and not only the digests.
    assert_eq!(close(&service, "--to 2025-05-06 --recheck"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_refund_their_billed_reservation_at_a_sweep_and_bill_no_further_one() {
    let service = Upgraded::from(RELEASE, "backup");
    let version = |id: &str, revision: u64, tokens: u64, dimensions: Value| {
        json!({
            "tenant": "acme", "id": id, "revision": revision, "time": "2025-05-02T12:00:00Z",
            "values": {"tokens": tokens}, "dimensions": dimensions,
        })
    };
    let open = json!({"headcount_reserved": "true", "model": "large", "user": "u8"});
    post(&service.node, "/readings", version("late", 0, 9_000, open)).await;
    assert_eq!(close(&service, "--to 2025-05-04"), [""; 0]);
    let swept = ["open", "late"].map(|id| version(id, 1, 0, json!({})));
    post(&service.node, "/readings", json!(swept)).await;
    let expected = [
        "05-02 acme tokens large -4000",
        "05-02 acme tokens:distinct:user -1",
        "05-02 acme tokens:max -3900",
    ];
    assert_eq!(close(&service, "--to 2025-05-05"), expected);
    assert_eq!(close(&service, "--to 2025-05-06 --recheck"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_bill_nothing_again_from_a_backup_of_the_same_moment() {
    for source in ["backup", "whole.backup"] {
        let service = Upgraded::from(RELEASE, source);
        assert_eq!(close(&service, "--to 2025-05-04"), [""; 0]);
        assert_eq!(close(&service, "--to 2025-05-05 --recheck"), [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn carried_balances_limit_spends_and_are_carried_again() {
    let mut service = Upgraded::from(RELEASE, "folder");
    settle_the_reservation(&service.node).await;
    let expire = "expire --before 2025-05-03 --tz UTC --yes --allow-most";
    service.run(&format!("{expire} --carry credits:user"));
    service.crash_and_verify();
    for (tenant, user, balance) in [("hooli", "b", "-20"), ("initech", "a", "5")] {
        let wallet = format!("from=2025-05-03&where=user:{user}");
        let found = total(&service.node, tenant, "credits", &wallet).await;
        assert_eq!(found, balance, "{tenant}");
    }
    for (credits, status) in [("60.01", 402), ("60", 200)] {
        let spend = service.node.request(Method::POST, "/spend").json(&json!({
            "tenant": "hooli", "id": credits, "time": "2025-05-04T12:00:00Z",
            "values": {"credits": credits}, "dimensions": {"user": "a"},
            "limits": [{"meter": "credits", "max": 0, "where": ["user:a"], "from": "2025-05-03"}],
        }));
        let answer = ApiResponse::of(spend).await;
        assert_eq!(answer.status, status, "{}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_keep_their_rights_and_tokens_and_spends_stay_valid() {
    let (dir, root) = (TempDir::new().expect("made"), env!("CARGO_MANIFEST_DIR"));
    let copy = format!("cp -r '{root}'/tests/fixtures/{RELEASE}/* .; chmod -R go= .");
    shell(dir.path(), &copy);
    let node = Node::start_in(&dir.path().join("folder"), &AUTO);
    let read = |name: &str| {
        let text = std::fs::read_to_string(dir.path().join(format!("{name}.txt")));
        text.expect("a fixture").trim().to_owned()
    };
    let request = |key: &str, method, path: &str| {
        let key = read(&format!("keys/{key}"));
        node.request(method, path).bearer_auth(key)
    };
    let requests = [
        (Method::GET, "/items/acme/count"),
        (Method::GET, "/items/asd/count"),
        (Method::GET, "/items/busy/count"),
        (Method::POST, "/items"),
        (Method::POST, "/voids"),
        (Method::GET, "/metrics"),
    ];
    for (key, statuses) in [
        ("admin", [200, 200, 200, 200, 200, 200]),
        ("prefix", [200, 200, 403, 200, 200, 403]),
        ("acme", [200, 403, 403, 403, 403, 403]),
        ("importer", [403, 403, 403, 200, 403, 403]),
        ("metrics", [403, 403, 403, 403, 403, 200]),
        ("revoked", [401; 6]),
    ] {
        for ((method, path), status) in requests.clone().into_iter().zip(statuses) {
            // The id is voided already, so neither a post nor a void changes the count.
            let answer = ApiResponse::of(request(key, method, path).json(&items("asd", 0, 1)));
            assert_eq!(answer.await.status, status, "{key}: {path}");
        }
    }
    assert_eq!(node.get("/items/asd/count").await.status, 401);

    let path = format!("/items/asd/count?after={}", read("token"));
    let count = ApiResponse::of(request("admin", Method::GET, &path))
        .await
        .json;
    assert_eq!(json!([count["count"], count["exact"]]), json!([40, true]));
    let spend = request("admin", Method::POST, "/spend").json(&json!({
        "tenant": "acme", "id": 160, "time": "2025-05-02T12:00:00Z",
        "values": {"tokens": 100, "cost": "0.25"}, "dimensions": {"model": "small", "user": "u0"},
        "limits": [{"meter": "tokens", "max": 0, "from": "2025-05-02"}],
    }));
    let spent = ApiResponse::of(spend).await;
    assert_eq!(spent.json["repeat"], true, "{}", spent.text);
}
