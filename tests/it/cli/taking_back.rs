//! `headcount void`, `erase` and `purge` against real nodes and against fake servers.
//!
//! Invariant: nothing is taken back that the user has not clearly named, and the exit status is 0
//! only if all of that was.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::export::{FIELDS, fill, parsed};
use super::load::{accepted, answer, server};
use crate::node::{Node, Ran, headcount};
use crate::security::keys;
use headcount_testkit::process;

/// Runs commands against one service, in a directory of its own.
pub(super) struct User {
    url: String,
    key: String,
    dir: TempDir,
}

impl User {
    pub(super) fn of(url: &str) -> Self {
        Self {
            url: url.to_owned(),
            key: String::new(),
            dir: tempfile::tempdir().expect("a directory"),
        }
    }

    pub(super) fn with_key(self, key: String) -> Self {
        Self { key, ..self }
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.dir.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("made");
        std::fs::write(path, content).expect("written");
    }

    pub(super) fn run<'a>(&self, args: impl IntoIterator<Item = &'a str>, input: &str) -> Ran {
        let mut command = headcount();
        command.args(args).current_dir(&self.dir);
        command.envs([("HEADCOUNT_URL", &self.url), ("HEADCOUNT_KEY", &self.key)]);
        process::run(&mut command, input)
    }

    #[track_caller]
    pub(super) fn types(&self, line: &str, input: &str) -> Ran {
        let ran = self.run(line.split(' '), input);
        assert!(ran.status.success(), "{line}: {ran:?}");
        ran
    }

    #[track_caller]
    pub(super) fn ok(&self, line: &str) -> String {
        self.types(line, "").stdout
    }

    #[track_caller]
    pub(super) fn fails(&self, line: &str, why: &str) -> Ran {
        let ran = self.run(line.split(' '), "");
        assert!(!ran.status.success(), "{line}: {ran:?}");
        assert!(ran.stderr.contains(why), "{line}: {ran:?}");
        ran
    }
}

fn ok(body: &Value) -> String {
    answer("200 OK", "", &body.to_string())
}

#[test]
fn void_takes_back_the_ids_that_it_names() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    user.ok("add a 1 2 -3 4 b.csv");
    assert!(user.ok("void a 4 --dry-run").starts_with("Dry run"));
    assert_eq!(user.ok("void a 1 -3 --batch-items 1"), "2 voided\n");
    user.ok("void a later --unchecked");
    assert_eq!(
        parsed(&user.ok("void --tenant a --id b.csv --json")),
        json!({"accepted": 1, "voided": 1, "already_voided": 0, "expired": 0, "taken_back": {}})
    );
    user.ok("add a 1 later");
    assert_eq!(user.ok("count a"), "a\t2\n");
    assert!(user.ok("void -h").contains("<TENANT> <ID>..."));
}

#[test]
fn void_takes_back_what_load_posted_with_the_same_arguments() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    user.ok("add a stays");
    user.write("one", "id,tenant\n1,a\n");
    user.write("two", "id,tenant\n2,a\n");
    user.write("t.csv", "user,at\n3,2025-05-01\n4,2025-05-02\n");
    for (args, input) in [
        (" one two", ""),
        (
            " t.csv --tenant a --id-column user --time-column at --tz UTC",
            "",
        ),
        ("", "id,tenant\n5,a\n6,a\n"),
        (" - --no-header --tenant a", "7\n8\n"),
    ] {
        user.types(&format!("load{args}"), input);
        user.types(&format!("void{args} --dry-run"), input);
        assert_eq!(user.ok("count a"), "a\t3\n", "{args}");
        let voided = user.types(&format!("void{args}"), input);
        assert!(voided.stdout.starts_with("Voided 2 items"), "{voided:?}");
        assert_eq!(voided.stderr, "");
        assert_eq!(user.ok("count a"), "a\t1\n", "{args}");
    }
}

