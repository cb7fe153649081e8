//! The measures `distinct` and `digest` over HTTP, alone and with partitions.
//!
//! Invariant: an answer depends neither on the partitions nor on whether readings are in runs.

use headcount_model::{DISTINCT_PAIRS_SMALL, ItemHash, Partition, Partitioning};
use headcount_testkit::checker::{Dice, READ_TURNS, Readings, add_digests, entry_digest};
use reqwest::Method;
use serde_json::{Value, json};

use super::meters::{pages, post, reading};
use super::reading_list::listed;
use crate::node::{ApiResponse, Node, headcount, items};

const DAYS: &str = "from=2025-05-01&to=2025-05-03";
const USERS: &str = "from=2025-05-01&to=2025-05-03&measure=distinct&of=user";

fn used(tenant: &str, id: u64, day: u64, model: &str, user: impl Into<Value>) -> Value {
    let mut reading = reading(tenant, id, day, id % 5, model);
    reading["dimensions"]["user"] = user.into();
    reading
}

fn corrected(mut reading: Value) -> Value {
    reading["revision"] = json!(1);
    reading
}

async fn post_all(node: &Node, readings: impl IntoIterator<Item = Value>) {
    for batch in Vec::from_iter(readings).chunks(5_000) {
        post(node, "/readings", batch.into()).await;
    }
}

async fn erase(node: &Node, tenant: &str) {
    let answer = ApiResponse::of(node.request(Method::DELETE, &format!("/tenants/{tenant}"))).await;
    assert_eq!(answer.status, 200, "{}", answer.text);
}

/// Moves all readings into runs, as a side effect of a purge.
async fn flush(node: &Node) {
    erase(node, "unused").await;
    let purged = headcount().args(["purge", "--url", node.url()]).output();
    assert!(purged.expect("started").status.success());
}

