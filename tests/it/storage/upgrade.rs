//! Deletions, expiries, purges, reopenings, backups and restores on what earlier releases wrote.
//!
//! Invariant: each keeps what the earlier release had acknowledged and taken back, also after a
//! crash. `tests/fixtures/README.md` lists what the fixtures have.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::backup::{assert_output, shell};
use crate::api::meters::post;
use crate::node::{ApiResponse, Node, items};
use headcount_model::Decimal;

pub(super) const AUTO: [&str; 2] = ["--partitions", "auto"];

/// What a service has. Its tenant `asd` has the ids 110 to 114, which are of 1 May if any id is.
#[derive(Debug, Clone, Copy)]
struct Contents {
    count: u64,
    first_of_may: u64,
    /// An id of `asd` that is voided.
    voided: Option<u64>,
    erased: &'static [&'static str],
    /// What `acme` cost in May, in all and for the model `large`, if that is to be checked.
    cost: Option<[&'static str; 2]>,
}

const FOLDER: Contents = Contents {
    count: 290,
    first_of_may: 190,
    voided: Some(100),
    erased: &["gone", "left"],
    cost: None,
};
const BACKUP: Contents = Contents {
    count: 280,
    first_of_may: 200,
    voided: Some(0),
    erased: &["gone"],
    cost: None,
};
const METERED_FOLDER: Contents = Contents {
    cost: Some(["141.25", "120"]),
    ..FOLDER
};
const METERED_BACKUP: Contents = Contents {
    cost: Some(["135", "115"]),
    ..BACKUP
};
const VOIDS: Contents = Contents {
    count: 390,
    first_of_may: 0,
    voided: Some(495),
    ..FOLDER
};
const EVENTS: Contents = Contents {
    count: 515,
    first_of_may: 400,
    voided: None,
    erased: &[],
    cost: None,
};
const PLAIN: Contents = Contents {
    count: 120,
    first_of_may: 0,
    ..EVENTS
};

/// The data directories and backups of each format.
const SOURCES: [(&str, &str, Contents); 16] = [
    ("e47c679f", "folder", METERED_FOLDER),
    ("e47c679f", "backup", METERED_BACKUP),
    ("e47c679f", "whole.backup", METERED_BACKUP),
    ("45cdcaf3", "folder", METERED_FOLDER),
    ("45cdcaf3", "backup", METERED_BACKUP),
    ("45cdcaf3", "whole.backup", METERED_BACKUP),
    ("a7edb554", "folder", METERED_FOLDER),
    ("a7edb554", "backup", METERED_BACKUP),
    ("a7edb554", "whole.backup", METERED_BACKUP),
    ("a7b70edb", "folder", FOLDER),
    ("a7b70edb", "backup", BACKUP),
    ("voids", "folder", VOIDS),
    ("voids", "whole.backup", VOIDS),
    ("events", "folder", EVENTS),
    ("events", "whole.backup", EVENTS),
    ("66e5c767", "folder", PLAIN),
];

/// This release on a copy of a fixture.
pub(super) struct Upgraded {
    pub node: Node,
    pub dir: TempDir,
}

impl Upgraded {
    /// Opens the data directory `folder`, or restores a backup.
    pub(super) fn from(release: &str, source: &str) -> Self {
        println!("{release}/{source}");
        let dir = TempDir::new().expect("made");
        let root = env!("CARGO_MANIFEST_DIR");
        let copy = format!("cp -r '{root}'/tests/fixtures/{release}/* .");
        shell(dir.path(), &format!("{copy}; chmod -R go= .; rm -f */KEYS"));
        let node = match source {
            "folder" => Node::start_in(&dir.path().join(source), &AUTO),
            backup => restored(dir.path(), backup),
        };
        Self { node, dir }
    }

    pub(super) fn run(&self, command: &str) {
        let command = format!("{command} --url {}", self.node.url());
        assert_output(self.dir.path(), &command, 0, "");
    }

    /// Asserts the contents now, and after `kill -9`, and that a recount agrees.
    async fn has(&mut self, contents: Contents) {
        assert_has(&self.node, contents).await;
        self.crash_and_verify();
        assert_has(&self.node, contents).await;
    }

