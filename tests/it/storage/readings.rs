//! Readings through backups, `repartition`, `verify`, `salvage`, erasure and purge.
//!
//! Invariant: no tool changes a meter or a list, and a purge leaves no id or dimension in any file.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::backup::{assert_output, shell};
use crate::api::meters::{measures, post, reading};
use crate::api::reading_list::listed;
use crate::node::{Node, items};

#[tokio::test(flavor = "multi_thread")]
async fn meters_survive_every_tool_and_are_erased_with_their_tenant() {
    let dir = TempDir::new().expect("made");
    let auto = ["--partitions", "auto"];
    let start = |name: &str| Node::start_in(&dir.path().join(name), &auto);
    let mut node = Node::start_in(&dir.path().join("data"), &["--partitions", "2"]);
    let run = |node: &Node, line: &str| {
        assert_output(dir.path(), &format!("{line} --url {}", node.url()), 0, "")
    };
    let all = (0..200).flat_map(|id| {
        [
            reading("a", id, 2, id, "s"),
            reading("gone", id, 2, 1, "secret"),
        ]
    });
    post(&node, "/readings", Value::from_iter(all)).await;
    run(&node, "backup --to backup");
    // No key is new after the first backup.
    let mut corrected = reading("a", 199, 3, "0.5", "l");
    corrected["revision"] = json!(1);
    post(&node, "/readings", corrected).await;
    post(&node, "/readings/voids", items("a", 198, 1)).await;
    run(&node, "backup --to backup");
    let expected = json!(["19503.5", "199", "197", "0.5"]);
    let list = listed(&node, "a", "").await;
    assert_eq!((list.len(), &list[198]["id"]), (199, &json!("199")));
    node.kill();
    for (line, said) in [
        ("verify --data-dir data", "all counts agree"),
        ("restore --from backup --data-dir restored", "Restored"),
        ("repartition --data-dir data --to one --into 1", ""),
        ("salvage --data-dir one --to salvaged", "nothing is missing"),
    ] {
        assert_output(dir.path(), line, 0, said);
    }
    for name in ["restored", "one", "salvaged", "data"] {
        let mut node = start(name);
        assert_eq!(measures(&node, "a", "").await, expected, "{name}");
        assert_eq!(listed(&node, "a", "").await, list, "{name}");
        shell(dir.path(), &format!("grep -rq secret {name}"));
        run(&node, "erase --prefix g --yes");
        assert_eq!(
            measures(&node, "gone", "").await,
            json!(["0", "0", null, null])
        );
        assert!(listed(&node, "gone", "").await.is_empty());
        run(&node, "purge");
        node.kill();
        shell(dir.path(), &format!("! grep -rq secret {name}"));
        assert_output(
            dir.path(),
            &format!("verify --data-dir {name}"),
            0,
            "all counts agree",
        );
    }
}
