//! The program of the packages: the profile `dist`, with profile-guided optimization on Linux.
//!
//! Invariant: a build uses only the profile that was just recorded with the same source.

use std::env;
use std::path::{Path, PathBuf};

use headcount_testkit::ports;

use crate::tools;
use crate::workspace::{BUILD_LIMIT, Workspace, run};

/// Builds in the directory `$0`, and copies the program there. With `--target`, build scripts do
/// not get the flags. Packages are stripped, so they need no line tables.
const BUILD: &str = r#"host=$(rustc --print host-tuple)
    CARGO_PROFILE_DIST_DEBUG=0 cargo build --locked --profile dist --all-features -p headcount \
        --target "$host" --target-dir "$0"
    cp -f "$0/$host/dist/headcount" "$0""#;

/// Runs `packaging/train.sh` in the emptied directory `$0`.
const TRAIN: &str = r#"script=$PWD/packaging/train.sh
    rm -rf "$0"; mkdir -p "$0"; cd "$0"
    LLVM_PROFILE_FILE=%m.profraw sh "$script" "$@""#;

/// Directories below the build directory.
const INSTRUMENTED: &str = "pgo/instrumented";
const TRAINING: &str = "pgo/training";
const OPTIMIZED: &str = "pgo/optimized";

/// Where [`build`] leaves the program.
pub fn program(workspace: &Workspace) -> PathBuf {
    workspace.target.join(OPTIMIZED).join("headcount")
}

/// Builds the program, and returns its path.
///
/// # Errors
/// A tool is missing, or a build or the training fails.
pub fn build(workspace: &Workspace, install: bool) -> Result<PathBuf, String> {
    // The training runs the service, which is tested only on Linux.
    if !cfg!(target_os = "linux") {
        return compile(workspace, OPTIMIZED, None);
    }
    tools::prepare(workspace, &["llvm-profdata"], install)?;
    let instrumented = compile(workspace, INSTRUMENTED, Some("-Cprofile-generate"))?;
    train(workspace, &instrumented, 100)?;
    let merge = format!(
        r#"cd "$TARGET"; rm -rf {OPTIMIZED}
        llvm-profdata merge --output {TRAINING}/all.profdata {TRAINING}/*.profraw"#
    );
    run(&mut workspace.shell(&merge), BUILD_LIMIT)?;
    let training = workspace.target.join(TRAINING);
    let flag = format!("-Cprofile-use={}/all.profdata", training.display());
    compile(workspace, OPTIMIZED, Some(&flag))
}

/// Has `program` do so many percent of the training workload.
///
/// # Errors
/// A command fails, or a count is wrong.
pub fn train(workspace: &Workspace, program: &Path, percent: u8) -> Result<(), String> {
    let mut script = workspace.shell(TRAIN);
    script.arg(workspace.target.join(TRAINING)).arg(program);
    script.args([ports::free_port().to_string(), percent.to_string()]);
    run(&mut script, BUILD_LIMIT)
}

fn compile(workspace: &Workspace, dir: &str, flag: Option<&str>) -> Result<PathBuf, String> {
    let mut cargo = workspace.shell(BUILD);
    let dir = workspace.target.join(dir);
    if let Some(flag) = flag {
        let given = env::var("RUSTFLAGS").unwrap_or_default();
        cargo.env("CARGO_ENCODED_RUSTFLAGS", encoded(&given, flag));
    }
    run(cargo.arg(&dir), BUILD_LIMIT).map(|()| dir.join("headcount"))
}

/// The caller's `RUSTFLAGS` and one more, in the form in which a path may have spaces.
fn encoded(given: &str, flag: &str) -> String {
    Vec::from_iter(given.split_whitespace().chain([flag])).join("\x1f")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_of_the_caller_stay_and_a_path_is_not_split() {
        assert_eq!(encoded("", "-Cx=/a b"), "-Cx=/a b");
        assert_eq!(encoded(" -C  y", "-Cx"), "-C\x1fy\x1f-Cx");
    }
}
