//! `headcount expire --carry`, with interruptions, the job of 0.7, copies and a full disk.
//!
//! Invariant: a run that succeeds leaves every balance as it was, and a refusal writes nothing.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::export::{at, failure, output, parsed};
use super::load::{Server, answer, file, server};
use crate::node::Node;
use crate::security::keys::add;
use crate::storage::backup::assert_output;
use headcount_testkit::docs::try_run;
use headcount_testkit::small_disk::SmallDisk;

/// The sums after [`fill`].
const SUMS: &str = "hooli -70, initech 5";

/// With several partitions a carry takes three writes, and can be interrupted between them.
const DIVIDED: &str = "--partitions=2";

fn day(day: usize) -> String {
    format!("2025-01-{day:02}T00:00:00Z")
}

fn expire(before: usize, flags: &str) -> String {
    let command = format!("expire --before {} --yes --allow-most {flags}", day(before));
    command.trim_end().to_owned()
}

fn row(tenant: &str, user: &str, on: usize, amount: i64) -> Value {
    json!({
        "tenant": tenant, "id": format!("{user}/{on}/{amount}"), "time": day(on),
        "values": {"credits": amount}, "dimensions": {"user": user},
    })
}

fn load(url: &str, rows: impl IntoIterator<Item = Value>) {
    let lines = rows.into_iter().map(|row| row.to_string() + "\n");
    let (_dir, path) = file("a.ndjson", lines.collect::<String>());
    output(url, &format!("load --readings {path}"));
}

fn fill(node: Node) -> Node {
    let rows = [
        ("hooli", "ann", -100),
        ("hooli", "bob", 30),
        ("initech", "eve", 5),
    ];
    load(
        node.url(),
        rows.map(|(tenant, user, amount)| row(tenant, user, 1, amount)),
    );
    node
}

fn listed(url: &str) -> Vec<Value> {
    output(url, "readings --format ndjson")
        .lines()
        .map(parsed)
        .collect()
}

