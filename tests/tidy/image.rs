//! Replays the Dockerfile's build stages in a folder, without Docker.
//!
//! Invariant: Cargo resolves the workspace from what they copy, and `.dockerignore` lets that pass.

use std::fs;
use std::path::Path;
use std::process::Command;

const DOCKERFILE: &str = include_str!("../../Dockerfile");
const IGNORED: &str = include_str!("../../.dockerignore");

fn sh(dir: &Path, script: &str) -> Result<(), String> {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(dir);
    let ran = shell.env("CHECKOUT", env!("CARGO_MANIFEST_DIR")).output();
    let ran = ran.expect("a shell");
    if ran.status.success() {
        Ok(())
    } else {
        Err(format!(
            "{script}: {}",
            String::from_utf8_lossy(&ran.stderr)
        ))
    }
}

/// The second stage begins with all files of the first, so one folder stands for both.
fn replay(dockerfile: &str, ignored: &str) -> Result<(), String> {
    let dir = tempfile::tempdir().expect("a directory");
    let mut rules = ignored.lines().filter(|line| !line.starts_with('#'));
    assert_eq!(rules.next(), Some("*"));
    let passed: Vec<&str> = rules
        .map(|rule| rule.strip_prefix('!').expect("an exception"))
        .collect();
    let (stages, _) = dockerfile.rsplit_once("\nFROM ").expect("a last stage");
    for line in stages.replace("\\\n", "").lines() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["COPY", "--from=manifests", "/build", "./"] => {}
            ["COPY", ref sources @ .., to] => {
                for from in sources {
                    if !passed.iter().any(|path| Path::new(from).starts_with(path)) {
                        return Err(format!(".dockerignore leaves out {from}"));
                    }
                    copy(dir.path(), from, to)?;
                }
            }
            ["RUN", ref words @ ..] => {
                // In place of each build. It reads every manifest and checks the lock file.
                let resolve = "cargo() { command cargo tree --locked --offline --depth 0; }";
                sh(dir.path(), &format!("{resolve}; {}", words.join(" ")))?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Like `COPY`, it takes the content of a directory.
fn copy(dir: &Path, from: &str, to: &str) -> Result<(), String> {
    let is_dir = Path::new(env!("CARGO_MANIFEST_DIR")).join(from).is_dir();
    let content = if is_dir { "/." } else { "" };
    fs::create_dir_all(dir.join(to).parent().expect("a parent")).expect("a directory");
    sh(dir, &format!("cp -R \"$CHECKOUT/{from}{content}\" {to}"))
}

#[test]
fn the_workspace_resolves_from_what_the_image_copies() {
    assert_eq!(replay(DOCKERFILE, IGNORED), Ok(()));
}

#[test]
fn a_member_that_is_not_copied_or_is_ignored_is_noticed() {
    let uncopied = DOCKERFILE.replace("COPY testing/torture", "# ");
    let ignored = IGNORED.replace("!testing/torture", "# ");
    for outcome in [replay(&uncopied, IGNORED), replay(DOCKERFILE, &ignored)] {
        let error = outcome.expect_err("a member is missing");
        assert!(error.contains("testing/torture"), "{error}");
    }
}
