//! One table of changes to a bill, for the tests of every guard of backup and restore.
//!
//! Invariant: it matches on all kinds of keys, so a new kind does not compile without a row.

use std::ops::Range;

use reqwest::{Client, Method};
use serde_json::{Value, json};

use headcount_model::GroupKind;
use headcount_testkit::node::{ApiResponse, items};
use headcount_testkit::wait;

const MAY: &str = "from=2025-05-01&to=2025-06-01";
const NOON: &str = "2025-05-01T12:00:00Z";

/// A request that changes what [`post_base`] has posted.
pub struct Change {
    pub name: &'static str,
    method: Method,
    path: &'static str,
    body: Value,
}

fn readings(ids: Range<u64>, cost: u64, revision: u64) -> Value {
    let reading = |id| {
        json!({
            "tenant": "metered", "id": id, "time": NOON, "revision": revision,
            "values": {"cost": cost},
        })
    };
    ids.map(reading).collect()
}

fn post(name: &'static str, path: &'static str, body: Value) -> Change {
    Change {
        name,
        method: Method::POST,
        path,
        body,
    }
}

fn erasure(name: &'static str, path: &'static str) -> Change {
    Change {
        method: Method::DELETE,
        ..post(name, path, Value::Null)
    }
}

/// Each is of one id, and so of one partition, unless it erases or expires.
pub fn changes() -> Vec<Change> {
    let event = json!({"tenant": "counted", "id": 0, "time": NOON});
    let of = |kind: &GroupKind| match kind {
        GroupKind::Ids => vec![post("an item", "/items", items("counted", 100, 1))],
        GroupKind::Sightings => vec![post("an event of a known id", "/events", event.clone())],
        GroupKind::Voids => vec![post("a voided item", "/voids", items("counted", 1, 1))],
        GroupKind::ReadingIds => vec![
            post("a correction", "/readings", readings(0..1, 25, 1)),
            post(
                "a voided reading",
                "/readings/voids",
                items("metered", 1, 1),
            ),
            post("a reading", "/readings", readings(100..101, 10, 0)),
        ],
        // No reading is that old, so only the horizon itself differs.
        GroupKind::Horizon => vec![post(
            "an expiry",
            "/expire?before=2025-05-01T00:00:00Z&force=true",
            Value::Null,
        )],
        GroupKind::Mark => vec![
            erasure("erased items", "/tenants/counted"),
            erasure("erased readings", "/tenants/metered"),
        ],
    };
    // Erasures follow the posts, so that all changes can be made to one service.
    GroupKind::ALL.iter().rev().flat_map(of).collect()
}

impl Change {
    /// Sends it to the service at `url` until it is acknowledged.
    pub async fn make(&self, http: &Client, url: &str) {
        wait::until(self.name, async || {
            let request = http.request(self.method.clone(), format!("{url}{}", self.path));
            let answer = match &self.body {
                Value::Null => ApiResponse::of(request).await,
                body => ApiResponse::of(request.json(body)).await,
            };
            (answer.status == 200).ok_or(answer.text)
        })
        .await;
    }
}

/// Posts 100 items of one tenant, and 100 readings of another that has no items.
pub async fn post_base(http: &Client, url: &str) {
    let counted = post("items", "/items", items("counted", 0, 100));
    let metered = post("readings", "/readings", readings(0..100, 10, 0));
    for change in [counted, metered] {
        change.make(http, url).await;
    }
}

/// The exact count, usage, sum and horizon. Each of the [`changes`] alters one.
pub async fn bill(http: &Client, url: &str) -> Vec<Value> {
    let mut bill = Vec::new();
    for (path, field) in [
        ("items/counted/count?".to_owned(), "count"),
        (format!("items/counted/usage?{MAY}&"), "total"),
        (format!("items/metered/meters/cost?{MAY}&"), "total"),
        ("expire?".to_owned(), "expired_before"),
    ] {
        let url = format!("{url}/{path}consistency=strong&timeout_ms=2000");
        let exact = wait::until("an exact answer", async || {
            let answer = ApiResponse::of(http.get(&url)).await;
            let value = (answer.json["exact"] == true).then(|| answer.json[field].clone());
            value.ok_or(answer.text)
        });
        bill.push(exact.await);
    }
    bill
}
