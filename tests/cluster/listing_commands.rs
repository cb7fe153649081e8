//! The commands that only read, while most counters or the broker are missing.
//!
//! Invariant: by default a command prints an exact result or nothing.

use serde_json::json;

use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, Ran, run};
use crate::wait;

/// Each command, and a part of what it prints.
const COMMANDS: [(&str, &str); 8] = [
    ("count acme", "acme\t1\n"),
    ("tenants", "acme\t1\n"),
    ("export", "acme,1\n"),
    ("usage --from 2025-05-01 --format csv", ",1,true\n"),
    (
        "usage acme --meter tokens --from 2025-05-01 --format csv",
        ",700,true\n",
    ),
    (
        "cohorts acme --from 2025-05-01 --format csv",
        ",1,0,1,true\n",
    ),
    ("readings", "req-1"),
    ("readings acme", "req-1"),
];

/// `acme` has an event and a reading, and `metered` has only a reading.
async fn cluster_with_usage() -> (Cluster, String) {
    let mut cluster = Cluster::start(Setup::new()).await;
    let url = cluster.coordinator(0).process.url();
    let time = "2025-05-14T09:00:00Z";
    let reading =
        |tenant| json!({"tenant": tenant, "id": "req-1", "time": time, "values": {"tokens": 700}});
    for (path, body) in [
        (
            "events",
            json!({"tenant": "acme", "id": "ann", "time": time}),
        ),
        ("readings", json!([reading("acme"), reading("metered")])),
    ] {
        wait::until("an accepted post", async || {
            let post = cluster.http.post(format!("{url}/{path}")).json(&body);
            let answer = ApiResponse::of(post).await;
            (answer.status == 200).ok_or(answer.text)
        })
        .await;
    }
    assert_eq!(cluster.exact_count(0, "acme", "").await, 1);
    (cluster, url)
}

fn run_at(url: &str, command: &str) -> Ran {
    run(&Vec::from_iter(command.split(' ').chain(["--url", url])))
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_that_only_read_need_one_counter() {
    let (mut cluster, url) = cluster_with_usage().await;
    cluster.wait_until_complete().await;
    for name in ["c2", "c3"] {
        cluster.counter(name).process.terminate();
    }
    assert_eq!(cluster.exact_count(0, "acme", "").await, 1);

    for (command, part) in COMMANDS {
        let ran = run_at(&url, command);
        assert!(ran.status.success(), "{command}: {ran:?}");
        assert!(ran.stdout.contains(part), "{command}: {ran:?}");
    }
    for (command, hint) in [
        ("tenants --prefix metered", "usage --meter tokens"),
        ("readings acme --meter token", "has no meter \"token\""),
    ] {
        let ran = run_at(&url, command);
        assert!(ran.stderr.contains(hint), "{command}: {ran:?}");
    }
    let strong = run_at(&url, "tenants --consistency strong --retry-for-s 0");
    assert!(strong.stderr.contains("answered with 503"), "{strong:?}");
    assert_eq!(strong.status.code(), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_fail_with_the_cause_of_an_inexact_answer() {
    let (mut cluster, url) = cluster_with_usage().await;
    cluster.coordinator(0).links.down();
    wait::until("a count that is not exact", async || {
        let answer = cluster.get(0, "/items/acme/count?timeout_ms=100").await;
        (answer.json["exact"] == false).ok_or(answer.text)
    })
    .await;

    // Side by side, because each read may wait for its timeout.
    std::thread::scope(|scope| {
        for (command, _) in COMMANDS {
            let url = &url;
            scope.spawn(move || {
                let ran = run_at(url, &format!("{command} --retry-for-s 0"));
                let printed = match command {
                    "count acme" => "acme\t1\tnot exact\n",
                    _ => "",
                };
                assert_eq!(
                    (ran.status.code(), &*ran.stdout),
                    (Some(1), printed),
                    "{ran:?}"
                );
                let (_, cause) = ran.stderr.split_once("not exact: ").expect(&ran.stderr);
                assert!(cause.contains("broker"), "{command}: {ran:?}");
            });
        }
    });
}
