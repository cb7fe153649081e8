//! The dashboard, `/docs` and the commands behind the nginx of `sub_paths.conf`.
//!
//! Invariant: no request leaves its sub-path, a session belongs to one port and path, and a valid
//! key is not blamed for a proxy's password.

use std::net::TcpStream;

use crate::clients::Nginx;
use crate::node::{Node, free_address, headcount};
use crate::recipes::nginx::sub_path_location;
use crate::security::keys::add;
use headcount_testkit::browser::Browser;
use headcount_testkit::wait;

/// Starts the services and nginx. Returns the URLs of its two ports, and the keys of A and B.
async fn proxied() -> ([String; 4], impl Sized) {
    let dir = tempfile::tempdir().expect("a directory");
    let [(key_a, a), (key_b, b)] = ["a", "b"].map(|name| {
        let data_dir = dir.path().join(name);
        let key = add(&data_dir, &format!("key-{name}"), &["--scope=admin"]);
        (key, Node::start_in(&data_dir, &[]))
    });
    let open = Node::start(&[]);
    let users = dir.path().join("users");
    std::fs::write(&users, "ops:{PLAIN}sesame\n").expect("written");
    let first = free_address();
    let other = free_address();
    let http = include_str!("sub_paths.conf")
        .replace("@DOCUMENTED", &sub_path_location(a.url()))
        .replace("@FIRST", &first.to_string())
        .replace("@OTHER", &other.to_string())
        .replace("@OPEN", open.url())
        .replace("@A", a.url())
        .replace("@B", b.url())
        .replace("@USERS", &users.display().to_string());
    let nginx = Nginx::start(dir.path(), &http);
    wait::until("nginx", async || TcpStream::connect(other)).await;
    let [first, other] = [first, other].map(|address| format!("http://{address}"));
    ([first, other, key_a, key_b], (nginx, a, b, open, dir))
}

#[tokio::test(flavor = "multi_thread")]
async fn people_keep_a_session_for_each_path_and_port_also_behind_a_password() {
    let ([url, other, key_a, key_b], _running) = proxied().await;
    Browser::start("sub-paths", &[&url, &other, &key_a, &key_b]).expect("ok");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_the_api_finds_its_description_and_its_service() {
    let ([url, ..], _running) = proxied().await;
    Browser::start("sub-path-docs", &[&url]).expect("ok");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_names_the_password_as_the_cause_and_its_remedies_work() {
    let ([url, _, key, _], _running) = proxied().await;
    let with_password = url.replace("://", "://ops:sesame@");
    for (base, path, cause) in [
        (&url, "locked", Some("proxy asks for basic authentication")),
        (&with_password, "locked", Some("can't have the API key too")),
        (&url, "mixed", None),
        (&with_password, "open", None),
    ] {
        let mut command = headcount();
        command.args(["count", "acme", "--url", &format!("{base}/{path}")]);
        let ran = command.env("HEADCOUNT_KEY", &key).output().expect("run");
        let said = String::from_utf8_lossy(&ran.stderr);
        assert_eq!(ran.status.success(), cause.is_none(), "{path}: {said}");
        assert!(cause.is_none_or(|cause| said.contains(cause)), "{said}");
        assert!(!said.contains("HEADCOUNT_KEY"), "{said}");
    }
}
