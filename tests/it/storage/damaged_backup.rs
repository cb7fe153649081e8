//! Backups in which a bit has flipped.
//!
//! Invariant: no command takes a damaged backup for an intact one, and the next backup repairs it.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::backup::{assert_output, shell};
use crate::api::meters::{post, reading};
use crate::api::reading_list::listed;
use crate::node::{Node, items};
use headcount_model::ItemHash;

const BLOCK_BYTES: usize = 4096;
const READINGS: u64 = 1_200;

/// A service with every kind of data, and its backup in `dir/backup`.
async fn backed_up(dir: &Path, flags: &[&str]) -> Node {
    let node = Node::start(flags);
    let readings = (0..READINGS).map(|id| {
        let mut reading = reading(["a", "b"][id as usize % 2], id, 1 + id % 28, id, "large");
        // Ids that do not compress fill several blocks of each section.
        let hash = ItemHash::of_id(&id.to_string()).0;
        reading["id"] = json!(data_encoding::HEXLOWER.encode(&hash));
        reading
    });
    post(&node, "/readings", Value::from_iter(readings)).await;
    post(&node, "/events", items("a", 0, 400)).await;
    back_up(dir, &node);
    node
}

fn back_up(dir: &Path, node: &Node) -> String {
    let command = format!("backup --url {} --to backup", node.url());
    assert_output(dir, &command, 0, "1200 readings")
}

