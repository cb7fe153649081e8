//! Reads of usage from the real program: calendars, both measures, pages, and bad parameters.
//!
//! Invariant: expected counts are written out, or come from a model that has only a list of events.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use reqwest::Method;
use serde_json::{Value, json};

use crate::node::{ApiResponse, Node, items, run};

const DAY: u64 = 86_400;
const MAY: u64 = 1_746_057_600;

async fn post(node: &Node, events: Value) -> String {
    let answer = ApiResponse::of(node.request(Method::POST, "/events").json(&events)).await;
    assert_eq!(answer.status, 200, "{}", answer.text);
    answer.json["token"].as_str().expect("a token").to_owned()
}

/// The total, and then the counts of the buckets.
fn counts(usage: &Value) -> Vec<u64> {
    let buckets = usage["buckets"].as_array().expect("buckets").iter();
    let all = [&usage["total"]]
        .into_iter()
        .chain(buckets.map(|bucket| &bucket["count"]));
    all.map(|count| count.as_u64().expect("a count")).collect()
}

async fn usage(node: &Node, tenant: &str, query: &str) -> Vec<u64> {
    let answer = node.get(&format!("/items/{tenant}/usage?{query}")).await;
    assert_eq!(answer.json["exact"], json!(true), "{}", answer.text);
    counts(&answer.json)
}

#[tokio::test]
async fn an_answer_has_its_buckets_in_the_zone_and_the_options_of_a_count() {
    let node = Node::start(&[]);
    node.post(&items("a", 0, 3)).await;
    let token = post(
        &node,
        json!({"id": "1", "tenant": "a", "time": "2025-03-30T21:59:59Z"}),
    )
    .await;
    let path = "/items/a/usage?from=2025-03-30&to=2025-04-01&step=day&tz=europe/budapest";
    let mut expected = json!({
        "tenant": "a", "measure": "distinct", "tz": "Europe/Budapest", "total": 1, "exact": true,
        "buckets": [
            {"from": "2025-03-30T00:00:00+01:00", "to": "2025-03-31T00:00:00+02:00", "count": 1},
            {"from": "2025-03-31T00:00:00+02:00", "to": "2025-04-01T00:00:00+02:00", "count": 0},
        ],
    });
    for options in ["", "&consistency=strong", &format!("&after={token}")] {
        assert_eq!(node.get(&format!("{path}{options}")).await.json, expected);
    }
    expected["exact"] = json!(false);
    assert_eq!(
        node.get(&format!("{path}&consistency=eventual")).await.json,
        expected
    );
    assert_eq!(node.count("a").await, 3);
    assert_eq!(usage(&node, "unknown", "from=2025-01-01").await, [0, 0]);
}

#[tokio::test]
async fn an_id_is_distinct_in_each_bucket_and_new_in_that_of_its_earliest_time() {
    let node = Node::start(&[]);
    let at = |time| json!({"id": "1", "tenant": "a", "time": time});
    let months = "from=2025-01-01&to=2025-03-01&step=month";
    let new = format!("{months}&measure=new");
    post(&node, at("2025-02-01T00:00:05Z")).await;
    assert_eq!(usage(&node, "a", &new).await, [1, 0, 1]);
    post(&node, at("2025-01-31T23:59:58Z")).await;
    assert_eq!(usage(&node, "a", months).await, [1, 1, 1]);
    assert_eq!(usage(&node, "a", &new).await, [1, 1, 0]);
    assert_eq!(
        usage(&node, "a", "from=2025-02-01&measure=new").await,
        [0, 0]
    );
    post(&node, json!({"id": "now", "tenant": "a"})).await;
    assert_eq!(usage(&node, "a", "from=2025-03-01").await, [1, 1]);
}

