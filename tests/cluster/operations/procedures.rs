//! The procedures of docs/cluster/security.md and docs/cluster/restoring.md, done by their own
//! commands while clients post.
//!
//! Invariant: nothing is lost or doubled, and clients see no other failures than the text tells.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use headcount_testkit::docs;
use headcount_testkit::private::write_private;
use headcount_testkit::tcp_proxy::Forwarding;
use tokio::task::JoinHandle;

use crate::broker::Broker;
use crate::cluster::{Cluster, Member, Setup};
use crate::invariant_checker::Load;
use crate::node::{Node, items};
use crate::wait;

/// Clients that post one id after the other, in bodies of 100, to a tenant of their own.
struct Posting {
    /// Ids below this one are acknowledged.
    acknowledged: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl Posting {
    const TENANT: &str = "busy";

    fn start(cluster: &mut Cluster) -> Self {
        let url = format!("{}/items", cluster.coordinator(0).process.url());
        let http = cluster.http.clone();
        let acknowledged = Arc::<AtomicU64>::default();
        let all = Arc::clone(&acknowledged);
        let task = tokio::spawn(async move {
            loop {
                let first = all.load(Ordering::SeqCst);
                let body = items(Self::TENANT, first, 100);
                let answer = http.post(&url).json(&body).send().await;
                if answer.is_ok_and(|answer| answer.status().is_success()) {
                    all.store(first + 100, Ordering::SeqCst);
                }
            }
        });
        Self { acknowledged, task }
    }

    fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::SeqCst)
    }
}

/// Lets a counter consume its queue once it was asked for so many backups.
fn go_on_once_asked(counter: &Member, backups: u64) {
    wait::until_blocking("a request for a backup", || {
        let log = counter.process.log();
        let requests = log.matches("backup requested").count() as u64;
        (requests == backups).ok_or(log)
    });
    counter.links.flow(Forwarding::Pass, Forwarding::Pass);
}

/// Backs up a cluster by its coordinator. Returns the summary in text.
pub(super) fn back_up_all(cluster: &mut Cluster, to: &str) -> String {
    let url = cluster.coordinator(0).process.url();
    let secret = cluster.secret();
    let replaced = [
        ("http://coordinator:3000", &*url),
        ("/etc/headcount/secret", &secret),
        ("/backups/headcount", to),
    ];
    docs::run(&docs::commands("## Back up a cluster")[0], &replaced).stdout
}

pub(super) fn restore(cluster: &Cluster, from: &str, name: &str) {
    restore_by(
        "## Restore a cluster",
        cluster,
        ("/backups/headcount", from),
        name,
    );
}

/// Makes the directory of a counter by the first command below a heading.
pub(super) fn restore_by(heading: &str, cluster: &Cluster, from: (&str, &str), name: &str) {
    let own = format!("{} --name {name}", cluster.data_dir(name).display());
    let replaced = [from, ("/var/lib/headcount/c1 --name c1", &own)];
    let ran = docs::run(&docs::commands(heading)[0], &replaced);
    assert_eq!(ran.stderr, "");
}

