//! Closings that would bill 0 because a dimension, a report or the whole service's data is absent.
//!
//! Invariant: such a closing warns or is refused, unless a void or an erasure explains the absence.

use serde_json::json;

use super::{Books, MAY, Node, assert_warns, items, output, post, reading};

#[tokio::test(flavor = "multi_thread")]
async fn readings_without_a_distinct_dimension_are_reported_when_they_are_billed() {
    let node = Node::start(&[]);
    let books = Books::new();
    let renamed = |tenant: &str, id, day| {
        let mut posted = reading(tenant, id, day, 5, 0);
        posted["dimensions"] = json!({"model_id": "l"});
        posted
    };
    post(&node, "/readings", reading("z", 1, "05-10", 5, 0)).await;
    let may = books.close(node.url(), &format!("{MAY} --meter cost:distinct:model"));
    assert_eq!(may.stderr, "");
    let many = (10..32).map(|number| renamed(&format!("t{number}"), 1, "06-10"));
    let late_and_new = [renamed("z", 2, "05-20"), renamed("z", 3, "06-10")];
    post(&node, "/readings", many.chain(late_and_new).collect()).await;
    post(&node, "/readings", reading("right", 1, "06-10", 5, 0)).await;
    let june = books.close(node.url(), "--to 2025-07-01");
    assert_warns(&june, r#""cost:distinct:model" does not count"#);
    assert_warns(&june, r#"by tenant: "z" (2), "t10" (1), "#);
    assert_warns(&june, r#""t28" (1) and 3 more"#);
    post(&node, "/readings", reading("z", 3, "06-10", 5, 1)).await;
    assert_eq!(
        books.close(node.url(), "--to 2025-08-01 --recheck").stderr,
        ""
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_latest_value_without_a_new_reading_is_reported_once() {
    let node = Node::start(&[]);
    let open = Books::new();
    let with_final = Books::new();
    let may = [
        ("silent", 5),
        ("zero", 0),
        ("ended", 5),
        ("erased", 5),
        ("voided", 2),
    ];
    let may = may.map(|(tenant, seats)| reading(tenant, 1, "05-10", seats, 0));
    post(&node, "/readings", json!(may)).await;
    let other =
        json!({"tenant": "silent", "id": 2, "time": "2025-06-10T00:00:00Z", "values": {"ms": 1}});
    post(&node, "/readings", other).await;
    let first = format!("{MAY} --meter cost:latest --meter ms");
    open.close(node.url(), &first);
    with_final.close(node.url(), &format!("{first} --final-before 2025-06-01"));
    post(&node, "/readings", reading("ended", 2, "06-10", 0, 0)).await;
    post(&node, "/readings", reading("late", 1, "05-10", 3, 0)).await;
    post(&node, "/readings/voids", items("voided", 1, 1)).await;
    output(node.url(), "erase erased --yes");
    let stopped = open.close(
        node.url(),
        "--to 2025-07-01 --stop-meter cost:latest --dry-run",
    );
    assert!(!stopped.stderr.contains("silent"), "{stopped:?}");
    for (books, second) in [(open, "\"late\" (3)"), (with_final, "\"voided\" (2)")] {
        let june = books.close(node.url(), "--to 2025-07-01");
        assert_warns(&june, "\"cost:latest\" bills 0");
        assert_warns(&june, &format!("period: \"silent\" (5), {second}\n"));
        assert_eq!(books.close(node.url(), "--to 2025-08-01").stderr, "");
    }
}

/// The flags that close up to the first of `month`, and make all periods final.
fn final_up_to(month: u8) -> String {
    format!("--to 2025-0{month}-01 --final-before 2025-0{month}-01")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_without_the_billed_meters_gets_no_period_closed() {
    let live = Node::start(&[]);
    let wrong = Node::start(&[]);
    let both = [(1, "05-10"), (2, "06-10")].map(|(id, day)| reading("a", id, day, 5, 0));
    post(&live, "/readings", json!(both)).await;
    post(&wrong, "/readings", reading("foreign", 1, "06-10", 5, 0)).await;
    for tenants in ["--prefix a", "--tenant a"] {
        let books = Books::new();
        let why = "none of the billed meters";
        books.close(
            live.url(),
            &format!("{MAY} {tenants} --final-before 2025-06-01"),
        );
        books.refuses(wrong.url(), &final_up_to(7), why);
        books.refuses(wrong.url(), "--to 2025-07-01", why);
        let forced = books.close(wrong.url(), "--to 2025-07-01 --refund-missing");
        assert_warns(&forced, why);
        // The books now know that service.
        let again = books.close(wrong.url(), "--to 2025-08-01 --dry-run");
        assert!(!again.stderr.contains(why), "{again:?}");
        assert_eq!(books.close(live.url(), &final_up_to(8)).stderr, "");
        assert_eq!(books.csv()[1..], ["a,cost,06-01,07-01,5,1,true,5"]);
        let forced = books.close(wrong.url(), &(final_up_to(9) + " --refund-missing"));
        assert_warns(&forced, why);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn erased_refunded_or_stopped_usage_does_not_suggest_a_wrong_service() {
    let node = Node::start(&[]);
    for tenant in ["erased", "refunded", "stopped"] {
        let books = Books::new();
        let mut flags = "";
        post(&node, "/readings", reading(tenant, 1, "05-10", 5, 0)).await;
        let may = if tenant == "refunded" {
            "--to 2025-06-01"
        } else {
            &final_up_to(6)
        };
        books.close(
            node.url(),
            &format!("--tenant {tenant} --meter cost --from 2025-05-01 {may}"),
        );
        if tenant == "erased" {
            output(node.url(), "erase erased --yes");
        } else if tenant == "refunded" {
            post(&node, "/readings/voids", items(tenant, 1, 1)).await;
        } else {
            flags = " --stop-meter cost --meter ms";
        }
        books.close(node.url(), &(final_up_to(7) + flags));
        assert_eq!(books.close(node.url(), &final_up_to(8)).stderr, "");
    }
}
