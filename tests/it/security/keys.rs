//! API keys, as operators make them and clients use them.
//!
//! Invariant: a request does what its key allows and nothing else, and a refusal says nothing about
//! tenants.

use std::path::Path;

use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use crate::node::{ApiResponse, Node, headcount, items, run};
use headcount_testkit::process;
use headcount_testkit::{wait, waiting};

/// Makes a key in the data directory `dir`.
pub(crate) fn add(dir: &Path, name: &str, args: &[&str]) -> String {
    let dir = dir.display().to_string();
    let command = ["key", "add", name, "--data-dir", &dir];
    let made = run(&[&command, args].concat());
    assert!(made.status.success(), "{}", made.stderr);
    made.stdout.trim().to_owned()
}

async fn ask(node: &Node, method: Method, path: &str, key: &str) -> ApiResponse {
    ApiResponse::of(request(node, method, path, key)).await
}

fn request(node: &Node, method: Method, path: &str, key: &str) -> RequestBuilder {
    let mut request = node.request(method.clone(), path);
    if path == "/readings" {
        request = request.json(&json!({"id": "5", "tenant": "eu-1", "values": {"m": 1}}));
    } else if matches!(path, "/spend" | "/reserve") {
        request = request.json(&json!({
            "id": path, "tenant": "eu-1", "time": 1_746_057_600, "values": {"m": 1},
            "limits": [{"meter": "m", "max": 9}],
        }));
    } else if path == "/voids/look-up" {
        request = request.json(&json!([{"id": "5", "tenant": "eu-1"}]));
    } else if path == "/readings/voids/look-up" {
        request = request.json(&json!({"ids": [["eu-1", "5"]]}));
    } else if method == Method::POST {
        request = request.json(&json!({"id": "5", "tenant": "eu-1"}));
    }
    if !key.is_empty() {
        request = request.bearer_auth(key);
    }
    request
}

/// What each route answers without a key, and with the keys of [`make_keys`]: `.` is a success, `k`
/// is 401, `s` is 403.
const ANSWERS: [(&str, &str, &str); 63] = [
    ("POST", "/voids/look-up", "kkkks.s..s"),
    ("POST", "/readings/voids/look-up", "kkkks.s..s"),
    ("POST", "/items", "kkkk.ss..s"),
    ("POST", "/spend", "kkkksss..s"),
    ("POST", "/reserve", "kkkksss..s"),
    ("POST", "/events", "kkkk.ss..s"),
    ("GET", "/items/eu-1/count", "kkkks.s..s"),
    ("GET", "/items/eu-1/ids/5", "kkkks.s..s"),
    ("GET", "/items/eu-none/count", "kkkks.s..s"),
    ("GET", "/counts?tenant=eu-1", "kkkks.s..s"),
    ("GET", "/items/eu-1/usage?from=2025-05-01", "kkkks.s..s"),
    ("GET", "/usage?from=2025-05-01", "kkkks.s..."),
    ("GET", "/items/eu-1/cohorts?from=2025-05-01", "kkkks.s..s"),
    (
        "GET",
        "/tenant/cohorts?tenant=eu-1&from=2025-05-01",
        "kkkks.s..s",
    ),
    ("GET", "/tenants", "kkkks.s..."),
    ("GET", "/tenants/growing", "kkkks.s.ss"),
    ("POST", "/readings", "kkkk.ss..s"),
    ("GET", "/items/eu-1/meters", "kkkks.s..s"),
    ("GET", "/items/eu-1/meters/m?from=2025-05-01", "kkkks.s..s"),
    ("GET", "/items/eu-1/readings/5", "kkkks.s..s"),
    ("GET", "/items/eu-1/readings", "kkkks.s..s"),
    ("GET", "/tenant/readings?tenant=eu-1", "kkkks.s..s"),
    ("GET", "/meters/m?from=2025-05-01", "kkkks.s..."),
    ("GET", "/meters/m/total?from=2025-05-01", "kkkks.s..."),
    ("GET", "/meters", "kkkks.s..."),
    ("GET", "/readings", "kkkks.s..."),
    ("GET", "/readings/by-id?tenant=eu-1&id=5", "kkkks.s..s"),
    ("GET", "/tenant/meters?tenant=eu-1", "kkkks.s..s"),
    (
        "GET",
        "/tenant/meter?tenant=eu-1&meter=m&from=2025-05-01",
        "kkkks.s..s",
    ),
    ("GET", "/tenant/reading?tenant=eu-1&id=5", "kkkks.s..s"),
    ("POST", "/readings/voids", "kkkksss.ss"),
    ("DELETE", "/items/eu-1/readings/5", "kkkksss.ss"),
    ("POST", "/voids", "kkkksss.ss"),
    ("DELETE", "/items/eu-1/ids/5", "kkkksss.ss"),
    ("DELETE", "/tenants/eu-1?dry_run=true", "kkkksss.ss"),
    ("DELETE", "/tenants/growing", "kkkksss.ss"),
    ("POST", "/tenants/eu-1/reopen", "kkkksss.ss"),
    ("GET", "/tenant/item?tenant=eu-1&id=5", "kkkks.s..s"),
    (
        "GET",
        "/tenant/usage?tenant=eu-1&from=2025-05-01",
        "kkkks.s..s",
    ),
    ("DELETE", "/tenant?tenant=eu-1&dry_run=true", "kkkksss.ss"),
    ("POST", "/tenant/reopen?tenant=eu-1", "kkkksss.ss"),
    ("POST", "/expire?before=2020-01-01&tz=UTC", "kkkksss.ss"),
    ("GET", "/expire", "kkkks.s..."),
    ("POST", "/purge", "kkkksss.ss"),
    ("GET", "/purge", "kkkksss.ss"),
    ("GET", "/counters", "kkkkss..ss"),
    ("GET", "/metrics", "kkkkss..ss"),
    ("GET", "/flagged", "kkkk......"),
    ("GET", "/healthz", ".........."),
    ("GET", "/readyz", ".........."),
    ("GET", "/openapi.json", ".........."),
    ("GET", "/docs/", ".........."),
    ("GET", "/", ".........."),
    ("GET", "/dashboard/main.js", ".........."),
    ("GET", "/dashboard/history", "kkkkss..ss"),
    ("GET", "/dashboard/session", "kkkk......"),
    ("POST", "/dashboard/session", "kkkk......"),
    ("DELETE", "/dashboard/session", ".........."),
    ("GET", "/dashboard/live", "kkkkss..ss"),
    ("GET", "/docs", ".........."),
    ("POST", "/internal/v1/backup", "kkkkkkkkkk"),
    ("GET", "/internal/v1/backup/plan", "kkkkkkkkkk"),
    ("POST", "/internal/v1/backup/done", "kkkkkkkkkk"),
];

