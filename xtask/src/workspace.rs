//! The checkout: its directories, and how commands run in it.
//!
//! Invariant: the tasks write only to paths that git ignores, and a command that exceeds its time
//! ends with all that it started.

use std::collections::BTreeSet;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use headcount_testkit::{process, reaper};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

/// Timeout of a build: everything, optimized, on two busy cores.
pub const BUILD_LIMIT: Duration = Duration::from_secs(60 * 60);

/// The directories of one checkout.
#[derive(Debug, Clone)]
pub struct Workspace {
    /// The directory of the workspace's `Cargo.toml`.
    pub root: PathBuf,
    /// The build directory. Each task has a directory of its own below it.
    pub target: PathBuf,
}

impl Workspace {
    /// The workspace in which this program was built.
    ///
    /// # Errors
    /// The directory no longer exists.
    pub fn find() -> Result<Self, String> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
        let root = root.filter(|root| root.join("Cargo.toml").is_file());
        let root = root.ok_or("the workspace has moved: build xtask again")?;
        let target = env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
        Ok(Self {
            root: root.to_owned(),
            target: root.join(target),
        })
    }

    /// A shell script that stops at the first failure, for [`run`]. Installed tools precede others,
    /// and `$TARGET` and `$TOOLS` are the directories of builds and of tools.
    pub fn shell(&self, script: &str) -> Command {
        let tools = self.target.join("tools");
        let path = env::var("PATH").unwrap_or_default();
        let mut shell = Command::new("sh");
        shell
            .args(["-euc", script])
            .env("PATH", format!("{}/bin:{path}", tools.display()))
            .env("TARGET", &self.target)
            .env("TOOLS", tools)
            .current_dir(&self.root);
        shell
    }

    /// Builds a program, named by cargo's options, with `profile`. Returns its path.
    ///
    /// # Errors
    /// The build fails.
    pub fn build(&self, profile: &str, what: [&str; 2]) -> Result<PathBuf, String> {
        let mut cargo = Command::new("cargo");
        cargo
            .args(["build", "--locked", "--profile", profile])
            .args(what);
        run(cargo.current_dir(&self.root), BUILD_LIMIT)?;
        let dir = self.target.join(match profile {
            "dev" => "debug",
            profile => profile,
        });
        Ok(match what {
            ["--example", name] => dir.join("examples").join(name),
            [_, name] => dir.join(name),
        })
    }

    /// The files that git does not ignore, whether it tracks them or not. A deleted file is listed
    /// until the next commit. Returns `None` outside a git checkout, as in an unpacked archive.
    pub fn files(&self) -> Option<BTreeSet<String>> {
        const LIST: &str = "git ls-files -z --cached --others --exclude-standard 2>/dev/null";
        let listed = output(&mut self.shell(LIST))?;
        Some(listed.split_terminator('\0').map(str::to_owned).collect())
    }

    /// The paths that differ from the last common commit with `base`, with those that git does
    /// not track yet. A renamed file has both its paths. Without a `base`, the upstream branch is
    /// taken, or else `HEAD`.
    ///
    /// # Errors
    /// Git does not know `base`.
    pub fn changed_paths(&self, base: Option<&str>) -> Result<Vec<String>, String> {
        const SCRIPT: &str = r#"base=${0:-$(git rev-parse '@{upstream}' 2>/dev/null || echo HEAD)}
            common=$(git merge-base -- "$base" HEAD)
            git diff -z --name-only --no-renames "$common" --
            git ls-files -z --others --exclude-standard"#;
        let base = base.unwrap_or_default();
        let listed = output(self.shell(SCRIPT).arg(base)).ok_or_else(|| {
            format!("git has no commit {base:?}; name the last tested one, as in --changed=HEAD~1")
        })?;
        Ok(listed.split_terminator('\0').map(str::to_owned).collect())
    }

    /// The commit, and whether anything but the docs differs from it.
    pub fn commit(&self) -> String {
        self.commit_ignoring(is_doc)
    }

    /// The commit, and whether any file differs from it whose path `is_ignored` rejects.
    pub fn commit_ignoring(&self, is_ignored: fn(&str) -> bool) -> String {
        let head = output(&mut self.shell("git rev-parse --short=8 HEAD")).unwrap_or_default();
        let changed = self.changed_paths(Some("HEAD"));
        if changed.is_ok_and(|paths| paths.iter().all(|path| is_ignored(path))) {
            head.trim().to_owned()
        } else {
            format!("{}, changed", head.trim())
        }
    }

    /// Writes a report to `reports` in the build directory, and prints its path.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn write_report(&self, name: &str, text: &str) -> Result<(), String> {
        let directory = self.target.join("reports");
        let path = directory.join(name);
        let written = fs::create_dir_all(directory).and_then(|()| fs::write(&path, text));
        written.map_err(|why| format!("can't write {}: {why}", path.display()))?;
        eprintln!("xtask: wrote {}", path.display());
        Ok(())
    }
}

