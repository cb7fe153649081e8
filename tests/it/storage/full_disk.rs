//! A file system without free space: reads continue, posts are rejected and resume automatically.
//! Backups, erasures and purges lead out. A full target keeps its earlier backup, and a restore
//! without space removes what it wrote.
//!
//! Invariant: nothing of a rejected post counts, not even after a crash. What was acknowledged
//! stays. A command either works, or is refused with its cause and a remedy.

use std::fs;
use std::path::Path;

use reqwest::{Method, StatusCode};
use serde_json::json;
use tempfile::TempDir;

use super::backup::{assert_output, shell};
use crate::node::{ApiResponse, Node, items, run};
use headcount_testkit::small_disk::SmallDisk;
use headcount_testkit::wait;

/// Little memory, so that there are soon many runs.
const FLAGS: [&str; 2] = ["--memory-mb", "2"];

/// Number of items in a post.
const POST_ITEMS: u64 = 10_000;

/// Posts new items until a post is rejected. Returns the number of acknowledged items and the
/// rejection.
async fn post_until_refused(node: &Node, first: u64) -> (u64, ApiResponse) {
    for post in 0..500 {
        let from = first + post * POST_ITEMS;
        let answer = node.post(&items("full", from, POST_ITEMS)).await;
        if answer.status != StatusCode::OK {
            return (from, answer);
        }
    }
    panic!("the disk is larger than it should be");
}

async fn wait_until_ready(node: &Node) {
    wait::until("a node that is ready", async || {
        let answer = node.get("/readyz").await;
        match answer.status {
            StatusCode::OK => Ok(()),
            _ => Err(answer.text),
        }
    })
    .await;
}

/// Asserts what a node with a full disk still does, and what it reports.
async fn assert_full(node: &Node, counted: u64) {
    assert_eq!(node.count("full").await, counted);
    let path = "/items/full/count?consistency=strong";
    let strong = node.get(path).await;
    assert_eq!(strong.json["count"], json!(counted), "{}", strong.text);
    assert_eq!(strong.json["exact"], json!(true));
    for (id, is_counted) in [(0, true), (counted, false)] {
        let item = node.get(&format!("/items/full/ids/{id}")).await;
        assert_eq!(item.json["counted"], json!(is_counted), "{}", item.text);
    }
    assert_eq!(node.get("/healthz").await.status, 200);
    let ready = node.get("/readyz").await;
    ready.assert_problem(503, "not-ready");
    assert!(ready.text.contains("no room"), "{}", ready.text);
    assert_eq!(node.get("/readyz?for=reads").await.status, 200);
    let metrics = node.get("/metrics").await.text;
    let says = |line: &str| {
        assert!(
            metrics.lines().any(|metric| metric == line),
            "{line}:\n{metrics}"
        )
    };
    says("headcount_store_full 1");
    says("headcount_ready{for=\"writes\"} 0");
    says("headcount_ready{for=\"reads\"} 1");
    let refused = node.post(&items("full", counted, 1)).await;
    refused.assert_problem(503, "disk-full");
}

#[tokio::test]
async fn a_full_disk_keeps_reading_and_posts_resume() {
    let Some(disk) = SmallDisk::mount(14) else {
        return;
    };
    disk.take(6);
    let data_dir = disk.path().join("data");
    let mut node = Node::start_in(&data_dir, &FLAGS);
    let (counted, refused) = post_until_refused(&node, 0).await;
    refused.assert_problem(503, "disk-full");
    assert!(counted > 0);
    assert_full(&node, counted).await;

    // Killed and started again without free space: the rejected items have left no trace.
    node.kill();
    disk.fill();
    node = Node::start_in(&data_dir, &FLAGS);
    assert_eq!(node.count("full").await, counted);
    // The start released the reserve.
    disk.fill();
    let (counted, refused) = post_until_refused(&node, counted).await;
    refused.assert_problem(503, "disk-full");
    assert_full(&node, counted).await;
    let stopped = node.terminate();
    assert_eq!(stopped.code(), Some(0), "a clean stop needs no room");
    assert_verifies(&data_dir, counted);

    node = Node::start_in(&data_dir, &FLAGS);
    assert_eq!(node.count("full").await, counted);
    disk.free();
    wait_until_ready(&node).await;
    let resumed = node.post(&items("full", counted, POST_ITEMS)).await;
    assert_eq!(resumed.status, 200, "{}", resumed.text);
    let counted = counted + POST_ITEMS;
    assert_eq!(node.count("full").await, counted);
    assert_eq!(node.terminate().code(), Some(0));
    assert_verifies(&data_dir, counted);
}

