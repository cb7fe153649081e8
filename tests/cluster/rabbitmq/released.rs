//! Clusters that earlier releases left: a counter's data directory, and the contents of the broker.
//!
//! Invariant: the cluster continues exactly, without an accepted loss. `tests/fixtures/README.md`
//! lists what the fixtures have.

use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions};
use lapin::{BasicProperties, Connection, ConnectionProperties};
use serde_json::{Value, json};

use crate::cluster::{Cluster, Setup};
use crate::node::ApiResponse;
use crate::operations::status::status;
use crate::wait;

fn fixture(release: &str, name: &str) -> PathBuf {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    fixtures.join(release).join("cluster").join(name)
}

fn read(release: &str, name: &str) -> String {
    std::fs::read_to_string(fixture(release, name)).expect("a fixture")
}

/// Declares all that the broker had, and publishes the messages of the queues that `is_kept`.
async fn fill_broker(cluster: &Cluster, release: &str, is_kept: fn(&str) -> bool) {
    let definitions = read(release, "definitions.json").replace("VHOST", cluster.vhost.name());
    let definitions = BASE64.encode(definitions.as_bytes());
    let import = format!(r#"ok = rabbit_definitions:import_raw(base64:decode("{definitions}"))"#);
    cluster.broker.node(0).eval(&import);
    let url = cluster.amqp_url();
    let connection = Connection::connect(&url, ConnectionProperties::default());
    let connection = connection.await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel
        .confirm_select(ConfirmSelectOptions::default())
        .await
        .unwrap();
    for line in read(release, "messages.txt").lines() {
        let (queue, body) = line.split_once(' ').unwrap();
        if !is_kept(queue) {
            continue;
        }
        let body = BASE64.decode(body.as_bytes()).unwrap();
        let options = BasicPublishOptions::default();
        let properties = BasicProperties::default();
        let sent = channel.basic_publish("".into(), queue.into(), options, &body, properties);
        assert!(sent.await.unwrap().await.unwrap().is_ack());
    }
}

/// Starts this release on what `release` left.
async fn resume(release: &str) -> Cluster {
    resume_with_queues(release, |_| true).await
}

/// The same after a purge of all queues except those that `is_kept`.
async fn resume_with_queues(release: &str, is_kept: fn(&str) -> bool) -> Cluster {
    let mut cluster = Cluster::prepare(Setup::new().counters(&["c1"]).partitions(2, 1));
    fill_broker(&cluster, release, is_kept).await;
    Cluster::copy_dir(&fixture(release, "c1"), &cluster.data_dir("c1"));
    cluster.start_coordinators();
    cluster.start_counters();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_of_0_7_resumes_with_its_queued_batches() {
    let mut cluster = resume("4553564f").await;
    let count = cluster.exact_count(0, "asd", "consistency=strong").await;
    assert_eq!(count, 25);
    let after = read("4553564f", "token.txt");
    let meter = format!(
        "/items/acme/meters/tokens?to=2025-06-01&after={}",
        after.trim()
    );
    let kept: Value = cluster
        .get(0, &format!("{meter}&from=2025-05-03"))
        .await
        .json;
    assert_eq!(
        (&kept["total"], &kept["exact"]),
        (&json!("4400"), &json!(true)),
        "{kept}"
    );
    let earlier = cluster.get(0, &format!("{meter}&from=2025-05-02")).await;
    earlier.assert_problem(410, "expired");
    status(&mut cluster, &["readings expired before: 2025-05-03"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_of_0_10_resumes_with_its_queued_batches() {
    resume_and_spend("e70b870a").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_of_0_11_resumes_with_its_queued_batches_and_a_pledged_spend() {
    let mut cluster = resume_and_spend("8ed20c3e").await;
    for (tenant, filter, total) in [
        ("acme", "&where=headcount_reserved:true", "4000"),
        ("umbrella", "&where=headcount_reserved:true", "2000"),
        // Two estimates are in the counter's journal, and their settlements in the queue.
        ("umbrella", "", "1550"),
        // Only the journal of the spend lock has this reading.
        ("wayne", "", "7"),
    ] {
        let query = format!("from=2025-05-02&to=2025-06-01&consistency=strong{filter}");
        let path = format!("/items/{tenant}/meters/tokens?{query}");
        let answer = cluster.get(0, &path).await.json;
        let found = json!([answer["total"], answer["exact"]]);
        assert_eq!(found, json!([total, true]), "{path}: {answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sentinels_of_0_11_reveal_a_purge_of_its_queued_batches() {
    let mut cluster = resume_with_queues("8ed20c3e", |queue| !queue.contains(".items.")).await;
    wait::until("a hole in each partition", async || {
        let counters = cluster.counters(0).await?;
        let holes = Vec::from_iter(counters.values().map(|it| &it["position"]["holes"]));
        (holes == [1, 1]).ok_or(format!("{counters:?}"))
    })
    .await;
    cluster.shows_nothing_exactly("asd", 500).await;
}

/// Asserts the contents that the fixtures since 0.10 share, and takes over the spend lock.
async fn resume_and_spend(release: &str) -> Cluster {
    let mut cluster = resume(release).await;
    for (tenant, count) in [("asd", 40), ("left", 0)] {
        let counted = cluster.exact_count(0, tenant, "consistency=strong").await;
        assert_eq!(counted, count, "{tenant}");
    }
    let after = read(release, "token.txt");
    let period = format!("from=2025-05-02&to=2025-06-01&after={}", after.trim());
    for (tenant, meter, total) in [
        ("acme", "cost", "38.25"),
        ("acme", "tokens", "5500"),
        ("busy", "tokens", "1033642"),
        ("hooli", "credits", "-80"),
    ] {
        let path = format!("/items/{tenant}/meters/{meter}?{period}");
        let answer = cluster.get(0, &path).await.json;
        let found = json!([answer["total"], answer["exact"]]);
        assert_eq!(found, json!([total, true]), "{answer}");
    }
    // The lock is the queue of the fixture, and the spend takes the whole carried balance.
    let spend = json!({
        "tenant": "hooli", "id": "job-4", "time": "2025-05-04T12:00:00Z",
        "values": {"credits": 80}, "limits": [{"meter": "credits", "max": 0, "from": "2025-05-02"}],
    });
    let url = cluster.coordinator(0).process.url() + "/spend";
    let spent = wait::until("a decision", async || {
        let answer = ApiResponse::of(cluster.http.post(&url).json(&spend)).await;
        (answer.status != 503)
            .then_some(answer.json)
            .ok_or(answer.text)
    })
    .await;
    assert_eq!(spent["limits"][0]["total"], "0", "{spent}");
    status(&mut cluster, &["readings expired before: 2025-05-02"], true);
    cluster
}