#[test]
fn void_takes_an_export_for_readings_and_refuses_it_beside_items() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    user.ok("add a 1 2");
    user.write("items", "id,tenant\n2,a\n");
    user.types(
        "load --value-column n",
        "id,tenant,time,n\n1,a,1746100800,5\n",
    );
    for format in ["ndjson", "json", "csv"] {
        let export = user.ok(&format!("readings a --format {format}"));
        let piped = user.types("void --dry-run", &export);
        assert!(piped.stdout.contains("1 to void (n 5)"), "{piped:?}");
        user.write("export", &export);
        for args in ["items export", "export items --skip-invalid"] {
            user.fails(&format!("void {args}"), "others are items");
        }
        assert_eq!(user.ok("count a"), "a\t2\n", "{format}");
    }
    let told = user.types("void export --readings --dry-run", "").stdout;
    assert!(told.contains("1 to void (n 5)"), "{told}");
    user.ok("void export --id-column id");
    assert_eq!(user.ok("count a"), "a\t1\n");
}

#[test]
fn void_sends_nothing_if_its_arguments_are_unclear() {
    let fake = server(|(_, body), _| accepted(body));
    let user = User::of(&fake.url);
    user.write("rows", "id,tenant\n1,a\n");
    for args in [
        "a",
        "a rows",
        "rows typo",
        "a -",
        "a ids.TXT",
        "x.csv y.csv",
        "in/x in/y",
        "x* y*",
        "x y --tenant a",
        "x y --no-header",
    ] {
        user.fails(&format!("void {args}"), "there is no file");
    }
    user.fails("void a 1 ..", "nothing was voided");
    user.fails("void a 1 -hX3", "error");
    user.fails("void --id 1", "--tenant");
    user.fails("void rows --tenant a --id user", "cannot be used");
    user.fails("void --tenant a --id 1 --no-header", "--id-column");
    assert_eq!(*fake.requests.lock(), []);
}

#[test]
fn erase_shows_what_would_go_and_needs_a_yes() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    for line in [
        "add eu-1 1 2",
        "add eu-2 1",
        "void eu-3 1 --unchecked",
        "add us 1",
    ] {
        user.ok(line);
    }
    let shown = "TENANT  ITEMS  READINGS\neu-1        2         0\neu-2        1         0\n";
    let asked = user.fails("erase --prefix eu-", "pass --yes").stderr;
    assert!(
        asked.starts_with(shown) && asked.contains("all voided"),
        "{asked}"
    );
    assert!(
        user.ok("erase --prefix eu- --dry-run --yes")
            .starts_with(shown)
    );
    assert!(!user.run(["erase", "us"], "no\n").status.success());
    user.fails("erase --prefix= --yes", "every tenant");
    user.fails("erase --yes", "TENANT");
    user.fails("erase us --prefix eu- --yes", "cannot be used");
    user.fails("erase --prefix eu-3 --yes", "all voided");
    assert_eq!(user.ok("tenants"), "eu-1\t2\neu-2\t1\nus\t1\n");
    let erased = user.types("erase --prefix eu-", "yes\n");
    assert_eq!(erased.stdout, "eu-1\terased\neu-2\terased\n");
    assert_eq!(user.ok("tenants"), "us\t1\n");
    user.fails("erase eu-1", "erased already");
    let reopened = user.ok("erase eu-3 eu-1 eu-3 --reopen --yes");
    assert_eq!(
        reopened,
        "eu-1\terased\neu-3\terased\neu-1\treopened\neu-3\treopened\n"
    );
    assert_eq!(user.ok("add eu-3 1"), "1 accepted, 1 new\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn erase_takes_any_name_literally() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    let mut names = vec!["a/reopen", "a?b", "a#", "%61", "growing"];
    names.extend(FIELDS.map(|(name, _)| name));
    fill(&node, names.iter().chain(&["a"])).await;
    let erased = user.run(["erase", "--yes", "--"].into_iter().chain(names), "");
    assert!(erased.status.success(), "{erased:?}");
    assert_eq!(user.ok("tenants"), "a\t1\n");
}