/// A key that nobody made, one that was revoked, and one that expires in a second; one for each
/// scope; one for tenants that begin with `eu-`, and one for the tenant `us`.
fn make_keys(data_dir: &Path) -> [String; 9] {
    let both = ["--scope=write", "--scope=read"];
    let keys = [
        "hck_0".to_owned(),
        add(data_dir, "gone", &["--scope=admin"]),
        add(data_dir, "old", &["--scope=admin", "--expires=1s"]),
        add(data_dir, "write", &["--scope=write"]),
        add(data_dir, "read", &["--scope=read"]),
        add(data_dir, "metrics", &["--scope=metrics"]),
        add(data_dir, "admin", &["--scope=admin"]),
        add(data_dir, "eu", &[both[0], both[1], "--prefix=eu-"]),
        add(data_dir, "other", &[both[0], both[1], "--tenant=us"]),
    ];
    let dir = data_dir.display().to_string();
    let revoked = run(&["key", "revoke", "gone", "--data-dir", &dir]);
    assert!(revoked.status.success(), "{}", revoked.stderr);
    keys
}

#[tokio::test(flavor = "multi_thread")]
async fn each_route_answers_the_keys_that_have_its_scope() {
    let dir = tempfile::tempdir().expect("a directory");
    // The first key is there before the first start.
    let data_dir = dir.path().join("data");
    let keys = make_keys(&data_dir);
    let node = Node::start_in(&data_dir, &["--log", "trace"]);
    wait::until("an expired key", async || {
        let refused = ask(&node, Method::GET, "/tenants", &keys[2]).await;
        (refused.status == 401).ok_or(refused.text)
    })
    .await;
    for (method, path, expected) in ANSWERS {
        let method: Method = method.parse().expect("a method");
        let mut got = String::new();
        for key in [""].into_iter().chain(keys.iter().map(String::as_str)) {
            // Only the head, because events do not end.
            let answer = request(&node, method.clone(), path, key).send().await;
            got.push(match answer.expect("an answer").status().as_u16() {
                200 | 204 => '.',
                401 => 'k',
                403 => 's',
                other => panic!("{path}: {other}"),
            });
        }
        assert_eq!(got, expected, "{method} {path}");
    }
    let refused = ask(&node, Method::GET, "/tenants", "").await;
    refused.assert_problem(401, "key-required");
    assert_eq!(refused.header("www-authenticate"), "Bearer");
    let posted = ask(&node, Method::POST, "/items", &keys[3]).await;
    assert_eq!(posted.json["new"], Value::Null, "{}", posted.text);
    let shown = node.log() + &ask(&node, Method::GET, "/metrics", &keys[5]).await.text;
    assert!(
        !keys.iter().any(|key| shown.contains(key)),
        "a key is shown"
    );
}

