//! The documented commands share their compiled dependencies.
//!
//! Invariant: each third-party crate that such a command builds is one that the workspace's tests
//! build too, with the same features and the same dependencies.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::process::Command;

use serde::Deserialize;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// What a command of Cargo would compile.
#[derive(Deserialize)]
struct UnitGraph {
    units: Vec<Unit>,
}

#[derive(Deserialize)]
struct Unit {
    pkg_id: String,
    features: Vec<String>,
    dependencies: Vec<Dependency>,
    #[serde(skip)]
    fingerprint: std::cell::OnceCell<u64>,
}

#[derive(Deserialize)]
struct Dependency {
    index: usize,
}

impl UnitGraph {
    /// `--unit-graph` is unstable, but the toolchain is pinned. `cargo tree` would confuse a crate
    /// that a build script uses with the same crate in the program.
    fn of(command: &str) -> Self {
        let output = Command::new(env!("CARGO"))
            .args(command.split(' '))
            .args(["--locked", "--unit-graph", "-Zunstable-options"])
            .env("RUSTC_BOOTSTRAP", "1")
            .current_dir(ROOT)
            .output()
            .expect("cargo");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "cargo {command}: {errors}");
        serde_json::from_slice(&output.stdout).expect("a unit graph")
    }

    fn dependency_fingerprints(&self, unit: &Unit) -> BTreeSet<u64> {
        let dependencies = unit.dependencies.iter();
        dependencies
            .map(|dependency| self.fingerprint(&self.units[dependency.index]))
            .collect()
    }

    fn fingerprint(&self, unit: &Unit) -> u64 {
        *unit.fingerprint.get_or_init(|| {
            let mut hasher = DefaultHasher::new();
            (&unit.pkg_id, &unit.features).hash(&mut hasher);
            self.dependency_fingerprints(unit).hash(&mut hasher);
            hasher.finish()
        })
    }

    /// The third-party crates that would be compiled after `built`, except those that only follow
    /// from a recompiled dependency.
    fn recompiled_after(&self, built: &Self) -> BTreeSet<String> {
        let compiled = BTreeSet::from_iter(built.units.iter().map(|unit| built.fingerprint(unit)));
        let causes = self.units.iter().filter(|unit| {
            !unit.pkg_id.starts_with("path+")
                && !compiled.contains(&self.fingerprint(unit))
                && self.dependency_fingerprints(unit).is_subset(&compiled)
        });
        let describe = |unit: &Unit| {
            let others = built
                .units
                .iter()
                .filter(|other| other.pkg_id == unit.pkg_id);
            let expected = BTreeSet::from_iter(others.map(|other| other.features.join(",")));
            let name = unit.pkg_id.rsplit('#').next().unwrap_or_default();
            format!("{name} has {:?}, not {expected:?}", unit.features.join(","))
        };
        causes.map(describe).collect()
    }
}

#[test]
fn no_documented_command_compiles_a_dependency_again() {
    let built = UnitGraph::of("test --workspace");
    let crates = fs::read_dir(format!("{ROOT}/crates")).expect("a directory");
    let unit_tests = crates.map(|entry| {
        let name = entry.expect("an entry").file_name();
        format!("test --lib --package headcount-{}", name.display())
    });
    let others = ["build", "build --package xtask", "test --test it"].map(str::to_owned);
    let mut findings = Vec::new();
    for command in others.into_iter().chain(unit_tests) {
        for cause in UnitGraph::of(&command).recompiled_after(&built) {
            findings.push(format!("cargo {command}: {cause}"));
        }
    }
    assert!(
        findings.is_empty(),
        "enable the missing features in testing/features/Cargo.toml, or for xtask in its own \
         manifest:\n{}",
        findings.join("\n")
    );
}

/// The image and `cargo install` select only this package.
#[test]
fn the_program_alone_lacks_the_test_features() {
    let has_test_util = |command| {
        let mut units = UnitGraph::of(command).units.into_iter();
        units.any(|unit| {
            unit.pkg_id.contains("#tokio@") && unit.features.iter().any(|it| it == "test-util")
        })
    };
    assert!(has_test_util("test --workspace"));
    assert!(!has_test_util("build --package headcount"));
}
