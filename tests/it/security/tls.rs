//! HTTPS with certificates from files.
//!
//! Invariant: a client that trusts the present certificate is served, whatever is in the files
//! afterwards.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use reqwest::Client;

use crate::node::{ApiResponse, Node, client_builder, free_address, headcount, items, run};
use headcount_runtime::clock::now_ms;
use headcount_testkit::certificate::{Certificate, authority, authority_below};
use headcount_testkit::{docs, process, wait};

fn start(certificate: &Certificate) -> Node {
    let flags = certificate.flags();
    Node::start(&flags.each_ref().map(String::as_str))
}

async fn status(client: &Client, url: &str) -> Result<u16, String> {
    let answer = client.get(format!("{url}/healthz")).send().await;
    let answer = answer.map_err(|error| format!("{error:?}"))?;
    Ok(answer.status().as_u16())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_with_the_wrong_scheme_is_told_the_right_one() {
    let certificate = Certificate::new();
    let encrypted = start(&certificate);
    let plain = Node::start(&[]);
    for (node, right, wrong) in [(encrypted, "https", "http"), (plain, "http", "https")] {
        let url = node.url().replace(right, wrong);
        let ran = crate::node::run(&["status", "--url", &url]);
        let advice = format!("begin the URL with {right}://");
        assert!(ran.stderr.contains(&advice), "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_replaced_without_a_restart() {
    let mut certificate = Certificate::new();
    let node = start(&certificate);
    let url = node.url();
    assert!(url.starts_with("https://"), "{url}");
    let first = certificate.client();
    let posted = first.post(format!("{url}/items")).json(&items("a", 0, 5));
    assert_eq!(posted.send().await.expect("an answer").status(), 200);
    let plain = url.replace("https", "http");
    assert!(status(&first, &plain).await.is_err(), "without encryption");

    certificate.renew();
    let second = certificate.client();
    assert!(status(&second, url).await.is_ok() || status(&first, url).await.is_ok());
    wait::until("the new certificate", async || status(&second, url).await).await;
    // Its open connection continues.
    assert_eq!(status(&first, url).await, Ok(200));

    fs::write(certificate.path(), "nonsense").expect("written");
    wait::until("the fault in the log", async || {
        let log = node.log();
        if log.contains("certificate not reloaded") {
            Ok(())
        } else {
            Err(log)
        }
    })
    .await;
    assert_eq!(status(&certificate.client(), url).await, Ok(200));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_outside_its_validity_period_is_not_reloaded() {
    let mut certificate = Certificate::new();
    let node = start(&certificate);
    let clients = [certificate.client(), certificate.client()];
    let others = [(2000..2001, "has expired"), (2900..2901, "not valid yet")];
    for ((years, fault), client) in others.into_iter().zip(clients) {
        certificate.renew_for(years);
        wait::until("the fault in the log", async || {
            let log = node.log();
            log.contains(fault).ok_or(log)
        })
        .await;
        assert_eq!(status(&client, node.url()).await, Ok(200));
    }
    let log = start(&certificate).log();
    assert!(log.contains("not valid at this time"), "{log}");
    certificate.renew_for(2000..2001);
    let expired = start(&certificate);
    let mut command = headcount();
    command.env("SSL_CERT_FILE", certificate.path());
    let told = process::run(command.args(["status", "--url", expired.url()]), "").stderr;
    assert!(told.contains("renew the server's certificate"), "{told}");
    let log = expired.log();
    assert!(log.contains("it expired at 2001-01-01T00:00:00Z"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_expiry_is_reported_until_renewal() {
    const METRIC: &str = "headcount_tls_certificate_expiry_timestamp_seconds";
    let mut certificate = Certificate::new();
    let probes = free_address().to_string();
    let soon = now_ms() / 1_000 + 13 * 86_400 + 3_600;
    certificate.renew_until(soon);
    let flags = certificate.flags();
    let chain = certificate.path();
    let flags = flags.each_ref().map(String::as_str);
    let node = Node::start(&[&flags[..], &["--probe-listen", &probes]].concat());
    let plain = client_builder().build().expect("a client");
    let ends_at = async |end_s: u64| {
        wait::until("the end in the metrics", async || {
            let answer = plain.get(format!("http://{probes}/metrics")).send().await;
            let text = answer.expect("an answer").text().await.expect("a text");
            let is_there = text.contains(&format!("\n{METRIC} {end_s}\n"));
            is_there.ok_or(text)
        })
        .await;
    };
    let status = || {
        let mut command = headcount();
        command.env("SSL_CERT_FILE", &chain);
        process::run(command.args(["status", "--url", node.url()]), "")
    };
    ends_at(soon).await;
    let told = status();
    let line = "certificate of this node: it expires in 13 days";
    assert!(told.stdout.contains(line), "{}{}", told.stdout, told.stderr);
    assert!(told.status.success());

    certificate.renew_until(soon + 86_400);
    ends_at(soon + 86_400).await;
    let told = status();
    assert!(told.status.success() && !told.stdout.contains("certificate"));
    assert_eq!(node.log().matches("certificate expires soon").count(), 1);

    // Its issuer stops clients as surely. Another authority in the file does not.
    let issuer = authority("issuer", soon);
    let stranger = authority("stranger", 1_000_000_000);
    certificate.renew_by(&issuer, &stranger.pem());
    ends_at(soon).await;
    certificate.renew_by(&authority("issuer", 1_000_000_000), "");
    wait::until("the refusal in the log", async || {
        let log = node.log();
        log.contains("or that of its issuer").ok_or(log)
    })
    .await;
    ends_at(soon).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_cross_signature_is_not_an_expired_certificate() {
    let now_s = now_ms() / 1_000;
    let former_root = authority("former root", 1_000_000_000);
    let soon_s = now_s + 86_400;
    let late_s = now_s + 90 * 86_400;
    for (cross_signed_until_s, expected_s) in [(soon_s, soon_s), (now_s - 86_400, late_s)] {
        let root = authority_below(&former_root, "root", cross_signed_until_s);
        let mut certificate = Certificate::new();
        certificate.renew_by(&authority_below(&root, "issuer", late_s), &root.pem());
        let node = start(&certificate);
        let client = client_builder().tls_danger_accept_invalid_certs(true);
        let asked = client.build().expect("a client");
        let nodes = ApiResponse::of(asked.get(format!("{}/counters", node.url()))).await;
        assert_eq!(nodes.json["certificate_expires_ms"], expected_s * 1_000);
        assert!(!node.log().contains("certificate expired"));
        if cross_signed_until_s < now_s {
            wait::until("a warning", async || {
                let log = node.log();
                log.contains("cross-signature").ok_or(log)
            })
            .await;
        }
    }
}

#[test]
fn a_certificate_that_cannot_be_used_is_refused_at_the_start() {
    let certificate = Certificate::new();
    let other = Certificate::new();
    let [_, file, _, key] = certificate.flags();
    let refused = |flags: &[&str]| {
        let mut args = vec!["serve", "--listen", "127.0.0.1:0", "--log-format", "text"];
        args.extend(flags);
        let refused = run(&args);
        assert!(!refused.status.success());
        refused.stderr
    };
    let told = refused(&["--tls-cert-file", &file]);
    assert!(told.contains("it must be set with tls-cert-file"), "{told}");
    let told = refused(&[
        "--tls-cert-file",
        &file,
        "--tls-key-file",
        &other.flags()[3],
    ]);
    assert!(told.contains("can't be used together"), "{told}");
    let told = refused(&["--tls-cert-file", &key, "--tls-key-file", &key]);
    assert!(told.contains("has no PEM certificate"), "{told}");
    fs::set_permissions(certificate.key(), Permissions::from_mode(0o644)).expect("changed");
    let told = refused(&["--tls-cert-file", &file, "--tls-key-file", &key]);
    assert!(
        told.contains("every user of this machine can read"),
        "{told}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_a_certificate_is_not_logged_even_if_it_is_damaged() {
    let certificate = Certificate::new();
    let flags = certificate.flags();
    let flags = flags.each_ref().map(String::as_str);
    let node = Node::start(&[&flags[..], &["--log", "trace"]].concat());
    assert_eq!(status(&certificate.client(), node.url()).await, Ok(200));
    let key = fs::read_to_string(certificate.key()).expect("read");
    // As after a shell has joined its lines, and lost the last one.
    let damaged = key
        .split("-----END")
        .next()
        .expect("a key")
        .replace('\n', " ");
    fs::write(certificate.key(), damaged).expect("written");
    wait::until("the fault in the log", async || {
        let log = node.log();
        log.contains("certificate not reloaded").ok_or(log)
    })
    .await;
    let refused = run(&[&["serve", "--listen=127.0.0.1:0"], &flags[..]].concat());
    let shown = node.log() + &refused.stderr;
    let secret = key.lines().nth(2).expect("a line");
    let bytes = format!("{:?}", secret.as_bytes());
    for form in [secret, bytes.trim_matches(['[', ']'])] {
        assert!(!shown.contains(form), "{shown}");
    }
}

#[test]
fn what_openssl_makes_is_used_or_refused_with_its_cause() {
    let dir = tempfile::tempdir().expect("a directory");
    let sh = |script: &str| docs::try_run(&format!("cd {}; {script}", dir.path().display()));
    let documented = &docs::commands("## Certificates")[0];
    let serve = "timeout 60 headcount serve --listen 127.0.0.1:0 --log-format text \
                 --tls-cert-file cert.pem --tls-key-file";
    let encrypted = "tls-key-file: the key is encrypted";
    sh(documented).expect("made");
    for (make, told) in [
        ("true", "tls-key-file: other: No such file"),
        (
            "openssl pkey -in key.pem -aes128 -passout pass:word -out other",
            encrypted,
        ),
        (
            "openssl ec -in key.pem -aes128 -passout pass:word -out other",
            encrypted,
        ),
        (
            "openssl ecparam -genkey -name secp521r1 -out other",
            "tls-key-file: the key is damaged or of an unsupported kind",
        ),
        // Since 3.2, OpenSSL makes version 1 only on request.
        (
            "cp key.pem other; new='openssl req -new -key other -subj /CN=a'
             $new -x509v1 -config /dev/null >cert.pem ||
                 $new | openssl x509 -req -signkey other >cert.pem",
            "tls-cert-file: the certificate is of X.509 version 1",
        ),
    ] {
        let refused = sh(&format!("{make}; {serve} other"))
            .map(drop)
            .expect_err(make);
        assert!(refused.contains(told), "{refused}");
    }
    let [file, key] =
        ["cert.pem", "key.pem"].map(|name| dir.path().join(name).display().to_string());
    let health = |make: &str| {
        sh(make).expect("made");
        let node = Node::start(&["--tls-cert-file", &file, "--tls-key-file", &key]);
        sh(&format!(
            "SSL_CERT_FILE=cert.pem headcount health --url {}",
            node.url()
        ))
        .map(drop)
    };
    assert_eq!(health(documented), Ok(()));
    let told = health(&documented.replace("CA:FALSE", "CA:TRUE")).expect_err("an authority");
    assert!(
        told.contains("basicConstraints=critical,CA:FALSE"),
        "{told}"
    );
}

/// The backup timer has the service's environment, and no `--url`.
#[test]
fn a_command_in_the_environment_of_a_service_with_tls_uses_https() {
    let certificate = Certificate::new();
    let dir = tempfile::tempdir().expect("made");
    let node = start(&certificate);
    let mut backup = headcount();
    backup
        .args(["backup", "--to"])
        .arg(dir.path())
        .env(
            "HEADCOUNT_LISTEN",
            node.url().trim_start_matches("https://"),
        )
        .env("HEADCOUNT_TLS_CERT_FILE", certificate.path())
        .env("SSL_CERT_FILE", certificate.path());
    let ran = process::run(&mut backup, "");
    assert!(ran.stdout.starts_with("Backed up"), "{ran:?}");
}
