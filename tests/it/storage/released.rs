//! What releases 0.10 and 0.11 wrote: a data directory, backups, keys, a token, and books with an
//! open reservation and a carry.
//!
//! Invariant: every expected value follows from the inputs that `tests/fixtures/README.md` lists,
//! and holds again after a crash.

use std::path::Path;

use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::backup::{assert_output, shell};
use super::upgrade::{AUTO, Upgraded, restored};
use crate::api::meters::post;
use crate::node::{ApiResponse, Node, items};

/// The fixture of a release. All of them have the contents of [`assert_has`].
#[derive(Debug, Clone, Copy)]
struct Fixture {
    commit: &'static str,
    /// The id of the open reservation of `acme`.
    reservation: &'static str,
}

const RELEASE_0_10: Fixture = Fixture {
    commit: "e70b870a",
    reservation: "open",
};
const RELEASE_0_11: Fixture = Fixture {
    commit: "8ed20c3e",
    reservation: "00000000-0000-4000-8000-000000000001",
};
const FIXTURES: [Fixture; 2] = [RELEASE_0_10, RELEASE_0_11];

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
    ("acme", "tokens", "", ["4600", "5500"]),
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
async fn the_directory_and_the_backups_of_0_10_open_and_retries_change_nothing() {
    open_and_retry(RELEASE_0_10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_and_the_backups_of_0_11_open_and_retries_change_nothing() {
    open_and_retry(RELEASE_0_11).await;
}

async fn open_and_retry(fixture: Fixture) {
    for (source, moment) in SOURCES {
        let mut service = Upgraded::from(fixture.commit, source);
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
    for fixture in FIXTURES {
        let service = Upgraded::from(fixture.commit, "folder");
        service.run("backup --to backup");
        assert_has(&restored(service.dir.path(), "backup"), Moment::Crash).await;
    }
}

/// Closes the books. Returns the rows that bill something, sorted.
fn close(service: &Upgraded, flags: &str) -> Vec<String> {
    let command = format!("close books {flags} --json --url {}", service.node.url());
    let printed = assert_output(service.dir.path(), &command, 0, "");
    let rows = printed.lines().flat_map(serde_json::from_str::<Value>);
    let billing = rows.filter(|row| row["value"].is_string() && row["value"] != "0");
    let mut rows = Vec::from_iter(billing.map(|row| {
        let day = &row["from"].as_str().expect("a time")[5..10];
        let tenant = &row["tenant"];
        let meter = &row["meter"];
        let model = &row["dimensions"]["model"];
        let parts = [tenant, meter, model, &row["value"]].map(Value::as_str);
        Vec::from_iter([day].into_iter().chain(parts.into_iter().flatten())).join(" ")
    }));
    rows.sort();
    rows
}

async fn settle_the_reservation(node: &Node, fixture: Fixture) {
    let settlement = json!({
        "tenant": "acme", "id": fixture.reservation, "revision": 2, "time": "2025-05-02T12:00:00Z",
        "values": {"tokens": 1_250}, "dimensions": {"model": "large", "user": "u9"},
    });
    post(node, "/readings", settlement).await;
}

/// What a closing bills for the changes that the journals of every fixture have.
const BILLED_FOR_JOURNALS: [&str; 10] = [
    "05-02 acme cost large 2",
    "05-02 acme cost small -0.25",
    "05-02 acme tokens small -100",
    "05-02 busy tokens l -999",
    "05-02 busy tokens s -1439",
    "05-02 busy tokens:max -1",
    "05-03 acme cost small 1.25",
    "05-03 acme tokens small 1000",
    "05-03 acme tokens:distinct:user 5",
    "05-03 acme tokens:max 100",
];

/// Asserts that the books bill these rows once, beside [`BILLED_FOR_JOURNALS`].
async fn assert_settling_bills(fixture: Fixture, rows: &[&str]) {
    let service = Upgraded::from(fixture.commit, "folder");
    settle_the_reservation(&service.node, fixture).await;
    let mut expected = [&BILLED_FOR_JOURNALS, rows].concat();
    expected.sort_unstable();
    assert_eq!(close(&service, "--to 2025-05-04"), expected);
    assert_eq!(close(&service, "--to 2025-05-05"), [""; 0]);
    // Compares the stored entries and measures too, and not only the digests.
    assert_eq!(close(&service, "--to 2025-05-06 --recheck"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_of_0_10_adjust_their_billed_reservation_once_it_is_settled() {
    let rows = [
        "05-02 acme tokens large -2750",
        "05-02 acme tokens:max -2750",
    ];
    assert_settling_bills(RELEASE_0_10, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_of_0_11_bill_only_settled_reservations() {
    let rows = [
        "05-02 acme tokens large 1250",
        "05-02 acme tokens:distinct:user 1",
        "05-02 acme tokens:max 1150",
        "05-03 umbrella tokens small 300",
        "05-03 umbrella tokens:distinct:user 1",
        "05-03 umbrella tokens:max 300",
    ];
    assert_settling_bills(RELEASE_0_11, &rows).await;
}

/// Opens a second reservation, sweeps both, and asserts that the books bill only these rows.
async fn assert_sweeping_bills(fixture: Fixture, rows: &[&str]) {
    let service = Upgraded::from(fixture.commit, "backup");
    let version = |id: &str, revision: u64, tokens: u64, dimensions: Value| {
        json!({
            "tenant": "acme", "id": id, "revision": revision, "time": "2025-05-02T12:00:00Z",
            "values": {"tokens": tokens}, "dimensions": dimensions,
        })
    };
    let open = json!({"headcount_reserved": "true", "model": "large", "user": "u8"});
    post(&service.node, "/readings", version("late", 0, 9_000, open)).await;
    assert_eq!(close(&service, "--to 2025-05-04"), [""; 0]);
    let swept = [fixture.reservation, "late"].map(|id| version(id, 1, 0, json!({})));
    post(&service.node, "/readings", json!(swept)).await;
    let tokens = total(&service.node, "acme", "tokens", "from=2025-05-02").await;
    assert_eq!(tokens, "4600");
    assert_eq!(close(&service, "--to 2025-05-05"), rows);
    assert_eq!(close(&service, "--to 2025-05-06 --recheck"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_of_0_10_refund_their_billed_reservation_at_a_sweep_and_bill_no_further_one() {
    let rows = [
        "05-02 acme tokens large -4000",
        "05-02 acme tokens:distinct:user -1",
        "05-02 acme tokens:max -3900",
    ];
    assert_sweeping_bills(RELEASE_0_10, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_of_0_11_refund_nothing_at_a_sweep() {
    assert_sweeping_bills(RELEASE_0_11, &[]).await;
}

/// The readings of a tenant whose ids `reserve` made, as the id's last digit, the revision, the
/// tokens and the dimensions.
async fn reservations(node: &Node, tenant: &str) -> Vec<Value> {
    let path = format!("/items/{tenant}/readings?from=2025-05-02");
    let listed = node.get(&path).await.json;
    let readings = listed["readings"].as_array().expect("a list");
    let mut rows = Vec::from_iter(readings.iter().filter_map(|reading| {
        let id = reading["id"].as_str().expect("an id");
        let digit = id.strip_prefix("00000000-0000-4000-8000-00000000000")?;
        let tokens = &reading["values"]["tokens"];
        Some(json!([
            digit,
            reading["revision"],
            tokens,
            reading["dimensions"]
        ]))
    }));
    rows.sort_by_key(Value::to_string);
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reservations_of_0_11_stay_open_settled_or_cancelled() {
    let of_acme =
        [json!(["1", 0, "4000", {"headcount_reserved": "true", "model": "large", "user": "u9"}])];
    let of_umbrella = [
        json!(["2", 2, "1250", {"model": "large", "user": "u1"}]),
        json!(["3", 2, "0", {}]),
        json!(["4", 0, "2000", {"headcount_reserved": "true", "model": "small", "user": "u3"}]),
        json!(["5", 2, "300", {"model": "small", "user": "u4"}]),
        json!(["6", 2, "0", {}]),
    ];
    for (source, moment) in SOURCES {
        let (expected, used) = match moment {
            Moment::Backup => (&of_umbrella[..2], 1_250),
            Moment::Crash => (&of_umbrella[..], 3_550),
        };
        let service = Upgraded::from(RELEASE_0_11.commit, source);
        assert_eq!(reservations(&service.node, "acme").await, of_acme);
        assert_eq!(reservations(&service.node, "umbrella").await, expected);
        // The estimate of an open reservation still takes its share of a limit.
        for (max, status) in [(used, 402), (used + 1, 200)] {
            let spend = service.node.request(Method::POST, "/spend").json(&json!({
                "tenant": "umbrella", "id": max, "time": "2025-05-04T12:00:00Z",
                "values": {"tokens": 1},
                "limits": [{"meter": "tokens", "max": max, "from": "2025-05-02"}],
            }));
            let answer = ApiResponse::of(spend).await;
            assert_eq!(answer.status, status, "{}", answer.text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_bill_nothing_again_from_a_backup_of_the_same_moment() {
    for fixture in FIXTURES {
        for source in ["backup", "whole.backup"] {
            let service = Upgraded::from(fixture.commit, source);
            assert_eq!(close(&service, "--to 2025-05-04"), [""; 0]);
            assert_eq!(close(&service, "--to 2025-05-05 --recheck"), [""; 0]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn carried_balances_limit_spends_and_are_carried_again() {
    for fixture in FIXTURES {
        carry_and_spend(fixture).await;
    }
}

async fn carry_and_spend(fixture: Fixture) {
    let mut service = Upgraded::from(fixture.commit, "folder");
    settle_the_reservation(&service.node, fixture).await;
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

/// A copy of a fixture that keeps its keys.
fn copy_with_keys(fixture: Fixture) -> TempDir {
    let dir = TempDir::new().expect("made");
    let source = format!(
        "{}/tests/fixtures/{}",
        env!("CARGO_MANIFEST_DIR"),
        fixture.commit
    );
    shell(dir.path(), &format!("cp -r '{source}'/* .; chmod -R go= ."));
    dir
}

fn read_line(dir: &Path, name: &str) -> String {
    let text = std::fs::read_to_string(dir.join(name));
    text.expect("a fixture").trim().to_owned()
}

async fn assert_keys_have_their_rights(node: &Node, dir: &Path) {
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
        let secret = read_line(dir, &format!("keys/{key}.txt"));
        for ((method, path), status) in requests.clone().into_iter().zip(statuses) {
            // The id is voided already, so neither a post nor a void changes the count.
            let request = node.request(method, path).bearer_auth(&secret);
            let answer = ApiResponse::of(request.json(&items("asd", 0, 1)));
            assert_eq!(answer.await.status, status, "{key}: {path}");
        }
    }
    assert_eq!(node.get("/items/asd/count").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_keep_their_rights_and_tokens_and_spends_stay_valid() {
    for fixture in FIXTURES {
        let dir = copy_with_keys(fixture);
        let node = Node::start_in(&dir.path().join("folder"), &AUTO);
        assert_keys_have_their_rights(&node, dir.path()).await;

        let admin = read_line(dir.path(), "keys/admin.txt");
        let request = |method, path: &str| node.request(method, path).bearer_auth(&admin);
        let token = read_line(dir.path(), "token.txt");
        let path = format!("/items/asd/count?after={token}");
        let count = ApiResponse::of(request(Method::GET, &path)).await.json;
        assert_eq!(json!([count["count"], count["exact"]]), json!([40, true]));
        let spend = request(Method::POST, "/spend").json(&json!({
            "tenant": "acme", "id": 160, "time": "2025-05-02T12:00:00Z",
            "values": {"tokens": 100, "cost": "0.25"},
            "dimensions": {"model": "small", "user": "u0"},
            "limits": [{"meter": "tokens", "max": 0, "from": "2025-05-02"}],
        }));
        let spent = ApiResponse::of(spend).await;
        assert_eq!(spent.json["repeat"], true, "{}", spent.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_from_a_backup_of_0_11_starts_only_with_its_keys() {
    for backup in ["backup", "whole.backup"] {
        let dir = copy_with_keys(RELEASE_0_11);
        let dir = dir.path();
        let restore = format!("restore --from {backup} --data-dir data");
        assert_output(dir, &restore, 0, "had API keys");
        let serve = "serve --listen 127.0.0.1:0 --partitions auto --data-dir data";
        assert_output(dir, serve, 2, "had API keys");
        shell(dir, "cp -p folder/KEYS data");
        let node = Node::start_in(&dir.join("data"), &AUTO);
        assert_keys_have_their_rights(&node, dir).await;
    }
}
