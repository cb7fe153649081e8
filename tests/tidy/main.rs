//! House rules that no lint knows: headers, borders, layers, links, paths of machines.
//!
//! Invariant: a finding names the file, the line and the rule.

#![allow(clippy::expect_used, clippy::panic, reason = "these are tests")]

mod errors;
mod features;
mod image;
mod layers;
mod links;
mod measures;
mod notices;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The most columns of a line in a Rust file.
const COLUMNS_MAX: usize = 100;

/// The fewest seeded faults in `testing/mutants/`.
const MUTANTS_MIN: usize = 20;

/// Directories that exist on somebody's machine alone.
const MACHINE_DIRECTORIES: [&str; 5] = ["root", "home", "work", "tmp", "Users"];

/// What locks a data directory in the process of the test.
const LOCKS: [&str; 3] = ["DataDir::open", "DirLock::take", "DiskStore::open("];

/// What starts processes, or contains modules that do.
const STARTS: [&str; 2] = ["process::Command", "headcount_testkit"];

/// Concrete logs and stores, and the parts of a counter. Where they are not defined, only the
/// composition root, `data-dir` and `backup` name them; other product code uses the contracts.
const CONCRETE: [&str; 6] = [
    "headcount_log::local",
    "headcount_store::disk",
    "headcount_store::memory",
    "headcount_counter::CounterTask",
    "headcount_counter::apply",
    "headcount_counter::catch_up",
];

/// Parts of the program, and the only other parts (`crate::`) and crates (`headcount_`) that each
/// may name. `config` builds the limits and options that others define.
const PROGRAM: [(&str, &str); 3] = [
    (
        "cli",
        "cli config node telemetry auth books calendar client expire import keys loadgen model \
         replication net rpc rpc_client service store units backup data",
    ),
    (
        "config",
        "config telemetry auth client coordinator http keys log model net replication units",
    ),
    ("telemetry", "telemetry"),
];

/// The text files of the checkout by path, without what git ignores.
fn files() -> BTreeMap<String, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let ignored = fs::read_to_string(root.join(".gitignore")).expect("a list");
    let is_ours = |path: &str| path != "/.git" && !ignored.contains(&format!("{path}/\n"));
    let mut files = BTreeMap::new();
    let mut directories = vec![String::new()];
    while let Some(directory) = directories.pop() {
        let entries = fs::read_dir(root.join(directory.trim_start_matches('/')));
        for entry in entries.expect("a directory") {
            let entry = entry.expect("an entry");
            let path = format!("{directory}/{}", entry.file_name().display());
            if !is_ours(&path) {
                continue;
            }
            if entry.file_type().expect("a type").is_dir() {
                directories.push(path);
            } else if let Ok(text) = fs::read_to_string(entry.path()) {
                files.insert(path[1..].to_owned(), text);
            }
        }
    }
    files
}

/// Findings in one file.
fn check(path: &str, text: &str) -> Vec<String> {
    let mut findings = Vec::new();
    let is_rust = path.ends_with(".rs");
    if is_rust && !text.starts_with("//! ") {
        findings.push(format!(
            "{path}:1: open with `//!`: the purpose, then the invariant"
        ));
    }
    // Unit tests at the end of a file may name anything.
    let tests = text.lines().position(|line| line.ends_with("mod tests {"));
    for (index, line) in text.lines().enumerate() {
        let mut find = |rule: String| findings.push(format!("{path}:{}: {rule}", index + 1));
        if is_rust && line.chars().count() > COLUMNS_MAX {
            find(format!("more than {COLUMNS_MAX} columns"));
        }
        if let Some(name) = machine_directory(line) {
            find(format!("`/{name}/` exists on one machine"));
        }
        if is_rust && tests.is_none_or(|at| index < at) && !line.trim_start().starts_with("//") {
            for name in beyond_border(path, line) {
                find(format!("`{name}` is beyond a border of this module"));
            }
        }
    }
    findings
}

/// The directory of a machine into which `line` has an absolute path.
fn machine_directory(line: &str) -> Option<&str> {
    let inside = |c: char| c.is_alphanumeric() || "_-.})~*".contains(c);
    MACHINE_DIRECTORIES.into_iter().find(|name| {
        line.match_indices(&format!("/{name}/"))
            .any(|(at, _)| !line[..at].ends_with(inside))
    })
}

