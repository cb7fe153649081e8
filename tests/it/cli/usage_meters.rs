//! `headcount usage --meter` against a real node and against fake servers.
//!
//! Invariant: amounts keep their digits and stay numbers, dimensions stay text, and no total is
//! printed twice.

use headcount_client::{Client, MeterParams, PublicClient, ReadError, Reading, UsageParams};
use serde_json::{Value, json};

use super::export::{at, failure, output, parsed, problem, scripted};
use crate::node::Node;

const MAY: &str = "--from 2025-05-01 --to 2025-05-03";
const PERIOD: &str = "from 2025-05-01 to 2025-05-03 (excluded), UTC";

/// Posts readings of `cost`, each with its tenant, its day in May, its amount and its model.
async fn fill(node: &Node, readings: impl IntoIterator<Item = (&str, u32, &str, String)>) {
    let lines = readings.into_iter().enumerate().map(|(id, (tenant, day, cost, model))| {
        let time = format!("2025-05-{day:02}T12:00:00Z");
        let values = json!({"cost": cost});
        let dimensions = json!({"model": model});
        let reading = json!({
            "tenant": tenant, "id": id, "time": time, "values": values, "dimensions": dimensions,
        });
        reading.to_string() + "\n"
    });
    let client = PublicClient::new(node.url()).expect("a URL");
    let posted = client.post_readings(lines.collect::<String>().into(), false);
    posted.await.expect("accepted");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_format_has_the_amounts_of_the_api() {
    let node = Node::start(&["--partitions", "2"]);
    let readings = [
        ("a", 1, "1200.5", "large"),
        ("a", 1, "-0.25", "=1+1\u{1b}"),
        ("a", 2, "600.25", ""),
        ("b", 2, "-3", "large"),
    ];
    fill(
        &node,
        readings.map(|row| (row.0, row.1, row.2, row.3.to_owned())),
    )
    .await;
    let out = |flags: &str| output(node.url(), &format!("usage --meter cost {MAY} {flags}"));
    let full = "█".repeat(40);
    let half = "█".repeat(20);
    let models = format!(
        "a: sum of cost {PERIOD}\ntotal  1,800.5\nno model            600.25  {half}\n\
         model==1+1\\u001b     -0.25\nmodel=large       1,200.5   {full}\n"
    );
    assert_eq!(out("a --by model"), models);
    let totals = format!("max of cost {PERIOD}\na  1,200.5  {full}\nb     -3\n");
    assert_eq!(out("--measure max"), totals);
    let days = "\nmodel=large\n2025-05-01  none\n2025-05-02    -3\nlatest        -3\n";
    assert!(out("b --step day --by model --measure latest").ends_with(days));
    let times = "2025-05-01T00:00:00Z,2025-05-03T00:00:00Z";
    let csv = format!(
        "tenant,meter,measure,model,dimension:to,from,to,value,exact\n\
         a,cost,sum,,,{times},600.25,true\na,cost,sum,\"'=1+1\\u001b\",,{times},-0.25,true\n"
    );
    assert_eq!(
        out("a --by model,to --where model: --where model:=1+1\u{1b} --format csv"),
        csv
    );
    let asked = "/items/a/meters/cost?from=2025-05-01&to=2025-05-03&step=day&by=model";
    let api = parsed(&node.get(asked).await.text);
    assert_eq!(parsed(&out("a --step day --by model --json")), api);
    let all = json!({"tenants": [api], "exact": true});
    for whose in ["--at-least -2.5", "a --at-least 1800.5"] {
        assert_eq!(
            parsed(&out(&format!("{whose} --step day --by model --json"))),
            all
        );
    }
    let none = json!({"tenants": [], "exact": true});
    assert_eq!(parsed(&out("a --at-least 1800.51 --json")), none);
    for (flags, hint) in [
        ("a --meter costs", "\"costs\". The nearest is \"cost\""),
        ("a --meter cost --by modl", "The nearest is \"model\""),
        ("--meter costs", "\"costs\". The nearest is \"cost\""),
        ("--prefix z --meter costs", "no tenant has such readings"),
    ] {
        let ran = at(node.url(), &format!("usage {MAY} {flags}"));
        assert!(
            ran.status.success() && ran.stderr.contains(hint),
            "{}",
            ran.stderr
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_of_several_pages_are_joined() {
    let node = Node::start(&[]);
    let tenant = |n: u32| if n < 10_200 { "a" } else { "b" };
    fill(
        &node,
        (0..10_205).map(|n| (tenant(n), 1, "0.1", format!("m{n:05}"))),
    )
    .await;
    let out = |flags: &str| {
        output(
            node.url(),
            &format!("usage --meter cost --by model {flags}"),
        )
    };
    let summary = |line: &str| {
        let usage = parsed(line);
        json!([usage["total"], usage["groups"].as_array().map(Vec::len)])
    };
    let all = out("--from 2025-05-01 --format ndjson");
    assert_eq!(
        Value::from_iter(all.lines().map(summary)),
        json!([["1020", 10_200], ["0.5", 5]])
    );
    assert_eq!(
        summary(&out("a --from 2025-05-01 --json")),
        json!(["1020", 10_200])
    );
    assert_eq!(
        out("--from 2025-05-01 --format csv").lines().count(),
        1 + 10_205
    );
    assert_eq!(out("a --from 2025-05-01").lines().count(), 2 + 10_200);
}

#[test]
fn mistakes_and_incomplete_answers_fail() {
    let page = |tenant: Value, exact: bool, next_cursor: Option<&str>| {
        let page = json!({
            "meter": "m", "tz": "UTC", "tenants": [tenant], "exact": exact,
            "next_cursor": next_cursor,
        });
        (200, page)
    };
    let first = page(
        json!({"tenant": "a", "total": "1", "buckets": []}),
        true,
        Some("z"),
    );
    let rest = |tenant, exact| page(json!({"tenant": tenant, "continued": true}), exact, None);
    for (second, why) in [
        (rest("a", false), "is not exact"),
        (rest("b", true), "has not begun"),
        (first.clone(), "repeats a page"),
        (problem(403), "incomplete after 1 tenant:"),
    ] {
        let (url, _) = scripted(vec![first.clone(), second]);
        let command = "usage --meter m --by d --format ndjson --consistency session";
        let printed = failure(&url, command, why);
        assert!(!printed.contains("\"exact\":true"), "{printed}");
    }
    let (url, _) = scripted(vec![problem(404)]);
    for flags in [
        "--measure sum",
        "--by a",
        "--meter a:b",
        "--meter m --where a",
        "--meter m --at-least 1,5",
    ] {
        assert_eq!(
            at(&url, &format!("usage {flags}")).status.code(),
            Some(2),
            "{flags}"
        );
    }
    failure(
        &url,
        "usage --meter m --measure new",
        "sum, count, max, latest, distinct or digest",
    );
    failure(&url, "usage a --meter m", "a proxy hides the path");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_period_may_begin_and_end_at_any_millisecond() {
    let node = Node::start(&[]);
    fill(&node, [("a", 1, "5", String::new())]).await;
    let out = |from: &str, to: &str, flags: &str| {
        let period = format!("--from 2025-05-01T{from}Z --to 2025-05-01T{to}Z");
        output(node.url(), &format!("usage a --meter cost {period}{flags}"))
    };
    let total = |from, to| parsed(&out(from, to, " --json"))["total"].clone();
    assert_eq!(total("11:59:59.999", "12:00:00.001"), "5");
    assert_eq!(total("12:00:00.001", "12:15:00"), "0");
    let table = out("00:00:00.250", "12:00:00.001", "");
    assert!(table.contains("from 2025-05-01T00:00:00.25"), "{table}");
    assert!(table.contains("12:00:00.001Z (excluded)"), "{table}");
}

#[test]
fn pages_of_groups_are_as_large_as_the_service_allows() {
    let (url, targets) = scripted(vec![problem(403)]);
    failure(&url, "usage --meter m --by d", "403");
    let target = targets.try_iter().next().expect("a request");
    assert!(target.contains("&limit=10000&"), "{target}");
}

#[tokio::test(flavor = "multi_thread")]
async fn estimates_are_hidden_unless_a_flag_names_their_dimension() {
    let node = node_with_models().await;
    let out = |flags: &str| {
        let done = at(node.url(), &format!("usage --meter cost {MAY} {flags}"));
        assert!(
            done.status.success() && done.stderr.is_empty(),
            "{flags}: {}",
            done.stderr
        );
        done.stdout
    };
    let forms = [
        "a",
        "a --json",
        "a --by model",
        "a --step day --where model:large",
        "a --measure count",
        "a --measure max",
        "a --measure latest",
        "a --measure distinct --of model",
        "--by model",
        "--at-least 4000",
        "--top 1",
        "--total",
        "--total --by model --top 1",
    ];
    let before = forms.map(out);
    let digest = out("a --measure digest");
    let reserved = "a --where headcount_reserved:true --json";
    assert_eq!(parsed(&out(reserved))["total"], "0");
    assert!(out("a --by headcount_reserved").contains("no headcount_reserved"));

    let estimates = ["large", "new"].map(|model| {
        json!({
            "tenant": "a", "id": model, "time": "2025-05-02T23:00:00Z", "values": {"cost": 4000},
            "dimensions": {"model": model, "headcount_reserved": true},
        })
        .to_string()
    });
    let client = PublicClient::new(node.url()).expect("a URL");
    let posted = client.post_readings(estimates.join("\n").into(), false);
    posted.await.expect("accepted");
    assert_eq!(forms.map(out), before);
    assert_ne!(out("a --measure digest"), digest);
    assert_eq!(parsed(&out(reserved))["total"], "8000");
    assert!(out("a --by headcount_reserved").contains("headcount_reserved=true  8,000"));
}

/// A node whose tenant `a` uses two models on the first day, and one of them on the second.
async fn node_with_models() -> Node {
    let node = Node::start(&["--partitions", "2"]);
    let readings = [("a", 1, "l"), ("a", 1, "s"), ("a", 2, "l"), ("b", 2, "l")];
    let readings = readings.map(|(tenant, day, model)| (tenant, day, "5", model.to_owned()));
    fill(&node, readings).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn distinct_values_count_once_in_each_format() {
    let node = node_with_models().await;
    let command = format!("usage --meter cost {MAY} --measure distinct --of");
    let out = |flags: &str| output(node.url(), &format!("{command} model {flags}"));
    let full = "█".repeat(40);
    let half = "█".repeat(20);
    let totals = format!("distinct values of model in cost {PERIOD}\na  2  {full}\nb  1  {half}\n");
    assert_eq!(out("--format table"), totals);
    let days = format!("2025-05-01  2  {full}\n2025-05-02  1  {half}\ndistinct    2\n");
    assert!(out("a --step day").ends_with(&days));
    let csv = "tenant,meter,measure,dimension:of,from,to,value,exact,of\n\
               a,cost,distinct,,2025-05-01T00:00:00Z,2025-05-03T00:00:00Z,2,true,model\n";
    assert_eq!(out("--at-least 2 --by of --format csv"), csv);
    let asked = "/items/a/meters/cost?from=2025-05-01&to=2025-05-03&measure=distinct&of=model";
    let api = parsed(&node.get(asked).await.text);
    assert_eq!(parsed(&out("a --json")), api);
    assert_eq!(parsed(&out("--at-least 2 --format ndjson")), api);
    let typo = at(node.url(), &format!("{command} modl a")).stderr;
    assert!(typo.contains("The nearest is \"model\""), "{typo}");
    for (flags, remedy) in [
        ("--meter cost --measure distinct", "--of user"),
        ("--meter cost --of model", "needs --measure distinct"),
        ("--meter cost --measure distinct --of a,b", "a dimension"),
        ("--measure distinct --of model", "--meter"),
        ("--measure digest", "--meter"),
    ] {
        let ran = at(node.url(), &format!("usage a {flags}"));
        assert_eq!(ran.status.code(), Some(2), "{flags}");
        assert!(ran.stderr.contains(remedy), "{}", ran.stderr);
    }
    let ids = parsed(&output(node.url(), "usage a --measure distinct --json"));
    assert_eq!(ids["total"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_digest_keeps_all_digits_and_has_no_bar() {
    let node = node_with_models().await;
    let asked = "/items/a/meters/cost?from=2025-05-01&to=2025-05-03&measure=digest";
    let api = parsed(&node.get(asked).await.text);
    let digest = api["total"].as_str().expect("a digest");
    assert_eq!(digest.len(), 29);
    for format in ["table", "csv", "json", "ndjson"] {
        for whose in ["a", "--prefix a"] {
            let flags = format!("{whose} {MAY} --measure digest --format {format}");
            let text = output(node.url(), &format!("usage --meter cost {flags}"));
            assert!(text.contains(digest) && !text.contains('█'), "{text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn distinct_counts_equal_the_batching_clients() {
    let node = node_with_models().await;
    let flags = "--from 2025-05-01 --meter cost --measure distinct --of model --json";
    let printed = parsed(&output(node.url(), &format!("usage a {flags}")));
    let client = Client::new(node.url()).expect("a URL");
    let params = MeterParams::new("cost", UsageParams::new("2025-05-01")).distinct("model");
    let one = client.meter_with("a", &params).await;
    let mut run = client.meter_by_tenant_with("", Some("2"), &params);
    let all = run.next_page().await.expect("exact").expect("a page");
    assert_eq!(json!(one.expect("exact").total), printed["total"]);
    assert_eq!(json!([all.len(), all[0].total]), json!([1, "2"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn rankings_and_totals_are_printed_in_each_format() {
    let node = Node::start(&[]);
    let readings = [("a", "1", "l"), ("a", "2", "s"), ("b", "6", "s")];
    fill(&node, readings.map(|row| (row.0, 1, row.1, row.2.into()))).await;
    let out = |flags: &str| output(node.url(), &format!("usage --meter cost {MAY} {flags}"));
    let full = "█".repeat(40);
    let half = "█".repeat(20);
    let tenants = format!("sum of cost {PERIOD}\nb  6  {full}\na  3  {half}\n");
    assert_eq!(out("--top 2"), tenants);
    let groups = format!("a: sum of cost {PERIOD}\ntotal  3\nmodel=s  2  {full}\n");
    assert_eq!(out("a --by model --top 1"), groups);
    assert!(out("--top 1 --measure distinct --of model").ends_with(&format!("\na  2  {full}\n")));
    let total = format!("all tenants: sum of cost {PERIOD}\ntotal  9\n");
    assert_eq!(out("--total"), total);
    let some = format!("tenants with the prefix b: sum of cost {PERIOD}\ntotal  6\n");
    assert_eq!(out("--total --prefix b"), some);
    let csv = "meter,measure,model,from,to,value,exact\n\
               cost,sum,s,2025-05-01T00:00:00Z,2025-05-03T00:00:00Z,8,true\n";
    assert_eq!(out("--total --by model --top 1 --format csv"), csv);
    let asked = "/meters/cost/total?from=2025-05-01&to=2025-05-03&step=day&by=model";
    let api = node.get(asked).await.json;
    assert_eq!(parsed(&out("--total --step day --by model --json")), api);
    for (flags, remedy) in [
        ("--top 1", "--meter"),
        ("--total", "--meter"),
        ("--meter cost --total a", "cannot be used with"),
        ("--meter cost --total --at-least 1", "cannot be used with"),
        ("--meter cost --total --measure max", "--measure sum"),
        ("--meter cost --top 1 a", "--by user"),
        ("--meter cost --top 1 --by model", "add --total"),
        ("--meter cost --top 1 --measure digest", "cannot be ranked"),
    ] {
        let ran = at(node.url(), &format!("usage {flags}"));
        assert_eq!(ran.status.code(), Some(2), "{flags}");
        assert!(ran.stderr.contains(remedy), "{}", ran.stderr);
    }
}

#[test]
fn a_refused_ranking_or_total_is_explained_without_a_retry() {
    let too_large = json!({"type": "urn:headcount:problem:scan-too-large", "detail": "too slow"});
    for (flags, answer, why) in [
        ("--top 1", (400, too_large.clone()), "too slow"),
        ("--total", (400, too_large), "too slow"),
        ("--total", problem(404), "a proxy hides the path"),
    ] {
        let (url, targets) = scripted(vec![answer; 2]);
        let printed = failure(&url, &format!("usage --meter cost {flags}"), why);
        assert_eq!((printed.as_str(), targets.try_iter().count()), ("", 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_ranks_and_totals_its_own_writes() {
    let node = Node::start(&[]);
    let client = Client::new(node.url()).expect("a URL");
    for (tenant, user, cost) in [("a/1", "ann", 1), ("a/1", "bob", 2), ("b", "ann", 6)] {
        let reading = Reading::new(tenant, user).value("cost", cost);
        let added = client.add_reading(reading.dimension("user", user));
        added.await.expect("queued");
    }
    let period = UsageParams::new("2025-05-01");
    let first = MeterParams::new("cost", period.clone()).top(1);
    for (ranking, winner) in [(&first, "b"), (&first.clone().distinct("user"), "a/1")] {
        let mut pages = client.meter_by_tenant_with("", None, ranking);
        let rows = pages.next_page().await.expect("exact").expect("a page");
        assert_eq!((rows.len(), rows[0].tenant.as_str()), (1, winner));
    }
    let first = first.by("user");
    let usage = client.meter_with("a/1", &first).await;
    let groups = usage.expect("exact").groups;
    assert_eq!((groups.len(), groups[0].total.as_deref()), (1, Some("2")));
    let total = client.meter_total_with("", &first).await;
    let groups = total.expect("exact").groups;
    assert_eq!((groups.len(), groups[0].total.as_deref()), (1, Some("7")));
    let eventual = MeterParams::new("cost", period.consistency("eventual")).by("user");
    let reader = Client::new(node.url()).expect("a URL");
    let total = reader.meter_total_with("a", &eventual).await;
    assert!(matches!(total, Err(ReadError::Inexact(total)) if total.total == "3"));
}
