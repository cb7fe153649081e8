//! The guides.
//!
//! Invariant: each block of commands runs as it is written, apart from the address of the service,
//! and prints the block of text that follows it.

use crate::node::Node;
use crate::texts::texts_in;
use headcount_testkit::docs::try_run;

/// Follows a page against a new service, in an empty directory. Returns the service.
fn follow(page: &str) -> Node {
    let (node, dir) = (Node::start(&[]), tempfile::tempdir().expect("a directory"));
    let (url, dir) = (node.url(), dir.path().display());
    let (mut printed, mut compared) = (String::new(), 0);
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n').expect("a language") {
            ("sh", commands) => {
                let commands = commands.replace("http://localhost:3000", url);
                let ran = try_run(&format!("cd {dir}; export HEADCOUNT_URL={url}\n{commands}"));
                printed = ran.unwrap_or_else(|told| panic!("{commands}{told}")).stdout;
            }
            ("text", expected) => {
                assert!(printed.ends_with(expected), "{printed}is not\n{expected}");
                compared += 1;
            }
            (language, _) => panic!("a block of {language} is not checked"),
        }
    }
    assert!(compared > 0, "the page shows no output");
    node
}

#[test]
fn the_guide_to_active_users_is_true() {
    follow(include_str!("../../../docs/active-users.md"));
}

#[test]
fn the_guide_to_billing_is_true() {
    follow(include_str!("../../../docs/billing.md"));
}

#[test]
fn the_guide_to_closing_is_true() {
    follow(include_str!("../../../docs/closing.md"));
}

#[test]
fn the_guide_to_deleting_is_true() {
    follow(include_str!("../../../docs/deleting.md"));
}

#[test]
fn the_guide_to_forgetting_is_true() {
    let node = follow(include_str!("../../../docs/forgetting.md"));
    let people = ["ann@example.com", "bob@example.com", "eve@example.com"];
    assert_eq!(texts_in(node.data_dir(), &people), ["eve@example.com"]);
}

#[test]
fn the_guide_to_limits_is_true() {
    follow(include_str!("../../../docs/limits.md"));
}

#[test]
fn the_guide_to_undoing_is_true() {
    follow(include_str!("../../../docs/undoing.md"));
}