/// What `line` of product code names beyond a border.
fn beyond_border(path: &str, line: &str) -> Vec<String> {
    // Tests, the composition root and the crates for its files may name all, and names in strings
    // are not uses.
    let mut free = "src/program.rs src/main.rs src/lib.rs src/node/ crates/data-dir/ \
                    crates/backup/ test fuzz benchmarks/compare/src/"
        .split(' ');
    if !path.contains("src/") || free.any(|part| path.contains(part)) {
        return Vec::new();
    }
    let line = line.replace("\"headcount_", "\"");
    let concrete = CONCRETE.iter().filter(|name| line.contains(**name));
    let mut found: Vec<String> = concrete.map(|name| (*name).to_owned()).collect();
    let part = |(part, _): &&(&str, &str)| path.starts_with(&format!("src/{part}"));
    let allowed = PROGRAM.iter().find(part).map(|(_, allowed)| *allowed);
    for named in line
        .replace("crate::", "headcount_")
        .split("headcount_")
        .skip(1)
    {
        let name = named.split(|c: char| !c.is_alphanumeric()).next();
        let is_allowed = |list: &str| list.split(' ').any(|allowed| Some(allowed) == name);
        if named.contains("::") && !allowed.is_none_or(is_allowed) {
            found.extend(name.map(str::to_owned));
        }
    }
    found
}

/// Test programs that lock data directories and start processes as well: between its fork and its
/// exec a child holds the locks of its parent, so another test would find a directory in use.
fn check_processes(files: &BTreeMap<String, String>) -> Vec<String> {
    let programs = |words: &[&str]| -> BTreeSet<String> {
        let sources = files.iter().filter(|(path, text)| {
            let is_test =
                !path.starts_with("tests/tidy/") && !path.starts_with("benchmarks/compare/");
            is_test && path.ends_with(".rs") && words.iter().any(|word| text.contains(word))
        });
        // A program of tests, the unit tests of a crate, or those of the program.
        let depth = |path: &str| {
            if path.starts_with("tests/") || path.starts_with("src/") || path.starts_with("xtask/")
            {
                2
            } else {
                3
            }
        };
        let program = |path: &str| {
            path.split('/')
                .take(depth(path))
                .collect::<Vec<_>>()
                .join("/")
        };
        sources.map(|(path, _)| program(path)).collect()
    };
    let locking = programs(&LOCKS);
    let starting = programs(&STARTS);
    let both = locking.intersection(&starting);
    both.map(|program| format!("{program}: what locks data directories starts no processes"))
        .collect()
}

#[test]
fn the_house_is_tidy() {
    let files = files();
    let mut findings = check_processes(&files);
    findings.extend(files.iter().flat_map(|(path, text)| check(path, text)));
    assert!(files.keys().filter(|path| path.ends_with(".rs")).count() > 300);
    assert!(
        findings.is_empty(),
        "{} findings:\n{}",
        findings.len(),
        findings.join("\n")
    );
}

/// The table "Which crate may use which" of ARCHITECTURE.md, and the manifests.
#[test]
fn crates_know_what_the_architecture_says() {
    let files = files();
    let mut told = BTreeMap::new();
    let (_, table) = files["ARCHITECTURE.md"]
        .split_once("| crate | knows |\n|---|---|\n")
        .expect("a table");
    for row in table.lines().map_while(|line| line.strip_prefix("| ")) {
        let (names, known) = row
            .trim_end_matches(" |")
            .split_once(" | ")
            .expect("two cells");
        let known: BTreeSet<&str> = known
            .split(", ")
            .filter(|name| *name != "nothing of ours")
            .collect();
        told.extend(names.split(", ").map(|name| (name, known.clone())));
    }
    let mut found = BTreeMap::new();
    for (path, text) in &files {
        if let ["crates", name, "Cargo.toml"]
        | [
            "testing",
            name @ ("checker" | "testkit" | "torture"),
            "Cargo.toml",
        ]
        | ["benchmarks", name @ "placement", "Cargo.toml"] =
            path.split('/').collect::<Vec<_>>()[..]
        {
            // The one crate that may have an `unsafe` call must still mark that call.
            let lints = match name {
                "allocator" => "\nunsafe_code = \"deny\"\n",
                _ => "\n[lints]\nworkspace = true\n",
            };
            assert!(text.contains(lints), "{path} has its own lints");
            let (_, rest) = text.split_once("\n[dependencies]\n").expect("dependencies");
            let ours = rest.split("\n[").next().unwrap_or_default().lines();
            let ours =
                ours.filter_map(|line| line.strip_prefix("headcount-")?.split(['.', ' ']).next());
            found.insert(name, ours.collect());
        }
    }
    told.remove("headcount");
    assert_eq!(told, found);
}

