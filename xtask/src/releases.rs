//! Programs of earlier releases, which are built from the history of this checkout.
//!
//! Invariant: a program is built once for each commit, and the working tree does not change.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::workspace::{BUILD_LIMIT, Workspace, output, run};

/// Release 0.11, the oldest from which a cluster is upgraded while it runs.
const OLDEST_ROLLING: &str = "8ed20c3e";

/// The variable that gives the upgrade tests the result of [`build_oldest_rolling`].
pub const VARIABLE: &str = "HEADCOUNT_TEST_RELEASE";

/// Builds the release from which the upgrade tests start, without optimizations. A program in
/// [`VARIABLE`] takes its place.
///
/// # Errors
/// As [`build`].
pub fn build_oldest_rolling(workspace: &Workspace) -> Result<PathBuf, String> {
    match std::env::var_os(VARIABLE) {
        Some(program) => Ok(program.into()),
        None => build_with(workspace, OLDEST_ROLLING, &[], "debug/headcount"),
    }
}

/// Builds `headcount` as it was at `commit`, if that was not done before. Returns its path.
///
/// # Errors
/// This checkout does not have the commit, or the build fails.
pub fn build(workspace: &Workspace, commit: &str) -> Result<PathBuf, String> {
    let args = ["--release", "--bin", "headcount"];
    build_with(workspace, commit, &args, "release/headcount")
}

/// Does the same for the `program`, a path in the target directory, that `cargo build` makes with
/// `args`.
///
/// # Errors
/// As [`build`].
pub fn build_with(
    workspace: &Workspace,
    commit: &str,
    args: &[&str],
    program: &str,
) -> Result<PathBuf, String> {
    let git = || {
        let mut git = Command::new("git");
        git.current_dir(&workspace.root);
        git
    };
    let name = format!("{commit}^{{commit}}");
    let id = output(git().args(["rev-parse", "--verify", "--quiet", &name]));
    let id = id.ok_or_else(|| {
        format!(
            "this checkout has no commit {commit}: get the whole history with \
             `git fetch --unshallow`, or clone the repository"
        )
    })?;
    let dir = workspace.target.join("releases").join(id.trim());
    let target = dir.join("target");
    let program = target.join(program);
    // CI begins the build in the background, and a second one would replace its sources.
    let _building = lock(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    if program.exists() {
        return Ok(program);
    }
    // An archive instead of a worktree, which git would have to be told to forget.
    let sources = dir.join("sources");
    let script = "rm -rf \"$1\" && mkdir -p \"$1\" && git archive \"$0\" | tar -x -C \"$1\"";
    let mut unpack = workspace.shell(script);
    run(unpack.arg(id.trim()).arg(&sources), BUILD_LIMIT)?;
    let mut cargo = Command::new("cargo");
    cargo
        .args(["build", "--locked"])
        .args(args)
        .env("CARGO_TARGET_DIR", &target)
        .current_dir(&sources);
    run(&mut cargo, BUILD_LIMIT)?;
    Ok(program)
}

/// Waits until no other process builds in `dir`. The lock lasts as long as the file is open.
fn lock(dir: &Path) -> io::Result<File> {
    fs::create_dir_all(dir)?;
    let file = File::create(dir.join("lock"))?;
    file.lock()?;
    Ok(file)
}
