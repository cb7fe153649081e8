//! What commands show of names that would turn the text on a terminal around.
//!
//! Invariant: a terminal gets escapes, on both outputs, and a pipe gets the name as it is.

use serde_json::json;

use crate::node::{Node, headcount, run};
use headcount_testkit::process;
use headcount_testkit::wait;

const NAME: &str = "a\u{202e}\u{2067}\u{200f}z";
const ESCAPED: &str = r"a\u202e\u2067\u200fz";

fn assert_is_harmless(shown: &str, line: &str) {
    let is_raw =
        shown.contains(|character: char| !character.is_ascii() && NAME.contains(character));
    assert!(!is_raw && shown.contains("202e"), "{line}: {shown:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_escapes_bidi_controls_on_a_terminal() {
    let node = Node::start(&[]);
    let dir = tempfile::tempdir().expect("made");
    let item = json!({"id": NAME, "tenant": NAME});
    node.post(&item).await;
    std::fs::write(dir.path().join(format!("{NAME}.json")), item.to_string()).expect("written");
    let on_terminal = |line: &str| {
        let mut script = process::command("script");
        script.args(["-qec", &format!("\"$PROGRAM\" {line}"), "/dev/null"]);
        script.env("PROGRAM", headcount().get_program());
        script.envs([
            ("N", NAME),
            ("HEADCOUNT_URL", node.url()),
            ("TERM", "xterm"),
        ]);
        process::run(script.current_dir(dir.path()), "").stdout
    };
    for line in [
        "count $N",
        "count $N --json",
        "count --$N",
        "count a --consistency $N",
        "tenants",
        "export --format ndjson",
        "usage --from 2025-05-01",
        "cohorts $N",
        "void --dry-run --tenant $N --id $N",
        "void --dry-run --tenant $N --id $N --json",
        "void --dry-run $N.json",
        "void --dry-run $N.json --json",
        "load --dry-run $N.json",
        "load $N.csv",
        "key add k --scope read --tenant $N --keys-file k && \"$PROGRAM\" key list --keys-file k",
        "key list --keys-file k --json",
        "erase $N --dry-run",
        "erase $N --yes --reopen",
    ] {
        assert_is_harmless(&on_terminal(line), line);
    }
    assert_eq!(on_terminal("count $N"), format!("{ESCAPED}\t0\r\n"));
    assert_eq!(on_terminal("count $N | cat"), format!("{NAME}\t0\r\n"));
    let piped = run(&[
        "void",
        "--dry-run",
        "--unchecked",
        "--json",
        "--tenant",
        NAME,
        "--id=1",
    ]);
    assert!(piped.stdout.contains(NAME), "{}", piped.stderr);
}

#[test]
fn the_log_on_a_terminal_escapes_names_too() {
    let dir = tempfile::tempdir().expect("made");
    let line = "exec \"$PROGRAM\" serve --listen unix:$PWD/socket --data-dir data";
    let mut script = process::command("script");
    script.args(["-qec", line, "/dev/null"]);
    script.env("PROGRAM", headcount().get_program());
    script.current_dir(dir.path());
    let served = process::Process::start("script", script, dir.path());
    let url = format!("unix:{}/socket", dir.path().display());
    assert!(
        run(&["erase", NAME, "--yes", "--url", &url])
            .status
            .success()
    );
    let shown = wait::until_blocking("the line of the erasure", || match served.output() {
        shown if shown.contains(ESCAPED) => Ok(shown),
        shown => Err(shown),
    });
    assert_is_harmless(&shown, line);
}
