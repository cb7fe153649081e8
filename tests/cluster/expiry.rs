//! Expiry through RabbitMQ, with counters that are down, wiped, restored or new. Snapshots carry
//! the horizon and the stubs, even before a purge.
//!
//! Invariant: every counter gets the horizon and the stubs, and none raises the horizon unasked.

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Setup};
use crate::expiring::{HORIZON, KEPT, SUM, TEXTS, late_retries, old_and_kept, sum_paths};
use crate::node::{ApiResponse, Node, Ran, run};
use crate::partitions::placement;
use crate::recovery::harmful_history::{backup, is_refused, restore, text};
use crate::texts::texts_in;
use crate::wait;

/// Posts a body, or reads without one, until the answer has `status`.
async fn send(cluster: &mut Cluster, path: &str, body: Option<Value>, status: u16) -> Value {
    let url = format!("{}{path}", cluster.coordinator(0).process.url());
    wait::until(path, async || {
        let request = match &body {
            Some(body) => cluster.http.post(&url).json(body),
            None => cluster.http.get(&url),
        };
        let answer = ApiResponse::of(request).await;
        assert!(
            [status, 503].contains(&answer.status.as_u16()),
            "{}",
            answer.text
        );
        (answer.status == status)
            .then_some(answer.json)
            .ok_or(answer.text)
    })
    .await
}

/// Repeats the command until it ends as `wanted`. A busy machine makes counters lag.
fn expire_until(url: &str, wanted: impl Fn(&Ran) -> bool) {
    wait::until_blocking("an expiry", || {
        let ran = run(&[
            "expire", "--before", HORIZON, "--yes", "--force", "--url", url,
        ]);
        wanted(&ran).ok_or(ran.stderr)
    });
}

fn expire(url: &str) {
    expire_until(url, |ran| ran.status.success());
}

async fn assert_expired(cluster: &mut Cluster) {
    send(cluster, "/readings", Some(late_retries()), 200).await;
    let [kept, expired] = sum_paths();
    assert_eq!(send(cluster, &kept, None, 200).await["total"], SUM);
    assert_eq!(
        send(cluster, &expired, None, 410).await["expired_before"],
        HORIZON
    );
}

