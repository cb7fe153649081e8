//! A service with API keys stays locked through restores and copies, and `key` finds its file.
//!
//! Invariant: only deleting the keys or their marker opens a service.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use super::keys::add;
use crate::node::{Node, headcount};
use crate::storage::backup::assert_output;
use headcount_testkit::process;

const SERVE: &str = "serve --listen 127.0.0.1:0 --partitions auto --insecure --data-dir";
const AUTO: [&str; 2] = ["--partitions", "auto"];

#[track_caller]
fn refuses_to_start(dir: &Path, data_dir: &str) {
    assert_output(dir, &format!("{SERVE} {data_dir}"), 2, "had API keys");
}

async fn status(data_dir: &Path, flags: &[&str]) -> u16 {
    let node = Node::start_in(data_dir, &[&AUTO[..], flags].concat());
    node.get("/tenants").await.status.as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_service_starts_only_with_keys_or_on_request() {
    for partitions in ["1", "2"] {
        let dir = TempDir::new().expect("made");
        let (dir, keys) = (dir.path(), dir.path().join("data/KEYS"));
        let node = Node::start_in(&dir.join("data"), &["--partitions", partitions]);
        let back_up = |node: &Node, to| {
            assert_output(
                dir,
                &format!("backup --to {to} --url {}", node.url()),
                0,
                "",
            );
        };
        back_up(&node, "b");
        assert_output(
            dir,
            "restore --from b --data-dir open",
            0,
            "records no API keys",
        );
        assert_eq!(status(&dir.join("open"), &[]).await, 200);
        add(&dir.join("data"), "ops", &["--scope=admin"]);
        back_up(&node, "b");
        drop(node);
        assert_output(dir, "restore --from b --data-dir whole", 0, "keys are in");
        assert_eq!(status(&dir.join("whole"), &[]).await, 401);
        // A copy that lacks the keys must stay locked.
        fs::remove_file(dir.join("b/BACKUP-KEYS")).expect("removed");

        for (command, to) in [
            ("restore --from b --data-dir", "restored"),
            ("restore --from restored --data-dir", "copied"),
            ("repartition --data-dir restored --into 3 --to", "divided"),
            ("salvage --data-dir b --to", "salvaged"),
        ] {
            assert_output(dir, &format!("{command} {to}"), 0, "");
            refuses_to_start(dir, to);
        }
        fs::remove_file(dir.join("copied/KEYS.missing")).expect("removed");
        assert_eq!(status(&dir.join("copied"), &[]).await, 200);

        fs::copy(&keys, dir.join("restored/KEYS")).expect("copied");
        let node = Node::start_in(&dir.join("restored"), &AUTO);
        assert_eq!(node.get("/tenants").await.status, 401);
        back_up(&node, "again");
        drop(node);
        fs::remove_file(dir.join("again/BACKUP-KEYS")).expect("removed");
        assert_output(
            dir,
            "restore --from again --data-dir second",
            0,
            "had API keys",
        );
        refuses_to_start(dir, "second");
        fs::remove_file(dir.join("restored/KEYS")).expect("removed");
        assert_eq!(status(&dir.join("restored"), &[]).await, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_backup_of_a_service_with_keys_stays_locked() {
    let dir = TempDir::new().expect("made");
    let dir = dir.path();
    let root = env!("CARGO_MANIFEST_DIR");
    let backup = Path::new(root).join("tests/fixtures/with-keys/whole.backup");
    fs::copy(backup, dir.join("b")).expect("copied");
    assert_output(dir, "restore --from b --data-dir data", 0, "had API keys");
    refuses_to_start(dir, "data");
    fs::remove_file(dir.join("data/KEYS.missing")).expect("removed");
    let node = Node::start_in(&dir.join("data"), &AUTO);
    assert_eq!(node.count("asd").await, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_in_one_file_and_a_salvaged_directory_stay_locked() {
    let dir = TempDir::new().expect("made");
    let dir = dir.path();
    add(&dir.join("data"), "ops", &["--scope=admin"]);
    let node = Node::start_in(&dir.join("data"), &[]);
    let script =
        r#""$0" backup --to - --url "$1" | tee file | "$0" restore --from - --data-dir piped"#;
    let mut shell = process::command("sh");
    shell.args(["-c", script]).arg(headcount().get_program());
    let ran = process::run(shell.arg(node.url()).current_dir(dir), "");
    assert!(ran.status.success(), "{ran:?}");
    drop(node);
    assert_output(dir, "restore --from file --data-dir restored", 0, "");
    assert_output(dir, "salvage --data-dir file --to salvaged", 0, "");
    for copy in ["piped", "restored", "salvaged"] {
        refuses_to_start(dir, copy);
    }
    assert_output(dir, "salvage --data-dir data --to with-keys", 0, "");
    assert_eq!(status(&dir.join("with-keys"), &[]).await, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_remembers_that_its_keys_are_elsewhere() {
    let dir = TempDir::new().expect("made");
    let (dir, keys) = (
        dir.path(),
        format!("--keys-file={}/keys", dir.path().display()),
    );
    assert_output(dir, &format!("key add ops --scope admin {keys}"), 0, "");
    assert_eq!(status(&dir.join("data"), &[&keys]).await, 401);
    for command in ["add more --scope read", "list", "revoke ops"] {
        assert_output(
            dir,
            &format!("key {command} --data-dir data"),
            1,
            "--keys-file",
        );
    }
    fs::rename(dir.join("data"), dir.join("moved")).expect("moved");
    assert_output(
        dir,
        "repartition --data-dir moved --into 2 --to divided",
        0,
        "",
    );
    for data_dir in ["moved", "divided"] {
        refuses_to_start(dir, data_dir);
        assert_eq!(status(&dir.join(data_dir), &[&keys]).await, 401);
    }
    fs::remove_file(dir.join("divided/KEYS.elsewhere")).expect("removed");
    assert_eq!(status(&dir.join("divided"), &[]).await, 200);
}

#[test]
fn key_commands_refuse_a_directory_where_no_service_reads_keys() {
    let dir = TempDir::new().expect("made");
    let dir = dir.path();
    let key_add = "key add ops --scope admin";
    drop(Node::start_in(
        &dir.join("srv/data"),
        &["--partitions", "2"],
    ));
    for command in [key_add, "key list", "key revoke ops"] {
        assert_output(
            dir,
            command,
            1,
            "name the service's directory with --data-dir",
        );
    }
    for wrong in ["srv", "srv/dta", "svr/data", "srv/data/p0of2"] {
        assert_output(dir, &format!("{key_add} --data-dir {wrong}"), 1, "srv/data");
    }
    assert_eq!(fs::read_dir(dir).expect("listed").count(), 1);
    for right in ["srv/data2", "new/data", "./headcount-data"] {
        assert_output(dir, &format!("{key_add} --data-dir {right}"), 0, "hck_");
    }
    let trial = Node::start_in(&dir.join("headcount-data"), &[]);
    assert_output(dir, "key add app --scope write", 0, "hck_");
    drop(trial);
    for change in ["key add late --scope write", "key revoke app"] {
        assert_output(dir, change, 1, "no service is running in ./headcount-data");
    }
    assert_output(dir, "key list", 0, "ops");

    fs::write(dir.join("settings.toml"), "data_dir = 'srv/data'").expect("written");
    let mut command = headcount();
    command.args(key_add.split(' ')).current_dir(dir);
    let added = process::run(command.env("HEADCOUNT_CONFIG", "settings.toml"), "");
    assert!(added.stderr.contains("added to srv/data/KEYS"), "{added:?}");
}