/// The replicas that moved at a change of the counters have other names and directories.
#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_cluster_is_backed_up_under_load_and_restored_after_total_loss() {
    let names = ["c1", "c2", "c3"];
    let mut cluster = Cluster::prepare(
        Setup::new()
            .coordinators(1)
            .partitions(4, 2)
            .counters_file()
            .followers(&names),
    );
    fs::write(cluster.counters_file(), "c1,c2,+c3").expect("written");
    cluster.start_coordinators();
    cluster.start_counters();
    cluster.wait_until_complete().await;
    let posting = Posting::start(&mut cluster);
    let to = cluster.data_dir("backup").display().to_string();
    back_up_all(&mut cluster, &to);
    // Other replicas take its place in the backup.
    cluster.counter("c1").process.kill();
    cluster.post_surely(0, &items("asd", 0, 400)).await;
    let acknowledged = posting.acknowledged();
    back_up_all(&mut cluster, &to);
    posting.task.abort();
    let attempted = posting.acknowledged() + 100;

    cluster.coordinator(0).process.kill();
    for name in names {
        cluster.destroy_disk(name);
        restore(&cluster, &to, name);
    }
    cluster.vhost.delete(cluster.broker.node(0));
    cluster.vhost.create(cluster.broker.node(0));
    cluster
        .members()
        .for_each(|(_, member)| member.process.restart());
    assert_eq!(cluster.exact_count(0, "asd", "").await, 400);
    let restored = cluster.exact_count(0, Posting::TENANT, "").await;
    assert!(
        (acknowledged..=attempted).contains(&restored),
        "{restored} of {acknowledged}"
    );
    cluster.wait_until_complete().await;
    back_up_all(&mut cluster, &to);

    // Once more, but the broker keeps what only it has.
    for name in names {
        cluster.destroy_disk(name);
        restore(&cluster, &to, name);
    }
    cluster.post_surely(0, &items("asd", 300, 200)).await;
    for name in names {
        cluster.counter(name).process.restart();
    }
    wait::until("queues that are taken", async || {
        let replicas = cluster.counters(0).await?;
        let held: u64 = replicas
            .values()
            .filter_map(|replica| replica["items"].as_u64())
            .sum();
        (held == 2 * (500 + restored)).ok_or(format!("{replicas:?}"))
    })
    .await;
    cluster.accept_loss();
    assert_eq!(cluster.exact_count(0, "asd", "").await, 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_with_partitions_becomes_a_cluster() {
    let mut node = Node::start(&["--partitions", "3"]);
    let posted = node.post(&items("asd", 0, 400)).await;
    node.kill();
    let from = node.data_dir().display().to_string();
    let mut cluster = Cluster::prepare(Setup::new().coordinators(1).partitions(3, 2));
    for name in ["c1", "c2", "c3"] {
        restore_by(
            "## From `serve` to a cluster",
            &cluster,
            ("./headcount-data", &from),
            name,
        );
    }
    cluster.start_coordinators();
    cluster.start_counters();
    let after = format!("after={}", posted.json["token"].as_str().expect("a token"));
    assert_eq!(cluster.exact_count(0, "asd", &after).await, 400);
    cluster.post_surely(0, &items("asd", 300, 200)).await;
    cluster.replicas_hold(500).await;
}

/// The counter has not taken everything from its queue when the backup is requested.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_backed_up_and_restored_from_nothing() {
    let mut cluster = Cluster::start(Setup::new()).await;
    let posting = Posting::start(&mut cluster);
    let backups = tempfile::tempdir().expect("a directory");
    let to = backups.path().join("c1");
    let secret = cluster.secret();
    let to = to.display().to_string();
    let url = cluster.counter("c1").process.url();
    let [back_up] = &docs::commands("## Back up a cluster")[..] else {
        panic!("another procedure");
    };
    let replaced = [
        ("http://coordinator:3000", url),
        ("/etc/headcount/secret", secret),
        ("/backups/headcount", to.clone()),
    ];
    let mut acknowledged = 0;
    // The second one continues the first.
    for round in 1..=2 {
        // The counter gets nothing from its queue until the backup is requested.
        let links = &cluster.counter("c1").links;
        links.flow(Forwarding::Pass, Forwarding::Stall);
        cluster
            .post_surely(0, &items("asd", 0, round * 5_000))
            .await;
        acknowledged = posting.acknowledged();
        let command = back_up.clone();
        let replaced = replaced.clone();
        let backup = tokio::task::spawn_blocking(move || {
            let replaced = replaced.each_ref().map(|(a, b)| (*a, &**b));
            docs::run(&command, &replaced).stdout
        });
        go_on_once_asked(cluster.counter("c1"), round);
        let told = backup.await.expect("a backup");
        assert!(told.starts_with("Backed up counter c1 to"), "{told}");
    }
    posting.task.abort();
    let attempted = posting.acknowledged() + 100;
    drop(cluster);

    let mut next = Cluster::prepare(Setup::new());
    restore(&next, &to, "c1");
    next.start_counter("c1", &[]);
    next.start_coordinators();
    next.wait_for_state("c1", "complete").await;
    for name in ["c2", "c3"] {
        next.start_counter(name, &[]);
    }
    next.wait_until_complete().await;
    assert_eq!(next.exact_count(0, "asd", "").await, 10_000);
    let restored = next.exact_count(0, Posting::TENANT, "").await;
    assert!(
        (acknowledged..=attempted).contains(&restored),
        "{restored} of {acknowledged}"
    );
    next.post_surely(0, &items("asd", 9_000, 2_000)).await;
    next.counter("c1").process.kill();
    assert_eq!(next.exact_count(0, "asd", "").await, 11_000);
}