/// Reads the meter of the tenant `m`.
async fn measured(node: &Node, query: &str) -> Value {
    let answer = node.get(&format!("/items/m/meters/cost?{query}")).await;
    assert_eq!(answer.json["exact"], true, "{}", answer.text);
    answer.json
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn number(value: &Value) -> u128 {
    text(value).parse().expect("a whole number")
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// The values of the buckets, then the total.
fn row(measured: &Value) -> Vec<u128> {
    let buckets = elements(&measured["buckets"]).map(|bucket| &bucket["value"]);
    buckets.chain([&measured["total"]]).map(number).collect()
}

/// The users by day: a [`row`] for the tenant `m`, then one for each model.
async fn table(node: &Node) -> Vec<Vec<u128>> {
    let path = format!("/items/m/meters/cost?{USERS}&step=day&by=model&limit=1");
    let pages = pages(node, &path, "").await;
    let groups = pages.iter().flat_map(|page| elements(&page["groups"]));
    pages[..1].iter().chain(groups).map(row).collect()
}

/// All pages of the live totals of users, as `tenant=total` and `model:total`.
async fn invoiced(node: &Node, rest: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for page in pages(node, &format!("/meters/cost?{USERS}&{rest}"), "").await {
        assert_eq!(page["exact"], true);
        for tenant in elements(&page["tenants"]) {
            if tenant["continued"] != true {
                lines.push(format!(
                    "{}={}",
                    text(&tenant["tenant"]),
                    text(&tenant["total"])
                ));
            }
            for group in elements(&tenant["groups"]) {
                let model = text(&group["dimensions"]["model"]);
                lines.push(format!("{model}:{}", text(&group["total"])));
            }
        }
    }
    lines
}

#[tokio::test]
async fn a_user_counts_once_until_corrected_voided_or_erased() {
    for partitions in ["1", "3"] {
        let node = Node::start(&["--partitions", partitions]);
        let regular = (100..130).map(|id| used("m", id, 1 + id % 2, "l", "ida"));
        let rare = [
            used("m", 0, 1, "l", "pays nothing"),
            used("m", 1, 2, "s", "ida"),
            used("m", 2, 2, "s", "joe"),
            used("m", 3, 2, "s", "joe"),
            used("m", 4, 1, "x", Value::Null),
            used("m", 5, 3, "l", "too late"),
            used("n", 0, 1, "l", "ida"),
        ];
        post_all(&node, regular.chain(rare)).await;
        let expected = [[2, 2, 3], [2, 1, 2], [0, 2, 2], [0, 0, 0]];
        assert_eq!(table(&node).await, expected);
        flush(&node).await;
        assert_eq!(table(&node).await, expected);
        let filtered = measured(&node, &format!("{USERS}&where=model:s&by=user")).await;
        let users = elements(&filtered["groups"]).map(|group| text(&group["dimensions"]["user"]));
        assert_eq!(Vec::from_iter(users), ["ida", "joe"]);
        assert_eq!([&filtered["of"], &filtered["total"]], ["user", "2"]);

        post(&node, "/readings/voids", items("m", 3, 2)).await;
        assert_eq!(table(&node).await, expected[..3], "joe has another reading");
        post_all(&node, [corrected(used("m", 2, 1, "s", "ida"))]).await;
        assert_eq!(table(&node).await, [[2, 1, 2], [2, 1, 2], [1, 1, 1]]);

        erase(&node, "m").await;
        assert_eq!(table(&node).await, [[0, 0, 0]]);
        let digest = measured(&node, &format!("{DAYS}&measure=digest")).await;
        assert_eq!(digest["total"], "0");
        assert_eq!(invoiced(&node, "limit=1").await, ["n=1"]);
    }
}

#[tokio::test]
async fn the_of_parameter_takes_one_dimension_and_warns_of_an_unknown_one() {
    let node = Node::start(&[]);
    post_all(&node, [used("m", 1, 1, "l", "ida")]).await;
    for path in ["/items/m/meters/cost", "/meters/cost"] {
        let get = async |query: &str| node.get(&format!("{path}?{DAYS}&{query}")).await;
        for query in [
            "of=user",
            "measure=digest&of=user",
            "measure=distinct",
            "measure=distinct&of=",
            "measure=distinct&of=model,user",
            "measure=distinct&of=model&of=user",
        ] {
            get(query).await.assert_problem(400, "invalid-parameter");
        }
        let mistyped = get("measure=distinct&of=users").await.json;
        assert!(text(&mistyped["warnings"][0]).ends_with("The nearest is \"user\"."));
        assert_eq!(
            get("measure=distinct&of=user").await.json.get("warnings"),
            None
        );
    }
}

#[tokio::test]
async fn an_invoice_run_has_each_tenant_and_group_once_at_any_page_size() {
    let tenants = || (0..48_u64).map(|at| (format!("t{at:02}"), 1 + at % 7));
    for partitions in ["1", "3"] {
        let node = Node::start(&["--partitions", partitions]);
        let mut readings = Vec::new();
        let mut grouped = Vec::new();
        for (tenant, users) in tenants() {
            readings.extend((0..2 * users).map(|id| used(&tenant, id, 1 + id % 2, "l", id / 2)));
            readings.push(used(&tenant, 99, 1, "s", 0));
            grouped.extend([
                format!("{tenant}={users}"),
                format!("l:{users}"),
                "s:1".to_owned(),
            ]);
        }
        post_all(&node, readings).await;
        for limit in [5, 21, 1_000] {
            assert_eq!(
                invoiced(&node, &format!("by=model&limit={limit}")).await,
                grouped
            );
            let reached = tenants().filter(|(_, users)| *users >= 6);
            let expected = reached.map(|(tenant, users)| format!("{tenant}={users}"));
            let found = invoiced(&node, &format!("step=day&at_least=6&limit={limit}")).await;
            assert_eq!(found, Vec::from_iter(expected));
        }
    }
}

/// Gives the tenant `m` so many users in one partition, and 100 of them again in any partition.
async fn assert_counts_crowded_partition(partitions: u16, users: usize) {
    let node = Node::start(&["--partitions", &partitions.to_string()]);
    let placement = Partitioning::new(partitions).expect("valid").of_tenant("m");
    let crowded = Partition(partitions / 2);
    let ids = (100_u64..).filter(|id| placement.of(&ItemHash::of_id(&id.to_string())) == crowded);
    let crowd = ids
        .zip(0..users)
        .map(|(id, user)| used("m", id, 1, "l", user));
    let returning = (0..100).map(|id| used("m", id, 2, "s", id));
    let neighbours = ["a", "z"].map(|tenant| used(tenant, 0, 1, "l", 0));
    post_all(&node, crowd.chain(returning).chain(neighbours)).await;
    let all = users as u128;
    assert_eq!(
        table(&node).await,
        [[all, 100, all], [all, 0, all], [0, 100, 100]]
    );
    for rest in ["by=model", "by=model&limit=1"] {
        let expected = format!("a=1 l:1 m={all} l:{all} s:100 z=1 l:1");
        assert_eq!(invoiced(&node, rest).await.join(" "), expected);
    }
}

#[tokio::test]
async fn users_beyond_a_small_page_are_counted_by_a_long_scan() {
    for partitions in [1, 3] {
        assert_counts_crowded_partition(partitions, DISTINCT_PAIRS_SMALL + 1).await;
    }
}

/// Each of 64 partitions may send 14,563 values at once.
#[tokio::test]
async fn users_beyond_a_partitions_share_are_counted_one_partition_at_a_time() {
    assert_counts_crowded_partition(64, 15_000).await;
}

fn digest_of(entry: &Value) -> u128 {
    let time: jiff::Timestamp = text(&entry["time"]).parse().expect("a time");
    let revision = entry["revision"].as_u64().expect("a revision");
    let dimensions = ["model", "user"].into_iter();
    entry_digest(
        text(&entry["id"]),
        (time.as_millisecond().cast_unsigned(), revision),
        dimensions.filter_map(|name| Some((name, entry["dimensions"][name].as_str()?))),
        text(&entry["values"]["cost"]),
    )
}

/// Compares digests with lists, and returns the unfiltered digest.
async fn checked_digest(node: &Node) -> u128 {
    let mut whole = 0;
    for filter in ["&where=model:s", "&where=user:7", "&where=user:", ""] {
        let mut days = Vec::new();
        for day in 1..=2 {
            let period = format!("from=2025-05-0{day}&to=2025-05-0{}{filter}", day + 1);
            let entries = listed(node, "m", &format!("{period}&meter=cost&limit=10000")).await;
            let expected = entries.iter().map(digest_of).fold(0, add_digests);
            let found = measured(node, &format!("{period}&measure=digest")).await;
            assert_eq!(number(&found["total"]), expected, "{period}");
            days.push(expected);
        }
        whole = add_digests(days[0], days[1]);
        let run = node
            .get(&format!(
                "/meters/cost?{DAYS}&measure=digest&step=day{filter}"
            ))
            .await;
        assert_eq!(row(&run.json["tenants"][0]), [days[0], days[1], whole]);
    }
    whole
}

#[tokio::test]
async fn a_digest_follows_from_the_list_and_adjacent_periods_add_up() {
    for partitions in [1, 3] {
        let node = Node::start(&["--partitions", &partitions.to_string()]);
        // Enough for a summary of each day in each partition.
        let readings = (0..600 * partitions).map(|id: u64| {
            let model = ["l", "s", ""][id as usize % 3];
            let user = (!id.is_multiple_of(11)).then_some(id);
            let mut reading = used("m", id, 1 + id % 2, model, user);
            reading["values"] = json!({"bytes": id, "cost": format!("-{id}.250")});
            reading
        });
        post_all(&node, readings).await;
        let original = checked_digest(&node).await;
        flush(&node).await;
        assert_eq!(checked_digest(&node).await, original);
        post_all(&node, [corrected(used("m", 7, 1, "s", 7))]).await;
        post(&node, "/readings/voids", items("m", 10, 5)).await;
        assert_ne!(checked_digest(&node).await, original);
    }
}

#[tokio::test]
async fn the_checker_accepts_all_reads_of_random_corrections_and_voids() {
    let node = Node::start(&["--partitions", "3"]);
    let mut readings = Readings::default();
    let mut dice = Dice::new();
    for turn in (0..READ_TURNS).cycle().take(64) {
        let drawn = readings.draw(&mut dice);
        let (path, body) = readings.request(drawn);
        post(&node, path, body).await;
        readings.acknowledge(drawn);
        let read = readings.begin(turn);
        let answer = node.get(&read.path).await;
        assert_eq!(readings.judge(&read, &answer.json), Ok(()), "{readings:?}");
    }
}
