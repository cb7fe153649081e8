//! `cargo xtask test`: its stages, the tools that each needs, and the script that each runs.
//!
//! Invariant: the cheapest stages run first, every stage uses the committed lock files, and the
//! committed corpus is not changed. All tests select the whole workspace: the features of
//! dependencies follow from the selected packages, and each new set compiles most of them again.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::PossibleValuesParser;
use headcount_testkit::ports;

use crate::tools;
use crate::workspace::{Workspace, run as run_command};

/// Timeout of a stage. The slowest is a cold build and the tests of clusters, on two busy cores.
const LIMIT: Duration = Duration::from_secs(30 * 60);

/// The timeout with `--long`.
const LONG_LIMIT: Duration = Duration::from_secs(8 * 60 * 60);

/// What `cargo xtask test` is asked for.
#[derive(Debug, Args)]
pub struct Options {
    /// Install the tools that are missing (also when CI is set)
    #[arg(long)]
    install: bool,
    /// Only the stages that need nothing but Rust and a C compiler
    #[arg(long, conflicts_with_all = ["all", "only"])]
    quick: bool,
    /// Also variants of the tests of clusters, the torture, instruction counts, fuzzing, packages
    #[arg(long, conflicts_with = "only")]
    all: bool,
    /// Long versions of the tests (HEADCOUNT_TEST_LONG=1)
    #[arg(long)]
    long: bool,
    /// Test against the system's RabbitMQ, or against version 4 (needs root)
    #[arg(long, value_name = "VERSION", default_value = "system", value_parser = ["system", "4"])]
    broker: String,
    /// Run only these stages
    #[arg(long, value_name = "STAGE,…", value_delimiter = ',', value_parser = names())]
    only: Vec<String>,
}

impl Options {
    fn chooses(&self, stage: &str) -> bool {
        match (self.only.is_empty(), self.quick) {
            (false, _) => self.only.iter().any(|only| only == stage),
            (true, true) => QUICK.contains(&stage),
            (true, false) => self.all || self.long || !SLOW.contains(&stage),
        }
    }
}

/// The stages of `--quick`. They share one build.
const QUICK: [&str; 4] = ["fmt", "tidy", "unit", "doc-tests"];

/// The stages that `--all` adds.
const SLOW: [&str; 5] = [
    "cluster-variants",
    "packages",
    "torture",
    "instructions",
    "fuzz",
];

/// Filters for the tests of clusters that `--all` adds. Each repeats a kind of fault that another
/// test brings about, with another layout or in another order.
const VARIANTS: [&str; 13] = [
    "faults::with_partitions::killing_each",
    "faults::with_partitions::a_half_open",
    "late_history::a_late_counter",
    "late_history::counters_without_a_common_partition",
    "late_history::partitions_that_began_empty",
    "partitions::a_cluster_with_more_counters",
    "partitions::any_counter_may_be_away",
    "placement::a_change_is_postponed",
    "placement::a_counter_that_never_comes",
    "remaking::a_queue_that_works",
    "restore::a_counter_restored_from_an_old_copy",
    "taking_back::a_move",
    "testkit::brokers::",
];

