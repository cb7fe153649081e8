//! Copies of a backup off the machine, and the age of the last backup.
//!
//! Invariant: the recipes are those of docs/operating/production.md and docs/operating/backup.md,
//! with the real restic and a local repository.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::backup::{assert_output, shell};
use crate::node::{Node, items, run};
use headcount_runtime::clock::now_ms;
use headcount_testkit::docs;

/// The manual's blocks of commands: settings, copy and restore.
fn recipe() -> [String; 3] {
    [
        "## A copy somewhere else",
        "## Back up",
        "## Restore a service",
    ]
    .map(only_block)
}

fn only_block(heading: &str) -> String {
    let [block] = docs::blocks(heading, "sh").try_into().expect("one block");
    block
}

/// Runs commands of the recipe with all paths below `root`. Returns their output.
fn follow(root: &str, commands: &str) -> String {
    let [settings, ..] = recipe();
    let settings = settings.replace("restic init", "test -d $RESTIC_REPOSITORY || restic init");
    let password = format!("{root}/password");
    fs::write(&password, "sesame").expect("written");
    let script = format!("{settings}{commands}")
        .replace("sftp:vault:/srv/headcount", &format!("{root}/vault"))
        .replace("/etc/headcount/restic-password", &password)
        .replace("/restored", &format!("{root}/restored"))
        .replace("/backups/", &format!("{root}/machine/backups/"))
        .replace("/var/lib/headcount", &format!("{root}/machine"))
        .replace("sudo -u headcount ", "")
        .replace("chown -R headcount:", "chown -R $(id -u)");
    let script = format!("cd {root}; export RESTIC_CACHE_DIR={root}/cache TMPDIR={root}\n{script}");
    let ran = docs::try_run(&script).unwrap_or_else(|told| panic!("{script}\n{told}"));
    ran.stdout
}

