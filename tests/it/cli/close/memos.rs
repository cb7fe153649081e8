//! Closings of reservations and carries.
//!
//! Invariant: neither an estimate nor a carry is billed in any measure, or stops a closing.

use std::path::Path;

use serde_json::{Value, json};

use super::{Books, MAY, Node, assert_warns, copy_of, output, post, reading};

fn open(tenant: &str, id: u64) -> Value {
    let mut posted = reading(tenant, id, "05-10", 4000 + id.cast_signed(), 0);
    posted["values"]["calls"] = json!(1);
    posted["dimensions"]["headcount_reserved"] = json!(true);
    posted
}

fn without_dimensions(tenant: &str, id: u64, cost: i64, revision: u64) -> Value {
    let mut posted = reading(tenant, id, "05-10", cost, revision);
    posted["values"]["calls"] = json!(0);
    posted["dimensions"] = json!({});
    posted
}

#[tokio::test(flavor = "multi_thread")]
async fn an_estimate_is_not_billed_and_its_settlement_is_an_adjustment() {
    for ids in ["text", "hash"] {
        let node = Node::start(&["--reading-ids", ids]);
        let books = Books::new();
        let may = [reading("a", 1, "05-02", 6, 0), open("a", 3), open("a", 5)];
        post(&node, "/readings", json!(may)).await;
        let measures = "--meter cost:max --meter cost:latest --meter cost:distinct:model";
        // Only the estimates have the meter `calls`.
        let may = books.close(node.url(), &format!("{MAY} {measures}"));
        let expected = [
            "a,cost,05-01,06-01,6,1,false,6",
            "a,cost:distinct:model,05-01,06-01,1,1,false,1",
            "a,cost:latest,05-01,06-01,6,1,false,6",
            "a,cost:max,05-01,06-01,6,1,false,6",
        ];
        assert_eq!(books.csv()[1..], expected);
        assert_eq!((&*may.stderr, books.billed("a").len()), ("", 1));
        let mut running = open("a", 9);
        running["time"] = json!("2025-06-10T12:00:00Z");
        let late = [reading("a", 3, "05-10", 21, 2), open("a", 7), running];
        post(&node, "/readings", json!(late)).await;
        let june = books.close(node.url(), "--to 2025-07-01");
        let expected = [
            "a,cost,05-01,06-01,21,1,true,27",
            "a,cost:distinct:model,05-01,06-01,1,1,true,2",
            "a,cost:latest,05-01,06-01,15,1,true,21",
            "a,cost:max,05-01,06-01,15,1,true,21",
        ];
        assert_eq!(books.csv()[1..], expected);
        // An estimate is no report of a value either.
        assert_warns(&june, "\"cost:latest\" bills 0");
        assert_eq!(june.stderr.lines().count(), 1, "{}", june.stderr);
        let july = books.close(node.url(), "--to 2025-08-01 --recheck");
        assert_eq!((&*july.stderr, books.csv().len()), ("", 1));
    }
}

