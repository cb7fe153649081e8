//! Backups of a service that runs alone.
//!
//! Invariant: a backup has every item that was acknowledged before it was requested, and only
//! operators get one.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::json;

use crate::node::{Node, headcount, items, run};
use headcount_testkit::private::write_private;
use headcount_testkit::process::{self, Process, Ran};

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_is_restored_with_every_acknowledged_item() {
    let node = Node::start(&[]);
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let to = path("backup");
    let restored = path("restored");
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
        made.stdout
            .starts_with("Restored 3000 items of 1 tenant to"),
        "{}",
        made.stderr
    );
    let again = run(&["restore", "--from", &to, "--data-dir", &restored]);
    assert!(
        again.stderr.contains("is a data directory already"),
        "{}",
        again.stderr
    );

    let next = Node::start_in(Path::new(&restored), &[]);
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
    let behind_password = locked.url().replace("//", "//user:sesame@");
    let backup = ["backup", "--to", &to, "--cluster-secret-file", &secret];
    for command in [&backup[..], &["bench"]] {
        let told = run(&[command, &["--url", &behind_password]].concat()).stderr;
        assert!(told.contains("use an address behind the proxy"), "{told}");
        assert!(!told.contains("sesame"), "{told}");
    }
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
    run_in(&dir, &node, "key add k --scope read --keys-file keys");
    for (command, flag, code) in [
        (
            "serve --listen 127.0.0.1:0 --keys-file keys --log-format text",
            "--data-dir",
            1,
        ),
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

const SERVE: &str = "serve --listen 127.0.0.1:0 --partitions auto --data-dir";

/// Runs a command in `dir`, which must end with `code` and print `text`.
#[track_caller]
pub(crate) fn assert_output(dir: &Path, args: &str, code: i32, text: &str) -> String {
    let ran = process::run(headcount().current_dir(dir).args(args.split(' ')), "");
    let told = ran.stdout + &ran.stderr;
    assert!(
        ran.status.code() == Some(code) && told.contains(text),
        "{args}: {told}"
    );
    told
}

pub(super) fn shell(dir: &Path, script: &str) {
    let ran = process::run(
        process::command("sh")
            .current_dir(dir)
            .args(["-ec", script]),
        "",
    );
    assert!(ran.status.success(), "{script}: {}", ran.stderr);
}

/// Starts a service with four partitions and 400 items, and backs it up to `name` in `dir`.
async fn backed_up(dir: &Path, name: &str) -> Node {
    let node = Node::start(&["--partitions", "4"]);
    node.post(&items("asd", 0, 400)).await;
    assert_output(
        dir,
        &format!("backup --url {} --to {name}", node.url()),
        0,
        "400 items in 4 partitions",
    );
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn parts_that_do_not_fit_are_refused_by_name() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let _ours = backed_up(dir, "a").await;
    let other = backed_up(dir, "b").await;
    assert_output(
        dir,
        &format!("backup --url {} --to a", other.url()),
        1,
        "another service",
    );
    for (from, to) in [("a", "ra"), ("b", "rb")] {
        let told = assert_output(
            dir,
            &format!("restore --from {from} --data-dir {to}"),
            0,
            "--partitions 4",
        );
        assert!(!told.contains("warning"), "{told}");
    }
    assert_output(
        dir,
        &format!("backup --url {} --to rb", other.url()),
        1,
        "data of a node",
    );
    for (mix, why) in [
        (
            "cp -r $A m; rm -r m/p1of4; cp -r $B/p1of4 m",
            "another service",
        ),
        (
            "cp -r $A m; rm -r m/p1of4; cp -r $A/p0of4 m/p1of4",
            "another partition",
        ),
        (
            "mkdir m; cp -r $A/p0of4 m/p0of2; cp -r $A/p1of4 m/p1of2",
            "with 4 partitions",
        ),
        ("cp -r $A/p0of4 m", "not a whole service"),
        ("mkdir m; cp -r $A/p0of4 m", "not restored"),
    ] {
        shell(dir, &format!("rm -rf m; A=a B=b; {mix}"));
        assert_output(dir, "restore --from m --data-dir new", 1, why);
        shell(dir, &format!("rm -r m; A=ra B=rb; {mix}"));
        assert_output(dir, "verify --data-dir m", 1, why);
        assert_output(dir, "repartition --data-dir m --into 3 --to new", 1, why);
        assert_output(dir, &format!("{SERVE} m"), 2, why);
        assert!(!dir.join("new").exists(), "{mix}");
    }
    others_do_not_join(dir);
}

/// `m` has the first partition of the backup `a`.
fn others_do_not_join(dir: &Path) {
    assert_output(
        dir,
        "restore --from b/p1of4 --data-dir m/p1of4",
        1,
        "another service",
    );
    shell(dir, "cp -r rb/p1of4 m");
    let counter = "counter --listen 127.0.0.1:0 --amqp-url amqp://127.0.0.1:0 --name c1 \
                   --counters c1 --partitions 4 --replicas 1 --data-dir m";
    assert_output(dir, counter, 2, "another service");
    assert_output(
        dir,
        "restore --from a --data-dir new --name c1",
        1,
        "set --counters",
    );
    assert_output(
        dir,
        "restore --from a --data-dir new --name c3 --counters c1,c2",
        1,
        "none of the",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_fails_or_is_interrupted_can_be_restored_and_continued() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let node = backed_up(dir, "b").await;
    let back_up = |node: &Node| format!("backup --url {} --to b", node.url());
    assert_output(dir, "restore --from b --data-dir older", 0, "400 items");
    // One partition can't be written, and another was about to be replaced.
    shell(dir, "touch b/p2of4.next");
    assert_output(dir, &back_up(&node), 1, "p2of4: ");
    shell(
        dir,
        "rm b/p2of4.next; mv b/p1of4 b/p1of4.next; mkdir b/p1of4.replaced",
    );
    assert_output(
        dir,
        "restore --from b --data-dir mixed",
        0,
        "different backups: mixed/p2of4",
    );
    assert_output(dir, "verify --data-dir mixed", 0, "different backups");
    node.post(&items("asd", 400, 100)).await;
    let told = assert_output(dir, &(back_up(&node) + " --json"), 0, r#""items":500"#);
    // Standard error follows, and has a line of progress if the backup is slow.
    let json = told.lines().next().unwrap_or_default();
    let told: serde_json::Value = serde_json::from_str(json).expect("JSON");
    assert!(told["received_bytes"].as_u64() < told["bytes"].as_u64());

    let older = Node::start_in(&dir.join("older"), &["--partitions", "4"]);
    assert_output(dir, &back_up(&older), 1, "keep this backup");
    assert_output(dir, "restore --from b --data-dir kept", 0, "500 items");
    let kept = Node::start_in(&dir.join("kept"), &["--partitions", "4"]);
    kept.post(&items("asd", 400, 200)).await;
    assert_output(dir, &back_up(&kept), 0, "600 items");
    assert_output(dir, "restore --from b --data-dir last", 0, "600 items");
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_backups_and_keys_of_66e5c767_are_used() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let root = env!("CARGO_MANIFEST_DIR");
    shell(
        dir,
        &format!("cp -r '{root}'/tests/fixtures/66e5c767/* .; chmod -R go= ."),
    );
    for to in ["r", "r/p1of2"] {
        assert_output(
            dir,
            &format!("restore --from backup-p0 --data-dir {to}"),
            1,
            "of partition 0",
        );
    }
    assert_output(
        dir,
        "restore --from p1.backup --data-dir r/p0of2",
        1,
        "another partition",
    );
    for args in [
        "backup-p0 --data-dir r/p0of2",
        "p1.backup --data-dir r/p1of2",
    ] {
        assert_output(
            dir,
            &format!("restore --from {args}"),
            0,
            "does not name its service",
        );
    }
    let flags = ["--partitions", "2"];
    assert_eq!(
        Node::start_in(&dir.join("r"), &flags).count("asd").await,
        100
    );
    assert_output(dir, "verify --data-dir r", 0, "2 of 2");
    // Only its items tell what this is.
    shell(dir, "cp -r folder/p0of2 half");
    assert_output(dir, "verify --data-dir half", 1, "not a whole service");
    is_upgraded(dir).await;
}

/// The directory `folder` opens, and becomes another service than that in `r`.
async fn is_upgraded(dir: &Path) {
    let node = Node::start_in(&dir.join("folder"), &["--partitions", "2"]);
    assert_eq!(node.get("/items/asd/count").await.status, 401);
    let url = node.url();
    let key = fs::read_to_string(dir.join("key.txt"));
    let mut count = headcount();
    count.env("HEADCOUNT_KEY", key.expect("a key").trim());
    assert_eq!(
        process::run(count.args(["count", "--url", url, "asd"]), "").stdout,
        "asd\t120\n"
    );
    assert_output(
        dir,
        &format!("backup --url {url} --counter local-p1 --to backup-p1"),
        0,
        "52 items",
    );
    shell(dir, "rm -r r/p1of2");
    assert_output(
        dir,
        "restore --from backup-p1 --data-dir r/p1of2",
        1,
        "another service",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unready_or_wrong_node_does_not_get_a_good_backup_blamed() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let node = Node::start(&["--partitions", "2"]);
    node.post(&items("asd", 0, 7)).await;
    let good = format!("backup --to good --url {}", node.url());
    assert_output(dir, &good, 0, "7 items");

    let silent_broker = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
    let amqp_url = format!("amqp://{}", silent_broker.local_addr().expect("bound"));
    let mut command = headcount();
    command.args(["coordinator", "--counters=c1", "--listen=127.0.0.1:0"]);
    command.args(["--amqp-url", &amqp_url]);
    let mut unready = Process::start("unready", command, dir);
    for to in ["good", "new", "new --counter c1", "-"] {
        let command = format!("backup --url {} --to {to}", unready.url());
        assert_output(dir, &command, 1, "the node is not ready");
    }
    assert!(!dir.join("new").exists());
    assert_output(dir, &format!("{good}/wrong"), 1, "coordinators by --url");
    assert_output(
        dir,
        &format!("{good} --counter local-p0"),
        1,
        "omit --counter",
    );
    assert_output(dir, "restore --from good --data-dir data", 0, "7 items");
}
