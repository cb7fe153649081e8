//! `cargo xtask test --changed`: the stages that a change touches.
//!
//! Invariant: a path selects the stages of every rule that it matches, and every path selects some.

use std::collections::BTreeSet;

/// The house rules apply to every file.
const ALWAYS: &str = "tidy";

/// What compiles, lints and runs the workspace's own code.
const RUST: &str = "build unit corpus integration fmt clippy doc doc-tests";

/// Patterns of paths, and their stages. A pattern is a prefix, or after `*` a suffix.
const RULES: [(&str, &str); 39] = [
    ("*.rs *Cargo.toml *Cargo.lock .cargo/ rust-toolchain", RUST),
    ("clippy.toml rustfmt.toml", "fmt clippy"),
    ("*Cargo.toml *Cargo.lock deny.toml", "deny packages"),
    // Most crates have a part of a format on disk or on the wire.
    (
        "src/ crates/ testing/testkit/ testing/checker/",
        "risks upgrade",
    ),
    ("*Cargo.lock xtask/src/releases.rs", "upgrade"),
    ("crates/client/ crates/model/ crates/net/", "semver"),
    (
        "crates/store/",
        "storage stress races simulator simulator-long cluster-all instructions fuzz",
    ),
    (
        "crates/coordinator/ crates/counter/ crates/log/ crates/rpc",
        "contract races simulator simulator-long cluster cluster-all instructions fuzz",
    ),
    (
        "crates/log-amqp/ crates/cluster/ crates/auth/",
        "contract simulator simulator-long cluster-all cluster-long torture fuzz",
    ),
    (
        "crates/http/ crates/keys/ schemathesis.toml xtask/schemathesis",
        "stress clients schemathesis generators cluster-all",
    ),
    ("crates/http/assets/ xtask/web/", "web browser browser-rest"),
    (
        "crates/model/ crates/replication/ crates/parse/ crates/calendar/",
        "clients simulator instructions fuzz",
    ),
    (
        "crates/data-dir/ crates/backup/",
        "storage stress cluster-all",
    ),
    ("crates/import/", "unit plain-import fuzz"),
    ("crates/books/ crates/client/src/command/", "clients fuzz"),
    (
        "src/ crates/expire/ crates/client/src/command/ crates/net/ crates/runtime/ \
         crates/telemetry/ testing/testkit/ testing/checker/",
        "storage stress cluster-all",
    ),
    (
        "clients/ crates/client/",
        "web clients clients-hosts clients-runtimes generators",
    ),
    (
        "clients/python/ examples/litellm/ testing/litellm/",
        "litellm",
    ),
    ("*.py *ruff.toml", "python"),
    // Tests run the commands of the manual and of the examples.
    ("*.md examples/", "unit integration clients"),
    ("docs/cluster/proxies.md", "browser-rest"),
    ("docs/operating/ docs/cluster/", "storage cluster-all"),
    (
        "docs/guides/retention.md docs/cluster/rabbitmq.md docs/cluster/three-machines.md",
        "cluster-long",
    ),
    (
        "README.md THIRD-PARTY-NOTICES.txt *LICENSE-APACHE *LICENSE-MIT packaging/ .github/",
        "unit packages",
    ),
    (
        "deploy/ Dockerfile docker-compose.yml .dockerignore",
        "deploy unit integration risks cluster",
    ),
    (
        "deploy/kubernetes/ docs/operating/kubernetes.md testing/kubernetes/ Dockerfile",
        "kubernetes",
    ),
    (
        "tests/it/ tests/fixtures/ tests/common/",
        "unit integration storage stress browser browser-rest",
    ),
    (
        "tests/cluster/",
        "risks cluster upgrade cluster-all cluster-long browser-rest",
    ),
    ("tests/fixtures/", "clients"),
    ("tests/contract/", "contract"),
    (
        "tests/contract/ tests/fixtures/ tests/common/",
        "cluster-all",
    ),
    ("testing/simulator/", "simulator simulator-long"),
    ("testing/races/", "races"),
    ("testing/fuzz/", "corpus fuzz"),
    ("testing/torture/ xtask/src/torture.rs", "torture"),
    (
        "benchmarks/hot-paths/ xtask/src/instructions.rs",
        "instructions",
    ),
    ("xtask/src/dist.rs", "packages"),
    ("benchmarks/usage/stalls", "integration"),
    ("xtask/ docs/performance/ benchmarks/results.json", "unit"),
];

