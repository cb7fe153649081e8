//! Readings and meters over HTTP, alone and with partitions.
//!
//! Invariant: sums are compared as text, as a client that bills gets them.

use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::node::{ApiResponse, Node, items};
use crate::security::keys::add;

const MAY: &str = "from=2025-05-01&to=2025-06-01";

pub(crate) fn reading(
    tenant: &str,
    id: u64,
    day: u64,
    cost: impl Into<Value>,
    model: &str,
) -> Value {
    json!({
        "tenant": tenant,
        "id": id,
        "time": format!("2025-05-{day:02}T12:00:00Z"),
        "values": {"cost": cost.into()},
        "dimensions": {"model": model},
    })
}

pub(crate) async fn post(node: &Node, path: &str, body: Value) -> Value {
    let answer = ApiResponse::of(node.request(Method::POST, path).json(&body)).await;
    assert_eq!(answer.status, 200, "{}", answer.text);
    answer.json
}

/// The totals of sum, count, max and latest.
pub(crate) async fn measures(node: &Node, tenant: &str, rest: &str) -> Value {
    let mut totals = Vec::new();
    for measure in ["sum", "count", "max", "latest"] {
        let path = format!("/items/{tenant}/meters/cost?{MAY}&measure={measure}{rest}");
        let answer = node.get(&path).await;
        assert_eq!(answer.json["exact"], true, "{}", answer.text);
        totals.push(answer.json["total"].clone());
    }
    totals.into()
}

/// All pages of a read.
pub(crate) async fn pages(node: &Node, path: &str, key: &str) -> Vec<Value> {
    let mut pages = Vec::new();
    let mut cursor = String::new();
    loop {
        let request = node
            .request(Method::GET, &format!("{path}{cursor}"))
            .bearer_auth(key);
        let answer = ApiResponse::of(request).await;
        assert_eq!(answer.status, 200, "{}", answer.text);
        let next = answer.json["next_cursor"]
            .as_str()
            .map(|cursor| format!("&cursor={cursor}"));
        pages.push(answer.json);
        match next {
            Some(next) => cursor = next,
            None => return pages,
        }
    }
}

#[tokio::test]
async fn amounts_are_summed_exactly_corrected_and_voided() {
    for partitions in ["1", "3"] {
        let mut node = Node::start(&["--partitions", partitions]);
        let all = json!([
            reading("a", 1, 2, 0.1, "s"),
            reading("a", 2, 3, "9007199254740993", "l"),
            reading("a", 3, 4, 0.2, "s"),
            reading("a", 4, 1, -1, ""),
        ]);
        assert_eq!(post(&node, "/readings", all.clone()).await["new"], 4);
        assert_eq!(post(&node, "/readings", all).await["new"], 0);
        let expected = json!(["9007199254740992.3", "4", "9007199254740993", "0.2"]);
        assert_eq!(measures(&node, "a", "").await, expected);
        let filtered = measures(&node, "a", "&where=model:s&where=model:").await;
        assert_eq!(filtered, json!(["-0.7", "3", "0.2", "0.2"]));
        assert_eq!(
            measures(&node, "b", "").await,
            json!(["0", "0", null, null])
        );
        assert_eq!(
            node.get("/tenants").await.json["tenants"],
            json!([{"tenant": "a", "count": 0}])
        );

        let mut corrected = reading("a", 2, 5, 7, "m");
        (corrected["revision"], corrected["time"]) = (json!(1), json!(1_746_446_400_250_u64));
        post(&node, "/readings", corrected).await;
        post(&node, "/voids", items("a", 3, 1)).await;
        post(&node, "/readings/voids", items("a", 4, 1)).await;
        ApiResponse::of(node.request(Method::DELETE, "/items/a/readings/1")).await;
        node.kill_and_restart(&["--partitions", partitions]);
        assert_eq!(
            measures(&node, "a", "").await,
            json!(["7.2", "2", "7", "7"])
        );
        let counting = json!({
            "value": "7", "time": "2025-05-05T12:00:00.250Z", "revision": 1,
            "dimensions": {"model": "m"},
        });
        let found = node.get("/tenant/reading?tenant=a&id=2").await.json;
        assert_eq!(
            (&found["meters"], &found["voided"]),
            (&json!({"cost": counting}), &json!(false))
        );
        assert_eq!(node.get("/items/a/readings/1").await.json["voided"], true);
        let meters = node.get("/items/a/meters").await.json;
        assert_eq!(
            meters["meters"],
            json!([{"meter": "cost", "dimensions": ["model"]}])
        );
    }
}

#[tokio::test]
async fn a_repeat_with_another_amount_shows_in_status_and_metrics() {
    let node = Node::start(&[]);
    post(&node, "/readings", reading("a", 3, 4, 0.2, "s")).await;
    post(&node, "/readings", reading("a", 3, 4, 0.3, "s")).await;
    let status = crate::node::run(&["status", "--url", node.url()]).stdout;
    assert!(
        status.contains("1 repeated an id") && status.contains("revision"),
        "{status}"
    );
    let metrics = node.get("/metrics").await.text;
    assert!(metrics.contains("headcount_readings_conflicting_total"));
}

