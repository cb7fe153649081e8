//! Tests of `xtask/slice.sh`, which selects a part of the tests of the stage `cluster`.
//!
//! Invariant: a slice depends only on the commit's hash and the set of tests.

use headcount_testkit::process::{self, Ran};

use crate::workspace::Workspace;

fn slice(commit: &str, tests: &[String]) -> Ran {
    let workspace = Workspace::find().expect("built here");
    let mut shell = workspace.shell(r#"printf %s "$1" | sh xtask/slice.sh "$0""#);
    process::run(shell.args([commit, &tests.join("\n")]), "")
}

fn names(kind: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("{kind} m::t{n:03}")).collect()
}

#[test]
fn each_test_is_in_exactly_one_slice_of_bounded_size() {
    for (count, slices) in [(1, 1), (12, 1), (13, 2), (83, 7)] {
        let tests = names("cluster", count);
        let mut selected = Vec::new();
        for commit in 0xfff_fff0..0xfff_fff0 + slices {
            let lines = slice(&format!("{commit:x}"), &tests).stdout;
            assert!((1..=12).contains(&lines.lines().count()), "{lines}");
            selected.extend(lines.lines().map(str::to_owned));
        }
        selected.sort();
        assert_eq!(selected, tests);
    }
}

#[test]
fn slow_tests_are_spread_evenly() {
    let tests = [names("cluster", 70), names("stress", 14)].concat();
    for commit in 0..7 {
        let lines = slice(&format!("{commit:07}"), &tests).stdout;
        assert_eq!(lines.matches("stress").count(), 2, "{lines}");
    }
}

#[test]
fn the_printed_command_repeats_the_slice_for_any_order_of_tests() {
    let mut tests = names("cluster", 137);
    let first = slice("93954d43a53eef4ddc533e39b5d34ac89cbdd8dd", &tests);
    assert!(first.stderr.contains("HEADCOUNT_TEST_SLICE=93954d4 cargo"));
    tests.reverse();
    assert_eq!(slice("93954d4", &tests).stdout, first.stdout);
    assert_ne!(slice("93954d5", &tests).stdout, first.stdout);
}

#[test]
fn a_malformed_hash_or_an_empty_list_is_an_error() {
    for (commit, count, message) in [
        ("release", 1, "7 digits"),
        ("3", 1, "7 digits"),
        ("93954d4", 0, "no tests"),
    ] {
        let ran = slice(commit, &names("cluster", count));
        assert!(!ran.status.success(), "{commit}");
        assert!(ran.stderr.contains(message), "{}", ran.stderr);
    }
}
