//! The environment of a measurement: the machine, and the versions of all software that runs.
//!
//! Invariant: the description contains no name of a person, host or directory.

use super::results::ABSENT;
use crate::workspace::{Workspace, output};

/// Names and commands for the header of the report.
const FACTS: [(&str, &str); 13] = [
    ("Headcount", concat!("echo ", env!("CARGO_PKG_VERSION"))),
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
    ("Rust", "rustc --version | cut -d ' ' -f 2"),
    (
        "Valkey",
        r#""$TOOLS/peers/bin/valkey-server" --version | sed 's/.* v=//; s/ .*//'"#,
    ),
    (
        "Kvrocks",
        r#""$TOOLS/peers/bin/kvrocks" --version | sed 's/.*version //; s/ .*//'"#,
    ),
    (
        "PostgreSQL",
        "$(ls -d /usr/lib/postgresql/*/bin | sort -V | tail -n 1)/postgres -V | cut -d ' ' -f 3",
    ),
    (
        "ClickHouse",
        r#""$TOOLS/chdb/bin/python" -c 'import chdb; print(chdb.engine_version)'"#,
    ),
    (
        "DuckDB",
        r#""$TOOLS/chdb/bin/python" -c 'import duckdb; print(duckdb.__version__)'"#,
    ),
    (
        "fjall",
        "cargo pkgid --manifest-path benchmarks/compare/Cargo.toml fjall | sed 's/.*[#@]//'",
    ),
    (
        "RabbitMQ",
        r#". xtask/stages.sh; BROKER=4; on 4 : | cut -d ' ' -f 2"#,
    ),
];

/// Names and values for the header of the report.
pub fn describe(workspace: &Workspace) -> Vec<(String, String)> {
    FACTS
        .map(|(name, command)| (name.to_owned(), shell(workspace, command)))
        .to_vec()
}

/// The current time in UTC.
pub fn now(workspace: &Workspace) -> String {
    shell(workspace, "date -u '+%Y-%m-%d %H:%M'")
}

fn shell(workspace: &Workspace, command: &str) -> String {
    let text = output(&mut workspace.shell(command)).unwrap_or_default();
    match text.trim() {
        "" => ABSENT.to_owned(),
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
