//! Outages of spends, as clients and operators see them.
//!
//! Invariant: the 503 and the status of every coordinator name the cause, until it is repaired.

use serde_json::json;
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

use crate::broker::Broker;
use crate::cluster::{Cluster, Setup};
use crate::node::run;
use crate::operations::alerts::Prometheus;
use crate::operations::status::status_at;
use crate::tcp_proxy::TcpProxy;
use crate::{lock_owner, wait};
use headcount_testkit::certificate::Certificate;

const UNAVAILABLE: &str = "headcount_spends_unavailable";
const CAUSES: [&str; 4] = ["exclusive", "limit", "alarm", "advertise-url"];

async fn start(setup: Setup) -> Cluster {
    Cluster::start(setup.counters(&["c1"]).coordinators(2)).await
}

fn names_only(text: Option<&str>, cause: &str) -> bool {
    text.is_some_and(|text| {
        let named = CAUSES.into_iter().filter(|other| text.contains(other));
        named.eq([cause])
    })
}

/// Spends go only to coordinator 1, but both coordinators must report the outage.
async fn outage_shows(cluster: &mut Cluster, cause: &str) {
    wait::until(&format!("a 503 that names {cause}"), async || {
        let answer = cluster.spend(1, "during").await;
        assert_eq!(answer.status, 503, "{}", answer.text);
        let is_named = names_only(answer.json["detail"].as_str(), cause);
        is_named.ok_or(answer.text)
    })
    .await;
    cluster.wait_for_metric(1, UNAVAILABLE, 1).await;
    for number in [1, 0] {
        let url = cluster.coordinator(number).process.url();
        wait::until_blocking(&format!("{cause} at coordinator {number}"), || {
            let text = run(&["status", "--json", "--url", &url]).stdout;
            let status: serde_json::Value = serde_json::from_str(&text).expect("JSON");
            let is_named = names_only(status["why_not_spends"].as_str(), cause);
            is_named.ok_or(text)
        });
        status_at(cluster, number, &["decides spends: NO. ", cause], false);
    }
}