/// Waits until all replicas whose names begin with `prefix` are complete and have the horizon.
async fn wait_for_horizon(cluster: &mut Cluster, prefix: &str) {
    wait::until("replicas with the horizon", async || {
        let mut replicas = cluster.counters(0).await?;
        replicas.retain(|name, _| name.starts_with(prefix));
        let has_it = |replica: &Value| {
            replica["state"] == "complete" && replica["expired_before"] == HORIZON
        };
        let is_done = !replicas.is_empty() && replicas.values().all(has_it);
        is_done.ok_or(format!("{replicas:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_absent_a_wiped_and_a_restored_counter_agree_and_keep_no_old_text() {
    let names @ [absent, wiped, restored] = ["c1", "c2", "c3"];
    let mut cluster = Cluster::start(Setup::new().partitions(2, 3).patient()).await;
    let url = cluster.coordinator(0).process.url();
    let secret = cluster.secret();
    let found = |cluster: &Cluster, name| texts_in(&cluster.data_dir(name), &TEXTS);
    send(&mut cluster, "/readings", Some(old_and_kept()), 200).await;
    let earlier = backup(&url, &["--cluster-secret-file", &secret]);
    wait::until_blocking("texts on disk", || {
        let texts = found(&cluster, absent);
        (texts == TEXTS).ok_or(texts)
    });
    cluster.counter(absent).process.kill();
    expire_until(&url, |ran| {
        ran.status.code() == Some(1) && ran.stderr.contains(absent)
    });
    assert_expired(&mut cluster).await;
    cluster.counter(absent).process.restart();
    wait_for_horizon(&mut cluster, "").await;

    // The only peer of these two has not purged.
    cluster.destroy_disk(wiped);
    cluster.destroy_disk(restored);
    let dir = cluster.data_dir(restored);
    cluster.operate(&[
        "restore",
        "--from",
        text(earlier.path()),
        "--data-dir",
        text(&dir),
        "--name",
        restored,
    ]);
    for name in [wiped, restored] {
        cluster.counter(name).process.restart();
    }
    wait_for_horizon(&mut cluster, "").await;
    assert_expired(&mut cluster).await;
    assert_eq!(found(&cluster, absent), TEXTS);

    expire(&url);
    let file = cluster.data_dir("again.json");
    std::fs::write(&file, old_and_kept().to_string()).expect("written");
    let loaded = cluster
        .operate(&["load", text(&file), "--readings", "--json", "--url", &url])
        .stdout;
    assert!(loaded.contains(r#""expired":200"#), "{loaded}");
    assert_expired(&mut cluster).await;
    let reports = names.map(|name| {
        cluster.counter(name).process.kill();
        assert_eq!(found(&cluster, name), KEPT, "{name}");
        let report = cluster
            .operate(&["verify", "--data-dir", text(&cluster.data_dir(name))])
            .stdout;
        assert_eq!(report.matches(HORIZON).count(), 2, "{report}");
        assert!(report.contains("checksum"), "{report}");
        report
    });
    assert_eq!(BTreeSet::from(reports.clone()).len(), 1, "{reports:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_would_raise_the_horizon_needs_adopt() {
    let mut cluster = Cluster::prepare(Setup::new().counters(&["c1", "c2"]).partitions(2, 2));
    let node = Node::start(&["--partitions", "2"]);
    let post = node.request(Method::POST, "/readings");
    assert_eq!(
        ApiResponse::of(post.json(&old_and_kept())).await.status,
        200
    );
    // The whole cluster is restored with this horizon, which needs no flag.
    let earlier = "2025-05-01T00:00:00Z";
    cluster.operate(&["expire", "--before", earlier, "--yes", "--url", node.url()]);
    let before = backup(node.url(), &[]);
    expire(node.url());
    let after = backup(node.url(), &[]);
    for name in ["c1", "c2"] {
        restore(&cluster, before.path(), name, "c1,c2");
    }
    cluster.start_counters();
    cluster.start_coordinators();
    cluster.wait_until_complete().await;

    cluster.destroy_disk("c1");
    restore(&cluster, after.path(), "c1", "c1,c2");
    cluster.counter("c1").process.restart();
    is_refused(&mut cluster, "c1", &["horizon then apply for good"]);
    // A strong read would need both replicas.
    let live = send(&mut cluster, "/expire?consistency=eventual", None, 200).await;
    assert_eq!(live["expired_before"], earlier);

    let process = &mut cluster.counter("c1").process;
    process.command.arg("--adopt");
    process.restart();
    wait_for_horizon(&mut cluster, "").await;
    assert_expired(&mut cluster).await;

    // A backup with the cluster's horizon needs no flag.
    let url = cluster.coordinator(0).process.url();
    let own = backup(&url, &["--cluster-secret-file", &cluster.secret()]);
    cluster.destroy_disk("c2");
    restore(&cluster, own.path(), "c2", "c1,c2");
    cluster.counter("c2").process.restart();
    wait_for_horizon(&mut cluster, "c2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_horizon_in_only_one_partition_reaches_the_other_by_itself() {
    let node = Node::start(&["--partitions", "2"]);
    let posted = node
        .request(Method::POST, "/readings")
        .json(&old_and_kept());
    assert_eq!(ApiResponse::of(posted).await.status, 200);
    let torn = backup(node.url(), &[]);
    expire(node.url());
    let later = backup(node.url(), &[]);
    Cluster::copy_dir(&later.path().join("p1of2"), &torn.path().join("p1of2"));

    let mut cluster = Cluster::prepare(Setup::new().counters(&["c1", "c2"]).partitions(2, 2));
    for name in ["c1", "c2"] {
        restore(&cluster, torn.path(), name, "c1,c2");
    }
    cluster.start_counters();
    cluster.start_coordinators();
    cluster.wait_until_complete().await;
    wait_for_horizon(&mut cluster, "").await;
    assert_expired(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_carries_the_horizon_and_no_expired_text() {
    let mut cluster = Cluster::start(placement::setup()).await;
    send(&mut cluster, "/readings", Some(old_and_kept()), 200).await;
    // The route does not purge.
    send(
        &mut cluster,
        &format!("/expire?before={HORIZON}"),
        Some(Value::Null),
        200,
    )
    .await;
    wait_for_horizon(&mut cluster, "").await;
    cluster.start_counter("c5", &[]);
    placement::sees_through(&mut cluster, "apply --add c5 --wait --yes").await;
    wait_for_horizon(&mut cluster, "c5").await;
    assert_expired(&mut cluster).await;
    assert_eq!(texts_in(&cluster.data_dir("c5"), &TEXTS), KEPT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_carry_keeps_balances_and_notices_a_voided_half() {
    let mut cluster = Cluster::start(Setup::new().partitions(2, 2).patient()).await;
    let url = cluster.coordinator(0).process.url();
    let purchases = (0..20).map(|id| {
        json!({"tenant": "metered", "id": id, "time": "2025-05-01T00:00:00Z",
            "values": {"cost": -1}})
    });
    send(&mut cluster, "/readings", Some(purchases.collect()), 200).await;
    let void = json!({"tenant": "metered", "id": "carry-out-2025-05-02T00:00:00Z"});
    send(&mut cluster, "/readings/voids", Some(void), 200).await;
    for (before, text) in [("2025-05-02T00:00:00Z", "is voided"), (HORIZON, "Purged")] {
        let command =
            format!("expire --before {before} --carry cost --allow-most --yes --url {url}");
        wait::until_blocking(text, || {
            let ran = run(&command.split(' ').collect::<Vec<_>>());
            let said = ran.stdout + &ran.stderr;
            said.contains(text).ok_or(said)
        });
    }
    assert_eq!(
        send(&mut cluster, &sum_paths()[0], None, 200).await["total"],
        "-20"
    );
}