#[test]
fn other_commands_tell_of_an_erased_tenant() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    user.ok("erase a --yes");
    for line in ["add a 1", "add a 1 --time now", "void a 1"] {
        assert_eq!(user.fails(line, "is erased").stderr.lines().count(), 1);
    }
    user.write("rows", format!("id,tenant\n1,b\n{}", "1,a\n".repeat(300)));
    let loaded = user.types("load rows", "");
    assert!(
        loaded
            .stdout
            .contains("1 acknowledged (1 new), 300 left out"),
        "{loaded:?}"
    );
    assert!(
        loaded.stderr.contains("line 3: the tenant \"a\" is erased"),
        "{loaded:?}"
    );
    for stderr in [user.fails("add a 1", "is erased").stderr, loaded.stderr] {
        assert_eq!(
            stderr.matches("headcount erase --reopen").count(),
            1,
            "{stderr}"
        );
    }
    assert!(user.types("usage a", "").stderr.contains("is erased"));
    assert!(user.ok("usage a --json").contains("\"erased\":true"));
    assert!(!user.ok("usage b --json").contains("erased"));
    assert_eq!(user.ok("count a b c"), "a\t0\terased\nb\t1\nc\t0\n");
    assert!(user.ok("count a --json").contains("\"erased\":true"));
    assert!(!user.ok("count c --json").contains("erased"));
    assert!(user.types("void rows", "").stdout.contains("Ids: 1 voided"));
}

#[test]
fn a_key_that_may_only_delete_erases_its_tenants_by_name() {
    let data = tempfile::tempdir().expect("a directory");
    let admin = keys::add(data.path(), "admin", &["--scope", "admin"]);
    let deleter = keys::add(data.path(), "eu", &["--scope", "delete", "--prefix", "eu-"]);
    let node = Node::start_in(data.path(), &[]);
    let [admin, deleter] = [admin, deleter].map(|key| User::of(node.url()).with_key(key));
    admin.ok("add eu-1 1");
    deleter.fails("erase --prefix eu- --yes", "needs the scope read");
    deleter.fails("erase eu-1 us --yes", "nothing was erased");
    deleter.fails("purge", "403");
    assert_eq!(admin.ok("tenants"), "eu-1\t1\n");
    assert!(
        deleter
            .types("erase eu-1", "yes\n")
            .stderr
            .contains("not readable")
    );
    assert_eq!(admin.ok("tenants"), "");
}

#[test]
fn a_cluster_says_first_that_a_name_cannot_come_back() {
    let fake = server(|(line, _), _| {
        if line.starts_with("GET") {
            ok(&json!({"counts": [{"tenant": "a", "count": 7}], "exact": true}))
        } else {
            ok(&json!({"tenant": "a", "erased": false, "can_reopen": false}))
        }
    });
    let user = User::of(&fake.url);
    let asked = user.fails("erase a", "Type yes").stderr;
    let (before, _) = asked.split_once("Type yes").expect("a question");
    assert!(before.contains("cannot come back"), "{asked}");
    user.fails("erase a --reopen --yes", "nothing was erased: a cluster");
    for (line, _) in &*fake.requests.lock() {
        assert!(
            line.starts_with("GET") || line.contains("dry_run=true"),
            "{line}"
        );
    }
}

#[test]
fn erase_trusts_only_an_exact_list_of_its_prefix() {
    for (tenant, exact, why) in [("a", false, "not exact"), ("b", true, "other tenants")] {
        let page = json!({"tenants": [{"tenant": tenant, "count": 1}], "exact": exact});
        let fake = server(move |_, _| ok(&page));
        User::of(&fake.url).fails("erase --prefix a --yes", why);
        assert_eq!(fake.requests.lock().len(), 1);
    }
}

#[test]
fn erase_reads_all_pages_and_reports_partial_progress() {
    let page = |tenant, next: Option<&str>| {
        let tenants = json!([{"tenant": tenant, "count": 1}]);
        ok(&json!({"tenants": tenants, "exact": true, "next_cursor": next}))
    };
    let fake = server(move |(line, _), before| match before {
        0 => page("a1", Some("a1")),
        1 => page("a2", None),
        _ if line.contains("dry_run") => ok(&json!({"erased": false, "can_reopen": true})),
        _ if line.starts_with("DELETE") && line.contains("a2") => ok(&json!({"erased": true})),
        _ => answer("503 Service Unavailable", "", ""),
    });
    let line = "erase --prefix a --yes --retry-for-s 0";
    let stopped = User::of(&fake.url).fails(line, "\"a1\", which may be erased or not");
    assert_eq!(stopped.stdout, "a2\terased\n");
}

