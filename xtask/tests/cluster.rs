//! A first use of `cargo xtask cluster`. Run it with `cargo test --workspace --test cluster`.
//!
//! Invariant: cargo has built both programs before the test begins, so no wait includes a build.
//! The cluster has a directory of its own, and ends with the test.

use std::path::Path;

use headcount_testkit::process::{self, Process};
use headcount_testkit::{Signal, ports, readme, reaper, wait};

/// Runs the commands of the README, except for the port.
#[test]
fn the_curls_of_the_readme_work_against_cargo_xtask_cluster() {
    let xtask = Path::new(env!("CARGO_BIN_EXE_xtask"));
    let program = xtask.with_file_name("headcount");
    assert!(program.exists(), "add --workspace, which builds headcount");
    let port = ports::free_port();
    let address = format!("127.0.0.1:{port}");
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("cluster-{port}"));
    std::fs::create_dir_all(&dir).expect("made");
    reaper::remove_at_the_end(&dir);
    let mut command = process::command(xtask);
    command.args(["cluster", "--ephemeral", "--listen", &address, "--program"]);
    command.arg(program).env("CARGO_TARGET_DIR", &dir);
    let mut cluster = Process::start("xtask", command, &dir);
    wait::until_blocking("the invitation to try the cluster", || {
        assert_eq!(cluster.ended(), None);
        let output = cluster.output();
        output.contains("Try:").ok_or(output)
    });
    readme::assert_answers(&format!("http://{address}"), false);
    cluster.signal(Signal::INT);
    assert_eq!(cluster.wait().code(), Some(0));
}
