//! Backups while a part of the cluster is not ready.
//!
//! Invariant: one healthy coordinator is enough, wherever its address is in the list, and a counter
//! without its broker is waited for.

use std::fs;
use std::net::TcpListener;

use headcount_testkit::{ports, process, reaper, skipped, wait};

use crate::cluster::{Cluster, Setup};
use crate::node::{Ran, headcount, items};

/// Runs a command in a mount namespace in which the name `all-nodes` has these addresses.
fn run_with_addresses(addresses: &[&str], command: &[&str]) -> Ran {
    let hosts = tempfile::NamedTempFile::new().unwrap();
    fs::write(&hosts, addresses.join(" all-nodes\n") + " all-nodes\n").unwrap();
    let script = r#"mount --bind "$0" /etc/hosts; RESOLV_MULTI=on exec "$@""#;
    let mut unshare = process::command("unshare");
    unshare.args(["--map-root-user", "--mount", "sh", "-ec", script]);
    process::run(unshare.arg(hosts.path()).args(command), "")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_finds_the_healthy_coordinator_behind_a_name() {
    // The resolver keeps the order of addresses that share an equally long prefix with 127.0.0.1.
    let [healthy, unready, silent] = ["127.0.0.4", "127.0.0.5", "127.0.0.6"];
    let tried = run_with_addresses(&[healthy], &["true"]);
    if !tried.status.success() {
        return skipped::report(&format!("no mount namespace ({})", tried.stderr.trim()));
    }
    let mut cluster = Cluster::prepare(Setup::new().coordinators(2).counters(&["c1"]));
    let port = ports::free_port();
    let _silent = TcpListener::bind((silent, port)).unwrap();
    cluster.start_coordinators();
    cluster.start_counters();
    cluster.wait_until_complete().await;
    cluster.coordinator(1).links.down();
    for (number, address) in [healthy, unready].into_iter().enumerate() {
        cluster.coordinator(number).process.kill();
        cluster.listen_again(number, &format!("{address}:{port}"));
        cluster.coordinator(number).process.restart();
        cluster.coordinator(number).process.url();
    }
    cluster.post_surely(0, &items("asd", 0, 7)).await;
    assert_eq!(cluster.exact_count(0, "asd", "").await, 7);

    let program = env!("CARGO_BIN_EXE_headcount");
    let secret = cluster.secret();
    let url = format!("--url=http://all-nodes:{port}");
    let back_up = |addresses: &[&str], to: &str| {
        let secret = format!("--cluster-secret-file={secret}");
        run_with_addresses(addresses, &[program, "backup", &url, &secret, "--to", to])
    };
    let to = cluster.data_dir("backup").display().to_string();
    for addresses in [[healthy, unready], [unready, healthy], [silent, healthy]] {
        let ran = back_up(&addresses, &to);
        assert!(ran.stdout.contains("7 items"), "{addresses:?}: {ran:?}");
    }
    let streamed = back_up(&[unready, healthy], "-");
    assert!(streamed.status.success(), "{}", streamed.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_the_broker() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1"])).await;
    cluster.post_surely(0, &items("asd", 0, 7)).await;
    assert_eq!(cluster.exact_count(0, "asd", "").await, 7);
    cluster.counter("c1").links.down();

    let url = cluster.counter("c1").process.url();
    let log = cluster.data_dir("log");
    let mut command = headcount();
    let output = fs::File::create(&log).unwrap();
    command.args(["backup", "--url", &url, "--cluster-secret-file"]);
    command.arg(cluster.secret());
    command.arg("--to").arg(cluster.data_dir("backup"));
    command.stdout(output.try_clone().unwrap()).stderr(output);
    let mut backup = reaper::spawn(&mut command);
    let says = |text: &str| {
        wait::until_blocking(text, || {
            let said = fs::read_to_string(&log).unwrap();
            said.contains(text).ok_or(said)
        });
    };
    says("no barrier passed");
    says("retrying for up to 300s");
    cluster.counter("c1").links.up();
    let status = process::wait(&mut backup, wait::TEST_TIMEOUT);
    assert!(status.is_some_and(|status| status.success()));
    says("7 items");
}