#[test]
fn purge_succeeds_only_if_every_counter_began_and_ended() {
    let state = |name, running: bool, problem: Option<&str>| {
        json!({
            "name": name, "running": running, "keys_left": 600, "problem": problem,
        })
    };
    let runs = state("c2", true, None);
    let done = state("c2", false, None);
    let down = state("c2", false, Some("it is down"));
    for (first, last, problem) in [
        (&runs, &done, None),
        (&down, &done, Some("it is down")),
        (&runs, &down, Some("it is down")),
        (&runs, &state("c3", false, None), Some("the coordinator no")),
    ] {
        let answers = [(true, first), (true, first), (false, last)].map(|(running, c2)| {
            json!({"running": running, "counters": [state("c1", running, None), c2]})
        });
        let fake = server(move |_, before| ok(&answers[before]));
        let user = User::of(&fake.url);
        match problem {
            Some(why) => drop(user.fails("purge", &format!("c2 did not purge: {why}"))),
            None => assert!(user.types("purge", "").stderr.contains("1,200 keys left")),
        }
        assert_eq!(fake.requests.lock().len(), 3);
    }
}

#[test]
fn purge_is_repeated_while_fewer_partitions_lack_space() {
    for (lacking, rounds) in [(&[2, 1, 0][..], 3), (&[2, 2], 2), (&[0], 1)] {
        let fake = server(move |_, before| {
            let counters = [0, 1].map(|partition| {
                let lacks_space = partition < lacking[before];
                json!({
                    "name": "c1", "partition": partition, "running": false, "keys_left": 0,
                    "problem": lacks_space.then_some("no room"), "lacks_space": lacks_space,
                })
            });
            ok(&json!({"running": false, "counters": counters}))
        });
        match lacking.last() {
            Some(0) => drop(User::of(&fake.url).types("purge", "")),
            _ => drop(User::of(&fake.url).fails("purge", "did not purge: no room")),
        }
        assert_eq!(fake.requests.lock().len(), rounds);
    }
}

/// The responses are a real node's. They are replayed, so that the restart is always in time.
#[tokio::test(flavor = "multi_thread")]
async fn a_restart_fails_a_purge_of_readings() {
    let mut node = Node::start(&[]);
    User::of(node.url()).ok("purge --readings");
    let mut begun = node.get("/purge?readings=true").await.json;
    begun["counters"][0]["running"] = json!(true);
    node.kill_and_restart(&[]);
    let of_readings = node.get("/purge?readings=true").await.json;
    let plain = node.get("/purge").await.json;
    let fake = server(move |(line, _), before| match before {
        0 => ok(&begun),
        _ if line.contains("readings=true") => ok(&of_readings),
        _ => ok(&plain),
    });
    User::of(&fake.url).fails("purge --readings", "since its start");
}

#[test]
fn a_hidden_path_is_named() {
    let fake = server(|_, _| answer("404 Not Found", "", ""));
    for line in ["void a 1", "purge"] {
        User::of(&fake.url).fails(line, "a proxy hides the path");
    }
}

#[test]
fn erase_shows_the_number_of_readings() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    let reading = |tenant: &str, id: u32, values: Value| {
        json!({"tenant": tenant, "id": id, "time": 1_746_100_800, "values": values}).to_string()
            + "\n"
    };
    let mut rows = String::from_iter((0..10_500).map(|id| reading("large", id, json!({"a": 1}))));
    for (id, values) in [
        (1, json!({"a": 1})),
        (1, json!({"b": 1})),
        (2, json!({"c": 1})),
    ] {
        rows += &reading("mixed", id, values);
    }
    rows += &reading("mixed", 3, json!({"a": 1}));
    user.types("load --readings", &rows);
    user.ok("void --readings mixed 3");
    user.ok("add mixed 1 2 3 4 5");
    let shown = user.ok("erase large mixed typo --dry-run");
    let rows = shown.lines().skip(1).take(3);
    let rows = Vec::from_iter(rows.map(|row| Vec::from_iter(row.split_whitespace()).join(" ")));
    assert_eq!(
        rows,
        [
            "large 0 at least 10,500",
            "mixed 5 2",
            "typo 0 (check the name) 0"
        ]
    );
}

#[tokio::test]
async fn voids_and_reopened_tenants_do_not_grow() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    for line in [
        "add kept 1",
        "add wrong 1 2",
        "void kept 2 3 --unchecked",
        "erase wrong --reopen --yes",
    ] {
        user.ok(line);
    }
    let growing = node.get("/tenants/growing").await.json;
    assert_eq!(growing["tenants"], json!([{"tenant": "kept", "new": 1}]));
}
