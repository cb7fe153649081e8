//! The warnings and stops of a closing.
//!
//! Invariant: no usage is left unbilled, or billed twice, in silence.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::json;

use super::{
    Books, MAY, Node, add, assert_warns, at, exchange, items, output, post, reading, server,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_meter_with_usage_is_billed_or_ignored() {
    let node = Node::start(&["--partitions", "2"]);
    let books = Books::new();
    let mut id = 0;
    for (tenant, days, values) in [
        ("eu-1", "05-10 06-10 07-10", json!({"cost": 1, "ms": 4})),
        ("eu-1", "04-10", json!({"retired": 1})),
        ("eu-2", "05-10", json!({"gpu": 1})),
        ("eu-3", "05-10", json!({"gpu": 0})),
        ("us", "05-10", json!({"gpu": 1, "foreign": 1})),
    ] {
        for day in days.split(' ') {
            id += 1;
            let mut posted = reading(tenant, id, day, 0, 0);
            posted["values"] = values.clone();
            post(&node, "/readings", posted).await;
        }
    }
    let first = "--prefix eu- --meter cost:max --ignore-meter ms --from 2025-05-01 --to 2025-06-01";
    let typo = format!("{first} --ignore-meter gpu --meter cost:distinct:modle");
    books.refuses(node.url(), &typo, "no tenant has the dimension \"modle\"");
    let refusal = books.refusal(node.url(), first);
    assert_warns(
        &refusal,
        r#""gpu", used by "eu-2", "eu-3" between 2025-05-01"#,
    );
    assert_eq!(refusal.stderr.lines().count(), 2, "{}", refusal.stderr);
    let may = format!("{first} --ignore-meter gpu");
    for flags in [&may, "--to 2025-07-01", "--to 2025-08-01 --meter ms"] {
        assert_eq!(books.close(node.url(), flags).stderr, "");
    }
    assert_eq!(books.csv()[2..], ["eu-1,ms,07-01,08-01,4,1,false,4"]);
    let alone = format!("{MAY} --tenant eu-2");
    Books::new().refuses(node.url(), &alone, r#""gpu", used by "eu-2" between"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn late_usage_of_a_new_meter_stops_a_closing_until_it_is_billed_or_ignored() {
    let node = Node::start(&[]);
    let books = Books::new();
    let lenient = Books::new();
    post(&node, "/readings", reading("a", 1, "05-10", 5, 0)).await;
    books.close(node.url(), MAY);
    lenient.close(node.url(), &format!("{MAY} --ignore-other-meters"));
    let mut late = reading("a", 2, "05-20", 0, 0);
    late["values"] = json!({"gpu": 3});
    post(&node, "/readings", late).await;
    assert_eq!(lenient.close(node.url(), "--to 2025-07-01").stderr, "");
    books.refuses(node.url(), "--to 2025-07-01", r#""gpu", used by "a""#);
    let said = "Billed from 2025-06-01 on, and not before: \"gpu\", \"unused\"\n";
    // 0.11 needed both flags, and a repeated run prints the same.
    for flags in [
        "--dry-run --ignore-meter gpu",
        "--from 2025-06-01",
        "--from=2025-06-01",
    ] {
        let june = format!("--to 2025-07-01 --meter gpu --meter unused {flags}");
        assert!(books.close(node.url(), &june).stdout.ends_with(said));
    }
    let july = books.close(node.url(), "--to 2025-08-01");
    assert_eq!((&*july.stderr, july.stdout.contains("Billed")), ("", false));
    assert!(
        books
            .entries()
            .iter()
            .all(|it| it["values"]["gpu"].is_null())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dimension_that_the_sender_renames_stops_a_later_closing() {
    let node = Node::start(&[]);
    let mut renamed = reading("a", 2, "06-10", 5, 0);
    renamed["dimensions"] = json!({"model_id": "l"});
    post(
        &node,
        "/readings",
        json!([reading("a", 1, "05-10", 5, 0), renamed]),
    )
    .await;
    for (flags, remedy) in [
        (
            "--meter cost:distinct:model",
            "--stop-meter cost:distinct:model",
        ),
        ("--by model", "--by="),
    ] {
        let books = Books::new();
        let idle = Books::new();
        books.close(node.url(), &format!("{MAY} --tenant a {flags}"));
        let why = r#"(the nearest is "model_id") in this period"#;
        books.refuses(node.url(), "--to 2025-07-01", why);
        books.close(node.url(), &format!("--to 2025-07-01 {remedy}"));
        let june = "--meter cost --from 2025-06-01 --to 2025-07-01";
        idle.close(node.url(), &format!("{june} --tenant idle {flags}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_closing_refuses_what_a_sibling_of_the_same_service_bills() {
    let node = Node::start(&[]);
    let other = Node::start(&[]);
    let parent = Books::new();
    post(&node, "/readings", reading("a", 1, "05-10", 5, 0)).await;
    let close = |node: &Node, name: &str, flags: &str| {
        let folder = parent.0.path().join(name);
        let ran = at(
            node.url(),
            &format!("close {} {MAY}{flags}", folder.display()),
        );
        (ran.status.success(), ran.stderr.contains("already bill"))
    };
    assert_eq!(close(&node, "each/a", " --tenant a"), (true, false));
    assert_eq!(close(&node, "each/b", " --tenant a"), (false, true));
    assert_eq!(close(&node, "each/all", ""), (false, true));
    assert_eq!(close(&node, "each/b", " --tenant b"), (true, false));
    assert_eq!(close(&other, "each/staging", " --tenant a"), (true, false));
    let run = |name: &str, flags| {
        at(
            node.url(),
            &format!("close {}/{name} {flags}", parent.0.path().display()),
        )
    };
    assert_eq!(close(&node, "split/all", ""), (true, false));
    let june = "--meter cost --from 2025-06-01 --to 2025-07-01";
    assert!(
        run("split/a", format!("{june} --tenant a"))
            .status
            .success()
    );
    assert!(
        run("split/all", june.into())
            .stderr
            .contains("billed twice")
    );
    assert_eq!(close(&node, "all/books", ""), (true, false));
    assert_eq!(close(&node, "all/trial", ""), (true, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_name_in_by_must_be_in_some_billed_sum() {
    let node = Node::start(&[]);
    let books = Books::new();
    let mut other = reading("a", 2, "05-10", 0, 0);
    (other["values"], other["dimensions"]) = (json!({"gb": 3}), json!({"disk": "ssd"}));
    post(
        &node,
        "/readings",
        json!([reading("a", 1, "05-10", 5, 0), other]),
    )
    .await;
    let may = format!("{MAY} --meter gb --by model,");
    books.refuses(
        node.url(),
        &format!("{may}region"),
        "the dimension \"region\"",
    );
    assert_eq!(books.close(node.url(), &format!("{may}disk")).stderr, "");
    post(&node, "/readings", reading("a", 3, "06-10", 5, 0)).await;
    books.refuses(
        node.url(),
        "--to 2025-07-01 --by modle",
        "nearest is \"model\"",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_books_conflict_only_in_the_same_tenant_charge_and_time() {
    let node = Node::start(&[]);
    let books = Books::new();
    post(&node, "/readings", reading("a", 1, "05-10", 5, 0)).await;
    books.close(node.url(), &format!("{MAY} --prefix a"));
    let april = "--meter cost --from 2025-04-01 --to 2025-05-01";
    let june = "--meter cost --from 2025-06-01 --to 2025-07-01";
    for (name, flags) in [
        ("same", format!("{MAY} --tenant a")),
        ("deep/down/same", format!("{MAY} --tenant a --dry-run")),
        ("tenant", format!("{MAY} --tenant b")),
        ("charge", MAY.replace("cost", "cost:max")),
        ("time", april.to_owned()),
        ("deep/ahead", format!("{june} --tenant a")),
    ] {
        let folder = books.0.path().join(name);
        let ran = at(node.url(), &format!("close {} {flags}", folder.display()));
        let outcome = (!ran.status.success(), ran.stderr.contains("twice"));
        assert_eq!(
            outcome,
            (name.ends_with("same"), name.ends_with("same")),
            "{ran:?}"
        );
    }
    let why = r#"ahead" (--tenant a) already bill "cost""#;
    books.refuses(node.url(), "--to 2025-07-01", why);
    let moved = Books::new();
    moved.close(node.url(), MAY);
    fs::rename(moved.0.path(), books.0.path().join("moved")).expect("moved");
    fs::remove_dir_all(books.0.path().join("deep")).expect("removed");
    let outer = books.close(node.url(), "--to 2025-07-01");
    assert_warns(&outer, r#"moved" (all tenants) also bill "cost""#);
    assert_eq!(outer.stderr.lines().count(), 1, "{}", outer.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_must_read_every_tenant_that_the_folder_may_have() {
    let node = Node::start(&[]);
    let both = ["eu-1", "us"].map(|tenant| reading(tenant, 1, "05-10", 5, 0));
    post(&node, "/readings", json!(both)).await;
    let key = add(node.data_dir(), "eu", &["--scope=read", "--prefix=eu-"]);
    headcount_testkit::wait::until("the key is needed", async || {
        let status = node.get("/tenants").await.status;
        (status == 401).ok_or(status)
    })
    .await;
    for tenants in ["", " --prefix eu"] {
        let flags = format!("{MAY} --key {key}{tenants}");
        Books::new().refuses(node.url(), &flags, "the key may read only some tenants");
    }
    for tenants in ["--prefix eu-", "--prefix eu-1", "--tenant eu-1"] {
        let books = Books::new();
        books.close(node.url(), &format!("{MAY} --key {key} {tenants}"));
        assert_eq!(books.csv()[1..], ["eu-1,cost,05-01,06-01,5,1,false,5"]);
    }
}

#[test]
fn only_their_owner_can_read_the_books() {
    let node = Node::start(&[]);
    let parent = Books::new();
    let folder = parent.0.path().join("books");
    output(
        node.url(),
        &format!("close {} {MAY} --tenant a", folder.display()),
    );
    let closing = folder.join("2025-06-01T000000.000Z");
    let files = super::FILES.map(|name| closing.join(name));
    for path in files.into_iter().chain([closing, folder]) {
        let mode = path.metadata().expect("found").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{}", path.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_meter_that_has_lost_its_id_is_no_loss_when_another_is_corrected() {
    let live = Node::start(&[]);
    let books = Books::new();
    let restored = Node::start(&["--reading-ids", "hash"]);
    let mut first = reading("a", 1, "05-10", 20, 0);
    first["values"]["ms"] = json!(100);
    post(&live, "/readings", first.clone()).await;
    books.close(live.url(), &format!("{MAY} --meter ms"));
    post(&restored, "/readings", reading("a", 1, "05-10", 26, 1)).await;
    books.refuses(restored.url(), "--to 2025-07-01", "post again");
    post(&restored, "/readings", first).await;
    books.close(restored.url(), "--to 2025-07-01");
    assert_eq!(books.csv()[1..], ["a,cost,05-01,06-01,6,0,true,26"]);
    let lines = books.entries().len();
    books.close(restored.url(), "--to 2025-08-01 --recheck");
    assert_eq!((books.csv().len(), books.entries().len()), (1, lines));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reopened_tenant_is_named_only_for_usage_that_was_never_billed() {
    let node = Node::start(&[]);
    let books = Books::new();
    let billed = reading("a", 1, "05-10", 5, 0);
    post(&node, "/readings", billed.clone()).await;
    books.close(node.url(), MAY);
    output(node.url(), "erase a --yes");
    books.close(node.url(), "--to 2025-07-01");
    post(&node, "/tenants/a/reopen", json!({})).await;
    post(&node, "/readings", billed).await;
    assert_eq!(books.close(node.url(), "--to 2025-08-01").stderr, "");
    post(&node, "/readings", reading("a", 2, "06-10", 7, 0)).await;
    let august = books.close(node.url(), "--to 2025-09-01 --final-before 2025-07-01");
    assert_warns(&august, "\"a\" was reopened");
    assert_eq!(books.close(node.url(), "--to 2025-10-01").stderr, "");
    assert_eq!(books.entries().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_correction_stops_a_closing_though_it_was_never_billed() {
    let live = Node::start(&[]);
    let restored = Node::start(&[]);
    let books = Books::new();
    for node in [&live, &restored] {
        post(node, "/readings", reading("a", 1, "05-10", 900, 0)).await;
    }
    books.close(live.url(), MAY);
    post(&live, "/readings", reading("a", 1, "12-10", 9, 1)).await;
    books.close(live.url(), "--to 2025-07-01");
    books.refuses(restored.url(), "--to 2025-08-01", "correct again: {");
    books.close(restored.url(), "--to 2025-08-01 --refund-missing");
    assert_eq!(books.csv()[1..], ["a,cost,05-01,06-01,900,1,true,900"]);
    books.close(restored.url(), "--to 2025-09-01 --recheck");
    assert_eq!(books.csv().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_void_stops_a_closing_though_its_reading_counts_in_another_period() {
    let live = Node::start(&[]);
    let restored = Node::start(&[]);
    let books = Books::new();
    post(&live, "/readings", reading("a", 1, "05-10", 5, 0)).await;
    books.close(live.url(), MAY);
    post(&live, "/readings/voids", items("a", 1, 1)).await;
    books.close(live.url(), "--to 2025-07-01");
    post(&restored, "/readings", reading("a", 1, "07-10", 5, 1)).await;
    books.refuses(restored.url(), "--to 2025-08-01", "void again: {");
    books.close(restored.url(), "--to 2025-08-01 --refund-missing");
    // The loss is accepted once and for all.
    post(&restored, "/readings", reading("a", 1, "07-10", 7, 2)).await;
    books.close(restored.url(), "--to 2025-09-01");
    assert_eq!(books.csv()[1..], ["a,cost,07-01,08-01,2,0,true,7"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_stops_a_closing_unless_its_period_was_final_before() {
    let live = Node::start(&[]);
    let empty = Node::start(&[]);
    let books = Books::new();
    let both = [(1, "05-10"), (2, "06-10")].map(|(id, day)| reading("a", id, day, 5, 0));
    post(&live, "/readings", json!(both)).await;
    books.close(live.url(), MAY);
    let repeated = "--to 2025-06-01 --final-before 2025-06-01";
    books.refuses(live.url(), repeated, "exists already");
    let june = "--to 2025-07-01 --final-before 2025-06-01";
    books.refuses(empty.url(), june, "post again");
    books.close(live.url(), june);
    books.close(live.url(), repeated);
    books.close(empty.url(), "--to 2025-08-01 --recheck --refund-missing");
    assert_eq!(books.csv()[1..], ["a,cost,06-01,07-01,-5,-1,true,0"]);
    assert_eq!(books.entries()[2]["missing"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_reading_that_arrives_between_list_and_lookup_is_not_refunded() {
    let live = Node::start(&[]);
    let restored = Node::start(&[]);
    for (tenant, cost, revision, flags, rows) in [
        ("retry", 9, 0, "", ""),
        ("forced", 9, 0, " --refund-missing", ""),
        ("tie", 7, 0, "", "tie,cost,05-01,06-01,-2,0,true,7"),
        ("newer", 3, 1, "", "newer,cost,05-01,06-01,-6,0,true,3"),
    ] {
        let books = Books::new();
        let url = restored.url().to_owned();
        post(&live, "/readings", reading(tenant, 1, "05-10", 9, 0)).await;
        books.close(live.url(), &format!("{MAY} --tenant {tenant}"));
        let proxy = server(move |(line, _), _| {
            let response = exchange(&url, line, "");
            if line.contains("/readings?") {
                let again = reading(tenant, 1, "05-10", cost, revision).to_string();
                exchange(&url, "POST /readings HTTP/1.1", &again);
            }
            response
        });
        let june = books.close(&proxy.url, &format!("--to 2025-07-01{flags}"));
        assert_eq!((&*books.csv()[1..].concat(), &*june.stderr), (rows, ""));
        books.close(restored.url(), "--to 2025-08-01");
        assert_eq!(books.csv().len(), 1, "{tenant}");
    }
}

/// The reason for the order of the steps in docs/guides/deleting.md.
#[tokio::test(flavor = "multi_thread")]
async fn a_closing_links_a_name_to_its_alias_unless_the_period_was_final_before() {
    let node = Node::start(&[]);
    let first = Books::new();
    let late = Books::new();
    let post_as = async |user: &str, revision| {
        let mut named = reading("a", 1, "05-10", 5, revision);
        named["dimensions"] = json!({"user": user});
        post(&node, "/readings", named).await;
    };
    post_as("ann", 0).await;
    first.close(node.url(), &format!("{MAY} --final-before 2025-06-01"));
    late.close(node.url(), MAY);
    post_as("alias", 1).await;
    for (books, expected) in [
        (first, json!([])),
        (late, json!([["1", "ann"], ["1", "alias"]])),
    ] {
        books.close(node.url(), "--to 2025-07-01 --final-before 2025-06-01");
        let june = super::entries(&books.closings()[1]).into_iter();
        let users = june.map(|entry| json!([entry["id"], entry["dimensions"]["user"]]));
        assert_eq!(users.collect::<serde_json::Value>(), expected);
    }
}

#[test]
fn the_rule_for_line_ends_is_added_once_to_the_users_own_attributes() {
    let node = Node::start(&[]);
    let books = Books::new();
    let path = books.0.path().join(".gitattributes");
    books.close(node.url(), &format!("{MAY} --tenant a"));
    assert_eq!(fs::read_to_string(&path).expect("read"), "*Z/* -text\n");
    fs::write(&path, "* text").expect("written");
    books.close(node.url(), "--to 2025-07-01");
    books.close(node.url(), "--to 2025-08-01");
    assert_eq!(
        fs::read_to_string(&path).expect("read"),
        "* text\n*Z/* -text\n"
    );
}
