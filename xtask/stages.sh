# The stages of `cargo xtask test` and `cargo xtask check`, one function each. src/stages has their order, levels
# and tools, and sets $TARGET, $TOOLS, $INSTALL, $BROKER, $SLICE, a free $PORT, $THREADS, and $SKIPPED, the list of what
# could not run.

# All tests select the whole workspace, so that they share one build.
tests() { cargo test --locked --workspace "$@"; }
skipping() { printf -- '--skip %s ' "$@"; }
clusters() { tests --test cluster -- --test-threads="$THREADS" "$@"; }
# These mostly wait for the broker.
contracts() { tests --test contract -- --test-threads=$((THREADS + 1)) "$@"; }
pytest() { "$TOOLS/clients/bin/python" -B -m pytest -q -p no:cacheprovider --numprocesses "$THREADS" "$@"; }

# Records a check that cannot run on this machine. In CI it fails.
skip() {
    echo "$1" | tee -a "$SKIPPED"
    case ${CI-} in '' | 0 | false) ;; *) return 1 ;; esac
}

# Runs a command on a broker, `system` or `4`, unless --broker has chosen one. Prints the broker's version first.
on() (
    root=
    if [ "${BROKER:-$1}" = 4 ]; then
        root=$TOOLS/rabbitmq-4
        export HEADCOUNT_TEST_BROKER_ROOT="$root"
    else
        unset HEADCOUNT_TEST_BROKER_ROOT
    fi
    # Debian and conda-forge keep the plugins in different directories.
    for app in "$root"/usr/lib/rabbitmq/lib/*/plugins/rabbit-[0-9]* "$root"/lib/rabbitmq/plugins/rabbit-[0-9]*; do
        [ ! -e "$app" ] || { echo "RabbitMQ ${app##*/rabbit-}" && break; }
    done
    shift
    "$@"
)

# The workspaces beside the main one.
OTHERS='benchmarks/compare testing/fuzz testing/races testing/simulator'

# The lists below have parts of test names. One stage runs each list and the others skip it, so every test has a stage.
# A test in no list belongs to `unit`, `integration`, `contract` or `cluster-all`. `cluster-all` also repeats RISKS,
# FAULTS and MODEL on RabbitMQ 4.

# Crashes, full disks, backups and upgrades of a single node.
STORAGE='disk::tests::crash:: ::a_fault_at_every_operation storage::backup:: storage::full_disk:: storage::off_site::
    storage::upgrade:: storage::released:: storage::damaged_backup:: storage::expiry:: storage::following::'

# The longest tests of a single node.
LONGEST='disk::tests::crash::full::a_disk_that disk::run::block::tests::blocks_survive api::fair_usage::
    hostile::a_good_client memory::memory_is storage::only_copy:: storage::torn_backup::
    disk::tests::crash::a_fault_at purge::a_fault_at taking_back::full::a_fault_at
    upgrade::a_new_backup full_disk::a_service_that_filled full_disk::erasures_and_backups damaged_backup::damage_in_any
    crowded::a_complete_list_is_used_whole carry::wallets_stay_apart_across_pages stretches::listing_the_changed
    void_checks::the_last_row_of_a_large_pipe readings::an_expiry_changes_no_answer many_groups::later_pages_show'

# Beside clusters under load, Chromium gets too little processor time.
BROWSER='dashboard:: proxied_names::the_dashboard partitions::the_dashboard moves::operators_see
    status::the_status_names_the_counter_and_the_cause'
MAIN_BROWSER='dashboard::people_see_and_count dashboard::people_sign_in dashboard::people_go_from_a_number
    dashboard::people_void_erase dashboard::only_pages dashboard::every_page_follows
    dashboard::every_panel_link dashboard::outages::old_numbers dashboard::a_download_has
    dashboard::a_link_keeps'

# These compare the simulator's model of RabbitMQ with faulty brokers.
MODEL='model::a_broker_with_a_fault model::a_queue_without_its_majority'

RISKS='risks:: partitions::risk_4'

LOST_NODE='spend_lock::spends_resume_while_a_broker_node_stays_down'

# These need the program of an earlier release, so they are ignored unless a stage names them.
UPGRADE='operations::upgrade::'