#[track_caller]
fn assert_verifies(data_dir: &Path, items: u64) {
    let verified = run(&["verify", "--data-dir", &data_dir.display().to_string()]);
    let expected = format!("1 tenant, {items} items: all counts agree\n");
    assert_eq!(verified.stdout, expected, "{}", verified.stderr);
}

/// A service on a small disk, and a directory with room for its backups.
struct Small {
    node: Node,
    disk: SmallDisk,
    flags: Vec<&'static str>,
    dir: TempDir,
    restores: u32,
}

impl Small {
    fn start(mib: u64, flags: &[&'static str]) -> Option<Self> {
        let disk = SmallDisk::mount(mib)?;
        Some(Self {
            node: Node::start_in(&disk.path().join("data"), flags),
            disk,
            flags: flags.to_vec(),
            dir: TempDir::new().expect("made"),
            restores: 0,
        })
    }

    async fn post(&self, tenant: &str, first: u64, count: u64) {
        let posted = self.node.post(&items(tenant, first, count)).await;
        assert_eq!(posted.status, 200, "{}", posted.text);
    }

    /// Posts to `full` until all partitions refuse. Returns its count.
    async fn fill(&self) -> u64 {
        let mut next = 0;
        loop {
            let (counted, refused) = post_until_refused(&self.node, next).await;
            if refused.json["type"] == "urn:headcount:problem:disk-full" {
                self.disk.fill();
                return self.node.count("full").await;
            }
            next = counted + POST_ITEMS;
        }
    }

    /// Runs a command against the service. Another program then takes all free space.
    #[track_caller]
    fn assert_output(&self, command: &str, code: i32, text: &str) -> String {
        let told = self.tells_only(command, code, text);
        self.disk.fill();
        told
    }

    #[track_caller]
    fn tells_only(&self, command: &str, code: i32, text: &str) -> String {
        let command = format!("{command} --url {}", self.node.url());
        assert_output(self.dir.path(), &command, code, text)
    }

    /// Restarts after `kill -9` or a clean stop, each without free space.
    fn restart(&mut self, is_killed: bool) {
        if is_killed {
            self.node.kill();
        } else {
            assert_eq!(self.node.terminate().code(), Some(0));
        }
        self.disk.fill();
        self.node = Node::start_in(&self.disk.path().join("data"), &self.flags);
        self.disk.fill();
    }

    /// Continues the backup, and starts a service from it.
    fn restored(&mut self) -> Node {
        self.assert_output("backup --to backup", 0, "Backed up");
        self.restores += 1;
        let to = format!("restored-{}", self.restores);
        let restore = format!("restore --from backup --data-dir {to}");
        assert_output(self.dir.path(), &restore, 0, "Restored");
        Node::start_in(&self.dir.path().join(to), &self.flags)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_filled_its_disk_is_backed_up_erases_purges_and_goes_on() {
    for (mib, partitions) in [(6, "1"), (11, "2")] {
        let flags = ["--memory-mb", "4", "--partitions", partitions];
        let Some(mut small) = Small::start(mib, &flags) else {
            return;
        };
        let event = |id: u64| json!({"tenant": "keep", "id": id, "time": 1_746_100_800});
        let events = small.node.request(Method::POST, "/events");
        let posted = ApiResponse::of(events.json(&Vec::from_iter((0..1_000).map(event)))).await;
        assert_eq!(posted.status, 200, "{}", posted.text);
        let counted = small.fill().await;
        let restored = small.restored();
        assert_eq!(restored.count("full").await, counted);
        let usage = "usage keep --from 2025-05-01 --to 2025-05-02";
        let expected = small.assert_output(usage, 0, "1,000");
        let usage = format!("{usage} --url {}", restored.url());
        assert_output(small.dir.path(), &usage, 0, &expected);

        small.assert_output("erase full --yes", 0, "");
        small.tells_only("purge", 0, "Purged");
        small.disk.free();
        wait_until_ready(&small.node).await;
        small.post("keep", 1_000, 1).await;
        let restored = small.restored();
        for node in [&small.node, &restored] {
            assert_eq!(node.count("keep").await, 1_001);
            assert_eq!(node.count("full").await, 0);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn erasures_and_backups_need_no_free_byte_and_outlast_restarts() {
    let Some(mut small) = Small::start(24, &["--memory-mb", "4", "--partitions", "2"]) else {
        return;
    };
    for tenant in ["a", "b", "c", "keep"] {
        small.post(tenant, 0, 500).await;
    }
    small.disk.fill();
    let counted = small.fill().await;
    for (tenant, is_killed) in [("a", true), ("b", false), ("c", true)] {
        small.assert_output(&format!("erase {tenant} --yes"), 0, "");
        small.restart(is_killed);
        let restored = small.restored();
        for node in [&small.node, &restored] {
            assert_eq!(node.count(tenant).await, 0);
            assert_eq!(node.count("full").await, counted);
        }
    }
    small.assert_output("erase full --yes", 0, "");
    small.restart(true);
    small.assert_output("purge", 0, "Purged");
    small.restart(true);
    assert_eq!(small.restored().count("keep").await, 500);
    assert_eq!(small.node.count("full").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_refuses_a_void_and_reopens_a_name() {
    let Some(small) = Small::start(8, &FLAGS) else {
        return;
    };
    small.post("keep", 0, 10).await;
    small.fill().await;
    let void = || ApiResponse::of(small.node.request(Method::DELETE, "/items/keep/ids/1"));
    let refused = void().await;
    refused.assert_problem(503, "disk-full");
    assert!(refused.text.contains("Free some space"), "{}", refused.text);
    assert_eq!(small.node.count("keep").await, 10);

    small.tells_only("erase full --reopen --yes", 0, "reopened");
    wait_until_ready(&small.node).await;
    assert_eq!(void().await.status, 200);
    small.post("full", 0, 3).await;
    assert_eq!(small.node.count("full").await, 3);
    assert_eq!(small.node.count("keep").await, 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_names_the_bytes_that_it_lacks() {
    let Some(mut small) = Small::start(24, &[]) else {
        return;
    };
    small.post("gone", 0, 100).await;
    for post in 0..16 {
        small.post("keep", post * POST_ITEMS, POST_ITEMS).await;
    }
    // A clean stop writes both tenants into one run, and leaves the reserve to the other program.
    small.restart(false);
    small.assert_output("erase gone --yes", 0, "");
    let told = small.tells_only("purge", 1, "free that much on its disk");
    let reopen = "erase gone --reopen --yes --retry-for-s 0s";
    small.tells_only(reopen, 1, "it lacks about");
    assert_eq!(small.node.post(&items("gone", 0, 1)).await.status, 422);
    assert_eq!(small.node.count("keep").await, 16 * POST_ITEMS);

    let (_, rest) = told.split_once("it lacks about ").expect("a number");
    let lacking = rest.split(' ').next().and_then(|word| word.parse().ok());
    let lacking: u64 = lacking.expect("a number");
    assert!(lacking < 16 * POST_ITEMS * 14, "{told}");
    small.disk.free_bytes(lacking);
    small.assert_output("purge", 0, "Purged");
    assert_eq!(small.node.count("keep").await, 16 * POST_ITEMS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_completes_an_erasure_that_only_one_partition_had_room_for() {
    let Some(mut small) = Small::start(24, &["--memory-mb", "4", "--partitions", "2"]) else {
        return;
    };
    small.post("gone", 0, 1_000).await;
    small.post("keep", 0, 100).await;
    // Its partition then has a manifest of version 5, and needs no new one for a mark.
    small.tells_only("void --tenant=keep --id=0", 0, "");
    assert_eq!(small.node.terminate().code(), Some(0));
    for partition in ["p0of2", "p1of2"] {
        let dir = small.node.data_dir().join(partition);
        let _ = fs::remove_file(dir.join("journal-spare.tmp"));
        if fs::read(dir.join("MANIFEST")).expect("read")[4] < 5 {
            fs::remove_file(dir.join("room-last.tmp")).expect("removed");
        }
    }
    small.disk.fill();
    small.node = Node::start_in(&small.disk.path().join("data"), &small.flags);
    small.assert_output("erase gone --yes --retry-for-s 0s", 1, "has no room");
    small.tells_only("purge --retry-for-s 30s", 0, "Purged");
    assert_eq!(small.node.count("gone").await, 0);
    assert_eq!(small.node.count("keep").await, 99);
}

/// The paths of all files and directories below `dir`.
fn tree(dir: &Path) -> Vec<std::path::PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.expect("listed").path()));
    paths.extend(paths.clone().iter().flat_map(|path| tree(path)));
    paths.sort();
    paths
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_or_a_restore_to_a_full_disk_changes_nothing() {
    for partitions in ["1", "2"] {
        let Some(disk) = SmallDisk::mount(8) else {
            return;
        };
        let node = Node::start(&["--partitions", partitions]);
        let dir = disk.path();
        let backup = format!("backup --url {} --to backup", node.url());
        assert_eq!(node.post(&items("asd", 0, 1_000)).await.status, 200);
        assert_output(dir, &backup, 0, "Backed up");
        assert_eq!(node.post(&items("asd", 0, 30_000)).await.status, 200);
        let restore = "restore --from backup --data-dir data";
        for free in [0, 4_096, 16_384, 100_000] {
            disk.fill();
            disk.free_bytes(free);
            let before = tree(dir);
            for command in [&backup, restore] {
                let told = assert_output(dir, command, 1, "free some space on that disk");
                assert_eq!(tree(dir), before, "{told}");
            }
        }
        disk.free();
        assert_output(dir, restore, 0, "Restored 1000 items");
        assert_output(dir, &backup, 0, "30000 items");
    }
}

/// Earlier releases have set no space aside for the way out.
#[tokio::test(flavor = "multi_thread")]
async fn directories_of_releases_are_read_on_a_full_disk_and_need_little_for_the_rest() {
    let root = env!("CARGO_MANIFEST_DIR");
    for (fixture, count) in [("events", 515), ("voids", 390), ("66e5c767", 120)] {
        let Some(disk) = SmallDisk::mount(16) else {
            return;
        };
        // Without its API keys, and without holes, which no journal of a node has.
        let from = format!("'{root}'/tests/fixtures/{fixture}/folder");
        let script = format!("cp -r --sparse=never {from} data; rm -f data/KEYS; chmod -R go= .");
        shell(disk.path(), &script);
        disk.fill();
        let flags = vec!["--partitions", "auto"];
        // Its totals are derived first. The node may set aside what is left of the space for that.
        let has_events = fixture != "66e5c767";
        if has_events {
            let serve = "serve --data-dir data --partitions auto --listen 127.0.0.1:0";
            assert_output(disk.path(), serve, 1, "Nothing was changed");
            disk.free_bytes(128 << 10);
        }
        let node = Node::start_in(&disk.path().join("data"), &flags);
        disk.fill();
        let mut small = Small {
            node,
            disk,
            flags,
            dir: TempDir::new().expect("made"),
            restores: 0,
        };
        assert_eq!(small.node.count("asd").await, count);
        if !has_events {
            small.assert_output("backup --to backup", 1, "free some space");
        }
        small.disk.free_bytes(1 << 20);
        assert_eq!(small.restored().count("asd").await, count);
        small.disk.free_bytes(1 << 20);
        small.tells_only("erase asd --yes", 0, "");
        small.assert_output("purge", 0, "Purged");
        assert_eq!(small.restored().count("asd").await, 0);
    }
}
