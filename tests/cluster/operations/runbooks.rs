//! The runbooks that need a cluster: forgetting a person, rolling back, and changing brokers.
//!
//! Invariant: afterwards every counter has exactly what the manual promises.

use headcount_testkit::docs;
use serde_json::{Value, json};

use super::procedures::{back_up_all, restore_by};
use crate::cluster::{Cluster, Setup};
use crate::node::{self, ApiResponse, items};
use crate::texts::texts_in;
use crate::vhost::Vhost;
use crate::wait;

const NAMES: [&str; 2] = ["c1", "c2"];
const TEXTS: [&str; 4] = ["ALIAS", "OLD-USER", "VOID-ID", "VOID-USER"];
const MAY: &str = "from=2025-05-01&to=2025-06-01&consistency=strong";

async fn start() -> Cluster {
    Cluster::start(Setup::new().counters(&NAMES).patient()).await
}

/// Posts a body, or reads without one, until the status is 200.
async fn send(cluster: &mut Cluster, path: &str, body: Option<&Value>) -> Value {
    let url = format!("{}{path}", cluster.coordinator(0).process.url());
    wait::until(path, async || {
        let request = match body {
            Some(body) => cluster.http.post(&url).json(body),
            None => cluster.http.get(&url),
        };
        let answer = ApiResponse::of(request).await;
        (answer.status == 200)
            .then_some(answer.json)
            .ok_or(answer.text)
    })
    .await
}

fn reading(id: &str, user: &str, revision: u64) -> Value {
    json!({
        "tenant": "acme", "id": id, "time": "2025-05-01T12:00:00Z", "revision": revision,
        "values": {"tokens": 7}, "dimensions": {"user": user},
    })
}

