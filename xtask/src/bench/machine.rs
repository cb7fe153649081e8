//! The environment of a measurement: the machine, and the versions of all software that runs.
//!
//! Invariant: the description contains no name of a person, host or directory.

use crate::workspace::{Workspace, output};

/// Names and commands for the header of the report.
const FACTS: [(&str, &str); 9] = [
    (
        "processor",
        "sed -n 's/^model name.*: //p' /proc/cpuinfo | head -n 1",
    ),
    ("cores", "nproc"),
    (
        "memory",
        "awk '/^MemTotal/ { printf \"%.0f GiB\", $2 / 1048576 }' /proc/meminfo",
    ),
    ("Linux", "uname -r"),
    ("Rust", "rustc --version"),
    (
        "fjall",
        "cargo pkgid --manifest-path benchmarks/compare/Cargo.toml fjall | sed 's/.*[#@]//'",
    ),
    ("Redis", "redis-server --version | sed 's/ sha=.*//'"),
    (
        "PostgreSQL",
        "$(ls -d /usr/lib/postgresql/*/bin | sort -V | tail -n 1)/postgres --version",
    ),
    (
        "RabbitMQ",
        "dpkg-query --show --showformat '${Version}' rabbitmq-server",
    ),
];

/// The commit, and whether the checkout differs from it. The results may differ: they are the
/// output.
const COMMIT: &str = "git rev-parse --short HEAD | tr -d '\\n' && \
                      test -z \"$(git status --porcelain -- . ':!docs/reports')\" || \
                      printf ', changed'";

/// Names and values for the header of the report.
pub fn describe(workspace: &Workspace) -> Vec<(String, String)> {
    FACTS
        .map(|(name, command)| (name.to_owned(), shell(workspace, command)))
        .to_vec()
}

/// The commit, and whether the checkout differs from it.
pub fn commit(workspace: &Workspace) -> String {
    shell(workspace, COMMIT)
}

/// The current time in UTC.
pub fn now(workspace: &Workspace) -> String {
    shell(workspace, "date -u '+%Y-%m-%d %H:%M'")
}

fn shell(workspace: &Workspace, command: &str) -> String {
    let text = output(&mut workspace.shell(command)).unwrap_or_default();
    match text.trim() {
        "" => "not there".to_owned(),
        text => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_fjall_is_found() {
        let facts = describe(&Workspace::find().expect("built here"));
        let fjall = facts
            .iter()
            .find(|(name, _)| name == "fjall")
            .expect("a fact");
        assert!(fjall.1.starts_with("3."), "{fjall:?}");
    }
}
