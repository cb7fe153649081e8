//! What is published carries the licences that it must carry.
//!
//! Invariant: `THIRD-PARTY-NOTICES.txt` names the current version of all that the program contains,
//! and each package of our own has both of our licences.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const NOTICES: &str = include_str!("../../THIRD-PARTY-NOTICES.txt");
const LOCK: &str = include_str!("../../Cargo.lock");
const RENEW: &str = "run `cargo xtask dist --notices --install`";

fn cargo(arguments: &str) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    cargo
        .args(arguments.split(' '))
        .args(["--locked", "--offline"]);
    let output = cargo.current_dir(ROOT).output().expect("cargo");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo {arguments}: {errors}");
    String::from_utf8(output.stdout).expect("text")
}

/// The name and version of each entry in the list at the top of the notices.
fn listed() -> BTreeSet<&'static str> {
    let (list, _) = NOTICES.split_once("\n====").expect("a list");
    let entries = list.lines().filter_map(|line| line.strip_prefix("* "));
    entries
        .map(|entry| entry.split_once(": ").expect("a licence").0)
        .collect()
}

fn between<'a>(text: &'a str, before: &str, after: char) -> &'a str {
    let (_, rest) = text.split_once(before).expect(before);
    rest.split_once(after).expect("an end").0
}

#[test]
fn the_notices_name_each_crate_that_the_program_links() {
    let tree =
        cargo("tree --package headcount --all-features --edges normal,no-proc-macro --prefix none");
    let linked = tree.lines().filter(|line| !line.starts_with("headcount"));
    let linked = linked.map(|line| line.trim_end_matches(" (*)").replace(" v", " "));
    let linked = BTreeSet::from_iter(linked);
    assert!(linked.iter().any(|name| name.starts_with("parquet ")));
    let listed = listed();
    let missing = Vec::from_iter(linked.iter().filter(|name| !listed.contains(name.as_str())));
    assert!(missing.is_empty(), "no notice for {missing:?}; {RENEW}");
}

/// This also covers the crates that only other systems link.
#[test]
fn the_notices_name_only_current_versions() {
    let toolchain = include_str!("../../rust-toolchain.toml");
    let uplot = include_str!("../../crates/http/assets/uplot/uPlot.iife.min.js");
    let mut listed = listed();
    for name in [
        format!(
            "Rust standard library {}",
            between(toolchain, "channel = \"", '"')
        ),
        format!("uPlot {}", between(uplot, "(v", ')')),
    ] {
        assert!(listed.remove(&*name), "no notice for {name}; {RENEW}");
    }
    assert!(listed.iter().any(|entry| entry.starts_with("Swagger UI ")));
    for entry in listed {
        // Swagger UI's entry ends with the crate that contains it.
        let [.., name, version] = Vec::from_iter(entry.split(' '))[..] else {
            panic!("{entry} has no version");
        };
        let locked = format!("name = \"{name}\"\nversion = \"{version}\"\n");
        assert!(LOCK.contains(&locked), "{entry} is not in use; {RENEW}");
    }
}

/// Cargo packages the content of a symbolic link.
#[test]
fn each_published_crate_and_each_client_has_both_licences() {
    let metadata = cargo("metadata --no-deps --format-version 1");
    let metadata: serde_json::Value = serde_json::from_str(&metadata).expect("JSON");
    let packages = metadata["packages"].as_array().expect("a list").iter();
    let published = packages.filter(|package| package["publish"].is_null());
    let manifests = published.map(|package| package["manifest_path"].as_str().expect("a path"));
    let manifests = Vec::from_iter(manifests.chain([
        "clients/python/pyproject.toml",
        "clients/typescript/package.json",
    ]));
    assert!(manifests.len() > 20);
    for manifest in manifests {
        for name in ["LICENSE-APACHE", "LICENSE-MIT"] {
            let expected = fs::read(Path::new(ROOT).join(name)).expect("a licence");
            let path = Path::new(ROOT).join(manifest).with_file_name(name);
            let is_same = fs::read(&path).is_ok_and(|text| text == expected);
            assert!(is_same, "link {} to {name}", path.display());
        }
    }
}