/// Starts a service with an API key. Returns it with a line that points commands at it.
fn start_with_key(data_dir: &str) -> (Node, String) {
    let key = run(&["key", "add", "all", "--scope=admin", "--data-dir", data_dir]).stdout;
    let node = Node::start_in(Path::new(data_dir), &[]);
    let exports = format!("export HEADCOUNT_URL={} HEADCOUNT_KEY={key}\n", node.url());
    (node, exports)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_machine_is_restored_with_its_keys_from_a_shared_restic_repository() {
    let dir = tempfile::tempdir().expect("a directory");
    let root = &dir.path().display().to_string();
    let data_dir = format!("{root}/machine/data");
    let [_, copy, restore] = recipe();
    // Some releases of restic always keep the oldest copy, and all keep the last one of an hour.
    let at = |minute, host| format!("restic backup --time '2025-05-01 10:0{minute}:00' -H {host}");
    let copy_at = |minute, host| copy.replace("restic backup", &at(minute, host));
    let run_and_lose_machine = |commands: &str| {
        let (node, exports) = start_with_key(&data_dir);
        fs::create_dir(dir.path().join("machine/books")).expect("made");
        follow(root, &format!("{exports}{commands}"));
        drop(node);
        fs::remove_dir_all(dir.path().join("machine")).expect("removed");
        exports
    };
    let exports = run_and_lose_machine(&format!(
        "headcount add acme ann bob\n{}{}{} --tag headcount /backups/headcount\n",
        copy_at(0, "production-1"),
        copy_at(2, "production-1"),
        at(1, "unrelated")
    ));
    // Another service, with the same paths, makes the latest copy.
    run_and_lose_machine(&copy_at(3, "staging").replace("-production", "-staging"));

    follow(root, &restore);
    let node = Node::start_in(Path::new(&data_dir), &[]);
    assert_eq!(node.get("/items/acme/count").await.status, 401);
    let exports = format!("{exports}HEADCOUNT_URL={}\n", node.url());
    let counted = follow(root, &format!("{exports}headcount count acme"));
    assert_eq!(counted, "acme\t2\n");

    let later = copy_at(4, "production-2").replace("/backups/headcount", "/backups/new");
    let kept = follow(
        root,
        &format!("{exports}({later}) >&2; restic snapshots --json"),
    );
    let kept: Vec<Value> = serde_json::from_str(&kept).expect("JSON");
    let mut hosts: Vec<_> = kept
        .iter()
        .filter(|copy| !copy["time"].to_string().contains("T10:00"))
        .filter_map(|copy| copy["hostname"].as_str())
        .collect();
    hosts.sort_unstable();
    assert_eq!(hosts, ["production-2", "staging", "unrelated"]);
}

const MAY: &str = "headcount close /var/lib/headcount/books --meter tokens --from 2025-05-01 \
                   --to 2025-06-01";

/// Posts a reading of `acme` with the key of the manual's application.
fn post(id: &str, revision: u32, day: &str, tokens: u32) -> String {
    format!(
        "echo 'id,time,tokens\n{id},2025-{day}T00:00:00Z,{tokens}' > row.csv
         HEADCOUNT_KEY=$(cat app.key) headcount load row.csv --tenant acme --id-column id \
         --time-column time --value-column tokens --revision {revision}\n"
    )
}

/// Starts a service with the manual's `keys-file`. Returns it with a line that points commands at
/// it, with the billing job's key.
fn start_as_documented(root: &str) -> (Node, String) {
    let setting = &docs::blocks("## API keys", "ini")[0];
    let file = setting.trim().strip_prefix("HEADCOUNT_KEYS_FILE=");
    let file = file.expect("the setting");
    let file = file.replace("/var/lib/headcount", &format!("{root}/machine"));
    let node = Node::start_in(
        &Path::new(root).join("machine/data"),
        &["--keys-file", &file],
    );
    let url = node.url();
    let exports = format!("export HEADCOUNT_URL={url} HEADCOUNT_KEY=$(cat billing.key)\n");
    (node, exports)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_path_to_production_ends_with_a_restore_of_data_keys_and_books() {
    let dir = tempfile::tempdir().expect("a directory");
    let root = &dir.path().display().to_string();
    let [_, copy, restore] = recipe();
    let keys = only_block("## API keys");
    follow(root, &keys);
    let (node, exports) = start_as_documented(root);
    let checks = only_block("## Health checks");
    let may = post("a", 0, "05-14", 800);
    let june = post("b", 0, "06-03", 70);
    let before_upgrade = only_block("## Before an upgrade");
    follow(
        root,
        &format!("{exports}{checks}{may}{MAY}\n{june}{copy}{before_upgrade}"),
    );

    // The drill reads the copy, which lacks this reading.
    let later = post("c", 0, "06-04", 5);
    let drill = only_block("## A restore drill");
    follow(root, &format!("{exports}{later}"));
    let stop = "trap 'kill $! 2>/dev/null || :' EXIT\n";
    let drilled = follow(root, &format!("{exports}{stop}{drill}test ! -e $drill"));
    assert!(drilled.contains("acme  tokens  70  1 reading"), "{drilled}");

    drop(node);
    fs::remove_dir_all(dir.path().join("machine")).expect("removed");
    follow(root, &restore);
    let (node, exports) = start_as_documented(root);
    assert_eq!(node.get("/items/acme/count").await.status, 401);
    // Only the books know that May was billed with 800.
    let correction = post("a", 1, "05-14", 500);
    let close = "headcount close /var/lib/headcount/books --from 2025-06-01 --to 2025-07-01";
    let closed = follow(root, &format!("{exports}{later}{correction}{close}"));
    assert!(closed.contains("acme  tokens  75  2 readings"), "{closed}");
    assert!(closed.contains("2025-06-01  -300"), "{closed}");
    follow(root, &format!("{exports}{copy}"));
}

/// The time of the last backup by the metric, which `status` must tell too.
async fn last_backup_ms(node: &Node) -> Option<u64> {
    let metrics = node.get("/metrics").await.text;
    let mut lines = metrics.lines();
    let seconds =
        lines.find_map(|line| line.strip_prefix("headcount_last_backup_timestamp_seconds "));
    let at_ms = seconds.map(|text| (text.parse::<f64>().expect("a number") * 1e3).round() as u64);
    let json = run(&["status", "--json", "--url", node.url()]).stdout;
    let json: Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["last_backup_ms"].as_u64(), at_ms);
    let text = run(&["status", "--url", node.url()]).stdout;
    assert_eq!(text.contains("last backup: "), at_ms.is_some(), "{text}");
    at_ms
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_complete_backup_is_the_last_one_and_a_restart_keeps_its_time() {
    let dir = tempfile::tempdir().expect("made");
    let flags = ["--partitions", "2"];
    let mut node = Node::start(&flags);
    node.post(&items("asd", 0, 100)).await;
    let back_up = |node: &Node, rest: &str, code| {
        let command = format!("backup --url {} {rest}", node.url());
        assert_output(dir.path(), &command, code, "");
    };
    back_up(&node, "--to one --counter local-p0", 0);
    assert_eq!(last_backup_ms(&node).await, None);

    let before_ms = now_ms();
    back_up(&node, "--to all", 0);
    let first = last_backup_ms(&node).await;
    assert!(first.is_some_and(|at| (before_ms..=now_ms()).contains(&at)));
    shell(dir.path(), "touch all/p1of2.next");
    back_up(&node, "--to all", 1);
    node.kill_and_restart(&flags);
    assert_eq!(last_backup_ms(&node).await, first);

    shell(dir.path(), "rm all/p1of2.next");
    back_up(&node, "--to all", 0);
    node.kill_and_restart(&flags);
    assert!(last_backup_ms(&node).await > first);
    assert_output(dir.path(), "restore --from all --data-dir new", 0, "");
    let restored = Node::start_in(&dir.path().join("new"), &flags);
    assert!(last_backup_ms(&restored).await > first);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_succeeds_another_keeps_the_time_of_the_last_backup() {
    let dir = tempfile::tempdir().expect("made");
    let dir = dir.path();
    let mut node = Node::start_in(&dir.join("data"), &[]);
    node.post(&items("asd", 0, 100)).await;
    assert_output(dir, &format!("backup --url {} --to all", node.url()), 0, "");
    let at_ms = last_backup_ms(&node).await.expect("a time");
    node.kill();
    for command in [
        "restore --from data --data-dir new",
        "repartition --data-dir data --into 2 --to new",
        "salvage --data-dir data --to new",
    ] {
        assert_output(dir, command, 0, "");
        let mut successor = Node::start_in(&dir.join("new"), &["--partitions", "auto"]);
        assert_eq!(last_backup_ms(&successor).await, Some(at_ms), "{command}");
        successor.kill();
        shell(dir, "rm -r new");
    }
    assert_output(dir, "restore --from data --data-dir c1 --name c1", 0, "");
    shell(dir, &format!("test -e c1/.last-backup-{at_ms}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_url_is_refused_wherever_a_path_is_meant() {
    let dir = tempfile::tempdir().expect("made");
    let node = Node::start(&[]);
    let dir = dir.path();
    let back_up = format!("backup --url {} --to", node.url());
    for command in [
        &back_up,
        "restore --data-dir new --from",
        "restore --from b --data-dir",
        "salvage --to",
        "repartition --into 2 --to",
        "verify --data-dir",
        "serve --listen 127.0.0.1:0 --data-dir",
        "serve --listen 127.0.0.1:0 --audit-file",
        "key add k --scope read --keys-file",
        "load",
        "man",
    ] {
        for url in ["s3://bucket/x", "file:///x", "https://ann:sesame@host/x"] {
            let told = assert_output(dir, &format!("{command} {url}"), 2, "not a URL");
            assert!(!told.contains("sesame"), "{told}");
        }
    }
    assert_eq!(fs::read_dir(dir).expect("listed").count(), 0);
    assert_output(dir, &format!("{back_up} at-12:00"), 0, "Backed up");
    assert_output(dir, &format!("{back_up} ./s3://bucket/x"), 0, "Backed up");
    assert_output(dir, "restore --from ./s3:/bucket/x --data-dir d", 0, "");
}
