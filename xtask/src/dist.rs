//! `cargo xtask dist`: builds the program, and has `packaging/build.sh` make the packages.
//!
//! Invariant: all packages carry one and the same build.

use std::path::PathBuf;

use clap::Args;

use crate::workspace::{BUILD_LIMIT, Workspace, run as run_command};
use crate::{pgo, tools};

/// What `cargo xtask dist` is asked for.
#[derive(Debug, Args)]
pub struct Options {
    /// Install the tools that are missing (also when CI is set)
    #[arg(long)]
    install: bool,
    /// Package this program, such as target/release/headcount, instead of building one
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// For tests: try the training workload, compress less, and write to target/xtask/dist/out
    #[arg(long)]
    trial: bool,
    /// Build nothing, but write THIRD-PARTY-NOTICES.txt again, after a change of dependencies
    #[arg(long, conflicts_with_all = ["program", "trial"])]
    notices: bool,
}

/// Replaces `target/packages` with the packages for this system, or renews the notices that they
/// carry.
///
/// # Errors
/// A tool is missing, or a build fails.
pub fn run(workspace: &Workspace, options: &Options) -> Result<(), String> {
    if options.notices {
        tools::prepare(workspace, &["cc", "cargo-about"], options.install)?;
        let mut write = workspace.shell("python3 packaging/notices.py");
        return run_command(&mut write, BUILD_LIMIT);
    }
    let find = |path: &PathBuf| {
        let found = path.canonicalize();
        found.map_err(|why| format!("--program {}: {why}", path.display()))
    };
    let given = options.program.as_ref().map(find).transpose()?;
    let mut needed = vec!["cc", "maturin", "npm"];
    if cfg!(target_os = "linux") {
        needed.extend(["dpkg-dev", "cargo-deb"]);
    }
    tools::prepare(workspace, &needed, options.install)?;
    let program = match given {
        Some(program) => program,
        None => pgo::build(workspace, options.install)?,
    };
    if options.trial {
        pgo::train(workspace, &program, 1)?;
    }
    let mut package = workspace.shell(r#"sh packaging/build.sh "$0" "$@""#);
    package.arg(program).arg(env!("CARGO_PKG_VERSION"));
    package.args(options.trial.then_some("trial"));
    run_command(&mut package, BUILD_LIMIT)
}