    /// Kills the service, recounts its data directory, and starts it again.
    pub(super) fn crash_and_verify(&mut self) {
        self.node.kill();
        let verify = format!("verify --data-dir {}", self.node.data_dir().display());
        assert_output(self.dir.path(), &verify, 0, "all counts agree");
        self.node.kill_and_restart(&AUTO);
    }

    /// Voids five ids, and returns what is left.
    fn void(&self, before: Contents) -> Contents {
        self.run("void asd 110 111 112 113 114");
        Contents {
            count: before.count - 5,
            first_of_may: before.first_of_may.saturating_sub(5),
            ..before
        }
    }

    fn runs(&self) -> BTreeSet<PathBuf> {
        let list = |dir: &Path| dir.read_dir().into_iter().flatten().flatten();
        let all = list(self.node.data_dir()).flat_map(|entry| list(&entry.path()).chain([entry]));
        let runs = all.filter(|entry| entry.file_name().to_string_lossy().starts_with("run-"));
        runs.map(|run| run.path()).collect()
    }
}

/// Restores a backup, and serves it without keys.
pub(super) fn restored(dir: &Path, backup: &str) -> Node {
    shell(dir, &format!("rm -rf of-{backup}"));
    let restore = format!("restore --from {backup} --data-dir of-{backup}");
    assert_output(dir, &restore, 0, "Restored");
    shell(dir, &format!("rm -f of-{backup}/KEYS.missing"));
    Node::start_in(&dir.join(format!("of-{backup}")), &AUTO)
}

async fn assert_has(node: &Node, contents: Contents) {
    if let Some(id) = contents.voided {
        assert_eq!(node.post(&items("asd", id, 1)).await.json["new"], 0);
        let item = node.get(&format!("/items/asd/ids/{id}")).await;
        assert_eq!(item.json["voided"], true);
    }
    assert_eq!(node.count("asd").await, contents.count);
    for measure in ["distinct", "new"] {
        let path = format!("/items/asd/usage?from=2025-05-01&to=2025-05-02&measure={measure}");
        assert_eq!(
            node.get(&path).await.json["total"],
            contents.first_of_may,
            "{measure}"
        );
    }
    // Whatever is seen on several days is new on one.
    let total = async |measure| {
        let path = format!("/items/asd/usage?from=2025-05-01&to=2025-06-01&measure={measure}");
        node.get(&path).await.json["total"].clone()
    };
    assert_eq!(total("new").await, total("distinct").await);
    let filters = ["", "&where=model:large"];
    for (cost, filter) in contents.cost.into_iter().flatten().zip(filters) {
        let path = format!("/items/acme/meters/cost?from=2025-05-01&to=2025-06-01{filter}");
        assert_eq!(node.get(&path).await.json["total"], cost, "{filter}");
        let path = format!("/items/acme/readings?meter=cost{filter}");
        let listed = node.get(&path).await.json;
        let entries = listed["readings"].as_array().expect("a list").iter();
        let value = |entry: &Value| Decimal::value(entry["values"]["cost"].as_str()?).ok();
        let sum = entries
            .filter_map(value)
            .fold(Decimal::ZERO, |sum, cost| sum + cost);
        assert_eq!(sum.to_string(), cost, "{filter}");
    }
    for tenant in ["asd", "gone", "left"] {
        let dry_run = node.request(Method::DELETE, &format!("/tenants/{tenant}?dry_run=true"));
        let is_erased = contents.erased.contains(&tenant);
        let told = ApiResponse::of(dry_run).await.json;
        assert_eq!(told["erased"], is_erased, "{tenant}");
    }
    for tenant in contents.erased {
        assert_eq!(node.count(tenant).await, 0);
        assert_eq!(node.post(&items(tenant, 0, 1)).await.status, 422);
    }
}

const EMPTY: Contents = Contents { count: 0, ..PLAIN };