# One cluster for each kind of fault, and the README's.
FAULTS='faults::killing_each_process faults::a_counter_alone faults::stalled_and_cut faults::swallowed_confirms
    faults::a_killed_and_a_restarted_broker healing::a_lost_disk healing::two_coordinators restore::an_old_copy_alone
    full_disk::a_counter_with_a_full_disk lagging::a_listing operator::a_counter_that_cannot_read
    events::events_and_readings_survive missed_moves::the_unread_queue
    procedures::a_cluster_is_backed_up forgery::forged_and_recorded the_curls_of_the_readme
    spends::two_coordinators spends::a_killed_holder spends::the_successor expiry::an_absent'

# The clients in application servers and task queues, behind names with several addresses, and under cancellation.
HOSTS='clients/tests/test_hosts.py clients/tests/test_addresses.py clients/tests/test_cancellation.py
    clients/tests/test_reserve_fastapi.py clients/tests/test_reserve_node.py'

stage_build() { tests --no-run --quiet; }
stage_unit() { tests --lib --bins --test remote --test store -- $(skipping $STORAGE $LONGEST); }
stage_corpus() { tests --test corpus; }
stage_contract() { on system contracts $(skipping $MODEL); }
stage_storage() { tests --lib --test it -- $STORAGE $(skipping $LONGEST); }
stage_stress() { tests --lib --test it -- $LONGEST; }
stage_browser() { tests --test it -- $MAIN_BROWSER; }
stage_browser_rest() { on 4 tests --test it --test cluster -- $BROWSER $(skipping $MAIN_BROWSER); }
stage_risks() { on system clusters $RISKS; }
stage_plain_import() { cargo test --locked --package headcount-import; }
stage_races() { cargo test --locked --manifest-path testing/races/Cargo.toml --target-dir "$TARGET"; }
stage_instructions() { cargo xtask instructions; }
stage_deny() { cargo deny --workspace check bans licenses sources; }
stage_web() { sh xtask/web/check.sh "$TOOLS/web"; }

# The first command also builds the program.
stage_integration() {
    tests --test it -- $(skipping $STORAGE $LONGEST $BROWSER)
    python3 -B benchmarks/usage/stalls_growth.py "$TARGET/debug/headcount"
}

# Prints "KIND NAME" for each test that a command would run.
listed() {
    kind=$1
    shift
    all=$(CARGO_TERM_QUIET=true "$@" --list)
    ignored=$(CARGO_TERM_QUIET=true "$@" --list --ignored)
    printf '%s\n' "$all" | grep -vxF -e "$ignored" | sed -n "s/^\(.*\): test$/$kind \1/p"
}

# The cluster and crash tests that CI would not run otherwise. The ignored tests of `cluster-long` are left out, because
# their optimized build alone takes longer than a slice.
omitted() {
    listed cluster clusters $(skipping $RISKS $LOST_NODE $FAULTS $BROWSER)
    listed browser clusters $BROWSER
    listed contract contracts $MODEL
    listed stress tests --lib --test it -- $LONGEST
}

# Runs a command with the names of one kind in $slice. Without a name, the command would run every test.
sliced() {
    names=$(printf '%s\n' "$slice" | sed -n "s/^$1 //p")
    shift
    [ -z "$names" ] || "$@" --exact $names
}

# Each commit runs a part of the omitted tests, and always the same part, so that a failure repeats.
slice() {
    set +x
    candidates=$(omitted)
    commit=${HEADCOUNT_TEST_SLICE:-$(git rev-parse HEAD || echo 0000000)}
    slice=$(printf '%s\n' "$candidates" | sh xtask/slice.sh "$commit")
    printf '%s\n' "$slice"
    sliced cluster clusters
    sliced browser clusters
    sliced contract contracts
    sliced stress tests --lib --test it --
}

stage_cluster() {
    on system clusters $FAULTS
    on 4 clusters --include-ignored $LOST_NODE
    # Beside `cluster-all`, a slice would only repeat tests.
    [ -z "$SLICE" ] || on 4 slice
}

# src/releases.rs builds the earlier release, and names it in $HEADCOUNT_TEST_RELEASE. One cluster at a time has the load.
stage_upgrade() { on system tests --test cluster -- --ignored --test-threads=1 $UPGRADE; }

stage_cluster_all() {
    on 4 clusters $(skipping $BROWSER)
    on 4 contracts
    # The tests that depend most on the broker's version, once more on the oldest version.
    BROKER=system
    on system clusters spend_lock:: rabbitmq::
    on system contracts $MODEL
}

