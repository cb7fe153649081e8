//! The guides.
//!
//! Invariant: each block of commands runs as it is written, apart from the address of the service,
//! and prints the block of text that follows it.

use jiff::ToSpan;
use jiff::civil::{Date, date};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::node::Node;
use crate::texts::texts_in;
use headcount_testkit::docs::try_run;

const BILLING: &str = include_str!("../../../docs/guides/billing.md");
const CLOSING: &str = include_str!("../../../docs/guides/closing.md");
const DELETING: &str = include_str!("../../../docs/guides/deleting.md");
const LIMITS: &str = include_str!("../../../docs/guides/limits.md");
const RETENTION: &str = include_str!("../../../docs/guides/retention.md");

/// The scripts that a page may tell its reader to copy.
const SCRIPTS: [(&str, &str); 3] = [
    ("billed-users.sh", BILLED_USERS),
    ("rename.py", RENAME),
    ("gone.sh", GONE),
];
const BILLED_USERS: &str = include_str!("../../../examples/billed-users.sh");
const RENAME: &str = include_str!("../../../examples/forgetting/rename.py");
const GONE: &str = include_str!("../../../examples/forgetting/gone.sh");

/// A reader's service and working directory.
struct Shell {
    node: Node,
    dir: TempDir,
}

impl Shell {
    /// Starts a new service, and copies the scripts that the page names into an empty directory.
    fn for_page(page: &str) -> Self {
        let node = Node::start(&[]);
        let dir = tempfile::tempdir().expect("a directory");
        for (name, script) in SCRIPTS {
            if page.contains(name) {
                std::fs::write(dir.path().join(name), script).expect("a copy");
            }
        }
        Self { node, dir }
    }

    /// Returns the output of commands that succeed.
    fn run(&self, commands: &str) -> String {
        let url = self.node.url();
        let dir = self.dir.path().display();
        let commands = commands.replace("http://localhost:3000", url);
        let ran = try_run(&format!("cd {dir}; export HEADCOUNT_URL={url}\n{commands}"));
        ran.unwrap_or_else(|told| panic!("{commands}{told}")).stdout
    }
}

/// Follows a page against a new service, in an empty directory.
fn follow(page: &str) -> Shell {
    let shell = Shell::for_page(page);
    let mut printed = String::new();
    let mut compared = 0;
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n').expect("a language") {
            ("sh", commands) => printed = shell.run(commands),
            ("text", expected) => {
                assert!(printed.ends_with(expected), "{printed}is not\n{expected}");
                compared += 1;
            }
            // clients/tests/test_limits_guide.py and test_billing_guide.py run these blocks.
            ("python", _) if page == LIMITS || page == BILLING => {}
            (language, _) => panic!("a block of {language} is not checked"),
        }
    }
    assert!(compared > 0, "the page shows no output");
    shell
}

/// The parts of the guide to deleting, each of which begins with an empty service.
struct DeletingGuide {
    commands: &'static str,
    undoing: &'static str,
    forgetting: &'static str,
}

fn deleting_guide() -> DeletingGuide {
    let split = |text: &'static str, heading| text.split_once(heading).expect("a section");
    let (commands, runbooks) = split(DELETING, "\n## Undo a mistake\n");
    let (undoing, forgetting) = split(runbooks, "\n## Forget a person\n");
    DeletingGuide {
        commands,
        undoing,
        forgetting,
    }
}

#[test]
fn the_guide_to_active_users_is_true() {
    let page = include_str!("../../../docs/guides/events.md");
    let (guide, _) = page.split_once("\n## Posting events\n").expect("a section");
    follow(guide);
}

#[test]
fn the_guide_to_billing_is_true() {
    follow(BILLING);
}

#[test]
fn billed_users_match_each_invoice_after_late_readings_corrections_and_voids() {
    let printed = Shell::for_page(CLOSING).run(include_str!("billed_users.sh"));
    let expected = "\n10 rows agree\nwere entries deleted\nno such row\n";
    assert!(printed.ends_with(expected), "{printed}");
}

#[test]
fn the_guide_to_closing_is_true() {
    follow(CLOSING);
}

#[test]
fn the_guide_to_deleting_is_true() {
    follow(deleting_guide().commands);
}

#[test]
fn the_guide_to_forgetting_is_true() {
    let node = follow(deleting_guide().forgetting).node;
    let people = ["ann@example.com", "bob@example.com", "eve@example.com"];
    assert_eq!(texts_in(node.data_dir(), &people), ["eve@example.com"]);
}

