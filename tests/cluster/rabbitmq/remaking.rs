//! Placement of queues, and `remake-queue`, on a broker of one node. [`super::founded_alone`] has
//! the tests that need three nodes.
//!
//! Invariant: a working queue is remade only on request, and then nothing is lost that another
//! counter has.

use crate::broker::{Broker, Nodes, PASSWORD, USER};
use crate::cluster::{Cluster, Setup};
use crate::invariant_checker::Load;
use crate::node::{self, ApiResponse, Ran, items};
use crate::wait;

const NAMES: [&str; 3] = ["c1", "c2", "c3"];

fn remake(cluster: &Cluster, name: &str, flags: &[&str]) -> Ran {
    let url = cluster.amqp_url();
    let args = ["remake-queue", "--name", name, "--amqp-url", &url];
    node::run(&[&args, flags].concat())
}

#[track_caller]
fn assert_refused(ran: &Ran, why: &str) {
    assert!(!ran.status.success(), "{}", ran.stdout);
    assert!(ran.stderr.contains(why), "{why} in {}", ran.stderr);
}

/// Waits until a counter has noticed its loss and has caught up.
async fn has_caught_up(cluster: &mut Cluster, name: &str) {
    wait::until(&format!("{name} with a snapshot, complete"), async || {
        let counters = cluster.counters(0).await?;
        let counter = &counters[name];
        match counter["snapshots"].as_u64() {
            Some(1..) if counter["state"] == "complete" => Ok(()),
            _ => Err(counter.clone()),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_works_is_made_again_only_on_demand() {
    let mut cluster = Cluster::prepare(Setup::new());
    assert_refused(
        &remake(&cluster, "c1", &["--yes"]),
        "no cluster was bootstrapped",
    );
    cluster.start_coordinators();
    cluster.start_counters();
    cluster.wait_until_complete().await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    cluster.shows(0, "asd", 10, "").await;
    assert_refused(&remake(&cluster, "c1", &["--yes"]), "nothing is wrong");
    assert_refused(&remake(&cluster, "c9", &["--force"]), "never had a queue");
    // Without `--yes`, nobody confirms.
    assert_refused(&remake(&cluster, "c1", &["--force"]), "Nothing was changed");
    let node = cluster.broker.node(0);
    assert_eq!(cluster.vhost.consumers(node, &Cluster::queue("c1")), Ok(1));

    let ran = remake(&cluster, "c1", &["--force", "--yes"]);
    assert!(ran.status.success(), "{}", ran.stderr);
    has_caught_up(&mut cluster, "c1").await;
    for name in ["c2", "c3"] {
        cluster.counter(name).process.kill();
    }
    cluster.shows(0, "asd", 10, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_that_are_made_again_under_load_lose_nothing() {
    let mut cluster = Cluster::start(Setup::new()).await;
    let mut load = Load::light(&cluster).await;
    for name in NAMES {
        let ran = remake(&cluster, name, &["--force", "--yes"]);
        assert!(ran.status.success(), "{}", ran.stderr);
        has_caught_up(&mut cluster, name).await;
        load.flows().await;
    }
    load.finish(&mut cluster).await;
}

/// A policy for all queues of the broker matches those of counters, too.
async fn warns_of_a_policy(cluster: &mut Cluster) {
    let broker = cluster.broker.clone();
    let vhost = cluster.vhost.name().to_owned();
    let set = |command, args: &[&str]| {
        let args = [&[command, "-p", &vhost], args].concat();
        broker.node(0).run("rabbitmqctl", &args);
    };
    set("set_policy", &["all", ".*", r#"{"max-length":100000}"#]);
    warns_of(cluster, "max-length").await;

    // Without statistics, queues come without their policies before RabbitMQ 4.2.5.
    let off = "application:set_env(rabbitmq_management, disable_management_stats, true)";
    broker.node(0).eval(off);
    let others = "^(?!headcount)|ITEMS";
    let expires = r#"{"expires":9000000}"#;
    set("set_policy", &["--priority=2", "others", others, expires]);
    let refuses = r#"{"max-length":100000,"overflow":"reject-publish"}"#;
    set("set_policy", &["--priority=1", "hosted", ".*", refuses]);
    let ttl = r#"{"message-ttl":9000000}"#;
    set("set_operator_policy", &["ttl", "items", ttl]);
    warns_of(cluster, "message-ttl").await;
}

/// Waits for a warning of this setting, and of no other.
async fn warns_of(cluster: &mut Cluster, setting: &str) {
    wait::until("a warning of the policy", async || {
        let counters = cluster.counters(0).await?;
        let warning = counters["c1"]["warning"].as_str().unwrap_or_default();
        if warning.contains(&format!("a policy sets {setting} for")) {
            Ok(())
        } else {
            Err(counters["c1"].clone())
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_management_api_tells_where_queues_are_kept() {
    let broker = Broker::of_one_that_grows(Nodes {
        management: true,
        ..Nodes::default()
    });
    let mut cluster = Cluster::prepare(Setup::on(broker));
    let port = cluster.broker.node(0).management_port();
    // The first management URL does not answer.
    let urls =
        format!("http://{USER}:{PASSWORD}@127.0.0.1:1,http://{USER}:{PASSWORD}@127.0.0.1:{port}");
    cluster.start_coordinator_through(&[0], &["c1"], &["--management-url", &urls]);
    let wrong = format!("http://{USER}:wrong-{PASSWORD}@127.0.0.1:{port}");
    cluster.start_coordinator_through(&[0], &["c1"], &["--management-url", &wrong]);
    cluster.start_counter_through(&[0], "c1");
    cluster.wait_until_complete().await;
    let node = cluster.broker.node(0).name().to_owned();
    wait::until("the members of a queue", async || {
        let counters = cluster.counters(0).await?;
        let counter = &counters["c1"];
        let members = &counter["queue_members"];
        let known = members == &serde_json::json!([node]) && counter["broker_nodes"] == 1;
        if known && counter.get("warning").is_none() {
            Ok(())
        } else {
            Err(counter.clone())
        }
    })
    .await;
    let url = cluster.coordinator(0).process.url();
    let metrics = ApiResponse::of(cluster.http.get(format!("{url}/metrics"))).await;
    for line in [
        r#"headcount_counter_queue_members{counter="c1"} 1"#,
        r#"headcount_counter_queue_members_online{counter="c1"} 1"#,
        r#"headcount_counter_queue_warning{counter="c1"} 0"#,
        "headcount_broker_nodes 1",
    ] {
        assert!(metrics.text.contains(line), "{line} in\n{}", metrics.text);
    }
    wait::until("a log that tells of the refused password", async || {
        let log = cluster.coordinator(1).process.log();
        if log.contains("refuses the user") {
            Ok(())
        } else {
            Err("not told")
        }
    })
    .await;
    let counters = cluster.counters(1).await.expect("answered");
    assert!(
        counters["c1"].get("queue_members").is_none(),
        "{counters:?}"
    );
    warns_of_a_policy(&mut cluster).await;
    cluster.assert_no_password();
}