#[tokio::test(flavor = "multi_thread")]
async fn directories_open_and_backups_restore_with_their_events_voids_and_marks() {
    for (release, source, contents) in SOURCES {
        let mut service = Upgraded::from(release, source);
        assert_eq!(
            service.node.post(&items("asd", 110, 5)).await.json["new"],
            0
        );
        service.has(contents).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_ids_are_voided() {
    for (release, source, contents) in SOURCES {
        let mut service = Upgraded::from(release, source);
        let left = service.void(contents);
        assert_eq!(
            service.node.post(&items("asd", 110, 5)).await.json["new"],
            0
        );
        service.has(left).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_tenants_are_erased_purged_and_reopened() {
    for (release, source, contents) in SOURCES {
        let mut service = Upgraded::from(release, source);
        let old_runs = service.runs();
        service.run("erase asd gone left --yes");
        let erased = &["asd", "gone", "left"];
        service.has(Contents { erased, ..EMPTY }).await;
        service.run("purge");
        service.has(Contents { erased, ..EMPTY }).await;
        assert!(!old_runs.is_empty() && !service.runs().is_superset(&old_runs));
        service.run("erase asd gone left --yes --reopen");
        service.has(EMPTY).await;
        // Also the ids that were voided.
        let posted = service.node.post(&items("asd", 0, 600)).await;
        assert_eq!(posted.json["new"], 600, "{contents:?}");
        service
            .has(Contents {
                count: 600,
                ..EMPTY
            })
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_marks_are_purged_and_reopened_and_old_voids_stay() {
    for (release, source, contents) in SOURCES
        .into_iter()
        .filter(|source| source.2.voided.is_some())
    {
        let mut service = Upgraded::from(release, source);
        service.run("purge");
        service.has(contents).await;
        service.run("erase gone --yes --reopen");
        assert_eq!(service.node.post(&items("gone", 0, 7)).await.json["new"], 7);
        let erased = &contents.erased[1..];
        service.has(Contents { erased, ..contents }).await;
        assert_eq!(service.node.count("gone").await, 7);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_backup_has_the_old_contents_and_later_voids() {
    for (release, source, contents) in SOURCES {
        let service = Upgraded::from(release, source);
        service.run("backup --to new");
        assert_has(&restored(service.dir.path(), "new"), contents).await;
        let left = service.void(contents);
        service.run("backup --to new");
        assert_has(&restored(service.dir.path(), "new"), left).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_directories_are_continued() {
    continues_the_backup("a7b70edb", FOLDER).await;
    continues_the_backup("a7edb554", METERED_FOLDER).await;
    continues_the_backup("45cdcaf3", METERED_FOLDER).await;
    continues_the_backup("e47c679f", METERED_FOLDER).await;
}

async fn continues_the_backup(release: &str, contents: Contents) {
    let service = Upgraded::from(release, "folder");
    let back_up = || {
        service.run("backup --to backup");
        restored(service.dir.path(), "backup")
    };
    assert_has(&back_up(), contents).await;
    let left = service.void(contents);
    service.run("purge");
    assert_has(&back_up(), left).await;
    service.run("erase gone --yes --reopen");
    service.node.post(&items("gone", 0, 7)).await;
    let node = back_up();
    let erased = &["left"];
    assert_has(&node, Contents { erased, ..left }).await;
    assert_eq!(node.count("gone").await, 7);
}

/// Its first backup after the upgrade has fewer keys than the one that it replaces.
#[tokio::test(flavor = "multi_thread")]
async fn the_backup_directory_of_a7b70edb_is_continued_after_a_purge() {
    let service = Upgraded::from("a7b70edb", "folder");
    for command in ["erase asd --yes", "purge", "backup --to backup"] {
        service.run(command);
    }
    let node = restored(service.dir.path(), "backup");
    let erased = &["asd", "gone", "left"];
    assert_has(&node, Contents { erased, ..EMPTY }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_readings_have_no_ids_until_they_are_posted_again() {
    for (source, contents) in [("folder", METERED_FOLDER), ("whole.backup", METERED_BACKUP)] {
        let mut service = Upgraded::from("a7edb554", source);
        let ids = async |node: &Node| {
            let listed = node.get("/items/acme/readings").await.json;
            let entries = listed["readings"].as_array().expect("a list").iter();
            BTreeSet::from_iter(entries.map(|entry| entry["id"].as_str().map(str::to_owned)))
        };
        assert_eq!(ids(&service.node).await, [None].into());
        // An outranked revision, a voided id, and a later retry.
        let again = ["3", "15", "140"].map(|id| {
            json!({
                "tenant": "acme", "id": id, "time": "2025-05-09T00:00:00Z", "values": {"cost": 7},
            })
        });
        let post = service.node.request(Method::POST, "/readings").json(&again);
        assert_eq!(ApiResponse::of(post).await.status, 200);
        service.has(contents).await;
        let named = [None, Some("140".to_owned()), Some("3".to_owned())];
        assert_eq!(ids(&service.node).await, named.into());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_records_that_span_blocks_are_converted_and_salvaged() {
    let dir = TempDir::new().expect("made");
    let root = env!("CARGO_MANIFEST_DIR");
    let backup = format!("{root}/tests/fixtures/a7edb554/whole.backup");
    assert_output(
        dir.path(),
        &format!("restore --from {backup} --data-dir old"),
        0,
        "Restored",
    );
    assert_output(dir.path(), "verify --data-dir old", 0, "all counts agree");
    assert_output(dir.path(), "salvage --data-dir old --to salvaged", 0, "");
    for name in ["old", "salvaged"] {
        let node = Node::start_in(&dir.path().join(name), &AUTO);
        assert_has(&node, METERED_BACKUP).await;
        let wide = node.get("/items/wide/readings").await.json;
        assert_eq!(wide["readings"].as_array().map(Vec::len), Some(2 * 400));
    }
}

/// Asserts the measures of the tenant `busy`, and returns its list.
async fn assert_busy(node: &Node) -> Value {
    for (query, total) in [
        ("measure=sum", "622335"),
        ("measure=count&where=model:l", "715"),
        ("where=user:u1", "86280"),
        ("where=user:alias&step=hour", "400"),
        ("measure=max", "1429"),
        ("measure=distinct&of=user", "234"),
        ("measure=digest", "6615278270940541713678526555"),
        ("measure=latest&where=model:l", "1428"),
    ] {
        let path = format!("/items/busy/meters/tokens?from=2025-05-01&to=2025-05-02&{query}");
        assert_eq!(node.get(&path).await.json["total"], total, "{query}");
    }
    node.get("/items/busy/readings?limit=10000").await.json
}

#[tokio::test(flavor = "multi_thread")]
async fn old_chunks_give_the_same_answers_in_place_salvaged_and_rewritten() {
    assert_chunks_are_kept("45cdcaf3").await;
    assert_chunks_are_kept("e47c679f").await;
}

async fn assert_chunks_are_kept(release: &str) {
    let mut service = Upgraded::from(release, "whole.backup");
    let listed = assert_busy(&service.node).await;
    let old_runs = service.runs();
    let dir = service.dir.path();
    assert_output(
        dir,
        "restore --from whole.backup --data-dir old",
        0,
        "Restored",
    );
    assert_output(dir, "salvage --data-dir old --to salvaged", 0, "");
    assert_eq!(
        assert_busy(&Node::start_in(&dir.join("salvaged"), &AUTO)).await,
        listed
    );
    // The first purge rewrites one of the two runs, and the second both.
    for tenant in ["gone", "acme"] {
        service.run(&format!("erase {tenant} --yes"));
        service.run("purge");
        service.has(BACKUP).await;
        assert_eq!(assert_busy(&service.node).await, listed);
    }
    assert!(service.runs().is_disjoint(&old_runs));
}

#[tokio::test(flavor = "multi_thread")]
async fn old_readings_expire_and_later_ones_are_unchanged() {
    // Within the summaries of `busy`, and after the first readings of `acme`.
    const HORIZON: &str = "2025-05-01T14:07:00Z";
    let kept = async |node: &Node| {
        let mut answers = Vec::new();
        for path in [
            "/meters/tokens?by=model&",
            "/items/acme/readings?",
            "/items/busy/readings?",
        ] {
            let answer = node
                .get(&format!("{path}from={HORIZON}&to=2025-06-01&limit=1000"))
                .await;
            assert_eq!(answer.status, 200, "{}", answer.text);
            answers.push(["tenants", "readings"].map(|field| answer.json[field].clone()));
        }
        answers
    };
    for (release, source, contents) in SOURCES.into_iter().filter(|source| source.1 == "folder") {
        let mut service = Upgraded::from(release, source);
        let before = kept(&service.node).await;
        service.run(&format!("expire --before {HORIZON} --yes --force"));
        if contents.cost.is_some() {
            let retry =
                json!({"tenant": "acme", "id": 140, "time": HORIZON, "values": {"tokens": 7}});
            post(&service.node, "/readings", retry).await;
        }
        service
            .has(Contents {
                cost: None,
                ..contents
            })
            .await;
        assert_eq!(kept(&service.node).await, before);
        let may = service.node.get("/meters/tokens?from=2025-05-01").await;
        may.assert_problem(410, "expired");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_horizons_and_stubs_still_reject_retries_and_accept_corrections() {
    for (release, source, horizon, tokens) in [
        ("horizon", "folder", "2025-05-03T00:00:00Z", 4_400),
        ("horizon", "whole.backup", "2025-05-02T00:00:00Z", 2_500),
        ("4553564f", "folder", "2025-05-03T00:00:00Z", 4_400),
        ("4553564f", "backup", "2025-05-02T00:00:00Z", 2_500),
        ("4553564f", "cluster-backup", "2025-05-02T00:00:00Z", 2_500),
    ] {
        let mut service = Upgraded::from(release, source);
        assert_expired(&service.node, horizon, tokens).await;
        // Two retries with a later time, and a correction. Only the correction counts.
        let readings = [(50, 1, 7), (120, 0, 7), (51, 2, 3)].map(|(id, revision, amount)| {
            json!({
                "tenant": "acme", "id": id, "revision": revision,
                "time": "2025-05-04T12:00:00Z", "values": {"tokens": amount},
            })
        });
        post(&service.node, "/readings", json!(readings)).await;
        service.run("purge --readings");
        service.crash_and_verify();
        assert_expired(&service.node, horizon, tokens + 3).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_first_versions_are_found_by_retries_corrections_and_voids() {
    async fn totals(node: &Node, meter: &str) -> String {
        let path = format!("/meters/{meter}?from=2025-05-01&to=2025-05-03");
        let page = node.get(&path).await.json;
        let tenants = page["tenants"].as_array().expect("a list").iter();
        Vec::from_iter(tenants.filter_map(|tenant| tenant["total"].as_str())).join(" ")
    }
    let mut service = Upgraded::from("first-versions", "whole.backup");
    let tokens = "178066 20 22 24 14 14 16 32 34 36 38";
    assert_eq!(totals(&service.node, "tokens").await, tokens);
    // Two retries with a later time, and two corrections.
    let readings = [
        ("busy", 300, 0),
        ("s7", 1, 0),
        ("busy", 500, 1),
        ("s8", 0, 1),
    ];
    let readings = readings.map(|(tenant, id, revision)| {
        json!({
            "tenant": tenant, "id": id, "revision": revision,
            "time": "2025-05-02T12:00:00Z", "values": {"tokens": 7},
        })
    });
    post(&service.node, "/readings", json!(readings)).await;
    let void = json!({"tenant": "busy", "id": 100});
    post(&service.node, "/readings/voids", void).await;
    service.run("purge --readings");
    service.crash_and_verify();
    let tokens = "177572 20 22 24 14 14 16 32 34 25 38";
    assert_eq!(totals(&service.node, "tokens").await, tokens);
    assert_eq!(totals(&service.node, "calls").await, "598");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_journal_with_packed_readings_is_replayed() {
    let mut service = Upgraded::from("packed", "folder");
    service.crash_and_verify();
    for (tenant, total) in [("a", "57.5"), ("b", "45")] {
        let path = format!("/items/{tenant}/meters/cost?from=2025-05-01&to=2025-06-01");
        assert_eq!(service.node.get(&path).await.json["total"], total);
    }
    let corrected = service.node.get("/items/a/readings/1").await.json;
    assert_eq!(corrected["meters"]["cost"]["dimensions"]["model"], "é");
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_estimates_lose_to_a_late_settlement_which_the_books_bill() {
    for (source, late) in [("folder", 7), ("whole.backup", 0)] {
        let mut service = Upgraded::from("reservations", source);
        service.crash_and_verify();
        let time = "2025-05-02T12:00:00Z";
        let settled =
            json!({"tenant": "acme", "id": "open", "time": time, "values": {"tokens": 5}});
        post(&service.node, "/readings", settled).await;
        let path = "/items/acme/meters/tokens?from=2025-05-01&to=2025-06-01";
        let total = service.node.get(path).await.json["total"].take();
        assert_eq!(total, (1_355 + late).to_string());
        let close = format!("close books --to 2025-07-01 --url {}", service.node.url());
        let adjustment = format!("2025-05-01 to 2025-06-01  {}  ", 5 + late);
        assert_output(service.dir.path(), &close, 0, &adjustment);
    }
}

/// Asserts the horizon, one stub, and the `tokens` of `acme` from the horizon on.
async fn assert_expired(node: &Node, horizon: &str, tokens: u64) {
    assert_eq!(node.get("/expire").await.json["expired_before"], horizon);
    let stub = node.get("/items/acme/readings/50").await.json;
    assert_eq!(stub["expired"], json!({"tokens": 1}));
    let meter = "/items/acme/meters/tokens?to=2025-06-01";
    let kept = node.get(&format!("{meter}&from={horizon}")).await;
    assert_eq!(kept.json["total"], tokens.to_string());
    let may = node.get(&format!("{meter}&from=2025-05-01")).await;
    may.assert_problem(410, "expired");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_books_are_continued() {
    assert_books_are_continued("45cdcaf3").await;
    assert_books_are_continued("e47c679f").await;
}

async fn assert_books_are_continued(release: &str) {
    let service = Upgraded::from(release, "folder");
    assert_busy(&service.node).await;
    let close = |to: &str| {
        let command = format!("close books --to {to} --json --url {}", service.node.url());
        let printed = assert_output(service.dir.path(), &command, 0, "");
        let rows = printed
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            .filter(|row| row["warning"].is_null());
        Vec::from_iter(rows.filter(|row| row["meter"] == "cost" || row["tenant"] != "acme"))
    };
    let billed = close("2025-05-04 --stop-meter cost")
        .into_iter()
        .map(|row| row["value"].clone());
    let mut billed = Vec::from_iter(billed);
    billed.sort_by_key(Value::to_string);
    assert_eq!(billed, ["-1.25", "-10", "15", "2.5"]);
    assert_eq!(close("2025-05-05"), [""; 0]);
    // Compares the stored entries and measures too, and not only the digests.
    assert_eq!(close("2025-05-06 --recheck --meter cost"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn books_of_0_7_keep_their_stopped_meter_and_their_expired_period() {
    let service = Upgraded::from("4553564f", "backup");
    let url = service.node.url();
    let close = format!("close books --to 2025-05-04 --recheck --json --url {url}");
    let printed = assert_output(service.dir.path(), &close, 0, "");
    let rows = printed.lines().flat_map(serde_json::from_str::<Value>);
    let billed: Vec<_> = rows
        .map(|row| json!([row["meter"], row["value"]]))
        .collect();
    assert_eq!(billed, [json!(["tokens", "2000"])], "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_directory_of_0_7_is_continued() {
    let service = Upgraded::from("4553564f", "folder");
    service.run("backup --to backup");
    let node = restored(service.dir.path(), "backup");
    assert_expired(&node, "2025-05-03T00:00:00Z", 4_400).await;
    assert_eq!(node.count("asd").await, 25);
    assert_eq!(node.post(&items("gone", 0, 1)).await.status, 422);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_tokens_and_spends_of_0_7_stay_valid() {
    let dir = TempDir::new().expect("made");
    let root = env!("CARGO_MANIFEST_DIR");
    let copy = format!("cp -r '{root}'/tests/fixtures/4553564f/* .; chmod -R go= .");
    shell(dir.path(), &copy);
    let node = Node::start_in(&dir.path().join("folder"), &AUTO);
    let [key, revoked, token] = ["key.txt", "revoked-key.txt", "token.txt"].map(|name| {
        let text = std::fs::read_to_string(dir.path().join(name));
        text.expect("a fixture").trim().to_owned()
    });
    let get = |key, path| ApiResponse::of(node.request(Method::GET, path).bearer_auth(key));
    let path = format!("/items/asd/count?after={token}");
    let count = get(&key, &path).await.json;
    assert_eq!(json!([count["count"], count["exact"]]), json!([25, true]));
    assert_eq!(get(&revoked, &path).await.status, 401);
    assert_eq!(get(&key, "/items/gone/count").await.status, 403);
    let spend = node.request(Method::POST, "/spend").json(&json!({
        "tenant": "acme", "id": 169, "time": "2025-05-03T12:00:00Z",
        "values": {"tokens": 100}, "dimensions": {"model": "small"},
        "limits": [{"meter": "tokens", "max": 0, "from": "2025-05-03"}],
    }));
    let spent = ApiResponse::of(spend.bearer_auth(&key)).await;
    assert_eq!(spent.json["repeat"], true, "{}", spent.text);
}
