//! Common clients and a proxy in front of the node: Python, the CloudEvents SDK, Node.js, curl,
//! wget and nginx.
//!
//! Invariant: each of them gets the node's answer, even if the node rejects a body before its end.

use std::path::Path;
use std::process::Command;

use crate::node::{ApiResponse, Node, free_address};
use headcount_testkit::{process, wait};

/// Runs a script of this directory against a node. The script prints its results.
fn script(program: &str, name: &str, args: &[&str]) -> String {
    let path = format!("{}/tests/it/clients/{name}", env!("CARGO_MANIFEST_DIR"));
    let output = Command::new(program).arg(path).args(args).output();
    let output = output
        .unwrap_or_else(|why| panic!("{program}: {why}; cargo xtask test --install installs it"));
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name}: {out}{err}");
    out.into_owned()
}

#[test]
fn python_gets_each_answer_and_keeps_its_connection() {
    let node = Node::start(&[]);
    assert_eq!(script("python3", "python.py", &[node.url()]), "ok\n");
}

#[test]
fn the_events_of_the_cloud_events_sdk_count_once_in_every_mode() {
    let node = Node::start(&[]);
    let python = process::builds().join("tools/cloudevents/bin/python");
    let python = python.to_str().expect("text");
    assert_eq!(script(python, "cloud_events.py", &[node.url()]), "ok\n");
}

#[test]
fn node_gets_each_answer() {
    let node = Node::start(&[]);
    assert_eq!(script("node", "node.mjs", &[node.url()]), "ok\n");
}

#[test]
fn curl_and_wget_get_refusals_of_large_bodies() {
    let node = Node::start(&[]);
    let dir = tempfile::tempdir().expect("a directory");
    let body = dir.path().join("body");
    std::fs::write(
        &body,
        [b"[".as_slice(), &vec![b' '; 11 << 20], b"]"].concat(),
    )
    .expect("written");
    let url = format!("{}/items", node.url());
    let data = format!("@{}", body.display());
    for expect in ["Expect: 100-continue", "Expect:"] {
        let output = Command::new("curl")
            .args([
                "--silent",
                "--show-error",
                "--max-time",
                "60",
                "--write-out",
                "%{http_code}",
                "--output",
                "/dev/null",
            ])
            .args([
                "--header",
                expect,
                "--header",
                "Content-Type: application/json",
                "--data-binary",
                &data,
                &url,
            ])
            .output()
            .expect("curl runs");
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            "413",
            "{expect}: {output:?}"
        );
        assert!(output.status.success(), "{expect}: {output:?}");
    }
    let output = Command::new("wget")
        .args([
            "--quiet",
            "--server-response",
            "--tries=1",
            "--timeout=60",
            "--output-document=/dev/null",
        ])
        .args([
            "--header=Content-Type: application/json",
            &format!("--post-file={}", body.display()),
            &url,
        ])
        .output()
        .expect("wget runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("413"), "{said}");
    // The exit status for an error of the server, not of the network.
    assert_eq!(output.status.code(), Some(8), "{said}");
}

/// An nginx as a proxy, with a directory of its own.
pub(crate) struct Nginx(std::process::Child);

impl Nginx {
    /// With a `uri` after the upstream's name, nginx decodes and normalizes paths.
    pub(crate) fn before(node: &Node, dir: &Path, uri: &str, more: &str) -> (Self, String) {
        let address = free_address();
        let upstream = node.url().trim_start_matches("http://");
        let http = format!(
            "upstream headcount {{ server {upstream}; keepalive 8; }}\n\
             server {{ listen {address}; client_max_body_size 100m; location / {{\n\
             proxy_pass http://headcount{uri}; proxy_http_version 1.1;\n\
             proxy_set_header Connection \"\"; {more} }} }}"
        );
        (Self::start(dir, &http), format!("http://{address}"))
    }

    /// Starts with these directives in its block `http`.
    pub(crate) fn start(dir: &Path, http: &str) -> Self {
        let at = dir.display();
        let config = format!(
            "daemon off; master_process off; pid {at}/pid; error_log {at}/error;\n\
             events {{}}\n\
             http {{ access_log off;\n\
             client_body_temp_path {at}/body; proxy_temp_path {at}/proxy;\n\
             fastcgi_temp_path {at}/f; uwsgi_temp_path {at}/u; scgi_temp_path {at}/s;\n\
             {http} }}\n"
        );
        let path = dir.join("nginx.conf");
        std::fs::write(&path, config).expect("written");
        let child = Command::new("/usr/sbin/nginx")
            .arg("-c")
            .arg(&path)
            .spawn()
            .expect("nginx runs");
        Self(child)
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn refusals_pass_through_nginx_however_it_buffers() {
    let at_an_address = Node::start(&[]);
    let sockets = tempfile::tempdir().expect("a directory");
    let socket = format!("unix:{}", sockets.path().join("socket").display());
    let at_a_path = Node::start(&["--listen", &socket]);
    for (node, more) in [
        (&at_an_address, ""),
        (&at_an_address, "proxy_request_buffering off;"),
        (&at_a_path, ""),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        let (_nginx, url) = Nginx::before(node, dir.path(), "", more);
        let http = reqwest::Client::new();
        wait::until("an answer of nginx", async || {
            ApiResponse::try_of(http.get(format!("{url}/healthz"))).await
        })
        .await;
        for _ in 0..5 {
            let large = vec![b' '; 11 << 20];
            let post = http
                .post(format!("{url}/items"))
                .header("Content-Type", "application/json");
            assert_eq!(
                ApiResponse::of(post.body(large.clone())).await.status,
                413,
                "{more}"
            );
            let post = http
                .post(format!("{url}/items"))
                .header("Content-Type", "text/xml");
            assert_eq!(
                ApiResponse::of(post.body(large[..300_000].to_vec()))
                    .await
                    .status,
                415,
                "{more}"
            );
            let post = http
                .post(format!("{url}/items"))
                .header("Content-Type", "application/json");
            let answer = ApiResponse::of(post.body(r#"{"id":"5","tenant":"asd"}"#)).await;
            assert_eq!(answer.status, 200, "{more}: {}", answer.text);
        }
    }
}