/// The outage must end before any further spend.
async fn outage_clears(cluster: &mut Cluster) {
    for number in [0, 1] {
        status_at(cluster, number, &[], true);
        cluster.wait_for_metric(number, UNAVAILABLE, 0).await;
    }
    for number in [0, 1] {
        cluster.spend_surely(number, "after").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_queue_of_the_locks_name_shows_and_alerts_until_it_is_deleted() {
    let mut cluster = start(Setup::new()).await;
    let prometheus = Prometheus::watch(&mut cluster).await;
    let queue = Cluster::SPEND_LOCK;
    let _owner = lock_owner::hold(&cluster.amqp_url(), &[queue]).await;
    outage_shows(&mut cluster, "exclusive").await;
    let alerts = ["HeadcountSpendsUnavailable", "HeadcountSpendsFailing"];
    prometheus.fires(&alerts).await;
    cluster.vhost.delete_queue(cluster.broker.node(0), queue);
    outage_clears(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_of_the_broker_shows_until_it_is_raised() {
    for limit in [r#"{"max-queues": 1}"#, r#"{"max-connections": 1}"#] {
        let mut cluster = start(Setup::new()).await;
        let broker = Broker::shared();
        let vhost = cluster.vhost.clone();
        let rabbitmqctl = |args: &[&str]| broker.node(0).run("rabbitmqctl", args);
        rabbitmqctl(&["set_vhost_limits", "-p", vhost.name(), limit]);
        outage_shows(&mut cluster, "limit").await;
        assert!(rabbitmqctl(&["list_vhost_limits", "--global"]).contains(vhost.name()));
        rabbitmqctl(&["clear_vhost_limits", "-p", vhost.name()]);
        outage_clears(&mut cluster).await;
    }
}

/// The first alarm precedes the first spend, and the second alarm blocks a holder.
#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_shows_until_it_ends() {
    let mut cluster = start(Setup::on(Broker::private())).await;
    for resource in ["disk", "memory"] {
        cluster.broker.node(0).alarm(resource, true);
        if resource == "disk" {
            // An alarm blocks announcements, so coordinator 0 cannot hear of the first spend.
            assert_eq!(cluster.spend(0, "during").await.status, 503);
        }
        outage_shows(&mut cluster, "alarm").await;
        cluster.broker.node(0).alarm(resource, false);
        outage_clears(&mut cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_advertise_url_shows_until_it_is_corrected() {
    let refusing = TcpSocket::new_v4().unwrap();
    refusing.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let refusing = refusing.local_addr().unwrap();
    let resetting = TcpProxy::to(refusing);
    resetting.down();
    let mut cluster = start(Setup::new()).await;
    let wrong_urls = [
        format!("http://{refusing}"),
        format!("http://127.0.0.1:{}", resetting.port()),
        // As with a loopback address on two machines, the sender reaches itself.
        cluster.coordinator(1).process.url(),
        cluster.counter("c1").process.url(),
    ];
    for url in wrong_urls {
        // Either coordinator may hold the lock after a round.
        cluster.coordinator(1).process.terminate();
        let process = &mut cluster.coordinator(0).process;
        process.terminate();
        process.command.args(["--advertise-url", &url]);
        process.restart();
        cluster.spend_surely(0, "before").await;
        cluster.coordinator(1).process.restart();
        outage_shows(&mut cluster, "advertise-url").await;
        cluster.replace_flag("coordinator-0", "--advertise-url", &[]);
        cluster.spend_surely(0, "before").await;
        outage_clears(&mut cluster).await;
    }
}

/// Only coordinator 1 trusts the counter's certificate.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_cannot_reach_the_counters_hands_over() {
    let certificate = Certificate::new();
    let authority = format!("--tls-ca-file={}", certificate.path().display());
    let mut setup = Setup::new();
    setup.flags = certificate.flags().to_vec();
    let mut cluster = Cluster::prepare(setup);
    cluster.start_counter("c1", &[&authority]);
    cluster.forget_flags();
    cluster.start_coordinator_through(&[0], &["c1"], &[]);
    wait::until("a holder without counters", async || {
        let answer = cluster.spend(0, "a").await;
        assert_eq!(answer.status, 503, "{}", answer.text);
        let held = cluster.metric(0, "headcount_spend_lock_held").await;
        (held == Some(1)).ok_or(answer.text)
    })
    .await;
    status_at(&mut cluster, 0, &["decides spends: NO. "], false);

    cluster.start_coordinator_through(&[0], &["c1"], &[&authority]);
    // The successor must take the lock although no client sends it a spend.
    cluster.spend_surely(0, "a").await;
    assert_eq!(cluster.spend_lock_holder().await, 1);
    cluster.wait_for_metric(0, UNAVAILABLE, 0).await;
    status_at(&mut cluster, 1, &[], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_holder_is_named_and_its_failover_is_no_fault() {
    let mut cluster = start(Setup::new()).await;
    cluster.spend_surely(0, "first").await;
    let [frozen, other] = [0, 1].map(|number| cluster.coordinator(number).process.url());
    for number in [0, 1] {
        status_at(&mut cluster, number, &["decides spends: ", &frozen], true);
    }

    cluster.coordinator(0).process.pause();
    let mut hanging = JoinSet::new();
    for id in 0..30 {
        let spend = json!({
            "tenant": "frozen", "id": id.to_string(), "time": "2025-05-14T09:00:00Z",
            "values": {"tokens": 1}, "limits": [{"meter": "tokens", "max": 1_000}],
        });
        let request = cluster.http.post(format!("{other}/spend")).json(&spend);
        hanging.spawn(request.send());
    }
    let silent = format!("at {frozen}, has been silent");
    status_at(&mut cluster, 1, &["decides spends: NO. ", &silent], false);
    for answer in hanging.join_all().await {
        assert_eq!(answer.expect("answered").status(), 503);
    }

    cluster.spend_surely(1, "after").await;
    // Not awaited, because slow spends are forgotten after a minute.
    let told = run(&["status", "--url", &other]);
    let moved = format!("at {frozen}. Spends delayed at this node: 3");
    for part in ["the spend lock has just moved: ", &moved] {
        assert!(told.stdout.contains(part), "{}", told.stdout);
    }
    assert!(!told.stdout.contains("NO."), "{}", told.stdout);
    status_at(&mut cluster, 1, &["has just moved"], true);

    cluster.coordinator(0).process.resume();
    status_at(&mut cluster, 0, &["has just moved", &other], true);
}
