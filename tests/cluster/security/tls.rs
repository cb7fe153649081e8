//! A connection to a broker over TLS, with a certificate from an authority that the system does not
//! trust.
//!
//! Invariant: nothing is sent to a broker that cannot prove its identity.

use std::io::Write;

use tempfile::NamedTempFile;

use crate::broker::Broker;
use crate::cluster::{Cluster, Setup};
use crate::node::{items, run};
use crate::wait;
use headcount_testkit::certificate::Certificate;

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_behind_tls_is_trusted_by_the_given_certificate_only() {
    let tls = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("made");
    let certificate = tls.cert.pem();
    let broker = Broker::with_tls(&certificate, &tls.signing_key.serialize_pem());
    let mut authority = NamedTempFile::new().expect("a file");
    authority
        .write_all(certificate.as_bytes())
        .expect("written");
    let path = authority.path().display().to_string();
    let mut cluster = Cluster::start(Setup::on(broker).flags(&["--amqp-ca-file", &path])).await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    assert_eq!(
        cluster.exact_count(0, "asd", "consistency=strong").await,
        10
    );

    cluster.forget_flags();
    cluster.start_counter("c4", &[]);
    wait::until("a broker that is not trusted", async || {
        let log = cluster.counter("c4").process.log();
        if log.contains("UnknownIssuer") {
            Ok(())
        } else {
            Err(log)
        }
    })
    .await;
    let counters = cluster.counters(0).await.expect("listed");
    assert_eq!(counters.get("c4"), None);
    cluster.assert_no_password();
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_reach_each_other_over_tls() {
    let certificate = Certificate::new();
    let path = certificate.path().display().to_string();
    let flags = [
        &certificate.flags()[..],
        &["--tls-ca-file".to_owned(), path],
    ]
    .concat();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let setup = Setup::new().counters(&["c1", "c2"]).flags(&flags);
    let mut cluster = Cluster::prepare(setup);
    cluster.http = certificate.client();
    cluster.start_coordinators();
    cluster.start_counters();
    cluster.wait_until_complete().await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    let strong = "consistency=strong";
    assert_eq!(cluster.exact_count(0, "asd", strong).await, 10);
    for (name, counter) in cluster.counters(0).await.expect("listed") {
        let url = counter["url"].as_str().unwrap_or_default();
        assert!(url.starts_with("https://"), "{name}: {url}");
        // The first day of the year 3000.
        assert_eq!(counter["certificate_expires_ms"], 32_503_680_000_000_u64);
    }
    // A snapshot passes, too.
    cluster.start_counter("c3", &[]);
    cluster.wait_for_state("c3", "complete").await;
}

#[test]
fn a_file_without_a_certificate_is_refused_by_name() {
    let file = NamedTempFile::new().expect("a file");
    let path = file.path().display().to_string();
    let dir = tempfile::tempdir().expect("a directory");
    let refused = run(&[
        "counter",
        "--name",
        "c1",
        "--amqp-url",
        "amqps://127.0.0.1:1",
        "--amqp-ca-file",
        &path,
        "--data-dir",
        &dir.path().join("c1").display().to_string(),
        "--listen",
        "127.0.0.1:0",
        "--log-format",
        "text",
    ]);
    assert!(!refused.status.success());
    let line = format!(
        "headcount: amqp-ca-file is {path:?} (from --amqp-ca-file): it contains no PEM \
         certificate\n"
    );
    assert_eq!(refused.stderr, line);
}