/// Each row of the threat model in docs/operating/security.md ends with the test that holds it
/// true.
#[test]
fn each_line_of_the_threat_model_names_a_test() {
    let files = files();
    let (_, model) = files["docs/operating/security.md"]
        .split_once("\n## Who is trusted with what\n")
        .expect("the threat model");
    let (tables, limits) = model.split_once("## Known weaknesses").expect("two parts");
    let rows = tables
        .lines()
        .filter(|line| line.starts_with("| ") && !line.ends_with("| test |"));
    let rows: Vec<&str> = rows.collect();
    assert!(rows.len() > 10);
    let last_cell = |row: &&str| {
        row.trim_end_matches(" |")
            .rsplit("| ")
            .next()
            .map(str::to_owned)
    };
    let mut named: Vec<String> = rows.iter().filter_map(last_cell).collect();
    let tests = limits
        .split('`')
        .filter(|word| word.starts_with("a_") || word.starts_with("no_"));
    named.extend(tests.map(|name| format!("`{name}`")));
    for name in named {
        assert_test(&files, name.trim_matches('`'));
    }
}

/// Asserts that a test has this name.
fn assert_test(files: &BTreeMap<String, String>, name: &str) {
    let function = format!("fn {name}()");
    let mut sources = files.iter().filter(|(path, _)| path.ends_with(".rs"));
    let is_there = sources.any(|(_, text)| text.contains(&function));
    assert!(is_there, "no test is called {name}");
}

/// `cargo xtask mutants --only-check` runs this test.
#[test]
fn each_mutant_still_applies() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = files();
    let patches = files
        .keys()
        .filter(|path| path.starts_with("testing/mutants/"));
    let applies = |patch: &&String| {
        let mut git = Command::new("git");
        git.args(["apply", "--check", "--", patch.as_str()]);
        git.current_dir(root).status().expect("git runs").success()
    };
    let (fit, stale): (Vec<_>, Vec<_>) = patches.partition(applies);
    assert!(
        stale.is_empty(),
        "these faults were seeded in code that has changed; seed each again in the new code, or \
         remove it if it is impossible there: {stale:?}"
    );
    assert!(fit.len() >= MUTANTS_MIN);
}

#[test]
fn each_rule_refuses_something() {
    let machine = ["/", "a/"].map(|before| format!("{before}home/me/a"));
    for (path, text, count) in [
        ("a.rs", "//! What it is for.\n", 0),
        ("a.rs", "fn a() {}\n", 1),
        (
            "a.rs",
            &format!("//! A.\n// {}\n", "é".repeat(COLUMNS_MAX)),
            1,
        ),
        ("a.md", &machine[0], 1),
        ("a.md", &machine[1], 0),
        ("src/cli/a.rs", "//! A.\nuse headcount_http::serve;\n", 1),
        (
            "src/cli/a.rs",
            "//! A.\nuse headcount_replication::Batch;\n",
            0,
        ),
        (
            "src/config/a.rs",
            "//! A.\nuse headcount_store::disk::DiskStore;\n",
            2,
        ),
        (
            "src/node/a.rs",
            "//! A.\nuse headcount_store::disk::DiskStore;\n",
            0,
        ),
        (
            "crates/counter/src/a.rs",
            "//! A.\nuse headcount_store::memory::A;\n",
            1,
        ),
        (
            "crates/counter/src/a.rs",
            "//! A.\nmod tests {\nuse headcount_store::disk;\n",
            0,
        ),
        (
            "crates/counter/src/a_tests.rs",
            "//! A.\nuse headcount_log::local;\n",
            0,
        ),
    ] {
        assert_eq!(check(path, text).len(), count, "{path}: {text}");
    }
    let test = format!("{}\n{}", LOCKS[0], STARTS[0]);
    let files = BTreeMap::from([("tests/a/main.rs".to_owned(), test)]);
    assert_eq!(check_processes(&files).len(), 1);
}