#[tokio::test]
async fn windows_and_cohorts_follow_late_events_voids_and_erasures() {
    let node = Node::start(&[]);
    let at = |id, day| json!({"id": id, "tenant": "a", "time": format!("2025-05-{day}T12:00:00Z")});
    let seen = [
        (1, 10),
        (1, 12),
        (2, 10),
        (2, 11),
        (3, 12),
        (4, 10),
        (4, 12),
    ];
    post(&node, seen.map(|(id, day)| at(id, day)).into()).await;
    let window = "from=2025-05-11&to=2025-05-15&step=day&window=2";
    assert_eq!(usage(&node, "a", window).await, [4, 3, 4, 3, 0]);
    let answer = node.get(&format!("/items/a/usage?{window}")).await.json;
    assert_eq!(answer["window"], 2);
    assert_eq!(answer["buckets"][0]["from"], "2025-05-11T00:00:00Z");
    let path = "/items/a/cohorts?from=2025-05-10&to=2025-05-13&step=day";
    let expected = |active: [&[u64]; 3]| {
        let day = |day| format!("2025-05-{day}T00:00:00Z");
        let cohort = |(active, at)| json!({"from": day(at), "to": day(at + 1), "active": active});
        let cohorts = Vec::from_iter(active.into_iter().zip(10..).map(cohort));
        json!({"tenant": "a", "tz": "UTC", "cohorts": cohorts, "exact": true})
    };
    assert_eq!(
        node.get(path).await.json,
        expected([&[3, 1, 2], &[0, 0], &[1]])
    );
    post(
        &node,
        json!({"id": 1, "tenant": "a", "time": "2024-01-01T00:00:00Z"}),
    )
    .await;
    post(&node, at(3, 11)).await;
    let delete = |path| ApiResponse::of(node.request(Method::DELETE, path));
    assert_eq!(delete("/items/a/ids/2").await.status, 200);
    assert_eq!(
        node.get(path).await.json,
        expected([&[1, 0, 1], &[1, 1], &[0]])
    );
    assert_eq!(usage(&node, "a", window).await, [3, 3, 3, 3, 0]);
    assert_eq!(delete("/tenants/a").await.status, 200);
    let mut erased = expected([&[0; 3], &[0; 2], &[0]]);
    erased["erased"] = json!(true);
    assert_eq!(node.get(path).await.json, erased);
    let hours =
        |to| format!("/tenant/cohorts?tenant=b&from=2025-05-01&step=hour&to=2025-05-05T{to}");
    assert_eq!(
        node.get(&hours("04:00:00Z")).await.json["cohorts"][99]["active"],
        json!([0])
    );
    let refused = node.get(&hours("04:15:00Z")).await;
    refused.assert_problem(400, "invalid-parameter");
    assert!(refused.text.contains("101 buckets"), "{}", refused.text);
}

#[tokio::test]
async fn bad_periods_are_refused_with_their_remedy() {
    let node = Node::start(&[]);
    let cases = [
        ("", "from is missing"),
        ("from=03/04/2025", "like 2025-05-01"),
        (
            "from=2025-05-01T00:07:00Z",
            "T00:00:00Z and 2025-05-01T00:15:00Z",
        ),
        ("from=2025-05-01&to=2025-05-01", "must be later"),
        ("from=2025-05-01&step=1d", "15m, hour, day"),
        ("from=2025-05-01&tz=Tokyo", "Asia/Tokyo"),
        ("from=2025-05-01&measure=sum", "distinct or new"),
        (
            "from=2024-01-01&to=2025-01-01&step=15m",
            "more than 10000 buckets",
        ),
        ("from=2025-05-01&from=2025-06-01", "repeated"),
        ("from=2025-05-01&stpe=day", "step"),
        ("from=2025-05-01&window=7", "add step=day"),
        ("from=2025-05-01&step=day&window=7&measure=new", "distinct"),
        ("from=2025-05-01&step=day&window=0", "from 1 to 10000"),
        ("from=2025-05-01&step=day&window=7d", "from 1 to 10000"),
        ("from=2025-05-01&step=day&window=9999", "smaller window"),
    ];
    for (query, remedy) in cases {
        for path in ["/items/a/usage", "/usage"] {
            let answer = node.get(&format!("{path}?{query}")).await;
            answer.assert_problem(400, "invalid-parameter");
            assert!(answer.text.contains(remedy), "{}", answer.text);
        }
    }
}

/// Reads all pages of a query.
async fn invoice(node: &Node, query: &str) -> (BTreeMap<String, Vec<u64>>, usize) {
    let mut all = BTreeMap::new();
    let mut cursor = Some(String::new());
    let mut pages = 0;
    while let Some(after) = cursor {
        let page = node.get(&format!("/usage?{query}&cursor={after}")).await;
        assert_eq!(page.json["exact"], json!(true), "{}", page.text);
        for usage in page.json["tenants"].as_array().expect("tenants") {
            let tenant = usage["tenant"].as_str().expect("a name").to_owned();
            assert_eq!(all.insert(tenant, counts(usage)), None);
        }
        cursor = page.json["next_cursor"].as_str().map(str::to_owned);
        pages += 1;
    }
    (all, pages)
}

