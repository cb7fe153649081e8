//! `headcount backup --follow`, with real processes that are killed.
//!
//! Invariant: a restore has every post that the status called copied, and only whole ones.

use std::fs::{self, File};
use std::path::Path;
use std::process::Child;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::backup::{assert_output, shell};
use crate::api::meters::post;
use crate::node::{ApiResponse, Node, headcount, items};
use crate::security::keys;
use crate::texts::texts_in;
use headcount_runtime::clock::now_ms;
use headcount_testkit::{process, reaper, wait};

/// A service on a Unix socket, which stays the same through restarts, and its follower.
struct Followed {
    dir: TempDir,
    node: Node,
    flags: Vec<String>,
    follower: Child,
}

impl Followed {
    fn start(flags: &[&str]) -> Self {
        let dir = TempDir::new().expect("made");
        let listen = format!("unix:{}/socket", dir.path().display());
        let flags = [flags, &["--listen", &listen]].concat();
        let node = Node::start_in(&dir.path().join("data"), &flags);
        Self {
            follower: spawn_follower(dir.path(), &node),
            flags: flags.into_iter().map(str::to_owned).collect(),
            dir,
            node,
        }
    }

    fn restart_node(&mut self) {
        let flags = Vec::from_iter(self.flags.iter().map(String::as_str));
        self.node.kill_and_restart(&flags);
    }

    fn restart_follower(&mut self) {
        reaper::kill(&mut self.follower);
        self.follower = spawn_follower(self.dir.path(), &self.node);
    }

    #[track_caller]
    fn run(&self, line: &str, code: i32, text: &str) -> String {
        let line = format!("{line} --url {}", self.node.url());
        assert_output(self.dir.path(), &line, code, text)
    }

    /// Waits until the backup has everything so far.
    #[track_caller]
    fn catch_up(&self) {
        let is_current = || self.output().contains("is current").ok_or(self.output());
        wait::until_blocking("the first backup", is_current);
        self.run("backup --to b", 0, "Verified the follower's backup");
    }

    fn output(&self) -> String {
        fs::read_to_string(self.dir.path().join("output")).expect("read")
    }

    /// Restores the backup in `from` while the follower runs.
    fn restored(&self, from: &str) -> Node {
        let dir = self.dir.path();
        shell(dir, "rm -rf new");
        assert_output(dir, &format!("restore --from {from} --data-dir new"), 0, "");
        Node::start_in(&dir.join("new"), &["--partitions", "auto"])
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        reaper::kill(&mut self.follower);
    }
}

fn spawn_follower(dir: &Path, node: &Node) -> Child {
    let output = File::create(dir.join("output")).expect("made");
    let mut command = headcount();
    command.args(["backup", "--follow", "--to", "b", "--url", node.url()]);
    command
        .stdout(output.try_clone().expect("cloned"))
        .stderr(output);
    reaper::spawn(command.current_dir(dir))
}

/// 200 readings of one call each, on a day of May.
fn calls(tenant: &str, post: u64, day: u64) -> Value {
    let reading = |number| {
        let id = format!("{tenant}-{post}-{number}");
        let time = format!("2025-05-{day:02}T09:00:00Z");
        json!({"tenant": tenant, "id": id, "time": time, "values": {"calls": 1}})
    };
    (0..200).map(reading).collect()
}

/// The calls of `acme` from 20 May on.
async fn total(node: &Node) -> u64 {
    let path = "/items/acme/meters/calls?from=2025-05-20&to=2025-06-01";
    let total = node.get(path).await.json["total"].take();
    total.as_str().expect("a total").parse().expect("a number")
}