fn matches(pattern: &str, path: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(suffix) => path.ends_with(suffix),
        None => path.starts_with(pattern),
    }
}

/// The names of the stages that test a path, some of them repeatedly.
pub fn stages_of(path: &str) -> impl Iterator<Item = &'static str> {
    let is_matched = move |patterns: &str| patterns.split(' ').any(|it| matches(it, path));
    let rules = RULES.iter().filter(move |rule| is_matched(rule.0));
    rules.flat_map(|rule| rule.1.split(' ')).chain([ALWAYS])
}

/// The names of the stages that test these paths.
pub fn stages<'a>(paths: impl IntoIterator<Item = &'a str>) -> BTreeSet<&'static str> {
    paths.into_iter().flat_map(stages_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::{BUILD_LIMIT, run};
    use crate::workspace::{Workspace, output};

    fn selected(path: &str) -> String {
        Vec::from_iter(stages([path])).join(" ")
    }

    #[test]
    fn a_path_has_the_stages_of_all_its_rules() {
        assert_eq!(selected(".gitattributes"), "tidy");
        assert_eq!(
            selected("docs/guides/events.md"),
            "clients integration tidy unit"
        );
        let callback = "clients integration litellm python tidy unit";
        assert_eq!(selected("examples/litellm/a.py"), callback);
        let store = stages(["crates/store/src/lib.rs"]);
        assert!(store.is_superset(&["unit", "clippy", "races", "risks", "upgrade"].into()));
        assert!(!store.contains("litellm") && !store.contains("semver"));
        assert!(stages(["docs/operating/backup.md"]).contains("cluster-all"));
        assert!(stages(["docs/cluster/restoring.md"]).contains("cluster-all"));
        assert!(stages(["tests/it/node.mjs"]).contains("integration"));
        assert!(stages([]).is_empty());
    }

    #[test]
    fn the_rules_name_each_stage_and_no_other() {
        let lists = RULES.iter().map(|rule| rule.1).chain([ALWAYS]);
        let named = BTreeSet::from_iter(lists.flat_map(|list| list.split(' ')));
        let script = include_str!("../stages.sh").replace('_', "-");
        let defined = script.lines().filter_map(|line| {
            let (name, _) = line.strip_prefix("stage-")?.split_once("() {")?;
            Some(name)
        });
        assert_eq!(named, defined.collect());
    }

    #[test]
    fn each_pattern_has_a_file() {
        let workspace = Workspace::find().expect("built here");
        let find = "find . -name target -prune -o -name .git -prune -o -type f -print";
        let files = output(&mut workspace.shell(find)).expect("a list");
        for pattern in RULES.iter().flat_map(|rule| rule.0.split(' ')) {
            let is_used = files.lines().any(|path| matches(pattern, &path[2..]));
            assert!(is_used, "{pattern}");
        }
    }

    #[test]
    fn committed_edited_renamed_and_new_files_have_changed() {
        let dir = tempfile::tempdir().expect("a directory");
        let root = dir.path().into();
        let target = dir.path().join("target");
        let workspace = Workspace { root, target };
        let script = "export GIT_CONFIG_GLOBAL=/dev/null
            commit() { git add .; git -c user.name=a -c user.email=a@a.example commit -qm a; }
            git init -q; echo ignored > .gitignore; echo a | tee same edited old >/dev/null; commit
            git branch base; touch committed; commit
            echo b > edited; git mv old renamed; touch ignored 'new é'";
        run(&mut workspace.shell(script), BUILD_LIMIT).expect("a repository");
        let changed = workspace.changed_paths(Some("base")).expect("paths");
        assert_eq!(changed, ["committed", "edited", "old", "renamed", "new é"]);
        assert_eq!(workspace.changed_paths(None).expect("paths"), changed[1..]);
        run(&mut workspace.shell("git branch -qu base"), BUILD_LIMIT).expect("an upstream");
        assert_eq!(workspace.changed_paths(None).expect("paths"), changed);
        let unknown = workspace
            .changed_paths(Some("nonesuch"))
            .expect_err("no commit");
        assert!(unknown.contains("--changed=HEAD~1"), "{unknown}");
    }
}