# Each keeps two cores busy. Beside another one, or beside unoptimized nodes, RabbitMQ does not start in time.
stage_cluster_long() {
    on 4 tests --profile clusters --test cluster -- --ignored --test-threads=$((($(nproc) + 1) / 2)) \
        $(skipping $LOST_NODE $UPGRADE)
}

# A renamed test must not leave its stage unnoticed.
stage_tidy() {
    tests --test tidy
    set +x
    names=$(tests --quiet --lib --test it --test cluster --test contract -- --list)
    for part in $STORAGE $LONGEST $BROWSER $MAIN_BROWSER $MODEL $RISKS $LOST_NODE $UPGRADE $FAULTS; do
        case $names in *"$part"*) ;; *) echo "xtask/stages.sh: no test is named $part" && return 1 ;; esac
    done
}

# The examples of the Rust client run against the program.
stage_doc_tests() {
    stage_build
    tests --doc
}

stage_fmt() {
    cargo fmt --all --check
    for workspace in $OTHERS; do cargo fmt --manifest-path "$workspace/Cargo.toml" --check; done
}

# First as `cargo run` builds it: what only tests call is dead there. The stage `packages` compiles it without
# testing/features. All in one directory, so that most dependencies are checked once.
stage_clippy() {
    cargo clippy --locked -- -D warnings
    cargo clippy --workspace --all-targets --locked -- -D warnings
    # A lint links nothing, so libFuzzer need not be compiled.
    export CUSTOM_LIBFUZZER_PATH="$TARGET/libfuzzer-unused.a"
    for workspace in $OTHERS; do
        # The tests of the fuzz targets are in the main workspace.
        [ "$workspace" = testing/fuzz ] && targets=--bins || targets=--all-targets
        cargo clippy --manifest-path "$workspace/Cargo.toml" "$targets" --locked --target-dir "$TARGET" -- -D warnings
    done
}

stage_doc() { RUSTDOCFLAGS='-D warnings' cargo doc --locked --no-deps --workspace --document-private-items; }

# The commit whose exported items the client must keep: the last release, or the last break that the changelog names.
# The other crates change freely.
RELEASE=ec40c2a9

# Describes the client of the workspace in $1, as JSON in $2/doc. cargo-semver-checks would do so without the lock
# file. The format is unstable, but the compiler is pinned.
describe_exports() (
    cd "$1"
    json='-Z unstable-options --output-format=json'
    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS="$json --document-private-items --document-hidden-items --cap-lints=allow" \
        cargo doc --locked --no-deps --lib --all-features --target-dir "$2" --package headcount-client
)

# By their numbers, releases before 1.0 could break anything. They are held to the rules of a minor release.
stage_semver() {
    released=$TARGET/xtask/semver/$RELEASE current=$TARGET/xtask/semver/current
    rm -rf "$released/sources" "$released/doc" "$current/doc"
    mkdir -p "$released/sources"
    git archive --output "$released/sources.tar" "$RELEASE"
    tar -xf "$released/sources.tar" -C "$released/sources"
    describe_exports "$released/sources" "$released"
    describe_exports . "$current"
    status=0
    for old in "$released"/doc/*.json; do
        cargo semver-checks --release-type minor --baseline-rustdoc "$old" --current-rustdoc "$current/doc/${old##*/}" ||
            status=1
    done
    return "$status"
}

