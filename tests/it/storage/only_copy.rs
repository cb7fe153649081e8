//! A service goes back to Monday, and the nightly backup has the only copy of Tuesday's change.
//!
//! Invariant: `backup` refuses to overwrite it, whatever its kind, and however far the service has
//! grown since.

use std::path::Path;

use super::backup::{assert_output, shell};
use crate::kinds::{self, Change, bill};
use crate::node::{Node, client_builder, items};

/// How the service goes back.
#[derive(Debug, Clone, Copy)]
enum Slip {
    /// It is restored from an older backup, into new stores.
    Restore,
    /// A copy of its directory is put back, so the stores are those of the nightly backup.
    OldCopy,
}

async fn keeps_the_only_copy(change: &Change, slip: Slip, partitions: &str) {
    let dir = tempfile::tempdir();
    let flags = ["--partitions", partitions];
    let dir = dir.expect("made");
    let http = client_builder().build().expect("built");
    let start = |name: &str| Node::start_in(&dir.path().join(name), &flags);
    let back_up = |node: &Node, to: &str, code, text| {
        let command = format!("backup --url {} --to {to}", node.url());
        assert_output(dir.path(), &command, code, text)
    };
    let mut node = start("data");
    kinds::post_base(&http, node.url()).await;
    let monday = bill(&http, node.url()).await;
    back_up(&node, "nightly", 0, "Backed up");
    node.terminate();
    match slip {
        Slip::Restore => restore(dir.path(), "older"),
        Slip::OldCopy => shell(dir.path(), "cp -a data older"),
    }
    let node = start("data");
    change.make(&http, node.url()).await;
    let tuesday = bill(&http, node.url()).await;
    assert_ne!(tuesday, monday, "{}", change.name);
    back_up(&node, "nightly", 0, "Backed up");

    let mut older = start("older");
    back_up(&older, "nightly", 1, "keep this backup, and use a new");
    // More keys, commits and files than the backup has.
    let rounds = match slip {
        Slip::Restore => 1,
        Slip::OldCopy => 4,
    };
    for round in 0..rounds {
        older.post(&items("counted", 1_000 * round + 500, 50)).await;
        back_up(&older, "new", 0, "Backed up");
    }
    older.kill_and_restart(&flags);
    back_up(&older, "nightly", 1, "keep this backup, and use a new");
    restore(dir.path(), "kept");
    let kept = start("kept");
    let what = format!("{}, {slip:?}", change.name);
    assert_eq!(bill(&http, kept.url()).await, tuesday, "{what}");
    if partitions != "1" {
        kept.post(&items("other", 0, 10)).await;
        back_up(&kept, "nightly", 0, "Backed up");
    }
}

fn restore(dir: &Path, to: &str) {
    let command = format!("restore --from nightly --data-dir {to}");
    assert_output(dir, &command, 0, "Restored");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_service_does_not_overwrite_a_later_change_of_any_kind() {
    for change in kinds::changes() {
        keeps_the_only_copy(&change, Slip::Restore, "2").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_does_not_overwrite_a_later_change_of_any_kind() {
    for change in kinds::changes() {
        keeps_the_only_copy(&change, Slip::OldCopy, "1").await;
    }
}