/// Compares the first three days of May with events: tenant, id and time, from a day before.
async fn has_windows_and_cohorts_of(node: &Node, events: &[(u64, u64, u64)]) {
    let seen = |tenant, days: Range<u64>| {
        let times = MAY - DAY + days.start * DAY..MAY - DAY + days.end * DAY;
        let seen = events
            .iter()
            .filter(|event| event.0 == tenant && times.contains(&event.2));
        BTreeSet::from_iter(seen.map(|event| event.1))
    };
    let days = "from=2025-05-01&to=2025-05-04&step=day";
    let (windows, _) = invoice(node, &format!("{days}&window=2&limit=5")).await;
    for of in 0..11 {
        let expected = [1..4, 0..2, 1..3, 2..4].map(|days| seen(of, days).len() as u64);
        assert_eq!(windows[&format!("t{of}")], expected);
    }
    let cohort = |first| {
        let new = &seen(3, first..first + 1) - &seen(3, 0..first);
        json!(Vec::from_iter(
            (first..4).map(|day| (&new & &seen(3, day..day + 1)).len())
        ))
    };
    let answer = node.get(&format!("/items/t3/cohorts?{days}")).await;
    for first in 1..4 {
        assert_eq!(
            answer.json["cohorts"][first as usize - 1]["active"],
            cohort(first)
        );
    }
}

#[tokio::test]
async fn the_pages_of_several_partitions_have_the_usage_of_a_model() {
    let node = Node::start(&["--partitions", "3"]);
    // Tenant, id and time, from a day before the period to a day after it.
    let event = |at: u64| (at % 11, at * at % 499, MAY - DAY + at * 7_919 % (5 * DAY));
    let events = Vec::from_iter((0..6_000).map(event));
    for some in events.chunks(1_000) {
        let json = |(of, id, time): &_| json!({"tenant": format!("t{of}"), "id": id, "time": time});
        post(&node, some.iter().map(json).collect()).await;
    }
    node.post(&json!([{"tenant": "t-plain", "id": 1}, {"tenant": "u", "id": 1}]))
        .await;
    for measure in ["distinct", "new"] {
        let count = |tenant, from, to| {
            let ids = |from, to| {
                let seen = events
                    .iter()
                    .filter(|event| event.0 == tenant && (from..to).contains(&event.2));
                BTreeSet::from_iter(seen.map(|event| event.1))
            };
            let before = ids(0, if measure == "new" { from } else { 0 });
            ids(from, to).difference(&before).count() as u64
        };
        let days = [(0, 3), (0, 1), (1, 2), (2, 3)];
        let row = |of| {
            days.map(|(from, to)| count(of, MAY + from * DAY, MAY + to * DAY))
                .to_vec()
        };
        let mut expected = BTreeMap::from_iter((0..11).map(|of| (format!("t{of}"), row(of))));
        expected.insert("t-plain".to_owned(), vec![0; 4]);
        let query = format!("from=2025-05-01&to=2025-05-04&step=day&measure={measure}");
        assert_eq!(usage(&node, "t3", &query).await, expected["t3"]);
        assert_eq!(
            invoice(&node, &format!("{query}&prefix=t&limit=5")).await,
            (expected, 3)
        );
    }
    has_windows_and_cohorts_of(&node, &events).await;
    let (all, pages) = invoice(&node, "from=2025-02-01&to=2025-05-10&step=15m").await;
    assert_eq!(
        (all.len(), pages),
        (13, 2),
        "a page has at most 100,000 buckets"
    );
}

#[tokio::test]
async fn without_a_zone_months_follow_from_and_a_local_midnight_in_utc_is_pointed_out() {
    let node = Node::start(&[]);
    let day = |day| json!({"id": day, "tenant": "a", "time": format!("2025-03-{day}T12:00:00Z")});
    post(&node, (27..=31).map(day).collect()).await;
    let local = "2025-03-01T00:00:00+01:00";
    let utc = "2025-02-28T23:00:00Z";
    let months = |from| format!("from={from}&to=2025-04-15&step=month");
    assert_eq!(usage(&node, "a", &months(local)).await, [5, 5, 0]);
    assert_eq!(
        usage(&node, "a", &(months(local) + "&tz=UTC")).await,
        [5, 2, 3]
    );
    for (query, is_warned) in [
        (months(utc), true),
        (months(local), false),
        (months(utc) + "&tz=Europe/Berlin", false),
    ] {
        for path in ["/usage", "/items/a/usage"] {
            let answer = node.get(&format!("{path}?{query}")).await;
            assert_eq!(
                answer.json.get("warnings").is_some(),
                is_warned,
                "{path} {query}"
            );
        }
    }
    let command = |from| {
        let period = [
            "--from",
            from,
            "--to",
            "2025-04-15",
            "--step=month",
            "--format=csv",
        ];
        run(&[&["usage", "a", "--url", node.url()][..], &period].concat())
    };
    assert!(command(local).stdout.contains(",2025-03-31T23:00:00Z,5,"));
    assert!(command(utc).stderr.contains("local midnight"));
}