/// The measurements that the manual's figures come from.
pub const PUBLISHED_RESULTS: &str = "benchmarks/results.json";

/// Whether a file is Markdown or below `docs/`. The published results count too, so that publishing
/// a run keeps that run valid.
pub fn is_doc(path: &str) -> bool {
    path.starts_with("docs/") || path.ends_with(".md") || path == PUBLISHED_RESULTS
}

/// Returns what is set once this process is told to stop.
///
/// # Errors
/// The operating system refuses.
pub fn stop_signal() -> Result<Arc<AtomicBool>, String> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        let registered = signal_hook::flag::register(signal, Arc::clone(&stop));
        registered.map_err(|why| format!("can't wait for signals: {why}"))?;
    }
    Ok(stop)
}

/// Runs `command` to its end. It inherits standard output and standard error.
///
/// It does not inherit what cargo tells this program about its package. The build script of `ring`
/// depends on that, so that otherwise each change between `cargo xtask` and `cargo` would compile
/// `ring` again, and all crates above it.
///
/// # Errors
/// It fails, or takes longer than `limit`.
pub fn run(command: &mut Command, limit: Duration) -> Result<(), String> {
    // Before the removals below, which would bury the command in an error message.
    let shown = format!("{command:?}");
    let of_package =
        |name: &str| name.starts_with("CARGO_MANIFEST_") || name.starts_with("CARGO_PKG_");
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(of_package) {
            command.env_remove(name);
        }
    }
    let mut child = reaper::spawn(command.stdin(Stdio::null()));
    match process::wait(&mut child, limit) {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(format!("{shown} ended with {status}")),
        None => Err(format!("{shown} took longer than {} s", limit.as_secs())),
    }
}

/// The standard output of `command`, if it ran and succeeded.
pub fn output(command: &mut Command) -> Option<String> {
    let output = command.stdin(Stdio::null()).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    output.status.success().then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn success_failure_and_an_overrun_are_told_apart() {
        let workspace = Workspace::find().expect("built here");
        let run = |script, limit| run(&mut workspace.shell(script), Duration::from_secs(limit));
        assert_eq!(run("exit 0", 60), Ok(()));
        let why = run("false; exit 0", 60).expect_err("a failure");
        assert!(why.contains(r#""false; exit 0" ended with"#), "{why}");
        assert!(!why.contains("CARGO_PKG_"), "{why}");
        assert!(run("exec sleep 60", 0).is_err_and(|why| why.contains("longer")));
    }

    #[test]
    fn a_commit_is_marked_as_changed_by_code_and_not_by_docs() {
        let dir = tempfile::tempdir().expect("a directory");
        let root = dir.path().into();
        let target = dir.path().join("target");
        let workspace = Workspace { root, target };
        let after = |script| {
            run(&mut workspace.shell(script), BUILD_LIMIT).expect("a script");
            workspace.commit()
        };
        let commit = after(
            "export GIT_CONFIG_GLOBAL=/dev/null
            git init -q; git -c user.name=a -c user.email=a@a.example commit -qm a --allow-empty",
        );
        assert_eq!(commit.len(), 8, "{commit}");
        assert_eq!(
            after("touch README.md; mkdir docs; cd docs; touch a.svg"),
            commit
        );
        let changed = format!("{commit}, changed");
        assert_eq!(workspace.commit_ignoring(|it| it == "README.md"), changed);
        assert_eq!(after("touch a.rs"), changed);
    }
}