async fn reserve(node: &Node, id: u64) {
    let mut estimate = reading("a", id, "05-10", 4000, 0);
    estimate["limits"] = json!([]);
    estimate.as_object_mut().unwrap().remove("revision");
    post(node, "/reserve", estimate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reservation_is_billed_when_and_where_it_is_settled() {
    let node = Node::start(&[]);
    let books = Books::new();
    post(&node, "/readings", reading("a", 1, "05-02", 6, 0)).await;
    for id in 2..6 {
        reserve(&node, id).await;
    }
    books.close(node.url(), &format!("{MAY} --meter cost:latest"));
    let ends = [(2, "05-09", 8), (3, "06-01", 20), (4, "05-11", 0)];
    let ends = ends.map(|(id, day, cost)| reading("a", id, day, cost, 0));
    post(&node, "/readings", json!(ends)).await;
    books.close(node.url(), "--to 2025-07-01");
    let expected = [
        "a,cost,05-01,06-01,8,1,true,14",
        "a,cost:latest,05-01,06-01,2,1,true,8",
        "a,cost,06-01,07-01,20,1,false,20",
        "a,cost:latest,06-01,07-01,20,1,false,20",
    ];
    assert_eq!(books.csv()[1..], expected);

    // Like a restore of a backup in which one of the calls was still running.
    let restored = Node::start(&[]);
    let kept = json!([reading("a", 1, "05-02", 6, 0), ends[1]]);
    post(&restored, "/readings", kept).await;
    let mut running = reading("a", 2, "05-09", 4000, 0);
    running["dimensions"] =
        json!({"headcount_reserved": true, "headcount_release_at": 1_u64 << 43});
    post(&restored, "/readings", running).await;
    books.refuses(restored.url(), "--to 2025-08-01", "post again");
}

#[tokio::test(flavor = "multi_thread")]
async fn zeros_that_become_a_cancellation_after_their_closing_are_no_loss() {
    let node = Node::start(&[]);
    let books = Books::new();
    post(&node, "/readings", reading("a", 1, "05-10", 0, 0)).await;
    books.close(node.url(), MAY);
    let mut estimate = reading("a", 1, "05-10", 4000, 0);
    estimate["dimensions"] = json!({"headcount_reserved": true, "headcount_release_at": 1});
    post(&node, "/readings", estimate).await;
    books.close(node.url(), "--to 2025-07-01");
    assert!(books.billed("a").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_skips_a_cancellation_but_no_report_of_zero() {
    let node = Node::start(&[]);
    let books = Books::new();
    for (tenant, revision) in [("cancelled", 1), ("corrected", 3), ("reported", 0)] {
        let mut zero = reading(tenant, 2, "05-10", 0, revision);
        zero["dimensions"] = json!({});
        post(
            &node,
            "/readings",
            json!([reading(tenant, 1, "05-02", 12, 0), zero]),
        )
        .await;
    }
    books.close(node.url(), &MAY.replace("cost", "cost:latest"));
    let values = books.csv().into_iter().skip(1);
    let values = values.map(|row| row.split(',').nth(4).map(str::to_owned));
    assert_eq!(Vec::from_iter(values.flatten()), ["12", "0", "0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_carry_is_not_billed_but_another_use_of_its_dimension_is() {
    let node = Node::start(&[]);
    let books = Books::new();
    let mut own = reading("a", 2, "06-02", 5, 0);
    own["dimensions"] = json!({"carry": "in-2025-06-01"});
    post(&node, "/readings", reading("a", 1, "05-02", 30, 0)).await;
    books.close(node.url(), &format!("{MAY} --final-before 2025-06-01"));
    let expire = "expire --before 2025-06-01 --tz UTC --yes --allow-most --carry cost";
    output(node.url(), expire);
    post(&node, "/readings", own).await;
    let june = books.close(node.url(), "--to 2025-07-01 --meter cost:max");
    let expected = [
        "a,cost,06-01,07-01,5,1,false,5",
        "a,cost:max,06-01,07-01,5,1,false,5",
    ];
    assert_eq!(books.csv()[1..], expected);
    let memos = books
        .entries()
        .into_iter()
        .filter(|entry| entry["memo"] == 1);
    let memos = Vec::from_iter(memos.map(|entry| json!([entry["values"], entry["sign"]])));
    assert_eq!(
        (memos, &*june.stderr),
        (vec![json!([{"cost": "30"}, 0])], "")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn books_of_format_4_are_continued() {
    let node = Node::start(&[]);
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let books = copy_of(&root.join("tests/fixtures/memos/books"));
    let mut estimate = reading("a", 3, "05-10", 4_000, 0);
    let mut carry = reading("a", 4, "06-10", 30, 0);
    estimate["dimensions"]["headcount_reserved"] = json!(true);
    carry["dimensions"] = json!({"carry": "in-2025-06-01T00:00:00Z"});
    let mut free = reading("a", 5, "05-10", 0, 0);
    free["values"] = json!({"ms": 1});
    let billed = [(1, 6, 0), (2, 20, 2)]
        .map(|(id, cost, revision)| reading("a", id, "05-10", cost, revision));
    post(&node, "/readings", json!(billed)).await;
    post(&node, "/readings", json!([estimate, carry, free])).await;
    books.close(node.url(), "--to 2025-08-01 --recheck");
    assert_eq!((books.csv().len(), books.entries().len()), (1, 6));
    post(&node, "/readings", reading("a", 3, "05-10", 8, 2)).await;
    books.close(node.url(), "--to 2025-09-01");
    let expected = [
        "a,cost,05-01,06-01,8,1,true,34",
        "a,cost:max,05-01,06-01,0,1,true,20",
    ];
    assert_eq!(books.csv()[1..], expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_cancellations_may_lack_dimensions() {
    let node = Node::start(&[]);
    let flags = format!("{MAY} --meter calls --meter cost:distinct:model --by model");
    let close = |tenants: &str| Books::new().close(node.url(), &format!("{flags} {tenants}"));
    let swept_and_settled = [1, 2].map(|number| without_dimensions("a", number, 0, number));
    post(&node, "/readings", json!(swept_and_settled)).await;
    for tenants in ["--tenant a", "--prefix a"] {
        assert_eq!(close(tenants).stderr, "", "no reading has a model");
    }
    for (id, cost) in [(1, 0), (2, -5), (3, 5)] {
        post(&node, "/readings", without_dimensions("b", id, cost, 2)).await;
        if cost != 0 {
            Books::new().refuses(node.url(), &flags, "no tenant has the dimension");
        }
    }
    let more = [
        reading("a", 3, "05-10", 5, 2),
        without_dimensions("c", 1, 0, 0),
    ];
    post(&node, "/readings", json!(more)).await;
    assert_eq!(close("--tenant a").stderr, "");
    assert_warns(&close("--prefix="), "by tenant: \"b\" (2), \"c\" (1)\n");
}
