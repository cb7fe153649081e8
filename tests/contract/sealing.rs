//! Sealing of a cluster on a real broker.
//!
//! Invariant: a sealed cluster has only nodes that know its secret, also while the secret changes.

use std::sync::Arc;

use headcount_auth::ClusterSecret;
use headcount_log::DeliveryError;
use headcount_log_amqp::{
    AmqpLog, AmqpOptions, AmqpRole, Announcement, OperatorError, Presence, Role, SealOptions,
    seal_cluster,
};
use headcount_testkit::wait;

use crate::amqp::{Cluster, append, name, reports};

const OLD: &str = "the-old-secret-of-the-cluster";
const NEW: &str = "the-new-secret-of-the-cluster";

/// The options of one process. Each reads its secret anew.
fn with_secret(cluster: &Cluster, text: &str) -> AmqpOptions {
    AmqpOptions {
        secret: ClusterSecret::new(text).ok(),
        ..cluster.options.clone()
    }
}

fn announces(options: AmqpOptions, text: &'static str, life: u64) -> Presence {
    let itself = move || Announcement {
        role: Role::Coordinator,
        name: text.to_owned(),
        life,
        ..Announcement::default()
    };
    Presence::start(options, text.to_owned(), Arc::new(itself))
}

/// A coordinator that hears announcements, also its own.
fn coordinator(options: AmqpOptions, life: u64) -> (AmqpLog, Presence) {
    let presence = announces(options.clone(), "k", life);
    let role = AmqpRole::Coordinator {
        counters: vec![name("c1")],
        former: Vec::new(),
        nodes: presence.nodes(),
    };
    (AmqpLog::start(options, role), presence)
}

/// Waits until a process that has only this secret may take part.
async fn takes_part_by(cluster: &Cluster, secret: &str) {
    wait::until("a node with this secret", async || {
        let (log, _presence) = coordinator(with_secret(cluster, secret), 5);
        let status = reports(&log, |status| status.connected || status.fatal.is_some()).await;
        status.fatal.map_or(Ok(()), Err)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_sealed_once_all_of_its_nodes_sign() {
    let mut cluster = Cluster::new();
    append(&cluster.coordinator(&["c1"]), 1, 1).await;
    cluster.silence_coordinators();
    let by = SealOptions::default();
    let operator = || seal_cluster(with_secret(&cluster, OLD), 9, &by);
    let options = with_secret(&cluster, OLD);
    let secret = options.secret.clone().expect("valid");
    let _signs = announces(options, "new", 1);
    let earlier = announces(cluster.options.clone(), "earlier", 2);
    let refused = operator().await.expect_err("refused");
    assert!(refused.to_string().contains("earlier at"), "{refused}");
    assert!(!secret.is_sealed());
    drop(earlier);
    wait::until("a sealed cluster", async || match operator().await {
        Err(OperatorError::Refused(why)) => Err(why),
        sealed => {
            assert_eq!(sealed, Ok((vec!["new".to_owned()], Vec::new())));
            Ok(())
        }
    })
    .await;
    assert!(secret.is_sealed(), "a node that runs hears of it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_the_secret_takes_no_part_in_a_sealed_cluster() {
    let cluster = Cluster::new();
    // A new cluster begins sealed.
    let options = with_secret(&cluster, OLD);
    let secret = options.secret.clone().expect("valid");
    let (first, _presence) = coordinator(options, 1);
    append(&first, 1, 1).await;
    assert!(secret.is_sealed());
    let strangers = [cluster.options.clone(), with_secret(&cluster, NEW)];
    for (life, stranger) in (2..).zip(strangers) {
        let (log, _presence) = coordinator(stranger, life);
        let status = reports(&log, |status| status.fatal.is_some()).await;
        assert!(status.fatal.is_some_and(|why| why.contains("sealed")));
    }
    let mut counter = cluster.counter("c1");
    let refused = counter.next().await;
    assert!(matches!(refused, Err(DeliveryError::Refused(why)) if why.contains("sealed")));

    // While the secret is changed, a node knows both.
    let options = with_secret(&cluster, &format!("{NEW}\n{OLD}"));
    let both = options.secret.clone().expect("valid");
    let (changing, _presence) = coordinator(options, 4);
    append(&changing, 2, 1).await;
    takes_part_by(&cluster, NEW).await;
    // The last step: the old one is worth nothing, also to a node that runs.
    both.change(&ClusterSecret::new(NEW).expect("valid"));
    let status = reports(&first, |status| status.fatal.is_some()).await;
    assert!(status.fatal.is_some_and(|why| why.contains("sealed")));

    // All nodes have lost the secret.
    let by = SealOptions {
        replace: true,
        ..SealOptions::default()
    };
    let next = with_secret(&cluster, "a-secret-that-was-made-later");
    let refused = seal_cluster(next.clone(), 9, &SealOptions::default()).await;
    assert!(matches!(refused, Err(OperatorError::Refused(_))));
    let sealed = seal_cluster(next.clone(), 9, &by).await;
    assert!(sealed.is_ok(), "{sealed:?}");
    append(&coordinator(next, 6).0, 3, 1).await;
}

/// No node has looked at the markers between the steps, and then one connects again.
#[tokio::test(flavor = "multi_thread")]
async fn a_secret_may_change_faster_than_its_markers() {
    let cluster = Cluster::new();
    let options = with_secret(&cluster, OLD);
    let (before, presence) = coordinator(options.clone(), 1);
    append(&before, 1, 1).await;
    drop((before, presence));
    let secret = options.secret.clone().expect("valid");
    for text in [&format!("{NEW}\n{OLD}"), NEW] {
        secret.change(&ClusterSecret::new(text).expect("valid"));
    }
    let (again, _presence) = coordinator(options, 2);
    append(&again, 2, 1).await;
    takes_part_by(&cluster, NEW).await;
}

/// The markers are replaced by one node while another one looks at them.
#[tokio::test(flavor = "multi_thread")]
async fn a_secret_may_change_while_nodes_start() {
    let cluster = Cluster::new();
    let options = with_secret(&cluster, OLD);
    let secret = options.secret.clone().expect("valid");
    let (first, _presence) = coordinator(options.clone(), 1);
    append(&first, 1, 1).await;
    let mut former = OLD.to_owned();
    for life in 2..20 {
        let next = format!("{NEW}-{life}");
        for text in [&format!("{next}\n{former}"), &next] {
            secret.change(&ClusterSecret::new(text).expect("valid"));
        }
        let (log, _presence) = coordinator(options.clone(), life);
        append(&log, life.into(), 1).await;
        former = next;
    }
}