/// A stage: its name, the tools that it needs, and its script. `$PORT` is free. Tests
/// around a broker often wait for elections, timeouts and restarts, so they run in `$THREADS`
/// threads: one more than there are processors.
type Stage = (&'static str, &'static [&'static str], &'static str);

const STAGES: [Stage; 23] = [
    (
        "fmt",
        &[],
        "cargo fmt --all --check
         cargo fmt --manifest-path testing/fuzz/Cargo.toml --check
         cargo fmt --manifest-path benchmarks/compare/Cargo.toml --check
         cargo fmt --manifest-path testing/races/Cargo.toml --check
         cargo fmt --manifest-path testing/simulator/Cargo.toml --check",
    ),
    (
        "deploy",
        &["hadolint", "promtool"],
        r#"hadolint --no-color --failure-threshold=info Dockerfile
        promtool check rules deploy/prometheus-rules.yml
        promtool test rules deploy/prometheus-rules-tests.yml
        promtool check config --syntax-only deploy/prometheus.yml
        # Not every system has docker-compose 2.
        PATH="$TOOLS/docker-compose:$PATH"
        is_recent() { docker-compose version --short | grep -Eq '^v?([2-9]|[1-9][0-9])\.'; }
        is_recent || [ -z "$INSTALL" ] || sh xtask/fetch-compose.sh "$TOOLS/docker-compose" || :
        if is_recent; then docker-compose --file docker-compose.yml config --quiet
            for settings in deploy/*.env; do
                docker-compose --env-file "$settings" --file docker-compose.yml config --quiet; done
        else echo "docker-compose.yml was NOT rendered: docker-compose 2 is not installed"; fi"#,
    ),
    ("web", &["web"], r#"sh xtask/web/check.sh "$TOOLS/web""#),
    (
        "python",
        &["ruff", "mypy", "clients"],
        r#"ruff check --no-cache
        mypy --strict --ignore-missing-imports --cache-dir "$TARGET/mypy" benchmarks
        mypy --strict --python-executable "$TOOLS/clients/bin/python" \
            --cache-dir "$TARGET/mypy-clients" clients/python/src"#,
    ),
    (
        "clippy",
        &["cc"],
        // First as users build it: what only tests call is dead there. All in one directory, so
        // that most dependencies are checked once.
        r#"cargo clippy --locked -- -D warnings
        cargo clippy --workspace --all-targets --locked -- -D warnings
        for workspace in benchmarks/compare testing/races testing/simulator; do
            cargo clippy --manifest-path "$workspace/Cargo.toml" --all-targets --locked \
                --target-dir "$TARGET" -- -D warnings
        done"#,
    ),
    (
        "tidy",
        &["cc"],
        "cargo test --locked --workspace --test tidy",
    ),
    (
        "unit",
        &["cc"],
        // The second is without the optional formats.
        "cargo test --locked --workspace --lib --bins --test remote --test store
         cargo test --locked --package headcount-import",
    ),
    (
        "contract",
        &["cc", "rabbitmq"],
        "cargo test --locked --workspace --test contract -- --test-threads=$THREADS",
    ),
    (
        "integration",
        &["cc", "http-clients", "cloudevents", "playwright"],
        "cargo test --locked --workspace --test it",
    ),
    (
        "clients",
        &["cc", "clients", "web", "http-clients"],
        r#"cargo build --locked --workspace --bin headcount \
            --example client_driver --example client_readme
        "$TOOLS/clients/bin/python" -B -m pytest -q -p no:cacheprovider clients/tests"#,
    ),
    (
        "cluster",
        &["cc", "rabbitmq", "haproxy", "promtool", "playwright"],
        "cargo test --locked --workspace --test cluster -- --test-threads=$THREADS \
            $(printf -- '--skip %s ' $VARIANTS)",
    ),
    (
        "cluster-variants",
        &["cc", "rabbitmq"],
        "cargo test --locked --workspace --test cluster -- --test-threads=$THREADS $VARIANTS",
    ),
    (
        "doc-tests",
        &["cc"],
        "cargo test --locked --workspace --doc",
    ),
    (
        "doc",
        &["cc"],
        "RUSTDOCFLAGS='-D warnings' \
            cargo doc --locked --no-deps --workspace --document-private-items",
    ),
    (
        "simulator",
        &["cc"],
        // Each commit tries other seeds, and always the same ones, so that a failure repeats.
        r#"base=$(git rev-parse --short=7 HEAD) || base=9e34
        cargo xtask sim --scenarios --seeds 80 --seed-base "$((0x$base))" --jobs 2
        cargo xtask sim --scenarios --deletions --seeds 40 --seed-base "$((0x$base))" --jobs 2
        cargo xtask sim --seeds 1000000 --seed-base "$((0x$base))" --jobs 2 --limit-s 60
        cargo xtask sim --deletions --seeds 1000000 --seed-base "$((0x$base))" --jobs 2 \
            --limit-s 60"#,
    ),
    (
        "torture",
        &["cc", "rabbitmq"],
        // Unoptimized nodes on two cores fall behind at the usual rate. The two minutes then pass
        // in waits for them, with few faults.
        r#"cargo xtask torture --debug ${INSTALL:+--install} --minutes 2 --out "$TARGET/torture" \
            -- --rate 30"#,
    ),
    (
        "races",
        &["cc"],
        r#"cargo test --locked --manifest-path testing/races/Cargo.toml --target-dir "$TARGET""#,
    ),
    (
        "schemathesis",
        &["cc", "schemathesis"],
        // The build of the tests has the program, too.
        r#"cargo test --locked --workspace --no-run --test it
        export PATH="$TARGET/debug:$PATH" HEADCOUNT_URL="http://127.0.0.1:$PORT"
        export PYTHONPATH="$PWD/xtask" PYTHONDONTWRITEBYTECODE=1
        config="$PWD/schemathesis.toml"
        # Its caches go to the current directory.
        rm -rf "$TARGET/xtask/schemathesis"
        mkdir -p "$TARGET/xtask/schemathesis"
        cd "$TARGET/xtask/schemathesis"
        KEY=$(headcount key add schemathesis --scope admin --data-dir data 2>/dev/null)
        headcount serve --listen "127.0.0.1:$PORT" --data-dir data 2>server.log &
        timeout 30 sh -c 'until headcount health --ready; do sleep 0.1; done' >/dev/null 2>&1
        SCHEMATHESIS_HOOKS=schemathesis_hooks schemathesis --config-file "$config" run \
            --no-color --checks=all --max-examples="${HEADCOUNT_TEST_LONG:+10}50" \
            --request-timeout=10 --header "Authorization: Bearer $KEY" \
            "$HEADCOUNT_URL/openapi.json" || { tail -n 30 server.log; exit 1; }
        headcount health --ready
        kill "$!"
        wait "$!""#,
    ),
    (
        "corpus",
        &["cc", "c++"],
        // Given files, a fuzz target runs each once. That needs no instrumentation.
        r#"RUSTFLAGS='--cfg fuzzing' CARGO_PROFILE_DEV_DEBUG=0 cargo build --locked \
            --manifest-path testing/fuzz/Cargo.toml --target-dir "$TARGET/corpus"
        for file in testing/fuzz/fuzz_targets/*.rs; do
            name=$(basename "$file" .rs)
            find "testing/fuzz/corpus/$name" -type f -exec "$TARGET/corpus/debug/$name" {} +
        done"#,
    ),
    (
        "instructions",
        &["cc", "valgrind"],
        "cargo xtask instructions",
    ),
    (
        "fuzz",
        &["cc", "c++", "cargo-fuzz"],
        // Coverage alone needs only stable flags, and builds in half the time. AddressSanitizer is
        // a nightly flag, which the pinned compiler accepts when it is told to.
        r#"cargo fetch --locked --manifest-path testing/fuzz/Cargo.toml
        sanitizer=none seconds=20
        if [ -n "${HEADCOUNT_TEST_LONG-}" ]; then
            export RUSTC_BOOTSTRAP=1
            sanitizer=address seconds=900
        fi
        cargo fuzz build --fuzz-dir testing/fuzz --sanitizer "$sanitizer"
        # Each target has one thread.
        for file in testing/fuzz/fuzz_targets/*.rs; do basename "$file" .rs; done |
            xargs -P "$(nproc)" -I '{}' sh -c "set -e
                mkdir -p '$TARGET/xtask/fuzz/{}'
                cargo fuzz run --fuzz-dir testing/fuzz --sanitizer $sanitizer {} \
                    '$TARGET/xtask/fuzz/{}' testing/fuzz/corpus/{} -- \
                    -max_total_time=$seconds -timeout=10 -max_len=65536 -verbosity=0 \
                    -print_final_stats=1""#,
    ),
    (
        "packages",
        &["cc", "actionlint", "http-clients"],
        // Cargo takes packaged crates for immutable: in a used directory it would verify old ones.
        r#"actionlint
        rustfmt --edition 2024 --check packaging/launcher.rs
        cargo test --locked --workspace --no-run --test it
        cargo xtask dist ${INSTALL:+--install} --trial --program "$TARGET/debug/headcount"
        sh packaging/test.sh "$TARGET/xtask/dist/out"
        fresh=$(mktemp -d "$TARGET/xtask/crates.XXXXXX")
        trap 'rm -rf "$fresh"' EXIT
        CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 \
            cargo package --workspace --locked --allow-dirty --target-dir "$fresh""#,
    ),
    (
        "deny",
        &["cargo-deny"],
        "cargo deny --workspace check bans licenses sources",
    ),
];

fn names() -> PossibleValuesParser {
    STAGES.map(|(name, ..)| name).into()
}

/// Runs the stages until one fails, and prints how long each took.
///
/// # Errors
/// A tool is missing, or a stage fails.
pub fn run(workspace: &Workspace, options: &Options) -> Result<(), String> {
    let stages: Vec<Stage> = STAGES
        .into_iter()
        .filter(|(name, ..)| options.chooses(name))
        .collect();
    let mut needed: Vec<&str> = stages
        .iter()
        .flat_map(|(_, tools, _)| *tools)
        .copied()
        .collect();
    if options.broker == "4" {
        needed.push("rabbitmq-4");
    }
    tools::prepare(workspace, &needed, options.install)?;
    let threads = 1 + std::thread::available_parallelism().map_or(1, usize::from);
    let mut table = String::new();
    let outcome = stages.iter().try_for_each(|(name, _, script)| {
        println!("\n=== {name} ===");
        let mut shell = workspace.shell(&format!("set -x\n{script}"));
        shell
            .env("PORT", ports::free_port().to_string())
            .env("THREADS", threads.to_string())
            .env("VARIANTS", VARIANTS.join(" "))
            .env("INSTALL", if options.install { "1" } else { "" });
        if options.broker == "4" {
            let root = workspace.target.join("tools/rabbitmq-4");
            shell.env("HEADCOUNT_TEST_BROKER_ROOT", root);
        }
        if options.long {
            shell.env("HEADCOUNT_TEST_LONG", "1");
        }
        let begun = Instant::now();
        let outcome = run_command(&mut shell, if options.long { LONG_LIMIT } else { LIMIT });
        let told = if outcome.is_ok() { "passed" } else { "FAILED" };
        let seconds = begun.elapsed().as_secs_f64();
        // Writing to a `String` can't fail.
        let _ = writeln!(table, "{name:<16} {seconds:>9.1} s  {told}");
        outcome.map_err(|_| format!("stage {name} failed; the details are above"))
    });
    println!("\n{table}");
    outcome
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn chosen(flags: &[&str]) -> Vec<Stage> {
        let command = Options::augment_args(Command::new("test").no_binary_name(true));
        let options = Options::from_arg_matches(&command.get_matches_from(flags)).expect("valid");
        let stages = STAGES.into_iter();
        stages.filter(|(name, ..)| options.chooses(name)).collect()
    }

    #[test]
    fn each_level_has_its_stages_and_the_quick_one_needs_no_tools() {
        assert_eq!(chosen(&["--all"]), STAGES);
        assert_eq!(chosen(&[]).len(), STAGES.len() - SLOW.len());
        assert_eq!(chosen(&["--only", "fuzz"]).len(), 1);
        let quick = chosen(&["--quick"]);
        assert_eq!(quick.len(), QUICK.len());
        let mut tools = quick.iter().flat_map(|(_, tools, _)| *tools);
        assert!(tools.all(|tool| *tool == "cc"));
    }

    #[test]
    fn the_image_has_the_toolchain_of_the_workspace() {
        let toolchain = include_str!("../../rust-toolchain.toml");
        let dockerfile = include_str!("../../Dockerfile");
        let (_, rest) = toolchain.split_once("channel = \"").expect("a channel");
        let (channel, _) = rest.split_once('"').expect("a string");
        assert!(dockerfile.contains(&format!("FROM rust:{channel}-slim-")));
    }
}