#[tokio::test]
async fn concurrent_posts_each_learn_which_of_their_readings_do_not_count() {
    let dir = TempDir::new().unwrap();
    let writer = add(dir.path(), "writer", &["--scope", "write"]);
    let admin = add(dir.path(), "admin", &["--scope", "admin"]);
    let node = Node::start_in(dir.path(), &[]);
    let post = async |key: &str, path: &str, body: Value| {
        let request = node.request(Method::POST, path).bearer_auth(key);
        ApiResponse::of(request.json(&body)).await.json
    };
    let mut stored = [0, 1, 2].map(|id| reading("a", id, 2, 1, "s"));
    stored[1]["revision"] = json!(1);
    post(&admin, "/readings", json!(stored)).await;
    post(&admin, "/readings/voids", items("a", 2, 1)).await;
    // A retry at another time, then one of each kind of miss.
    let kinds = [(0, 1, "s"), (0, 1, "x"), (1, 1, "s"), (2, 1, "s")];
    let posts = (0..16).map(async |at: u64| {
        let (id, cost, model) = kinds[at as usize % 4];
        let body = [reading("b", at, 2, 1, ""), reading("a", id, 3, cost, model)];
        let answer = post(&admin, "/readings", json!(body)).await;
        let counts = ["conflicting", "outranked", "voided"].map(|field| answer[field].clone());
        assert_eq!(
            counts,
            [1, 2, 3].map(|case| u64::from(at % 4 == case)),
            "{at}"
        );
    });
    futures_util::future::join_all(posts).await;
    let blind = post(&writer, "/readings", json!(stored)).await;
    assert_eq!((&blind["accepted"], blind.get("voided")), (&json!(3), None));
}

#[tokio::test]
async fn a_name_that_no_selected_tenant_has_gets_a_warning_with_the_nearest() {
    let node = Node::start(&["--partitions", "3"]);
    let all = [("a1", "s"), ("a2", ""), ("b", "")].map(|row| reading(row.0, 1, 2, 1, row.1));
    post(&node, "/readings", json!(all)).await;
    for (path, nearest) in [
        ("/meters/COST?prefix=a", Some("cost")),
        ("/items/a2/meters/cots?step=day", Some("cost")),
        ("/meters/cost?by=Model", Some("model")),
        ("/meters/cost?where=modle:s", Some("model")),
        ("/items/a1/meters/cost?where=modle:", Some("model")),
        ("/meters/cost?by=model&prefix=a", None),
        ("/meters/cost?where=model:unused", None),
        ("/meters/cost?at_least=5", None),
        ("/meters/cost?by=Model&prefix=b", None),
        ("/meters/cost?where=model:s&prefix=b", Some("cost")),
        ("/meters/COST?prefix=c", None),
    ] {
        let answer = node.get(&format!("{path}&{MAY}")).await.json;
        let named = answer["warnings"][0]
            .as_str()
            .and_then(|warning| warning.rsplit('"').nth(1));
        assert_eq!((named, &answer["exact"]), (nearest, &json!(true)), "{path}");
    }
    let usage = format!("usage --url {} --meter COST --from 2025-05-01", node.url());
    let ran = crate::node::run(&Vec::from_iter(usage.split(' ')));
    assert!(
        ran.status.success() && ran.stderr.contains("\"cost\""),
        "{ran:?}"
    );
}

#[tokio::test]
async fn a_path_that_no_reading_has_is_flagged_and_a_revision_may_be_a_time() {
    let node = Node::start(&[]);
    let time = "2025-05-02T12:00:00Z";
    let line = |cost: u32, at: &str| json!({"id": 1, "time": time, "cost": cost, "updated": at});
    let mut lines = [
        line(1, "2025-06-01T13:00:00+02:00"),
        line(7, "2025-06-01T12:00:00.000001Z"),
        line(2, "2025-06-01 12:00"),
    ];
    lines[2]["model"] = json!("s");
    let named = "/readings?tenant=a&tz=UTC&revision_field=updated&values=cost";
    let answer = post(&node, &format!("{named}&dimensions=model"), json!(lines)).await;
    assert_eq!(answer.get("warnings"), None);
    let found = node.get("/items/a/readings/1").await.json;
    assert_eq!(
        found["meters"]["cost"]["revision"],
        1_748_779_200_000_001_u64
    );
    let answer = post(
        &node,
        &format!("{named},use.out&dimensions=modle"),
        json!(lines),
    )
    .await;
    let warnings = answer["warnings"].to_string();
    assert!(
        warnings.contains("use.out") && warnings.contains("modle"),
        "{answer}"
    );
    assert!(node.get("/flagged").await.text.contains("missing-path"));
}