/// Purges readings until exactly the counters in `failing` fail. A busy machine makes others lag.
fn purge(cluster: &mut Cluster, failing: &[&str]) -> Option<i32> {
    let url = cluster.coordinator(0).process.url();
    wait::until_blocking("a purge", || {
        let ran = node::run(&["purge", "--readings", "--url", &url]);
        let has_failed = |name: &&&str| ran.stderr.contains(&format!("{name} did not purge"));
        let is_expected = NAMES.iter().filter(has_failed).eq(failing);
        is_expected.then_some(ran.status.code()).ok_or(ran.stderr)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn readings_are_purged_with_a_counter_down_and_again_once_it_is_back() {
    let mut cluster = start().await;
    let found = |cluster: &Cluster, name| texts_in(&cluster.data_dir(name), &TEXTS);
    let backup = cluster.data_dir("backup").display().to_string();
    let people = json!([
        reading("renamed", "OLD-USER", 0),
        reading("VOID-ID", "VOID-USER", 0)
    ]);
    send(&mut cluster, "/readings", Some(&people)).await;
    assert_eq!(purge(&mut cluster, &[]), Some(0));
    back_up_all(&mut cluster, &backup);
    cluster.counter("c2").process.kill();
    let alias = reading("renamed", "ALIAS", 1);
    let void = json!({"tenant": "acme", "id": "VOID-ID"});
    send(&mut cluster, "/readings", Some(&alias)).await;
    send(&mut cluster, "/readings/voids", Some(&void)).await;

    assert_eq!(purge(&mut cluster, &["c2"]), Some(1));
    assert_eq!(found(&cluster, "c1"), ["ALIAS"]);
    for name in ["c2", "backup"] {
        assert_eq!(found(&cluster, name), TEXTS[1..], "{name}");
    }

    cluster.counter("c2").process.restart();
    cluster.wait_until_complete().await;
    assert_eq!(purge(&mut cluster, &[]), Some(0));
    send(&mut cluster, "/readings", Some(&people)).await;
    let sum = send(
        &mut cluster,
        &format!("/items/acme/meters/tokens?{MAY}"),
        None,
    )
    .await;
    assert_eq!(sum["total"], "7");
    back_up_all(&mut cluster, &backup);
    for name in ["c1", "c2", "backup"] {
        assert_eq!(found(&cluster, name), ["ALIAS"], "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_undoes_events_in_stores_and_queues() {
    let mut cluster = start().await;
    let event = |id| json!({"tenant": "acme", "id": id, "time": "2025-05-01T12:00:00Z"});
    let backup = cluster.data_dir("backup").display().to_string();
    send(&mut cluster, "/events", Some(&event("0"))).await;
    back_up_all(&mut cluster, &backup);
    cluster.counter("c2").process.terminate();
    send(&mut cluster, "/events", Some(&event("wrong"))).await;
    cluster.counter_holds("c1", 2).await;

    cluster.coordinator(0).process.terminate();
    for name in NAMES {
        cluster.destroy_disk(name);
    }
    cluster.vhost.delete(cluster.broker.node(0));
    cluster.vhost.create(cluster.broker.node(0));
    for name in NAMES {
        let from = ("/backups/headcount", &*backup);
        restore_by("## Roll back a cluster", &cluster, from, name);
    }
    cluster
        .members()
        .for_each(|(_, node)| node.process.restart());
    cluster.wait_until_complete().await;
    send(&mut cluster, "/events", Some(&event("1"))).await;
    cluster.shows(0, "acme", 2, "consistency=strong").await;
    let usage = send(&mut cluster, &format!("/items/acme/usage?{MAY}"), None).await;
    assert_eq!(usage["total"], 2, "{usage}");
    back_up_all(&mut cluster, &format!("{backup}-new"));
}

/// Restarts nodes on a virtual host. Like two brokers, two virtual hosts share nothing.
fn move_to(cluster: &mut Cluster, vhost: &Vhost, names: &[&str]) {
    let url = vhost.url(cluster.broker.node(0).port());
    for name in names {
        cluster.replace_flag(name, "--amqp-url", &["--amqp-url".as_ref(), url.as_ref()]);
    }
}

/// Follows the runbook from its third step. The old broker has taken 20 items.
async fn drain_and_finish(cluster: &mut Cluster, new: &Vhost) {
    cluster.post_surely(0, &items("asd", 20, 10)).await;
    for name in NAMES {
        let metrics = cluster.counter(name).process.url() + "/metrics";
        wait::until("a drained queue", async || {
            let text = ApiResponse::of(cluster.http.get(&metrics)).await.text;
            let mut lines = text.lines();
            let held = lines.find(|line| line.starts_with("headcount_counter_items{"));
            match (
                held,
                cluster
                    .vhost
                    .ready(cluster.broker.node(0), &Cluster::queue(name)),
            ) {
                (Some(line), Ok(0)) if line.ends_with(" 20") => Ok(()),
                seen => Err(format!("{seen:?}")),
            }
        })
        .await;
    }
    move_to(cluster, new, &NAMES);
    for name in NAMES {
        cluster.counter_holds(name, 30).await;
        cluster.wait_for_state(name, "incomplete").await;
    }
    let [check, accept] = &docs::commands("## Move to another broker")[..] else {
        panic!("another procedure");
    };
    let url = cluster.coordinator(0).process.url();
    let secret = cluster.secret();
    let replaced = [("http://COORDINATOR", &*url), ("FILE", &secret)];
    let asked = docs::run(&format!("{accept} --yes"), &replaced).stderr;
    assert!(asked.contains(check), "{asked}");
    cluster.wait_until_complete().await;
    cluster.shows(0, "asd", 30, "consistency=strong").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_to_another_broker_keeps_every_post() {
    let mut cluster = Cluster::start(Setup::new().counters(&NAMES).coordinators(2).patient()).await;
    let new = cluster.broker.new_vhost();
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    for name in NAMES {
        cluster.counter(name).links.down();
    }
    cluster.post_surely(1, &items("asd", 10, 10)).await;
    for number in 0..2 {
        cluster.coordinator(number).process.terminate();
    }
    move_to(&mut cluster, &new, &["coordinator-0", "coordinator-1"]);
    for name in NAMES {
        cluster.counter(name).links.up();
    }
    drain_and_finish(&mut cluster, &new).await;
    cluster.shows(1, "asd", 30, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn counters_that_moved_too_early_go_back_for_the_posts_left_behind() {
    let mut cluster = start().await;
    let old = cluster.vhost.clone();
    let new = cluster.broker.new_vhost();
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    move_to(&mut cluster, &new, &NAMES);
    cluster.post_surely(0, &items("asd", 10, 10)).await;
    move_to(&mut cluster, &new, &["coordinator-0"]);
    for name in NAMES {
        cluster.wait_for_state(name, "incomplete").await;
    }
    move_to(&mut cluster, &old, &NAMES);
    drain_and_finish(&mut cluster, &new).await;
}