fn file_named(dir: &Path, prefix: &str) -> PathBuf {
    let mut entries = fs::read_dir(dir).expect("listed").flatten();
    let found = entries.find(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    found.expect("a file").path()
}

/// Flips a bit. Returns the intact content.
fn flip(file: &Path, offset: usize) -> Vec<u8> {
    let intact = fs::read(file).expect("read");
    let mut damaged = intact.clone();
    damaged[offset] ^= 1;
    fs::write(file, damaged).expect("written");
    intact
}

fn length(file: &Path) -> usize {
    fs::metadata(file).expect("a file").len() as usize
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_any_block_is_refused_by_name_and_fetched_again() {
    let dir = TempDir::new().expect("made");
    let (dir, node) = (
        dir.path(),
        backed_up(dir.path(), &["--partitions", "1"]).await,
    );
    let run = file_named(&dir.join("backup"), "run-");
    let name = run.strip_prefix(dir).expect("inside").display().to_string();
    let in_blocks = (10..length(&run)).step_by(BLOCK_BYTES);
    for offset in in_blocks.chain([5, length(&run) - 100]) {
        let intact = flip(&run, offset);
        let told = assert_output(dir, "restore --from backup --data-dir new", 1, &name);
        assert!(told.contains("headcount salvage"), "{told}");
        assert!(!dir.join("new").exists());
        back_up(dir, &node);
        assert!(fs::read(&run).expect("read") == intact, "at byte {offset}");
    }
    assert!(back_up(dir, &node).contains("400 items and 1200 readings of 2 tenants"));
    shell(dir, &format!("rm {name}"));
    assert_output(dir, "restore --from backup --data-dir new", 1, "salvage");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_small_files_of_a_partition_are_repaired_too() {
    let dir = TempDir::new().expect("made");
    let (dir, node) = (
        dir.path(),
        backed_up(dir.path(), &["--partitions", "2"]).await,
    );
    for prefix in ["BACKUP", "ORIGIN", "checkpoint-"] {
        let file = file_named(&dir.join("backup/p1of2"), prefix);
        flip(&file, length(&file) / 2);
        let name = format!("backup/p1of2/{prefix}");
        let restore = format!("restore --from backup --data-dir restored-{prefix}");
        assert_output(dir, &restore, 1, &name);
        assert_output(dir, "verify --data-dir backup", 1, &name);
        let salvage = format!("salvage --data-dir backup --to salvaged-{prefix}");
        assert_output(dir, &salvage, 0, "serve --partitions 2");
        let to_cluster = format!(
            "restore --from salvaged-{prefix} --data-dir c1-{prefix} --name c1 --counters c1 \
             --replicas 1"
        );
        assert_output(
            dir,
            &to_cluster,
            0,
            "400 items and 1200 readings in 2 partitions",
        );
        back_up(dir, &node);
        assert_output(dir, &restore, 0, "1200 readings");
    }
    assert_output(dir, "verify --data-dir backup", 0, "2 of 2 partitions");
    let other = Node::start(&["--partitions", "2"]);
    assert_output(
        dir,
        &format!("backup --url {} --to mixed", other.url()),
        0,
        "",
    );
    shell(dir, "rm -r mixed/p1of2; cp -R backup/p1of2 mixed");
    assert_output(dir, "verify --data-dir mixed", 1, "another service");
    assert_output(
        dir,
        "salvage --data-dir backup/p1of2 --to part",
        1,
        "not a whole service",
    );
}

/// Checks a report of `salvage` against the lists of `data_dir`. Returns the readings lost.
async fn check_report(report: &str, data_dir: &Path) -> u64 {
    let node = Node::start_in(data_dir, &[]);
    let mut left = 0;
    for tenant in ["a", "b"] {
        let kept = listed(&node, tenant, "limit=1000").await.len() as u64;
        let line = format!("The tenant {tenant:?} has lost");
        match READINGS / 2 - kept {
            0 => assert!(!report.contains(&line), "{report}"),
            1 => assert!(report.contains(&format!("{line} 1 reading.")), "{report}"),
            lost => assert!(
                report.contains(&format!("{line} {lost} readings")),
                "{report}"
            ),
        }
        left += kept;
    }
    assert!(report.contains(&format!("and {left} readings")), "{report}");
    READINGS - left
}

#[tokio::test(flavor = "multi_thread")]
async fn salvage_reports_the_readings_that_are_left_and_the_tenants_that_lost_any() {
    let dir = TempDir::new().expect("made");
    let (dir, _node) = (
        dir.path(),
        backed_up(dir.path(), &["--partitions", "1"]).await,
    );
    assert_output(dir, "restore --from backup --data-dir data", 0, "");
    let run = file_named(&dir.join("data"), "run-");
    let mut losses = Vec::new();
    for percent in [20, 40, 50, 60, 85] {
        let intact = flip(&run, length(&run) * percent / 100);
        let report = assert_output(
            dir,
            &format!("salvage --data-dir data --to {percent}"),
            0,
            "",
        );
        losses.push(check_report(&report, &dir.join(percent.to_string())).await);
        fs::write(&run, intact).expect("written");
    }
    assert!(
        losses.contains(&0) && losses.iter().any(|lost| *lost > 0),
        "{losses:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_and_a_single_file_are_verified_and_salvaged() {
    let dir = TempDir::new().expect("made");
    let (dir, node) = (
        dir.path(),
        backed_up(dir.path(), &["--partitions", "1"]).await,
    );
    let program = env!("CARGO_BIN_EXE_headcount");
    shell(
        dir,
        &format!("'{program}' backup --url {} --to - > file", node.url()),
    );
    shell(dir, "head -c -3 file > cut");
    assert_output(dir, "verify --data-dir cut", 1, "truncated");
    let run = file_named(&dir.join("backup"), "run-");
    for (backup, file) in [("backup", run), ("file", dir.join("file"))] {
        let verify = format!("verify --data-dir {backup}");
        assert_output(dir, &verify, 0, "400 items: all counts agree");
        // The lines follow the keys, and take about half of the file.
        flip(&file, length(&file) * 2 / 3);
        assert_output(dir, &verify, 1, "1 place is damaged");
        let to = format!("of-{backup}");
        assert_output(
            dir,
            &format!("restore --from {backup} --data-dir {to}"),
            1,
            "headcount salvage",
        );
        let report = assert_output(
            dir,
            &format!("salvage --data-dir {backup} --to {to}"),
            0,
            "400 items",
        );
        assert!(check_report(&report, &dir.join(&to)).await > 0);
        assert_output(
            dir,
            &format!("verify --data-dir {to}"),
            0,
            "all counts agree",
        );
    }
}
