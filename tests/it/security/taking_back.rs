//! Who may void, erase, reopen, expire and purge, and what is noted about it.
//!
//! Invariant: a refused request changes nothing, and does not tell whether a tenant is erased.

use std::path::Path;

use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use super::keys::add;
use crate::node::{ApiResponse, Node, items};

/// Each use of the scope, in an order in which all succeed.
const USES: [(Method, &str); 8] = [
    (Method::POST, "/voids"),
    (Method::DELETE, "/items/eu-1/ids/personal"),
    (Method::DELETE, "/tenants/eu-1?dry_run=true"),
    (Method::DELETE, "/tenants/eu-1"),
    (Method::POST, "/tenants/eu-1/reopen"),
    (Method::POST, "/expire?before=2025-06-01&tz=UTC"),
    (Method::POST, "/purge"),
    (Method::GET, "/purge"),
];

fn uses(node: &Node) -> [RequestBuilder; 8] {
    USES.map(|(method, path)| match path {
        "/voids" => node
            .request(method, path)
            .json(&json!({"id": "personal", "tenant": "eu-1"})),
        _ => node.request(method, path),
    })
}

async fn statuses(node: &Node, headers: &[(&str, &str)]) -> Vec<u16> {
    let mut statuses = Vec::new();
    for request in uses(node) {
        let request = headers.iter().fold(request, |request, (name, value)| {
            request.header(*name, *value)
        });
        statuses.push(ApiResponse::of(request).await.status.as_u16());
    }
    statuses
}

/// The audit log has exactly one successful line for each use.
#[track_caller]
fn assert_audited(file: &Path, who: &str) {
    let text = std::fs::read_to_string(file).expect("lines");
    let lines = text.lines().map(|line| {
        let line: Value = serde_json::from_str(line).expect("JSON");
        json!([line["who"], line["method"], line["path"], line["status"]])
    });
    let expected = USES.map(|(method, path)| {
        let path = path.replace("personal", "(hidden)");
        json!([who, method.as_str(), path, 200])
    });
    assert_eq!(lines.collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn the_scope_delete_is_audited_and_limited_to_its_tenants() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let audit = dir.path().join("audit");
    let key = |name: &str, args: &[&str]| format!("Bearer {}", add(&data_dir, name, args));
    let all = key("all", &["--scope=delete"]);
    let eu = key("eu", &["--scope=delete", "--prefix=eu-"]);
    let us = key("us", &["--scope=delete", "--scope=write", "--tenant=us"]);
    let node = Node::start_in(&data_dir, &["--audit-file", &audit.display().to_string()]);
    assert_eq!(statuses(&node, &[("authorization", &all)]).await, [200; 8]);
    assert_audited(&audit, "key all");
    assert_eq!(
        statuses(&node, &[("authorization", &eu)]).await,
        [200, 200, 200, 200, 200, 403, 403, 403]
    );

    let ask =
        |method, path: &str, key: &str| node.request(method, path).header("authorization", key);
    for (method, path) in [(Method::POST, "/items"), (Method::GET, "/tenants")] {
        ApiResponse::of(ask(method, path, &all))
            .await
            .assert_problem(403, "forbidden");
    }
    let refusals = async || {
        let body = json!([{"id": 1, "tenant": "us"}, {"id": 1, "tenant": "eu-1"}]);
        let posts = ["/items", "/items?partial=true", "/events"]
            .map(|path| node.request(Method::POST, path).json(&body));
        let mut texts = Vec::new();
        for request in posts.into_iter().chain(uses(&node)) {
            let refused = ApiResponse::of(request.header("authorization", &us)).await;
            refused.assert_problem(403, "forbidden");
            texts.push(refused.text);
        }
        texts
    };
    let before = refusals().await;
    for path in ["/tenants/eu-1", "/tenants/us"] {
        assert_eq!(
            ApiResponse::of(ask(Method::DELETE, path, &all))
                .await
                .status,
            200
        );
        assert_eq!(refusals().await, before);
    }
}

#[tokio::test]
async fn an_invalid_item_does_not_tell_whether_a_foreign_tenant_is_erased() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let admin = add(&data_dir, "admin", &["--scope=admin"]);
    let us = add(
        &data_dir,
        "us",
        &["--scope=delete", "--scope=write", "--prefix=us-"],
    );
    let node = Node::start_in(&data_dir, &[]);
    let erase = async |path| {
        let erased = ApiResponse::of(node.request(Method::DELETE, path).bearer_auth(&admin)).await;
        assert_eq!(erased.status, 200);
    };
    let responses = async || {
        let time = "2025-05-14T09:00:00Z";
        let mut texts = Vec::new();
        for path in [
            "/items",
            "/events",
            "/readings",
            "/voids",
            "/readings/voids",
        ] {
            let values = path.starts_with("/readings").then(|| json!({"n": 1}));
            let body = json!([("us-1", "1"), ("eu-1", "")].map(|(tenant, id)| {
                json!({"tenant": tenant, "id": id, "time": time, "values": values})
            }));
            let request = node.request(Method::POST, &format!("{path}?partial=true"));
            let text = ApiResponse::of(request.bearer_auth(&us).json(&body))
                .await
                .text;
            assert_eq!(text.matches("tenant-erased").count(), 1, "{text}");
            texts.push(text);
        }
        texts
    };
    erase("/tenants/us-1").await;
    let before = responses().await;
    erase("/tenants/eu-1").await;
    assert_eq!(responses().await, before);
}