/// A new route needs a line above.
#[tokio::test]
async fn the_answers_of_every_route_are_checked() {
    let description = Node::start(&[]).get("/openapi.json").await.json;
    let checked = ANSWERS.map(|(_, path, _)| {
        let path = path.split('?').next().unwrap_or(path);
        path.replace("eu-1", "{tenant}")
            .replace("/5", "/{id}")
            .replace("meters/m", "meters/{meter}")
    });
    let routes = description["paths"].as_object().expect("paths");
    let missing = Vec::from_iter(routes.keys().filter(|route| !checked.contains(route)));
    assert!(missing.is_empty(), "{missing:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_lists_only_its_tenants() {
    let node = Node::start(&[]);
    let tenants = ["a", "eu-1", "eu-2", "eu-3", "z"];
    let items = tenants.map(|tenant| json!({"id": "1", "tenant": tenant}));
    assert_eq!(node.post(&json!(items)).await.status, 200);
    let some = ["--scope=read", "--prefix=eu-", "--tenant=z", "--tenant=b"];
    let key = add(node.data_dir(), "some", &some);
    wait::until("a locked service", async || {
        let open = node.get("/tenants").await;
        (open.status == 401).ok_or(open.text)
    })
    .await;
    let mut listed = Vec::new();
    let mut cursor = String::new();
    loop {
        let path = format!("/tenants?limit=2{cursor}");
        let page = ask(&node, Method::GET, &path, &key).await;
        let rows = page.json["tenants"].as_array().expect("a page").clone();
        listed.extend(rows.iter().map(|row| row["tenant"].to_string()));
        match page.json["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    assert_eq!(listed, ["\"eu-1\"", "\"eu-2\"", "\"eu-3\"", "\"z\""]);

    let count = |key: &str| {
        let mut command = headcount();
        command.args(["count", "eu-1", "--url", node.url()]);
        process::run(command.env("HEADCOUNT_KEY", key), "")
    };
    assert_eq!(count(&key).stdout.trim(), "eu-1\t1");
    assert!(!count("hck_0").status.success());

    let dir = node.data_dir().display().to_string();
    for prefix in ["--prefix=eu-*", "--prefix=a\nb"] {
        let add = ["key", "add", "wrong", "--scope=read", "--data-dir", &dir];
        assert!(!run(&[&add[..], &[prefix]].concat()).status.success());
    }
    let list = run(&["key", "list", "--data-dir", &dir]).stdout;
    assert!(list.contains("z,b,eu-*") && !list.contains(&key), "{list}");
    run(&["key", "revoke", "some", "--data-dir", &dir]);
    wait::until("a revoked key", async || {
        let refused = ask(&node, Method::GET, "/tenants", &key).await;
        (refused.status == 401).ok_or(refused.text)
    })
    .await;
    // What is damaged opens nothing.
    std::fs::write(node.data_dir().join("KEYS"), "{").expect("written");
    wait::until("a damaged file that was noticed", async || {
        let log = node.log();
        log.contains("API keys not reloaded").ok_or(log)
    })
    .await;
    assert_eq!(node.get("/tenants").await.status, 401);
}

/// If each prefix waited for the token, the listing would be given up with 503.
#[tokio::test(flavor = "multi_thread")]
async fn a_listing_of_many_prefixes_waits_for_a_token_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let prefixes: Vec<_> = (0..32).map(|n| format!("--prefix={n}-")).collect();
    let args = prefixes.iter().map(String::as_str).chain(["--scope=read"]);
    let key = add(dir.path(), "many", &args.collect::<Vec<_>>());
    let node = Node::start_in(dir.path(), &[]);
    let path = waiting::reads(0)[3].replace("timeout_ms=30000", "timeout_ms=1100");
    let page = ask(&node, Method::GET, &path, &key).await;
    assert_eq!(page.json, json!({"tenants": [], "exact": false}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_over_its_limit_is_told_to_wait() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let scopes = ["--scope=write", "--scope=read"];
    let few = add(
        &data_dir,
        "few",
        &[&scopes[..], &["--items-per-s=100"]].concat(),
    );
    let slow = add(
        &data_dir,
        "slow",
        &[&scopes[..], &["--requests-per-s=1"]].concat(),
    );
    let node = Node::start_in(&data_dir, &[]);
    let post = async |first, count| {
        let request = node.request(Method::POST, "/items").bearer_auth(&few);
        ApiResponse::of(request.json(&items("a", first, count))).await
    };
    // Accepted whole, though it is worth many seconds.
    assert_eq!(post(0, 5_000).await.status, 200);
    let refused = post(5_000, 1).await;
    refused.assert_problem(429, "limited");
    let wait_s: u64 = refused.header("retry-after").parse().expect("seconds");
    assert!((40..=50).contains(&wait_s), "{wait_s}");
    let nonsense = node.request(Method::POST, "/items").bearer_auth(&few);
    let not_parsed = ApiResponse::of(nonsense.json("nonsense")).await;
    not_parsed.assert_problem(429, "limited");
    let count = ask(&node, Method::GET, "/items/a/count", &few).await;
    assert_eq!(count.json["count"], 5_000, "reads are not limited");
    let mut answers = Vec::new();
    for _ in 0..5 {
        let answer = ask(&node, Method::GET, "/items/a/count", &slow).await;
        answers.push(answer.status.as_u16());
    }
    assert_eq!(
        (answers[0], answers.contains(&429)),
        (200, true),
        "{answers:?}"
    );
    let list = run(&["key", "list", "--data-dir", &data_dir.display().to_string()]).stdout;
    assert!(
        list.contains("100 items/s") && list.contains("1 requests/s"),
        "{list}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_administrators_do_is_audited() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let [ops, app] = [("ops", "--scope=admin"), ("app", "--scope=write")]
        .map(|(name, scope)| add(&data_dir, name, &[scope]));
    let file = dir.path().join("audit");
    let audit = file.display().to_string();
    let node = Node::start_in(&data_dir, &["--audit-file", &audit]);
    let lines = |file: &Path| -> Vec<Value> {
        let text = std::fs::read_to_string(file).expect("lines");
        let lines = text.lines().map(serde_json::from_str);
        lines.collect::<Result<_, _>>().expect("JSON")
    };
    assert_eq!(ask(&node, Method::POST, "/items", &app).await.status, 200);
    assert_eq!(ask(&node, Method::POST, "/items", &ops).await.status, 200);
    // The file may be moved away at any time.
    let moved = dir.path().join("audit.1");
    std::fs::rename(&file, &moved).expect("moved");
    let path = "/items/eu-1/count?after=nonsense";
    assert_eq!(ask(&node, Method::GET, path, &ops).await.status, 400);
    ask(&node, Method::GET, &format!("/tenants?key={ops}"), &ops).await;
    let to = dir.path().join("backup").display().to_string();
    let backup = run(&["backup", "--url", node.url(), "--to", &to]);
    assert!(backup.status.success(), "{}", backup.stderr);
    let [posted] = &lines(&moved)[..] else {
        panic!("{:?}", lines(&moved));
    };
    assert_eq!(posted["who"], "key ops");
    assert_eq!(
        (&posted["from"], &posted["status"]),
        (&json!("127.0.0.1"), &json!(200))
    );
    let later = lines(&file);
    assert_eq!(
        (&later[0]["path"], &later[0]["status"]),
        (&json!(path), &json!(400))
    );
    assert!(
        later.iter().any(|line| line["who"] == "operator"),
        "{later:?}"
    );
    let text = std::fs::read_to_string(&file).expect("lines");
    assert!(!text.contains(&ops) && !text.contains("Headcount-MAC"));
}

#[test]
fn a_service_that_cannot_audit_does_not_start() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data").display().to_string();
    let file = dir.path().join("missing/audit").display().to_string();
    let flags = ["--listen=127.0.0.1:0", "--data-dir", &data_dir];
    let refused = run(&[&["serve", "--audit-file", &file], &flags[..]].concat());
    assert!(!refused.status.success());
    assert!(refused.stderr.contains("audit-file"), "{}", refused.stderr);
}

#[test]
fn a_service_that_others_can_reach_is_locked_or_does_not_start() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data").display().to_string();
    let open = ["serve", "--listen=0.0.0.0:0", "--data-dir", &data_dir];
    let refused = run(&open);
    assert!(
        refused.stderr.contains("headcount key add"),
        "{}",
        refused.stderr
    );
    assert!(!dir.path().join("data").exists(), "nothing was touched");
    let flags = ["--listen", "0.0.0.0:0"];
    drop(Node::start(&[&flags[..], &["--insecure"]].concat()));
    add(&dir.path().join("data"), "one", &["--scope=read"]);
    drop(Node::start_in(&dir.path().join("data"), &flags));
}

#[test]
fn only_the_first_key_announces_that_requests_need_a_key() {
    let dir = tempfile::tempdir().expect("made");
    let dir = format!("--data-dir={}", dir.path().display());
    let announces = |name| {
        let added = run(&["key", "add", name, "--scope=read", &dir]);
        assert!(added.status.success(), "{}", added.stderr);
        added.stderr.contains("refuses requests without a key")
    };
    assert_eq!(["one", "two"].map(announces), [true, false]);
}
