//! `headcount load` and `void` with what needs more than one file or one pass: folders, CloudEvents
//! and the order of day and month. `crates/import` has the spellings.
//!
//! Invariant: what is refused has posted nothing.

use serde_json::json;

use super::export::parsed;
use super::load::{accepted, server};
use super::taking_back::User;
use crate::node::{Node, headcount};
use headcount_testkit::node::client_builder;
use headcount_testkit::process;

const DATED: &str = "--tenant a --time-column at --tz UTC";

#[test]
fn a_folder_is_loaded_and_voided_with_the_tenants_of_its_paths() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    user.write("a/tenant=a/part-0.csv", "id\n1\n2\n5\n");
    user.write("a/tenant=a/part-1.csv", "");
    user.write("a/tenant=b/part-0.json", "{\"id\":1}\n");
    user.write("a/_SUCCESS", "");
    assert_eq!(user.types("load a", "").stderr, "");
    assert_eq!(user.ok("count a b"), "a\t3\nb\t1\n");
    user.fails("load a/tenant=a/part-0.csv", "Try: headcount load a/ ");
    assert_eq!(user.ok("void a 5"), "1 voided\n");
    user.write("2/tenant=a/part-0.csv", "");
    user.fails("void a 2", "may be a folder or a tenant");
    assert_eq!(user.ok("count a b"), "a\t2\nb\t1\n");
    assert!(user.types("void a/ 2", "").stderr.contains("has no rows"));
    assert_eq!(user.ok("count a b"), "a\t0\nb\t0\n");
}

#[test]
fn an_error_in_a_zip_names_its_member() {
    let zip = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/crates/import/samples/export.zip"
    );
    let ran = User::of("").run(["load", zip, "--dry-run", "--id-column", "x"], "");
    let told = "export.zip/tenant=a/rows.csv, line 1: the header has no column x";
    assert!(ran.stderr.contains(told), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cloud_event_that_is_posted_and_loaded_counts_once_in_its_month() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    let [web, app] = ["web", "app"].map(|source| {
        json!({"specversion": "1.0", "type": "t", "source": source, "id": "1", "subject": "a",
            "time": "2025-05-01T12:00:00Z"})
    });
    let http = client_builder().build().unwrap();
    let post = http.post(format!("{}/events", node.url()));
    let post = post.header("content-type", "application/cloudevents+json");
    assert_eq!(
        post.body(web.to_string()).send().await.unwrap().status(),
        200
    );
    user.write("a.jsonl", format!("{web}\n{app}\n"));
    assert_eq!(user.types("load a.jsonl", "").stderr, "");
    let may = "usage a --from 2025-05-01 --to 2025-06-01 --json";
    assert_eq!(parsed(&user.ok(may))["total"], 2);
    assert_eq!(user.ok("count a"), "a\t2\n");
    user.ok("void a.jsonl");
    assert_eq!(user.ok("count a"), "a\t0\n");
}

#[test]
fn each_file_must_show_its_order_of_day_and_month_before_anything_is_posted() {
    let service = server(|(_, body), _| accepted(body));
    let user = User::of(&service.url);
    user.write("d/1.csv", format!("id,at\n{}", "1,05/01/2025\n".repeat(50)));
    let packed = zstd::encode_all(&b"id,at\n1,05/12/2025\n1,05/13/2025\n"[..], 0).unwrap();
    user.write("d/2.csv.zst", packed);
    for files in ["d", "d/1.csv d/2.csv.zst"] {
        let told = "d/1.csv, line 2: time \"05/01/2025\" can be read in more than one way";
        user.fails(&format!("load {files} {DATED}"), told);
        for command in ["load", "load --skip-invalid", "load --dry-run", "void"] {
            let wrong = format!("{command} {files} {DATED} --batch-items 1 --time-format %d/%m/%Y");
            user.fails(
                &wrong,
                "d/2.csv.zst, line 3: time \"05/13/2025\" is valid only with",
            );
        }
    }
    assert!(service.requests.lock().is_empty());
    let right = format!("load d {DATED} --time-format %m/%d/%Y");
    assert!(user.ok(&right).starts_with("Loaded 52 items"));
}

#[test]
fn a_file_on_standard_input_is_checked_and_then_read_from_where_it_was() {
    let (_dir, path) = super::load::file("a", "title\nid,at\n1,05/01/2025\n1,05/13/2025\n");
    for (format, told) in [
        ("%d/%m/%Y", "line 3: time \"05/13/2025\" is valid only with"),
        ("%m/%d/%Y", "2 rows read: 2 valid"),
    ] {
        let script = format!("{{ read x; \"$0\" load {DATED} --dry-run --time-format {format}; }}");
        let mut shell = process::command("sh");
        shell.args(["-c", &format!("{script} <{path} 2>&1")]);
        let ran = process::run(shell.arg(headcount().get_program()), "");
        assert!(ran.stdout.contains(told), "{ran:?}");
        assert_eq!(
            ran.stdout
                .contains("against that; use --time-format '%m/%d/%Y'"),
            format == "%d/%m/%Y"
        );
    }
}

#[test]
fn unused_times_and_zones_are_pointed_out_where_they_matter() {
    let user = User::of("");
    user.write("unix", "id,at\n1,1746100800\n");
    user.write("local", "id,at\n1,2025-05-01\n");
    let told = |line: &str| {
        user.types(&format!("{line} --tenant a --dry-run"), "")
            .stderr
    };
    assert!(told("load local").ends_with("add --time-column at\n"));
    assert_eq!(told("void local --unchecked"), "");
    let zoned = "load --time-column at --tz Asia/Tokyo unix";
    assert!(told(zoned).contains("\"Asia/Tokyo\" of --tz applies to no row"));
    assert_eq!(told(&format!("{zoned} local")), "");
}