/// Posts were accepted while all counters were down: only the queues have those items.
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_counter_continues_with_a_broker_that_kept_its_data() {
    let mut cluster = Cluster::start(Setup::new()).await;
    cluster.post_surely(0, &items("asd", 0, 100)).await;
    let backups = tempfile::tempdir().expect("a directory");
    let to = backups.path().display().to_string();
    let secret = cluster.secret();
    let url = cluster.counter("c1").process.url();
    let args = [
        "backup",
        "--url",
        &url,
        "--cluster-secret-file",
        &secret,
        "--to",
        &to,
    ];
    cluster.operate(&args);
    for name in ["c1", "c2", "c3"] {
        cluster.counter(name).process.terminate();
    }
    cluster.post_surely(0, &items("asd", 100, 50)).await;
    for name in ["c1", "c2", "c3"] {
        cluster.destroy_disk(name);
    }
    restore(&cluster, &to, "c1");
    // At once, while the coordinator still relays the service of the lost counters.
    for name in ["c1", "c2", "c3"] {
        cluster.counter(name).process.restart();
    }
    cluster.counter_holds("c1", 150).await;
    cluster.wait_for_state("c1", "incomplete").await;
    cluster.accept_loss();
    assert_eq!(cluster.exact_count(0, "asd", "").await, 150);
    cluster.wait_until_complete().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_complete_counter_makes_a_backup() {
    let mut cluster = Cluster::start(Setup::new()).await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    cluster.shows(0, "asd", 10, "").await;
    let to = cluster.data_dir("backup");
    let secret = cluster.secret();
    let to = to.display().to_string();
    let back_up = |url: &str, secret: &str| {
        crate::node::run(&[
            "backup",
            "--url",
            url,
            "--cluster-secret-file",
            secret,
            "--to",
            &to,
        ])
    };
    let whole = cluster.data_dir("whole").display().to_string();
    let told = back_up_all(&mut cluster, &whole);
    assert!(told.contains("10 items"), "{told}");
    restore(&cluster, &whole, "c4");

    // The queue loses what c1 has not taken, so c1 is not complete until c2 or c3 help.
    for name in ["c2", "c3"] {
        cluster.counter(name).process.terminate();
    }
    cluster.counter("c1").process.terminate();
    cluster.post_surely(0, &items("asd", 10, 10)).await;
    cluster
        .vhost
        .purge_backlog(cluster.broker.node(0), &Cluster::queue("c1"));
    cluster.counter("c1").process.restart();
    // The next batch shows the hole.
    cluster.post_surely(0, &items("asd", 20, 10)).await;
    wait::until("a hole", async || {
        let counters = cluster.counters(0).await?;
        match counters["c1"]["position"]["holes"].as_u64() {
            Some(1) => Ok(()),
            _ => Err(format!("{counters:?}")),
        }
    })
    .await;
    let refused = back_up(&cluster.counter("c1").process.url(), &secret);
    assert!(!refused.status.success(), "{}", refused.stdout);
    assert!(
        refused.stderr.contains("may lack items"),
        "{}",
        refused.stderr
    );

    let file = cluster.data_dir("wrong");
    write_private(&file, "another-secret-of-the-same-length");
    let wrong = back_up(
        &cluster.counter("c1").process.url(),
        &file.display().to_string(),
    );
    assert!(wrong.stderr.contains("rejects"), "{}", wrong.stderr);
}

/// A secret that is sent but not accepted would show as a rejected request between nodes.
#[tokio::test(flavor = "multi_thread")]
async fn the_secret_and_the_password_change_while_clients_post() {
    change_secret_and_password(Setup::on(Broker::private())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_partitions_the_secret_and_the_password_change() {
    change_secret_and_password(Setup::on(Broker::private()).partitions(3, 2)).await;
}

async fn change_secret_and_password(setup: Setup) {
    let mut cluster = Cluster::start(setup.coordinators(2).address_files()).await;
    let mut load = Load::light(&cluster).await;
    load.flows().await;
    let secret = cluster.secret();
    let dir = Path::new(&secret).parent().expect("a directory").to_owned();
    fs::write(dir.join("new-secret"), "the-next-secret-of-nodes\n").expect("written");
    let members = cluster.members();
    let ids: Vec<String> = members
        .map(|(_, member)| member.process.id().to_string())
        .collect();
    let signal = format!("kill -HUP {}", ids.join(" "));
    let dir = dir.display().to_string();
    for (step, command) in (1..).zip(docs::commands("## The cluster's secret")) {
        let replaced = [
            ("/etc/headcount", &*dir),
            ("pkill -HUP -f '[h]eadcount co(ordinator|unter)'", &signal),
        ];
        docs::run(&command, &replaced);
        for (name, member) in cluster.members() {
            let what = format!("{name} with the settings of step {step}");
            wait::until_blocking(&what, || {
                let log = member.process.log();
                let changes = log.matches("\"changed\":\"cluster-secret-file\"").count();
                (changes == step).ok_or(log)
            });
        }
        load.flows().await;
    }
    cluster.change_password("the-next-password");
    for (_, member) in cluster.members() {
        member.links.cut();
    }
    load.flows().await;
    for (name, member) in cluster.members() {
        let log = member.process.log();
        for fault in ["rejects this node's cluster secret", "ACCESS_REFUSED"] {
            assert!(!log.contains(fault), "{name}: {fault}");
        }
    }
    load.finish(&mut cluster).await;
}