#[test]
fn an_alias_that_would_lose_against_the_name_is_refused() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/forgetting/rename.py");
    let refusal = try_run(&format!("python3 {script} /dev/null ann zed")).expect_err("refused");
    assert!(refusal.contains("must sort before"), "{refusal}");
}

#[test]
fn forgetting_a_partly_corrected_reading_leaves_no_name_on_disk() {
    let shared =
        r#""tenant":"z","id":1,"time":"2025-07-02T09:00Z","dimensions":{"user":"ann@example.com"}"#;
    let runbook = deleting_guide().forgetting;
    let page = format!(
        r#"```sh
echo '{{{shared},"values":{{"cost":3,"tokens":100}}}}' | headcount load --readings
echo '{{{shared},"values":{{"cost":4}},"revision":1}}' | headcount load --readings
```{runbook}"#
    );
    let node = follow(&page).node;
    let users = ["ann@example.com", "!7f3a9c41"];
    assert_eq!(texts_in(node.data_dir(), &users), ["!7f3a9c41"]);
}

#[test]
fn the_guide_to_limits_is_true() {
    follow(LIMITS);
}

#[test]
fn the_guide_to_retention_is_true_and_credits_can_still_be_spent() {
    let shell = follow(RETENTION);
    let users = ["u-3f9a", "u-7c21", "u-b5e8"];
    assert_eq!(texts_in(shell.node.data_dir(), &users), ["u-b5e8"]);
    let billed = shell.run("jq -r .value books/*/totals.ndjson");
    assert_eq!(billed, "100\n200\n500\n");
    let limit = "meter=credits,max=0,from=2024-07-01,tz=Europe/Berlin";
    let spend = format!("headcount spend hooli x credits=2 --limit {limit} --json");
    let total = shell.run(&format!("{spend} | jq -r '.limits[0].total'"));
    assert_eq!(total, "-60.5\n");
}

#[test]
fn the_retention_job_is_safe_to_repeat_after_a_crash() {
    let (setup, _) = RETENTION.split_once("```sh\nsh retain.sh").expect("a run");
    let shell = follow(setup);
    let crash_at = |month: &str, word: &str| {
        let status = shell.run(&format!(
            r#"sh -c 'headcount() {{ case "$*" in *{word}*) exit 9;; esac; env headcount "$@"; }}
               . ./retain.sh' job {month} > /dev/null || echo $?"#
        ));
        assert_eq!(status, "9\n");
    };
    let balances = |from: &str| {
        let read = format!("headcount usage --meter credits --from {from} --tz Europe/Berlin");
        shell.run(&format!("{read} --format ndjson | jq -r .total | xargs"))
    };
    crash_at("2025-07-01", "readings");
    crash_at("2025-07-01", "--yes");
    let late = r#"{"tenant":"initech","id":1,"time":"2024-05-30T09:00Z","values":{"credits":-4}}"#;
    shell.run(&format!("echo '{late}' | headcount load --readings"));
    shell.run("sh retain.sh 2025-07-01; sh retain.sh 2025-07-01");
    assert_eq!(balances("2024-06-01"), "-62.5 1\n");

    let missed = shell.run("! sh retain.sh 2025-09-01 2>&1");
    assert!(missed.contains("--from"), "{missed}");
    shell.run("sh retain.sh 2025-08-01");
    assert_eq!(balances("2024-07-01"), "-62.5 1\n");

    let rebuilt = Node::start(&[]);
    let sums = shell.run(&format!(
        "headcount readings --format ndjson | sed '/\"carry\":\"in-/d' > live.ndjson
         export HEADCOUNT_URL={}
         cat archive/*.ndjson live.ndjson | headcount load --readings > /dev/null
         headcount usage --meter credits --from 2024-01-01 --format ndjson | jq -r .total",
        rebuilt.url()
    ));
    assert_eq!(sums, "-62.5\n1\n");
}

#[test]
fn the_retention_job_carries_no_estimate_and_spares_the_unexpired_ones() {
    let (setup, _) = RETENTION.split_once("```sh\nsh retain.sh").expect("a run");
    let shell = follow(setup);
    for (credits, time) in [
        (1_000, "2024-05-21T09:00:00Z"),
        (200, "2025-06-15T09:00:00Z"),
        (4, "2025-06-30T21:59:00Z"),
    ] {
        let estimate = json!({
            "tenant": "hooli", "id": time, "time": time, "values": {"credits": credits},
            "dimensions": {"headcount_reserved": "true"},
        });
        shell.run(&format!("echo '{estimate}' | headcount load --readings"));
    }
    shell.run("sh retain.sh 2025-07-01");
    let read = "headcount usage hooli --meter credits --from 2024-06-01 --tz Europe/Berlin --json";
    assert_eq!(shell.run(&format!("{read} | jq -r .total")), "-62.5\n");
    let estimates = format!("{read} --where headcount_reserved:true | jq -r .total");
    assert_eq!(shell.run(&estimates), "204\n");
}

/// The readings that arrive in a month. Each month, Acme uses 100 tokens, and 3 more arrive
/// a month late. Hooli uses 10 credits, and each of the two abandons a reservation.
fn readings_of(month: Date) -> String {
    let day = month + 9.days();
    let late = month - 5.days();
    let open = json!({"user": "ann", "headcount_reserved": "true"});
    let rows = [
        ("acme", day, json!({"tokens": 110}), json!({"user": "ann"})),
        ("acme", day, json!({"tokens": -10}), json!({"carry": "bag"})),
        ("acme", late, json!({"tokens": 3}), json!({"user": "bob"})),
        ("acme", day, json!({"tokens": 4000}), open.clone()),
        ("hooli", day, json!({"credits": 10}), json!({"user": "ann"})),
        ("hooli", day, json!({"credits": 60}), open),
    ];
    let line = |(number, (tenant, day, values, dimensions)): (
        usize,
        (&str, Date, Value, Value),
    )| {
        let id = format!("{month}/{number}");
        let time = format!("{day}T09:00:00Z");
        let reading = json!({
            "tenant": tenant, "id": id, "time": time, "values": values, "dimensions": dimensions,
        });
        format!("{reading}\n")
    };
    rows.into_iter().enumerate().map(line).collect()
}

/// Warnings, errors and the progress of a slow step all begin with the program's name.
fn is_warning(line: &str) -> bool {
    const PROGRESS: [&str; 3] = ["purging", "counting", "carrying"];
    let is_progress = |text: &str| {
        text.ends_with(" listed") || PROGRESS.iter().any(|word| text.starts_with(word))
    };
    let notice = line.strip_prefix("headcount: ");
    notice.is_some_and(|text| !is_progress(text)) || line.to_lowercase().contains("warning")
}

#[test]
fn the_retention_job_runs_for_more_than_a_year_without_a_warning() {
    const MONTHS: i32 = 18;
    let (_, job) = RETENTION
        .split_once("```sh\ncat > retain.sh")
        .expect("a job");
    let shell = Shell::for_page(job);
    let first = date(2024, 2, 1);
    let (job, _) = job.split_once("```").expect("an end");
    shell.run(&format!("cat > retain.sh{job}"));
    shell.run(
        r#"headcount load --readings <<'EOF'
{"tenant":"hooli","id":"p","time":"2024-01-02T09:00:00Z","values":{"credits":-1000}}
{"tenant":"initech","id":"j","time":"2024-01-02T09:00:00Z","values":{"credits":5}}
{"tenant":"acme","id":"a","time":"2024-01-02T09:00:00Z","values":{"tokens":100}}
EOF
        headcount close books --meter tokens --ignore-meter credits --tz Europe/Berlin \
          --from 2024-01-01 --to 2024-02-01"#,
    );
    for number in 1..=MONTHS {
        let rows = readings_of(first + (number - 1).months());
        let next = first + number.months();
        shell.run(&format!("headcount load --readings <<'EOF'\n{rows}EOF"));
        let told = shell.run(&format!("sh retain.sh {next} 2>&1"));
        assert!(!told.lines().any(is_warning), "{next}: {told}");
        let billed = shell.run("jq -s 'map(.value | tonumber) | add' books/*/totals.ndjson");
        assert_eq!(billed, format!("{}\n", 100 + 103 * number), "{next}");
        let from = next - 13.months();
        let read = format!("headcount usage --meter credits --from {from} --tz Europe/Berlin");
        let balances = shell.run(&format!("{read} --format ndjson | jq -r .total | xargs"));
        assert_eq!(balances, format!("{} 5\n", 10 * number - 1000), "{next}");
    }
    // January to June 2024 have expired. The archive has the refunds, but no pair.
    let tags = shell.run("jq -r '.dimensions.carry // empty' archive/*.ndjson");
    assert_eq!(tags, "bag\n".repeat(5));
}

#[test]
fn the_guide_to_undoing_is_true() {
    follow(deleting_guide().undoing);
}

#[test]
fn the_guide_to_upgrading_has_every_batch_format() {
    let page = include_str!("../../../docs/operating/upgrading.md");
    for version in 2..=headcount_log::wire::VERSION_READ_MAX {
        assert!(page.contains(&format!("\n| {version} | ")), "{version}");
    }
}
