//! Replays the Dockerfile's build stages and the service `secrets` in a folder, without Docker.
//!
//! Invariant: Cargo resolves the workspace from what they copy, and `.dockerignore` lets that pass.

use std::fs;
use std::path::Path;
use std::process::Command;

const DOCKERFILE: &str = include_str!("../../Dockerfile");
const COMPOSE: &str = include_str!("../../docker-compose.yml");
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
    let is_passed = |from: &str| {
        if passed.iter().any(|path| Path::new(from).starts_with(path)) {
            Ok(())
        } else {
            Err(format!(".dockerignore leaves out {from}"))
        }
    };
    let (stages, last) = dockerfile.rsplit_once("\nFROM ").expect("a last stage");
    for from in copied_from_the_checkout(last) {
        is_passed(from)?;
        sh(dir.path(), &format!("test -s \"$CHECKOUT/{from}\""))?;
    }
    for line in stages.replace("\\\n", "").lines() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["COPY", "--from=manifests", "/build", "./"] => {}
            ["COPY", ref sources @ .., to] => {
                for from in sources {
                    is_passed(from)?;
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

fn copied_from_the_checkout(stage: &str) -> impl Iterator<Item = &str> {
    let copies = stage.lines().filter_map(|line| line.strip_prefix("COPY "));
    copies
        .filter(|operands| !operands.starts_with("--from="))
        .flat_map(|operands| operands.rsplit(' ').skip(1))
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

#[test]
fn an_ignored_file_of_the_last_stage_is_noticed() {
    let ignored = IGNORED.replace("!deploy/", "# ");
    let error = replay(DOCKERFILE, &ignored).expect_err("the script is missing");
    assert_eq!(error, ".dockerignore leaves out deploy/make-secrets.sh");
}

/// Podman has no default registry.
#[test]
fn each_image_that_is_pulled_names_its_registry() {
    let pulled = Vec::from_iter(images().filter(|image| *image != "headcount:local"));
    assert!(pulled.len() > 3);
    for image in pulled {
        assert!(image.starts_with("docker.io/"), "{image}");
    }
}

fn images() -> impl Iterator<Item = &'static str> {
    let lines = DOCKERFILE.lines().chain(COMPOSE.lines());
    lines.filter_map(|line| {
        let rest = line.strip_prefix("FROM ");
        let rest = rest.or_else(|| line.trim().strip_prefix("image: "))?;
        rest.split(' ').next()
    })
}

/// An engine that cannot see the checkout mounts an empty directory in place of a file.
#[test]
fn only_monitoring_mounts_files_of_the_checkout_and_labels_them_for_selinux() {
    let mut mounts = 0;
    for service in COMPOSE.split("\n\n") {
        for mount in service.lines().filter(|line| line.contains("- ./")) {
            assert!(service.contains("profiles: [monitoring]"), "{mount}");
            assert!(mount.ends_with(":ro,z"), "{mount}");
            mounts += 1;
        }
    }
    assert!(mounts > 0);
}

/// Runs the command of the service `secrets` with `dir` as its root, after the script `prepare`.
fn run_secrets(dir: &Path, prepare: &str) -> Result<(), String> {
    let (_, service) = COMPOSE.split_once("\n  secrets:\n").expect("a service");
    let (_, rest) = service.split_once("- |\n").expect("a command");
    let (command, _) = rest.split_once("\n    healthcheck:").expect("its end");
    let (_, rest) = DOCKERFILE
        .split_once("COPY deploy/make-secrets.sh ")
        .expect("the script");
    let script = rest.lines().next().expect("its place in the image");
    let command = command
        .replace(script, "script")
        .replace("/run/", "run/")
        .replace("10001:10001", "$(id -u)");
    sh(
        dir,
        &format!("mkdir -p run/headcount run/broker; {prepare}; set +e\n{command}"),
    )
}

#[test]
fn the_service_secrets_makes_secrets_or_fails() {
    const COPY: &str = r#"cp "$CHECKOUT/deploy/make-secrets.sh" script"#;
    let without_od = format!("{COPY}; ln -s /bin/false od; PATH=$PWD:$PATH");
    for broken in [": >script", &without_od] {
        let dir = tempfile::tempdir().expect("a directory");
        let error = run_secrets(dir.path(), broken).expect_err(broken);
        let last_line = error.lines().last().expect("a message");
        assert!(last_line.contains(": no secrets were made"), "{error}");
    }
    let dir = tempfile::tempdir().expect("a directory");
    let [first, second] = [(); 2].map(|()| {
        assert_eq!(run_secrets(dir.path(), COPY), Ok(()));
        fs::read(dir.path().join("run/headcount/cluster-secret")).expect("a secret")
    });
    assert_eq!(first.len(), 64);
    assert_eq!(first, second);
}