stage_deploy() {
    hadolint --no-color --failure-threshold=info Dockerfile
    promtool check rules deploy/prometheus-rules.yml
    promtool test rules deploy/prometheus-rules-tests.yml
    promtool check config --syntax-only deploy/prometheus.yml
    # Not every system has docker-compose 2.
    PATH="$TOOLS/docker-compose:$PATH"
    is_recent() { docker-compose version --short | grep -Eq '^v?([2-9]|[1-9][0-9])\.'; }
    is_recent || [ -z "$INSTALL" ] || sh xtask/fetch-compose.sh "$TOOLS/docker-compose" || :
    if is_recent; then
        docker-compose --file docker-compose.yml config --quiet
        for settings in deploy/*.env; do
            docker-compose --env-file "$settings" --file docker-compose.yml config --quiet
        done
    else
        skip "docker-compose.yml: docker-compose 2 is not installed"
    fi
}

# The namespaces have no network but loopback, and end all processes with the test.
stage_kubernetes() {
    isolated() { unshare --net --pid --kill-child --mount-proc "$@"; }
    if ! isolated true; then
        skip "kubernetes: running pods needs root"
        return
    fi
    stage_build
    PATH="$TOOLS/kubernetes/bin:$PATH"
    logs="$TARGET/xtask/kubernetes"
    rm -rf "$logs"
    for kind in single cluster; do
        isolated python3 -B testing/kubernetes/follow_manual.py "$kind" "$TARGET/debug/headcount" "$logs/$kind"
    done
}

stage_python() {
    ruff check --no-cache
    mypy --strict --ignore-missing-imports --cache-dir "$TARGET/mypy" benchmarks testing/kubernetes examples packaging
    mypy --strict --python-executable "$TOOLS/clients/bin/python" --cache-dir "$TARGET/mypy-clients" clients/python/src
}

stage_clients() {
    # That also builds the program, and the examples that drive the Rust client.
    stage_build
    pytest clients/tests $(printf -- '--ignore %s ' $HOSTS)
}

stage_clients_hosts() {
    stage_build
    pytest $HOSTS
}

stage_clients_runtimes() {
    stage_build
    export PYTHONPATH=clients/tests
    pytest clients/runtimes
}

stage_generators() {
    stage_build
    PYTHONPATH=clients/tests "$TOOLS/generators/bin/python" -B -m pytest -q -p no:cacheprovider clients/generated
}

stage_litellm() {
    stage_build
    PYTHONPATH=clients/tests "$TOOLS/litellm/bin/python" -B -m pytest -q -p no:cacheprovider testing/litellm
}

# Each commit tries other seeds, and always the same ones, so that a failure repeats.
sim() {
    base=$(git rev-parse --short=7 HEAD) || base=9e34
    (cd testing/simulator && cargo run --profile "$profile" --locked --quiet --target-dir "$TARGET/simulator" -- \
        --seed-base "$((0x$base))" --jobs 2 "$@")
}

# Optimizing the simulator takes longer than these runs.
stage_simulator() {
    profile=dev
    sim --scenarios --seeds 16
    sim --readings --seeds 1000000 --limit-s 10
    sim --readings --expiry --seeds 2
    sim --spends --seeds 4
}

stage_simulator_long() {
    profile=release
    sim --scenarios --seeds 80
    sim --scenarios --deletions --seeds 40
    sim --seeds 1000000 --limit-s 60
    sim --readings --seeds 1000000 --limit-s 60
    sim --readings --expiry --seeds 1000000 --limit-s 60
    sim --spends --seeds 1000000 --limit-s 60
}

# Unoptimized nodes on two cores fall behind at the usual rate. The minutes then pass in waits for them, with few
# faults.
stage_torture() {
    cargo xtask torture --debug ${INSTALL:+--install} --broker "${BROKER:-4}" --minutes 3 \
        --out "$TARGET/torture" -- --rate 30
}

stage_schemathesis() {
    stage_build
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
    SCHEMATHESIS_HOOKS=schemathesis_hooks schemathesis --config-file "$config" run --no-color --checks=all \
        --max-examples="${HEADCOUNT_TEST_LONG:+10}50" --request-timeout=10 --header "Authorization: Bearer $KEY" \
        --url "$HEADCOUNT_URL" "$HEADCOUNT_URL/openapi.json" || { tail -n 30 server.log; exit 1; }
    headcount health --ready
    kill "$!"
    wait "$!"
}

# Coverage alone needs only stable flags, and builds in half the time. AddressSanitizer is a nightly flag, which the
# pinned compiler accepts when it is told to.
stage_fuzz() {
    cargo fetch --locked --manifest-path testing/fuzz/Cargo.toml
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
            cargo fuzz run --fuzz-dir testing/fuzz --sanitizer $sanitizer {} '$TARGET/xtask/fuzz/{}' \
                testing/fuzz/corpus/{} -- -max_total_time=$seconds -timeout=10 -max_len=65536 -verbosity=0 \
                -print_final_stats=1"
}

stage_packages() {
    actionlint
    rustfmt --edition 2024 --check packaging/launcher.rs
    stage_build
    cargo xtask dist ${INSTALL:+--install} --trial --program "$TARGET/debug/headcount"
    sh packaging/test.sh "$TARGET/xtask/dist/out"
    # Cargo takes packaged crates for immutable: in a used directory it would verify old ones.
    fresh=$(mktemp -d "$TARGET/xtask/crates.XXXXXX")
    trap 'rm -rf "$fresh"' EXIT
    CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 cargo package --workspace --locked --allow-dirty --target-dir "$fresh"
}