async fn copied_to_ms(node: &Node) -> u64 {
    let status = node.get("/counters").await.json;
    status["followed_backup_ms"].as_u64().unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_restore_is_a_recent_state_through_kills_purges_and_expiries() {
    let mut followed = Followed::start(&["--memory-mb", "2"]);
    followed.catch_up();
    // Each total so far, with the time at which the next change was acknowledged.
    let mut states = Vec::new();
    let mut present = 0;
    let mut restores = 0;
    for turn in 1..=120_u64 {
        post(&followed.node, "/readings", calls("acme", turn, 21)).await;
        states.push((present, now_ms()));
        present += 200;
        post(
            &followed.node,
            "/readings",
            calls("old", turn, 1 + turn / 8),
        )
        .await;
        let void = json!({"tenant": "acme", "id": format!("acme-{}-{turn}", 1 + turn / 2)});
        post(&followed.node, "/readings/voids", void).await;
        states.push((present, now_ms()));
        present -= 1;
        let expire = format!("expire --before 2025-05-{:02} --tz UTC", 1 + turn / 8);
        // Arbitrary, but the same in every run.
        match crc32fast::hash(&turn.to_be_bytes()) % 24 {
            0 => followed.restart_node(),
            1 => {
                followed.restart_follower();
                followed.catch_up();
            }
            2 => drop(followed.run("purge --readings", 0, "")),
            3 => drop(followed.run(&format!("{expire} --yes --force"), 0, "")),
            4..7 => {
                let copied_to_ms = copied_to_ms(&followed.node).await;
                let found = total(&followed.restored("b")).await;
                let recent = states
                    .iter()
                    .filter(|(_, ended_ms)| *ended_ms >= copied_to_ms);
                let possible = Vec::from_iter(recent.map(|(total, _)| *total).chain([present]));
                assert!(possible.contains(&found), "{found} is none of {possible:?}");
                restores += 1;
            }
            _ => {}
        }
    }
    assert!(restores >= 5, "{restores}");
    followed.catch_up();
    assert_output(followed.dir.path(), "verify --data-dir b", 0, "");
    assert_output(
        followed.dir.path(),
        "salvage --data-dir b --to salvaged",
        0,
        "",
    );
    let salvaged = Node::start_in(&followed.dir.path().join("salvaged"), &[]);
    assert_eq!(total(&salvaged).await, present);
    assert_eq!(total(&followed.restored("b")).await, present);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_partitions_are_followed_with_their_keys_and_without_purged_text() {
    let followed = Followed::start(&["--partitions", "3"]);
    let dir = followed.dir.path();
    post(&followed.node, "/readings", calls("acme", 0, 21)).await;
    post(&followed.node, "/readings", calls("SECRET", 0, 21)).await;
    followed.catch_up();
    assert_eq!(texts_in(&dir.join("b"), &["SECRET"]), ["SECRET"]);
    followed.run("erase SECRET --yes --reopen", 0, "");
    wait::until_blocking("no purged text", || {
        // Files vanish while the follower deletes them.
        let mut grep = process::command("grep");
        let found = process::run(grep.args(["-rlas", "SECRET", "b"]).current_dir(dir), "");
        found.stdout.is_empty().ok_or(found.stdout)
    });

    let add = |name| keys::add(&dir.join("data"), name, &["--scope=read"]);
    let [kept, revoked] = ["kept", "former"].map(add);
    assert_output(dir, "key revoke former --data-dir data", 0, "");
    wait::until_blocking("the keys", || {
        let read = |name| fs::read(dir.join(name)).ok();
        (read("b/BACKUP-KEYS") == read("data/KEYS")).ok_or("they differ")
    });
    shell(dir, "test $(stat -c %a b/BACKUP-KEYS) = 600");
    let restored = followed.restored("b");
    shell(dir, "test $(stat -c %a new/KEYS) = 600");
    for (key, status) in [(&*kept, 200), (&revoked, 401), ("", 401)] {
        let request = restored.request(Method::GET, "/items/acme/readings/acme-0-7");
        let answer = ApiResponse::of(request.bearer_auth(key)).await;
        assert_eq!(answer.status, status);
        assert_eq!(answer.text.contains("calls"), status == 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_follower_shows_its_age_and_damage_is_repaired() {
    let followed = Followed::start(&["--memory-mb", "2"]);
    let dir = followed.dir.path();
    followed.catch_up();
    followed.run("backup --follow --to b", 1, "in use");
    reaper::set_paused(followed.follower.id(), true);
    let paused_ms = now_ms();
    for turn in 0..50 {
        post(&followed.node, "/readings", calls("acme", turn, 21)).await;
    }
    assert!(copied_to_ms(&followed.node).await <= paused_ms);
    followed.run("backup --to b --retry-for-s 1", 1, "its follower is behind");
    reaper::set_paused(followed.follower.id(), false);
    wait::until("a report", async || {
        (copied_to_ms(&followed.node).await > paused_ms).ok_or("none")
    })
    .await;
    followed.run("status", 0, "followed backup: ");
    let metrics = followed.node.get("/metrics").await.text;
    assert!(metrics.contains("\nheadcount_followed_backup_timestamp_seconds 1"));

    // Damage in the last record looks like a torn write, unless the copy's length is known.
    post(&followed.node, "/readings", calls("acme", 50, 21)).await;
    followed.catch_up();
    let last = "$(ls b/journal-* | tail -n 1)";
    let at = format!("$(($(stat -c %s {last}) - 40))");
    shell(
        dir,
        &format!("printf damage | dd of={last} bs=1 seek={at} conv=notrunc"),
    );
    assert_output(dir, "restore --from b --data-dir damaged", 1, "corrupt");
    followed.run("backup --to b", 1, "was damaged");
    wait::until_blocking("the repair", || {
        let mut verify = headcount();
        let ran = process::run(
            verify.args(["verify", "--data-dir", "b"]).current_dir(dir),
            "",
        );
        ran.status.success().ok_or(ran)
    });
    assert_eq!(total(&followed.restored("b")).await, 51 * 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_empty_service_and_no_earlier_state_replaces_the_backup() {
    let mut followed = Followed::start(&[]);
    let dir = followed.dir.path().to_owned();
    followed.node.post(&items("a", 0, 10)).await;
    followed.catch_up();
    followed.node.kill();
    shell(&dir, "cp -a data earlier");
    followed.restart_node();
    followed.node.post(&items("a", 10, 10)).await;
    followed.catch_up();

    followed.node.kill();
    shell(&dir, "mv data later");
    followed.restart_node();
    let ended = process::wait(&mut followed.follower, Duration::from_secs(60));
    assert_eq!(ended.and_then(|status| status.code()), Some(1));
    assert!(followed.output().contains("The backup is unchanged"));
    followed.run("backup --follow --to b", 1, "a backup directory of its own");

    followed.node.kill();
    shell(&dir, "rm -r data; mv earlier data");
    followed.restart_node();
    // This history overtakes the other in commits and in items.
    for first in (100..200).step_by(10) {
        followed.node.post(&items("a", first, 10)).await;
    }
    for command in ["backup --follow --to b", "backup --to b"] {
        followed.run(command, 1, "has changes that the service lacks");
    }
    assert_eq!(followed.restored("b").count("a").await, 20);

    // An ordinary backup continues a follower's, and the other way round.
    followed.node.kill();
    shell(&dir, "rm -r data; mv later data");
    followed.restart_node();
    followed.node.post(&items("a", 20, 10)).await;
    followed.run("backup --to b", 0, "30 items");
    shell(&dir, "test -z \"$(ls b | grep -e journal -e BACKUP-)\"");
    followed.follower = spawn_follower(&dir, &followed.node);
    followed.node.post(&items("a", 30, 10)).await;
    followed.catch_up();
    assert_eq!(followed.restored("b").count("a").await, 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn restic_copies_a_directory_that_changes() {
    let followed = Followed::start(&["--memory-mb", "2", "--partitions", "2"]);
    let dir = followed.dir.path();
    let restic = "RESTIC_PASSWORD=x restic --no-cache -q -r vault";
    shell(dir, &format!("{restic} init"));
    followed.catch_up();
    let mut posts = 0;
    // Only the manual's lock protects a copy from a purge.
    for lock in ["", "flock -s b/.hold env"] {
        followed.catch_up();
        let least = 200 * posts;
        let mut command = process::command("sh");
        let script = format!("{lock} {restic} backup --limit-upload 100 b");
        let mut copy = reaper::spawn(command.args(["-c", &script]).current_dir(dir));
        let status = loop {
            post(&followed.node, "/readings", calls("acme", posts, 21)).await;
            posts += 1;
            tokio::time::sleep(Duration::from_millis(20)).await;
            if !lock.is_empty() && posts % 10 == 0 {
                followed.run("purge --readings", 0, "");
            }
            if let Some(status) = copy.try_wait().expect("waited") {
                reaper::ended(&copy);
                break status;
            }
        };
        assert!(status.success(), "{status}");
        shell(
            dir,
            &format!("rm -rf copy; {restic} restore latest --target copy"),
        );
        let found = total(&followed.restored("copy/b")).await;
        assert!((least..=200 * posts).contains(&found), "{found}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_listed_before_compactions_and_read_after_them_is_whole() {
    let followed = Followed::start(&["--memory-mb", "2"]);
    let dir = followed.dir.path();
    for (turns, script) in [
        (0..40, "ls b > listed"),
        (40..120, "mkdir copy; cd b; cp $(cat ../listed) ../copy"),
    ] {
        for turn in turns {
            post(&followed.node, "/readings", calls("acme", turn, 21)).await;
        }
        followed.catch_up();
        shell(dir, script);
    }
    // The service has replaced some of those runs.
    shell(
        dir,
        "for run in $(grep run- listed); do test -e data/$run || exit 0; done; exit 1",
    );
    assert!(total(&followed.restored("copy")).await >= 40 * 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_followed_backup_is_restored() {
    let dir = TempDir::new().expect("made");
    let root = env!("CARGO_MANIFEST_DIR");
    shell(
        dir.path(),
        &format!("cp -r '{root}/tests/fixtures/followed' b"),
    );
    let told = "400 readings";
    assert_output(
        dir.path(),
        "restore --from b/backup --data-dir new",
        0,
        told,
    );
    let key = fs::read_to_string(dir.path().join("b/key.txt")).expect("read");
    let node = Node::start_in(&dir.path().join("new"), &["--partitions", "auto"]);
    let request = node.request(
        Method::GET,
        "/items/acme/meters/calls?from=2025-05-01&to=2025-06-01",
    );
    let answer = ApiResponse::of(request.bearer_auth(key.trim())).await;
    assert_eq!(answer.json["total"], "399");
}
