//! Names behind an nginx that decodes and normalizes paths, as `proxy_pass http://…/;` does.
//!
//! Invariant: a command or the dashboard reads, voids, erases and reopens the name that it was
//! given, or none. `clients/tests/test_names.py` has the same for the clients.

use reqwest::Method;
use serde_json::{Value, json};

use crate::cli::export::{parsed, scripted};
use crate::clients::Nginx;
use crate::node::{ApiResponse, Node, run};
use headcount_testkit::browser::Browser;
use headcount_testkit::wait;

/// Names of tenants and ids. Many would become one of [`OTHERS`] in a path.
const NAMES: &str = include_str!("../../clients/tests/names.json");
const OTHERS: [&str; 2] = ["acme", "a"];

/// A node behind nginx. Each of [`OTHERS`] has the events `1` and `acme`.
async fn proxied() -> (Node, String, impl Sized) {
    let node = Node::start(&[]);
    let dir = tempfile::tempdir().expect("made");
    let (nginx, url) = Nginx::before(&node, dir.path(), "/", "proxy_set_header Host $http_host;");
    let http = reqwest::Client::new();
    wait::until("an answer of nginx", async || {
        ApiResponse::try_of(http.get(format!("{url}/healthz"))).await
    })
    .await;
    for tenant in OTHERS {
        post(&node, tenant, &["1", "acme"]).await;
    }
    let changed = ApiResponse::of(http.get(format!("{url}/items/%2Facme/count"))).await;
    assert_eq!(changed.json["tenant"], "acme", "this nginx changes names");
    (node, url, (nginx, dir))
}

async fn post(node: &Node, tenant: &str, ids: &[&str]) {
    let event = |id| json!({"id": id, "tenant": tenant, "time": "2025-05-01T12:00:00Z"});
    let events = Value::from_iter(ids.iter().map(event));
    let answer = ApiResponse::of(node.request(Method::POST, "/events").json(&events)).await;
    assert_eq!(answer.json["new"], ids.len(), "{tenant}: {}", answer.text);
}

async fn assert_others_are_whole(node: &Node) {
    for tenant in OTHERS {
        assert_eq!(node.count(tenant).await, 2, "{tenant}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_use_the_name_that_they_were_given() {
    let (node, url, _nginx) = proxied().await;
    let command = |args: &[&str]| {
        let ran = run(&[args, &["--url", &url]].concat());
        assert!(ran.status.success(), "{args:?}: {}", ran.stderr);
        ran.stdout
    };
    for name in serde_json::from_str::<Vec<String>>(NAMES).expect("JSON") {
        post(&node, &name, &["1", "2", "acme", &name]).await;
        command(&["void", "--tenant", &name, "--id", &name]);
        assert_eq!(command(&["count", &name]), format!("{name}\t3\n"));
        let usage = command(&["usage", &name, "--from", "2025-05-01", "--json"]);
        assert_eq!(parsed(&usage)["total"], 3, "{usage}");
        command(&["erase", &name, "--yes"]);
        assert_eq!(command(&["count", &name]), format!("{name}\t0\terased\n"));
        command(&["erase", &name, "--yes", "--reopen"]);
        post(&node, &name, &["1"]).await;
        assert_others_are_whole(&node).await;
    }
    command(&["erase", "--prefix", "/", "--yes"]);
    assert_eq!(command(&["count", "/acme"]), "/acme\t0\terased\n");
    for name in [".", ".."] {
        for args in [&["erase", "--yes"][..], &["usage", "--from=2025-05-01"]] {
            assert!(
                !run(&[args, &[name, "--url", &url]].concat())
                    .status
                    .success()
            );
        }
    }
    assert_others_are_whole(&node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_uses_the_name_that_it_shows() {
    let (node, url, _nginx) = proxied().await;
    for name in ["/acme", "x/../acme"] {
        post(&node, name, &["x/1", "x/2", "x//1"]).await;
        Browser::start("proxied", &[&url, name]).expect("ok");
        assert_others_are_whole(&node).await;
    }
}

#[test]
fn such_a_name_is_not_erased_by_its_path_if_a_proxy_hides_the_other_route() {
    let counts = json!({"counts": [{"tenant": "/acme", "count": 1}], "exact": true});
    let (url, targets) = scripted(vec![(200, counts), (404, json!({"detail": "no route"}))]);
    let ran = run(&["erase", "/acme", "--yes", "--url", &url]);
    assert_eq!(ran.status.code(), Some(1));
    for part in ["nothing was erased", "a proxy hides the path /tenant"] {
        assert!(ran.stderr.contains(part), "{}", ran.stderr);
    }
    let expected = [
        "/counts?tenant=%2Facme",
        "/tenant?tenant=%2Facme&dry_run=true",
    ];
    assert_eq!(Vec::from_iter(targets.try_iter()), expected);
}

#[tokio::test]
async fn a_query_without_one_valid_name_changes_nothing() {
    let node = Node::start(&[]);
    post(&node, "acme", &["1"]).await;
    for (method, target) in [
        (Method::DELETE, "/tenant"),
        (Method::DELETE, "/tenant?tenant="),
        (Method::DELETE, "/tenant?tenant=.."),
        (Method::DELETE, "/tenant?tenant=acme&tenant=b"),
        (Method::DELETE, "/tenant?tenant=acme&dryrun=true"),
        (Method::DELETE, "/tenant?tenant=acme&id=1"),
        (Method::POST, "/tenant/reopen?tenant=acme&dry_run=true"),
        (Method::GET, "/tenant/item?tenant=acme"),
        (Method::GET, "/tenant/usage?from=2025-05-01"),
    ] {
        let answer = ApiResponse::of(node.request(method, target)).await;
        answer.assert_problem(400, "invalid-parameter");
    }
    let foreign = node.request(Method::DELETE, "/tenant?tenant=acme");
    let foreign = ApiResponse::of(foreign.header("Sec-Fetch-Site", "cross-site")).await;
    foreign.assert_problem(403, "foreign-origin");
    assert_eq!(node.count("acme").await, 1);
}