/// Each tenant's sum from a day on.
fn sums(url: &str, from: usize) -> String {
    let read = format!("usage --meter credits --from {} --format ndjson", day(from));
    let sum = |row: Value| format!("{} {}", row["tenant"], row["total"]).replace('"', "");
    output(url, &read)
        .lines()
        .map(parsed)
        .map(sum)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Forwards to `node`. Calls `may_write` with the number of earlier writes before each write.
fn relay(node: &Node, may_write: impl Fn(usize) -> bool + Send + 'static) -> Server {
    let writes = AtomicUsize::new(0);
    relay_if(node, move |line| {
        let is_write = line.starts_with("POST") && !line.contains("dry_run");
        !is_write || may_write(writes.fetch_add(1, Ordering::Relaxed))
    })
}

/// Answers 503 to one request, the first after `skipped` that begin with `route`, and calls
/// `meanwhile` with the node's URL.
fn outage(
    node: &Node,
    (route, skipped): (&'static str, usize),
    meanwhile: impl Fn(&str) + Send + 'static,
) -> Server {
    let url = node.url().to_owned();
    let seen = AtomicUsize::new(0);
    relay_if(node, move |line| {
        let is_route = line.starts_with(route) && !line.contains("dry_run");
        let fails = is_route && seen.fetch_add(1, Ordering::Relaxed) == skipped;
        if fails {
            meanwhile(&url);
        }
        !fails
    })
}

/// Forwards the requests whose first line passes, and answers 503 to the others.
fn relay_if(node: &Node, passes: impl Fn(&str) -> bool + Send + 'static) -> Server {
    let address = node.url().replace("http://", "");
    server(move |(line, body), _| {
        if !passes(line) {
            return answer("503 X", "", "");
        }
        let request = format!(
            "{line}host: {address}\r\nconnection: close\r\ncontent-length: {}\r\n\
             content-type: application/x-ndjson\r\n\r\n{body}",
            body.len()
        );
        let mut stream = TcpStream::connect(&address).expect("a node");
        let mut response = String::new();
        stream.write_all(request.as_bytes()).expect("sent");
        stream.read_to_string(&mut response).expect("a response");
        response
    })
}

fn interrupt(node: &Node, before: usize, writes: usize) {
    let failing = relay(node, move |earlier| earlier < writes);
    failure(
        &failing.url,
        &expire(before, "--carry credits: --retry-for-s=0"),
        "503",
    );
}

#[test]
fn nothing_is_written_before_the_guards_and_the_confirmation() {
    let node = fill(Node::start(&[]));
    let url = node.url();
    let before = listed(node.url());
    let carry = expire(2, "--carry credits:");
    for (command, why) in [
        (expire(2, ""), "--carry"),
        (expire(2, "--force --carry coins"), "coins"),
        (expire(2, "--force --carry credits:usr"), "usr"),
        (expire(2, "--carry credits: --carry credits:user"), "once"),
        (carry.replace(" --yes", ""), "pass --yes"),
        (carry.replace(" --allow-most", ""), "--allow-most"),
    ] {
        failure(url, &command, why);
    }
    let plan = parsed(&output(
        url,
        &expire(2, "--carry credits:user --dry-run --json"),
    ));
    let first = json!({"tenant": "hooli", "dimensions": {"user": "ann"}, "sum": "-100"});
    assert_eq!(plan["carried"][0]["balances"][0], first);
    assert_eq!(listed(url), before);

    let huge = |id| json!({"tenant": "z", "id": id, "time": day(1), "values": {"credits": "9e19"}});
    load(url, [1, 2].map(huge));
    failure(url, &carry, "too large");
    assert_eq!(listed(url).len(), before.len() + 2);
}

#[test]
fn an_error_in_json_names_the_missing_flag() {
    let node = Node::start(&[]);
    let ran = at(node.url(), &expire(2, "--json"));
    let error = parsed(&ran.stderr)["error"].to_string();
    assert!(error.ends_with("not provided: --dry-run\""), "{error}");
}

#[test]
fn wallets_stay_apart_across_pages_unless_forced() {
    let node = Node::start(&["--partitions=2", "--body-bytes-max=512KiB"]);
    let url = node.url();
    load(
        url,
        (0..10_101).map(|n| row("hooli", &format!("user{n}"), 1, -n)),
    );
    output(url, &expire(2, "--carry credits:user"));
    let wallets = listed(url);
    assert_eq!(wallets.len(), 10_100, "nothing for a sum of 0");
    for wallet in wallets {
        let user = wallet["dimensions"]["user"].as_str().unwrap();
        assert_eq!(wallet["values"]["credits"], user.replace("user", "-"));
        assert!(!wallet["id"].as_str().unwrap().contains("user"));
    }
    failure(url, &expire(3, ""), "add --carry credits:user");
    failure(url, &expire(3, "--carry credits"), "add user");
    failure(url, &expire(3, "--carry credits:"), "add user");
    output(url, &expire(3, "--carry credits: --force"));
    assert_eq!((listed(url).len(), &*sums(url, 3)), (1, "hooli -51010050"));
}

#[test]
fn any_date_restores_the_balances_after_an_interruption() {
    for (writes, meanwhile) in [
        (1, "hooli 0, initech 5"),
        (2, "hooli 0, initech 10"),
        (3, SUMS),
    ] {
        for then in 2..=4 {
            let node = fill(Node::start(&["--reading-ids=hash", DIVIDED]));
            let url = node.url();
            interrupt(&node, 3, writes);
            assert_eq!(sums(url, 1), meanwhile);
            load(url, [row("hooli", "ann", 1, 71)]);
            output(url, "void --readings --tenant initech --id eve/1/5");
            failure(url, &expire(then, ""), "add --carry credits");
            output(url, &expire(then, "--carry credits:"));
            assert_eq!(sums(url, then).replace(", initech 0", ""), "hooli 1");
        }
    }
}

#[test]
fn a_reading_that_arrives_during_the_carry_is_carried() {
    let node = fill(Node::start(&[]));
    let url = node.url().to_owned();
    let busy = relay(&node, move |earlier| {
        if earlier == 0 {
            load(&url, [row("hooli", "ann", 1, -9)]);
        }
        true
    });
    output(&busy.url, &expire(2, "--carry credits:"));
    assert_eq!(sums(node.url(), 2), "hooli -79, initech 5");
}

#[test]
fn a_carry_that_waits_out_an_outage_does_not_undo_a_later_carry() {
    for (flag, request) in [
        ("--partitions=1", ("GET /readings/by-id", 0)),
        ("--partitions=1", ("POST /readings", 0)),
        (DIVIDED, ("POST /readings", 2)),
    ] {
        // For a sum of 0 the later run may post nothing that could outrank the stale halves.
        for (late, expected) in [(-50, "hooli -120, initech 5"), (70, "initech 5")] {
            let node = fill(Node::start(&[flag]));
            let waiting = outage(&node, request, move |url| {
                load(url, [row("hooli", "ann", 1, late)]);
                output(url, &expire(2, "--carry credits:"));
            });
            failure(&waiting.url, &expire(2, "--carry credits:"), "has moved");
            assert_eq!(sums(node.url(), 2).replace("hooli 0, ", ""), expected);
        }
    }
}

#[test]
fn a_carry_stops_at_a_half_that_its_plan_never_saw() {
    let node = fill(Node::start(&[]));
    let waiting = outage(&node, ("GET /readings/by-id", 0), |url| {
        let half = json!({
            "tenant": "hooli", "id": format!("carry-in-{}", day(2)), "time": day(2),
            "values": {"credits": 1}, "dimensions": {"carry": format!("in-{}", day(2))},
        });
        load(url, [half]);
    });
    failure(&waiting.url, &expire(2, "--carry credits:"), "has changed");
    assert_eq!(sums(node.url(), 2), "hooli 1, initech 0");
}

#[test]
fn a_purchase_that_arrives_while_the_expiry_waits_is_not_lost() {
    let buy = |url: &str| load(url, [row("hooli", "", 1, -50)]);
    let node = fill(Node::start(&[]));
    let waiting = outage(&node, ("POST /expire", 0), buy);
    output(&waiting.url, &expire(2, "--carry credits:"));
    assert_eq!(sums(node.url(), 2), "hooli -120, initech 5");

    // The third read of the meter follows the read of the expiring sums.
    for request in [("POST /expire", 0), ("GET /meters/credits", 2)] {
        let node = Node::start(&[]);
        load(node.url(), [row("hooli", "ann", 1, 5)]);
        let waiting = outage(&node, request, buy);
        failure(&waiting.url, &expire(2, ""), "negative sums");
        assert_eq!(sums(node.url(), 1), "hooli -45");
    }
}

#[test]
fn a_voided_half_or_a_fast_clock_gives_no_credit() {
    for (flag, writes) in [("--partitions=1", 1), (DIVIDED, 3)] {
        let node = fill(Node::start(&[flag]));
        let url = node.url();
        output(
            url,
            &format!(
                "void --readings --unchecked --tenant hooli --id carry-out-{}",
                day(2)
            ),
        );
        failure(url, &expire(2, "--carry credits:"), "is voided");
        assert_eq!(sums(url, 1), SUMS);

        interrupt(&node, 3, writes);
        let mut ahead = listed(url);
        for row in &mut ahead {
            row["revision"] = json!(1_u64 << 50);
        }
        load(url, ahead.into_iter().chain([row("hooli", "ann", 1, 1)]));
        output(url, &expire(3, "--carry credits:"));
        assert_eq!(sums(url, 3), "hooli -69, initech 5");
    }
}

/// How many of 200 balances differ before each write of their carry, until the horizon rises.
fn wrong_balances(flags: &[&str]) -> Vec<usize> {
    let node = Node::start(flags);
    let tenants =
        (0..200).map(|n| row(&format!("t{n}"), "ann", 1, if n % 3 == 0 { 5 } else { -70 }));
    load(node.url(), tenants);
    let url = node.url().to_owned();
    let before = sums(node.url(), 1);
    let (sender, wrong) = std::sync::mpsc::channel();
    let watching = relay(&node, move |_| {
        if !output(&url, "status").contains("expired before") {
            let now = sums(&url, 1);
            let pairs = now.split(", ").zip(before.split(", "));
            sender
                .send(pairs.filter(|(now, before)| now != before).count())
                .unwrap();
        }
        true
    });
    output(&watching.url, &expire(2, "--carry credits:"));
    wrong.try_iter().collect()
}

#[test]
fn with_one_partition_no_balance_ever_changes_although_bodies_are_halved() {
    let wrong = wrong_balances(&["--body-bytes-max=4KiB"]);
    assert!(
        wrong.len() > 25 && wrong.iter().all(|count| *count == 0),
        "{wrong:?}"
    );
}

#[test]
fn with_several_partitions_few_balances_are_low_at_a_time() {
    assert_eq!(wrong_balances(&[DIVIDED]).into_iter().max(), Some(16));
}

#[test]
fn the_job_of_0_7_and_the_flag_continue_each_other() {
    let node = fill(Node::start(&[DIVIDED]));
    let work = TempDir::new().unwrap();
    let url = node.url();
    let job = |old, new, stop_at: &str| {
        let old = day(old);
        let new = day(new);
        let work = work.path().display();
        let script = format!(
            r#"export HEADCOUNT_URL={url}; old={old}; new={new}; work={work}
            headcount() {{ case "$*" in *{stop_at}*) exit 0;; esac; env headcount "$@"; }}
            {}
            carry credits"#,
            include_str!("carry_0_7.sh")
        );
        try_run(&script).unwrap_or_else(|told| panic!("{told}"));
    };
    job(1, 2, "negative.ndjson");
    assert_eq!(sums(url, 1), "hooli 0, initech 10");
    failure(url, &expire(2, ""), "add --carry credits");
    output(url, &expire(2, "--carry credits:"));
    assert_eq!(sums(url, 2), SUMS);

    interrupt(&node, 3, 2);
    job(2, 3, "no-command");
    output(url, &expire(3, ""));
    assert_eq!(sums(url, 3), SUMS);

    load(url, [row("new", "joe", 3, 2)]);
    job(3, 4, "negative.ndjson");
    output(url, &expire(5, "--carry credits:user"));
    assert_eq!(sums(url, 5), format!("{SUMS}, new 2"));
}

#[test]
fn an_export_has_opening_balances() {
    let node = fill(Node::start(&[]));
    output(node.url(), &expire(3, "--carry credits:"));
    for dates in [&[4][..], &[2, 3, 4]] {
        let copy = Node::start(&[]);
        load(copy.url(), listed(node.url()));
        for &date in dates {
            output(copy.url(), &expire(date, "--carry credits:"));
            assert_eq!(sums(copy.url(), date), SUMS);
        }
    }
    let copy = Node::start(&[]);
    load(copy.url(), listed(node.url()));
    load(copy.url(), [row("hooli", "ann", 1, 1)]);
    failure(
        copy.url(),
        &expire(3, "--carry credits:"),
        "opening balance",
    );
    output(copy.url(), &expire(4, "--carry credits:"));
    assert_eq!(sums(copy.url(), 4), "hooli -69, initech 5");
}

#[test]
fn a_rebuild_that_kept_the_carried_amounts_does_not_double_them_for_good() {
    for flag in ["--carry credits:", "--carry credits:user"] {
        let node = fill(Node::start(&[]));
        let shared = json!({"tenant": "hooli", "id": 1, "time": day(1), "values": {"credits": -9}});
        load(node.url(), [shared]);
        let mut rows = listed(node.url());
        output(node.url(), &expire(3, flag));
        rows.extend(listed(node.url()));
        for date in 2..=4 {
            let copy = Node::start(&[]);
            load(copy.url(), rows.clone());
            output(copy.url(), &expire(date, flag));
            assert_eq!(sums(copy.url(), date), "hooli -79, initech 5", "{flag}");
        }
    }
}

#[test]
fn a_pair_with_other_ids_is_not_added_to() {
    let node = fill(Node::start(&[]));
    let url = node.url();
    let half = |side: &str, time: &str, amount: i64| {
        json!({
            "tenant": "hooli", "id": side, "time": time, "values": {"credits": amount},
            "dimensions": {"carry": format!("{side}-{}", day(2))},
        })
    };
    let out = half("out", "2025-01-01T23:59:59.999Z", 70);
    let late = row("hooli", "ann", 1, 10);
    load(url, [out, half("in", &day(2), -70), late]);
    let before = listed(url);
    failure(url, &expire(2, "--carry credits:"), "other ids");
    assert_eq!(listed(url), before);
    output(url, &expire(3, "--carry credits:"));
    assert_eq!(sums(url, 3), "hooli -60, initech 5");
}

#[test]
fn a_backup_from_before_during_or_after_a_carry_has_the_balances() {
    let node = fill(Node::start(&[DIVIDED]));
    let temporary = TempDir::new().unwrap();
    let url = node.url();
    let dir = temporary.path();
    let backup = |name| assert_output(dir, &format!("backup --to {name} --url {url}"), 0, "");
    backup("before");
    interrupt(&node, 2, 2);
    backup("during");
    output(url, &expire(2, "--carry credits:"));
    backup("after");
    for name in ["before", "during", "after"] {
        assert_output(
            dir,
            &format!("restore --from {name} --data-dir {name}.d"),
            0,
            "",
        );
        let copy = Node::start_in(&dir.join(format!("{name}.d")), &[DIVIDED]);
        output(copy.url(), &expire(3, "--carry credits:"));
        assert_eq!(sums(copy.url(), 3), SUMS, "{name}");
    }
}

#[test]
fn a_tenant_that_is_erased_during_a_carry_does_not_block_the_repeat() {
    let node = fill(Node::start(&[DIVIDED]));
    let url = node.url().to_owned();
    let erasing = relay(&node, move |earlier| {
        if earlier == 1 {
            output(&url, "erase initech --yes");
        }
        true
    });
    failure(&erasing.url, &expire(2, "--carry credits:"), "too low");
    output(node.url(), &expire(2, "--carry credits:"));
    assert_eq!(sums(node.url(), 2), "hooli -70");
}

#[test]
fn a_full_disk_expires_nothing_and_loses_no_balance() {
    let Some(disk) = SmallDisk::mount(64) else {
        return;
    };
    let flags = ["--partitions=1", "--memory-mb=64"];
    let mut node = Node::start_in(&disk.path().join("data"), &flags);
    load(
        node.url(),
        (0..4_000).map(|n| row("hooli", &format!("{n:0500}"), 1, -1)),
    );
    disk.fill();
    failure(
        node.url(),
        &expire(2, "--carry credits:user --retry-for-s=0"),
        "too low",
    );
    let sum: i64 = sums(node.url(), 1).replace("hooli ", "").parse().unwrap();
    assert!(sum >= -4_000, "{sum}");
    disk.free();
    node.kill_and_restart(&flags);
    output(node.url(), &expire(2, "--carry credits:user"));
    assert_eq!(sums(node.url(), 2), "hooli -4000");
}

/// The status of `POST /expire`. A refusal must have its type, and no name or amount.
fn route(url: &str, before: usize, query: &str) -> u16 {
    let line = format!("POST /expire?before={}{query} HTTP/1.1", day(before));
    let address = url.replace("http://", "");
    let mut stream = TcpStream::connect(&address).unwrap();
    let mut response = String::new();
    let request = format!("{line}\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    let status = response[9..12].parse().unwrap();
    if status == 409 {
        assert!(response.contains(":balance-at-risk"), "{response}");
        assert!(!response.contains("hooli") && !response.contains("credits"));
    }
    status
}

/// A node where Hooli has these amounts on the first day, each with dimensions as `a=x,b=y`.
fn with_amounts(amounts: &[(i64, &str)]) -> Node {
    let node = Node::start(&[DIVIDED]);
    let rows = amounts
        .iter()
        .enumerate()
        .map(|(id, (amount, dimensions))| {
            let pairs = dimensions.split(',').filter_map(|it| it.split_once('='));
            let mut row = row("hooli", "", 1, *amount);
            (row["id"], row["dimensions"]) = (json!(id), Value::from_iter(pairs));
            row
        });
    load(node.url(), rows);
    node
}

const OPEN: &str = "headcount_reserved=true";

#[test]
fn neither_the_command_nor_the_route_expires_a_balance_unless_forced() {
    let open_of_ann = "user=ann,headcount_reserved=true";
    for (amounts, why) in [
        (&[(-100, ""), (30, "")][..], "negative sums"),
        (&[(-20, "user=ann"), (90, "user=bob")], "credits:user"),
        (&[(-20, "user=ann"), (20, "user=bob")], "credits:user"),
        (&[(-20, ""), (60, OPEN)], "negative sums"),
        (
            &[
                (-20, "user=ann"),
                (60, open_of_ann),
                (5, "user=ann"),
                (90, ""),
            ],
            "wallets",
        ),
    ] {
        let node = with_amounts(amounts);
        let url = node.url();
        failure(url, &expire(2, ""), why);
        failure(url, &expire(2, "--allow-negative other"), why);
        let plan = output(url, &expire(2, "--allow-negative credits --dry-run"));
        assert!(!plan.contains("Needs --force"), "{plan}");
        for query in ["", "&dry_run=true", "&force=false"] {
            assert_eq!(route(url, 2, query), 409, "{amounts:?}");
        }
        assert_eq!(listed(url).len(), amounts.len());
        assert_eq!([route(url, 1, ""), route(url, 2, "&force=true")], [200; 2]);
        assert_eq!([route(url, 2, ""), route(url, 1, "")], [200; 2]);
    }
}

#[test]
fn usage_does_not_expire_while_its_purchase_stays() {
    let node = with_amounts(&[(30, "")]);
    load(node.url(), [row("hooli", "", 2, -100)]);
    failure(node.url(), &expire(2, ""), "negative sums");
    assert_eq!(route(node.url(), 2, ""), 409);
    output(node.url(), &expire(2, "--carry credits"));
}

#[test]
fn refunds_zeros_and_uncarried_estimates_are_no_balances() {
    for amounts in [
        &[(100, "user=ann,model=large"), (-10, "user=ann")][..],
        &[(100, "user=ann"), (-10, "")],
        &[(100, "user=ann"), (-100, "user=ann,reason=outage")],
        &[(0, ""), (0, OPEN), (5, "carry=bag")],
        &[(5, ""), (60, OPEN)],
    ] {
        let node = with_amounts(amounts);
        assert_eq!(route(node.url(), 2, "&dry_run=true"), 200, "{amounts:?}");
        output(node.url(), &expire(2, ""));
        assert!(listed(node.url()).is_empty());
    }
}

#[test]
fn a_carry_merges_wallets_only_after_a_colon() {
    let node = with_amounts(&[(-100, "user=ann,team=a"), (30, "user=ann,model=large")]);
    let url = node.url();
    let before = listed(node.url());
    failure(url, &expire(2, "--carry credits"), "credits:team,user)");
    failure(url, &expire(2, "--carry credits:user"), "credits:user:)");
    let plan = output(url, &expire(2, "--carry credits --dry-run --json"));
    let merged = &parsed(&plan)["carried"][0]["merged_dimensions"];
    assert_eq!((merged, listed(url)), (&json!(["team", "user"]), before));
    output(url, &expire(2, "--carry credits:user:"));
    assert_eq!(listed(url)[0]["dimensions"]["user"], "ann");
    assert_eq!(sums(url, 2), "hooli -70");

    let shared = with_amounts(&[(-100, ""), (30, "user=ann"), (0, OPEN)]);
    output(shared.url(), &expire(2, "--carry credits"));
    load(shared.url(), [row("hooli", "bob", 2, 5)]);
    load(shared.url(), [row("hooli", "bob", 3, -50)]);
    failure(shared.url(), &expire(3, "--carry credits"), "credits:user");
    assert_eq!(sums(shared.url(), 2), "hooli -115");
}

#[test]
fn a_carry_leaves_out_the_estimate_of_an_expiring_reservation() {
    let node = with_amounts(&[(-100, ""), (60, OPEN)]);
    let url = node.url();
    let mut staying = row("hooli", "ann", 2, 7);
    staying["dimensions"] = json!({"headcount_reserved": "true"});
    load(url, [staying]);
    output(url, &expire(2, "--carry credits"));
    assert_eq!(sums(url, 2), "hooli -100");
    let open = "readings --where headcount_reserved:true --format ndjson";
    assert_eq!(parsed(&output(url, open))["values"]["credits"], "7");
}

#[test]
fn the_route_keeps_carried_debts_and_accepts_only_a_finished_carry() {
    for (flag, payer) in [("--carry credits", ""), ("--carry credits:user", "ann")] {
        let node = with_amounts(&[(5, "user=ann")]);
        output(node.url(), &expire(2, flag));
        assert_eq!([2, 3].map(|day| route(node.url(), day, "")), [200, 409]);
        load(node.url(), [row("hooli", payer, 2, -5)]);
        assert_eq!(route(node.url(), 3, ""), 200, "the debt is paid");
    }
    for (writes, status) in [(1, 409), (2, 409), (3, 200)] {
        let node = with_amounts(&[(-100, ""), (30, "user=ann")]);
        load(node.url(), [row("initech", "eve", 1, 5)]);
        interrupt(&node, 2, writes);
        assert_eq!(route(node.url(), 2, ""), status, "after {writes} writes");
    }
    let node = with_amounts(&[(-100, "")]);
    interrupt(&node, 2, 1);
    assert_eq!(route(node.url(), 2, ""), 409, "an out without its in");
}

#[test]
fn the_route_finds_a_wallet_on_a_later_page_and_between_quarter_hours() {
    let node = Node::start(&[DIVIDED]);
    let usage = (0..10_050).map(|n| row("hooli", &format!("user{n}"), 1, 1));
    let mut purchase = row("hooli", "zoe", 1, -3);
    purchase["time"] = json!("2025-01-01T23:59:59.999Z");
    load(node.url(), usage.chain([purchase]));
    assert_eq!(route(node.url(), 2, ""), 409);
    failure(node.url(), &expire(2, ""), "zoe");
    let until = |before| format!("curl -s -XPOST '{}/expire?before={before}'", node.url());
    let raised = try_run(&until("2025-01-01T23:59:59.999Z")).unwrap().stdout;
    assert!(raised.contains("token"), "{raised}");
    assert_eq!(route(node.url(), 2, ""), 409);
}

#[test]
fn a_key_without_read_is_stopped_too_but_cannot_search_by_dry_runs() {
    let dir = TempDir::new().unwrap();
    let [writer, deleter] =
        ["write", "delete"].map(|scope| add(dir.path(), scope, &["--scope", scope]));
    let node = Node::start_in(dir.path(), &[]);
    let post = |key: &str, path: &str, flags: &str| {
        let url = node.url();
        let curl = format!("curl -s -XPOST -H 'Authorization: Bearer {key}' '{url}{path}' {flags}");
        try_run(&curl).unwrap().stdout
    };
    let purchase = row("hooli", "ann", 1, -7_654_321);
    let body = format!("-H 'Content-Type: application/json' -d '{purchase}'");
    post(&writer, "/readings", &body);
    let expire = |query| post(&deleter, &format!("/expire?before={}{query}", day(2)), "");
    let refusal = expire("");
    assert!(refusal.contains(":balance-at-risk"), "{refusal}");
    for secret in ["hooli", "ann", "credits", "7654321"] {
        assert!(!refusal.contains(secret), "{refusal}");
    }
    assert_eq!(parsed(&expire("&dry_run=true"))["expired_before"], day(2));
    assert!(expire("&force=true").contains("token"));
}
