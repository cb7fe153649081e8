//! A cluster of full replicas becomes one with partitions, as docs/cluster/partitions.md says.
//!
//! Invariant: the new cluster has every acknowledged item, also one that was only in queues.

use crate::cluster::{Cluster, Setup};
use crate::node::{items, run};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_repartitioned_through_a_backup() {
    let _turn = super::BUSY.lock().await;
    let mut old = Cluster::start(Setup::new()).await;
    old.post_surely(0, &items("asd", 0, 100)).await;
    old.counter("c1").process.terminate();
    let posted = old.post_surely(0, &items("asd", 100, 100)).await;
    old.coordinator(0).process.terminate();
    let [stopped, backup, whole, divided] =
        ["c1", "backup", "whole", "divided"].map(|name| old.data_dir(name).display().to_string());
    let divide = |from| {
        run(&[
            "repartition",
            "--data-dir",
            from,
            "--into",
            "4",
            "--to",
            &divided,
        ])
    };
    assert!(divide(&stopped).stderr.contains("belongs to a counter"));
    old.counter("c1").process.restart();
    let url = old.counter("c1").process.url();
    let secret = old.secret();
    old.operate(&[
        "backup",
        "--url",
        &url,
        "--to",
        &backup,
        "--cluster-secret-file",
        &secret,
    ]);
    old.operate(&["restore", "--from", &backup, "--data-dir", &whole]);
    assert!(divide(&whole).status.success());

    let names = ["c1", "c2", "c3", "c4"];
    let mut new = Cluster::prepare(Setup::new().counters(&names).partitions(4, 2));
    for name in names {
        let dir = new.data_dir(name).display().to_string();
        let own = [
            "restore",
            "--from",
            &divided,
            "--data-dir",
            &dir,
            "--name",
            name,
        ];
        new.operate(&[&own[..], &["--counters", "c1,c2,c3,c4", "--replicas", "2"]].concat());
        new.start_counter(name, &[]);
    }
    new.start_coordinators();
    new.wait_until_complete().await;
    let after = format!("after={}", posted.json["token"].as_str().expect("a token"));
    new.shows(0, "asd", 200, &after).await;
    new.post_surely(0, &items("asd", 0, 300)).await;
    new.shows(0, "asd", 300, "consistency=strong").await;
}