#[tokio::test]
async fn deletions_are_audited_without_keys_and_without_ids() {
    let audit = tempfile::NamedTempFile::new().expect("a file");
    let path = audit.path().display().to_string();
    let node = Node::start(&["--audit-file", &path, "--log", "debug"]);
    assert_eq!(node.post(&items("eu-1", 0, 1)).await.status, 200);
    assert_eq!(statuses(&node, &[]).await, [200; 8]);
    assert_audited(audit.path(), "anonymous");
    let lines = std::fs::read_to_string(audit.path()).expect("read");
    assert!(
        lines.contains(r#""voids":{"ids":1,"tenants":{"eu-1":1}}"#),
        "{lines}"
    );
    let log = node.log();
    assert!(
        log.contains("tenant erased") && !log.contains("personal"),
        "{log}"
    );
}

#[tokio::test]
async fn cross_origin_pages_cannot_delete() {
    for flags in [&[][..], &["--cors-origins", "*"]] {
        let node = Node::start(flags);
        node.post(&json!({"id": "personal", "tenant": "eu-1"}))
            .await;
        for header in [
            ("origin", "https://app.example"),
            ("origin", "null"),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
        ] {
            assert_eq!(statuses(&node, &[header]).await, [403; 8], "{header:?}");
        }
        assert_eq!(node.count("eu-1").await, 1);
    }
    let dir = tempfile::tempdir().expect("a directory");
    let key = add(dir.path(), "ops", &["--scope=admin"]);
    let cookie = format!("headcount-key={key}");
    let bearer = format!("Bearer {key}");
    let allowed = "https://app.example";
    let node = Node::start_in(dir.path(), &["--cors-origins", allowed]);
    for (origin, key, status) in [
        (allowed, ("cookie", &*cookie), 401),
        (allowed, ("authorization", &*bearer), 403),
        (node.url(), ("cookie", &*cookie), 200),
    ] {
        assert_eq!(
            statuses(&node, &[("origin", origin), key]).await,
            [status; 8]
        );
    }
}

#[tokio::test]
async fn dns_rebinding_cannot_delete_from_an_open_service() {
    let node = Node::start(&[
        "--listen",
        "0.0.0.0:0",
        "--insecure",
        "--hosts",
        "ours.example",
    ]);
    for (host, status) in [("theirs.example", 421), ("ours.example", 200)] {
        let page = [("host", host), ("origin", &format!("http://{host}"))];
        assert_eq!(statuses(&node, &page).await, [status; 8], "{host}");
        assert_eq!(statuses(&node, &page[..1]).await, [200; 8], "not a page");
    }
}
