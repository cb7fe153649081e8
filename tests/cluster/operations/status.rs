//! `headcount status` and the dashboard name the counter and the cause of what is wrong.
//!
//! Invariant: the text is that of the documentation, and the exit status is 0 only if everything is
//! healthy.

use crate::cluster::{Cluster, Setup};
use crate::node::{items, run};
use crate::tcp_proxy::Forwarding;
use crate::wait;
use headcount_testkit::browser::Browser;

/// Waits until the status of the cluster has all of `parts`, and whether it reports success.
pub(crate) fn status(cluster: &mut Cluster, parts: &[&str], is_healthy: bool) {
    status_at(cluster, 0, parts, is_healthy);
}

/// The same at any coordinator.
pub(crate) fn status_at(cluster: &mut Cluster, number: usize, parts: &[&str], is_healthy: bool) {
    let url = cluster.coordinator(number).process.url();
    wait::until_blocking(&format!("a status with {parts:?}"), || {
        let told = run(&["status", "--url", &url]);
        let has = |part: &&str| told.stdout.contains(*part);
        let is_so = parts.iter().all(has) && told.status.success() == is_healthy;
        is_so.ok_or(told.stdout)
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_the_counter_and_the_cause() {
    let mut cluster = Cluster::start(Setup::new()).await;
    let healthy = ["accepts posts: yes", "answers exactly: yes"];
    status(&mut cluster, &healthy, true);

    cluster.counter("c1").links.down();
    status(
        &mut cluster,
        &["c1 problem: it is not connected to the broker"],
        false,
    );
    cluster.counter("c1").links.up();
    status(&mut cluster, &healthy, true);

    let url = cluster.coordinator(0).process.url();
    let mut browser = Browser::start("cluster", &[&url, "c2"]);
    browser.expect("kill");
    cluster.counter("c2").process.pause();
    status(
        &mut cluster,
        &["c2 reason: the counter is unreachable"],
        false,
    );
    browser.expect("ok");
    cluster.counter("c2").process.resume();
    status(&mut cluster, &healthy, true);

    let links = &cluster.counter("c1").links;
    links.flow(Forwarding::Pass, Forwarding::Slow);
    // Each of them takes half a second.
    for first in 0..60 {
        let items = items("slow", first * 1_000, 1_000);
        cluster.post_surely(0, &items).await;
    }
    status(&mut cluster, &["c1 lag: it is ", "s behind"], false);
    let links = &cluster.counter("c1").links;
    links.flow(Forwarding::Pass, Forwarding::Pass);
    status(&mut cluster, &healthy, true);

    cluster.counter("c3").process.terminate();
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    let queue = Cluster::queue("c3");
    cluster.vhost.purge_backlog(cluster.broker.node(0), &queue);
    cluster.counter("c3").process.restart();
    cluster.post_surely(0, &items("asd", 10, 10)).await;
    let healed = ["c3 last catch-up: ", "batches were missing in its queue"];
    status(&mut cluster, &healed, true);

    // Without a peer, a counter that lost its disk stays as it is.
    for name in ["c1", "c2"] {
        cluster.counter(name).process.terminate();
    }
    cluster.destroy_disk("c3");
    cluster.counter("c3").process.restart();
    let lost = [
        "answers exactly: NO",
        "c3 reason: counter c3 has consumed before, but its store is empty",
        "c3 catch-up: waits for a complete counter",
    ];
    status(&mut cluster, &lost, false);
}

#[tokio::test(flavor = "multi_thread")]
async fn classic_queues_are_noted_and_are_no_fault() {
    let setup = Setup::new().counters(&["c1"]);
    let mut cluster = Cluster::start(setup.flags(&["--queue-type", "classic"])).await;
    let caveat = "classic queues confirm before they sync";
    status(&mut cluster, &[&format!("note: {caveat}")], true);
    for (name, member) in cluster.members() {
        assert_eq!(member.process.log().matches(caveat).count(), 1, "{name}");
    }
    let metrics = cluster.get(0, "/metrics").await.text;
    assert!(!metrics.contains(r#"queue_warning{counter="c1"} 1"#));
}