/// The live totals of the tenants and groups, in their order.
fn shown(pages: &[Value]) -> Vec<Value> {
    let entries = pages
        .iter()
        .flat_map(|page| page["tenants"].as_array().expect("a list"));
    let shown = entries.flat_map(|entry| {
        assert_eq!(
            entry.get("total").is_none(),
            entry["continued"] == true,
            "{entry}"
        );
        let groups = entry["groups"].as_array().expect("a list").iter();
        let groups = groups.map(|group| {
            json!([
                entry["tenant"],
                group["dimensions"]["model"],
                group["total"]
            ])
        });
        entry
            .get("total")
            .map(|total| json!([entry["tenant"], total]))
            .into_iter()
            .chain(groups)
    });
    shown.collect()
}

#[tokio::test]
async fn an_invoice_run_has_each_total_and_each_group_once_within_the_tenants_of_its_key() {
    let dir = TempDir::new().expect("made");
    let admin = add(dir.path(), "admin", &["--scope", "admin"]);
    let some = add(
        dir.path(),
        "some",
        &["--scope", "read", "--tenant", "t1", "--prefix", "t3"],
    );
    let node = Node::start_in(dir.path(), &["--partitions", "3"]);
    let readings = (0..5).flat_map(|tenant| {
        (0..3 * tenant)
            .map(move |id| reading(&format!("t{tenant}"), id, 2, 1, &format!("m{}", id % 5)))
    });
    let request = node.request(Method::POST, "/readings").bearer_auth(&admin);
    assert_eq!(
        ApiResponse::of(request.json(&Value::from_iter(readings)))
            .await
            .status,
        200
    );
    for (key, rest, tenants) in [
        (&admin, "&limit=2", &[1, 2, 3, 4][..]),
        (&admin, "&limit=3&at_least=9", &[3, 4]),
        (&admin, "&prefix=t2", &[2]),
        (&some, "&limit=1", &[1, 3]),
    ] {
        let pages = pages(&node, &format!("/meters/cost?{MAY}&by=model{rest}"), key).await;
        let expected = tenants.iter().flat_map(|tenant| {
            let name = format!("t{tenant}");
            let ids = 3 * tenant;
            let group =
                |at: u64| json!([name, format!("m{at}"), (ids - at).div_ceil(5).to_string()]);
            [
                vec![json!([name, ids.to_string()])],
                (0..ids.min(5)).map(group).collect(),
            ]
            .concat()
        });
        assert_eq!(shown(&pages), Vec::from_iter(expected), "{rest}");
    }
    let own = pages(
        &node,
        &format!("/items/t3/meters/cost?{MAY}&by=model,none&limit=2"),
        &some,
    )
    .await;
    assert_eq!(
        Vec::from_iter(own.iter().map(|page| &page["total"])),
        ["9"; 3]
    );
    assert_eq!(
        own[2]["groups"][0]["dimensions"],
        json!({"model": "m4", "none": null})
    );
    let listed = pages(&node, "/tenants?", &some).await;
    assert_eq!(
        Vec::from_iter(listed.iter().map(|page| &page["tenants"][0]["tenant"])),
        ["t1", "t3"]
    );
    let other = node.request(Method::GET, &format!("/items/t2/meters/cost?{MAY}"));
    assert_eq!(ApiResponse::of(other.bearer_auth(&some)).await.status, 403);
}

#[tokio::test]
async fn shippers_and_cloud_events_name_their_amounts_in_the_url() {
    let node = Node::start(&[]);
    let line =
        json!({"host": "x", "rid": 1, "at": "2025-05-02 12:00", "use": {"cost": 2, "model": "s"}});
    let named = "tenant=a&id_field=rid&time_field=at&tz=UTC&values=use.cost&dimensions=use.model";
    post(&node, &format!("/readings?{named}"), line).await;
    let attributes = "specversion=1.0 type=l source=api id=1 subject=a time=2025-05-03T00:00:00Z";
    let binary = |query: &str| {
        let request = node.request(Method::POST, &format!("/readings{query}"));
        let headers = attributes
            .split(' ')
            .filter_map(|attribute| attribute.split_once('='));
        let request = headers.fold(request, |request, (name, text)| {
            request.header(format!("ce-{name}"), text)
        });
        ApiResponse::of(request.json(&json!({"n": 5})))
    };
    assert_eq!(
        binary("?values=cost=data.n&dimensions=model=type")
            .await
            .json["new"],
        1
    );
    assert_eq!(measures(&node, "a", "").await, json!(["7", "2", "5", "5"]));
    assert_eq!(measures(&node, "a", "&where=model:l").await[0], "5");
    for query in [
        "",
        "?values=data.n,n",
        "?values=a:b",
        "?values=n=",
        "?values=data.n&tenant=a",
    ] {
        binary(query).await.assert_problem(400, "invalid-parameter");
    }
    for query in [
        "by=a,a",
        "by=",
        "where=a",
        "measure=new",
        "cursor=!",
        "cursor=YQ",
        "at_least=1",
    ] {
        let answer = node
            .get(&format!("/items/a/meters/cost?{MAY}&{query}"))
            .await;
        answer.assert_problem(400, "invalid-parameter");
    }
    let event = json!({"tenant": "a", "id": 1, "value": 1});
    let refused = ApiResponse::of(node.request(Method::POST, "/events").json(&event)).await;
    assert!(refused.text.contains("/readings"), "{}", refused.text);
}
