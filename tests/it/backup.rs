//! Backups of a service that runs alone.
//!
//! Invariant: a backup has every item that was acknowledged before it was requested, and only
//! operators get one.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::json;

use crate::node::{Node, headcount, items, run};
use headcount_testkit::private::write_private;
use headcount_testkit::process::{self, Ran};

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_is_restored_with_every_acknowledged_item() {
    let node = Node::start(&[]);
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (to, restored) = (path("backup"), path("restored"));
    for round in 0..3 {
        assert_eq!(
            node.post(&items("asd", round * 1_000, 1_000)).await.status,
            200
        );
        let made = run(&["backup", "--url", node.url(), "--to", &to, "--json"]);
        assert!(made.status.success(), "{}", made.stderr);
        let told: serde_json::Value = serde_json::from_str(&made.stdout).expect("JSON");
        assert_eq!(told["items"], json!((round + 1) * 1_000));
        assert_eq!(told["counter"], json!("local"));
    }
    assert_eq!(node.post(&items("asd", 3_000, 1_000)).await.status, 200);
    let made = run(&["restore", "--from", &to, "--data-dir", &restored]);
    assert!(
        made.stdout.starts_with("Restored 3000 items of 1 tenants"),
        "{}",
        made.stderr
    );
    let again = run(&["restore", "--from", &to, "--data-dir", &restored]);
    assert!(
        again.stderr.contains("is a data directory already"),
        "{}",
        again.stderr
    );

    let next = Node::start_in(std::path::Path::new(&restored), &[]);
    assert_eq!(next.count("asd").await, 3_000);
    assert_eq!(
        next.post(&items("asd", 2_500, 1_500)).await.json["new"],
        json!(1_000)
    );
}

/// A connection from the node's machine proves nothing: a proxy there forwards the requests of
/// strangers.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_sent_only_to_operators() {
    let dir = tempfile::tempdir().expect("a directory");
    let secret = dir.path().join("secret");
    write_private(&secret, "the-secret-of-operators\n");
    let secret = secret.display().to_string();
    let open = Node::start(&[]);
    let locked = Node::start(&["--cluster-secret-file", &secret]);
    for node in [&open, &locked] {
        let request = node.request(reqwest::Method::POST, "/internal/v1/backup");
        let answer = request.json(&json!({})).send().await.expect("an answer");
        assert_eq!(answer.status(), 401);
    }
    let to = dir.path().join("backup").display().to_string();
    let back_up = |node: &Node, more: &[&str]| {
        let args = ["backup", "--url", node.url(), "--to", &to];
        run(&[&args, more].concat())
    };
    let refused = back_up(&locked, &[]);
    assert!(
        refused.stderr.contains("cluster-secret-file"),
        "{}",
        refused.stderr
    );
    let made = back_up(&locked, &["--cluster-secret-file", &secret]);
    assert!(made.status.success(), "{}", made.stderr);
    let file = fs::metadata(open.data_dir().join("BACKUP-SECRET"));
    assert!(file.is_err(), "written only when it is needed");
    let other = back_up(&open, &[]);
    assert!(
        other.stderr.contains("needs a backup directory of its own"),
        "{}",
        other.stderr
    );
    let file = fs::metadata(open.data_dir().join("BACKUP-SECRET")).expect("a file");
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
}

/// Runs a command for `node` in the directory `dir`.
fn run_in(dir: &tempfile::TempDir, node: &Node, args: &str) -> Ran {
    let mut command = headcount();
    command.current_dir(dir).env("HEADCOUNT_URL", node.url());
    process::run(command.args(args.split(' ')), "")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_in_one_file_is_restored_and_any_other_file_is_explained() {
    let node = Node::start(&[]);
    // More than is read at once.
    node.post(&items("a", 0, 30_000)).await;
    let dir = tempfile::tempdir().expect("a directory");
    let args = ["backup", "--url", node.url(), "--to", "-"];
    let whole = headcount().args(args).output().expect("run").stdout;
    run_in(&dir, &node, "backup --to b");
    let index = fs::read(dir.path().join("b/BACKUP")).expect("an index");
    let restore = |content: &[u8]| {
        fs::write(dir.path().join("file"), content).expect("written");
        run_in(&dir, &node, "restore --from file --data-dir new")
    };
    for (content, why) in [
        (&whole[..whole.len() - 1], "truncated"),
        (&index, "name the directory"),
        (b"", "it is empty"),
        (b"\x1f\x8b\x08", "gzip -d"),
        (b"id,tenant\n1,a\n", "headcount load"),
    ] {
        let Ran { status, stderr, .. } = restore(content);
        assert_eq!(status.code(), Some(1));
        assert!(
            stderr.contains("file: ") && stderr.contains(why),
            "{stderr}"
        );
        assert!(!dir.path().join("new").exists(), "{why}");
    }
    let restored = restore(&whole);
    assert!(restored.status.success(), "{}", restored.stderr);
    let next = Node::start_in(&dir.path().join("new"), &[]);
    assert_eq!(next.count("a").await, 30_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_in_the_place_of_a_directory_is_named_with_its_flag() {
    let node = Node::start(&[]);
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("f"), "kept").expect("written");
    run_in(&dir, &node, "backup --to b");
    for (command, flag, code) in [
        ("serve --listen 127.0.0.1:0", "--data-dir", 2),
        ("verify", "--data-dir", 1),
        ("salvage --to new", "--data-dir", 1),
        ("salvage", "--to", 1),
        ("repartition --into 2 --to new", "--data-dir", 1),
        ("backup", "--to", 1),
        ("restore --from b", "--data-dir", 1),
        ("key list", "--data-dir", 1),
        ("key add k --scope read", "--data-dir", 1),
    ] {
        for path in ["f", "f/", "f/below"] {
            let args = format!("{command} {flag} {path}");
            let Ran { status, stderr, .. } = run_in(&dir, &node, &args);
            assert_eq!(status.code(), Some(code), "{args}: {stderr}");
            assert!(stderr.contains(" f: is a file"), "{args}: {stderr}");
            assert!(stderr.contains(flag), "{args}: {stderr}");
        }
    }
    assert_eq!(fs::read(dir.path().join("f")).expect("a file"), b"kept");
}
