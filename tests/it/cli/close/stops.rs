//! `--stop-meter`, and the gaps that it leaves.
//!
//! Invariant: a stopped meter's open periods are still adjusted, and its gaps are never billed.

use serde_json::{Value, json};

use super::{Books, MAY, Node, assert_warns, at, exchange, parsed, post, reading, server};

/// Bills `cost` in May, and only `ms` in June. Each month from May to July costs 5.
async fn stopped_in_june() -> (Node, Books) {
    let node = Node::start(&[]);
    let books = Books::new();
    let monthly = (5..=7).map(|month| reading("a", month, &format!("0{month}-10"), 5, 0));
    let other = json!({"tenant": "b", "id": 1, "values": {"ms": 1}});
    post(&node, "/readings", monthly.chain([other]).collect()).await;
    books.close(node.url(), MAY);
    books.close(node.url(), "--to 2025-07-01 --stop-meter cost --meter ms");
    (node, books)
}

fn versions(books: &Books) -> Vec<Value> {
    let paths = books
        .closings()
        .into_iter()
        .map(|dir| dir.join("closing.json"));
    let texts = paths.map(|path| std::fs::read_to_string(path).expect("read"));
    texts.map(|text| parsed(&text)["version"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_meter_is_adjusted_without_warnings_and_resumes_after_its_gap() {
    let (node, books) = stopped_in_june().await;
    post(&node, "/readings", reading("a", 1, "05-20", 2, 0)).await;
    for _ in 0..2 {
        let july = books.close(node.url(), "--to 2025-08-01 --stop-meter cost");
        assert_eq!(july.stderr, "");
        assert_eq!(books.csv()[1..], ["a,cost,05-01,06-01,2,1,true,7"]);
    }
    post(&node, "/readings", reading("a", 8, "08-10", 3, 0)).await;
    assert_eq!(books.close(node.url(), "--to 2025-09-01").stderr, "");
    post(&node, "/readings", reading("a", 9, "09-10", 4, 0)).await;
    let resumed = books.close(node.url(), "--to 2025-10-01 --meter cost");
    assert_eq!(resumed.stderr, "");
    assert_eq!(books.csv()[1..], ["a,cost,09-01,10-01,4,1,false,4"]);
    assert_eq!(versions(&books), [4; 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_that_cannot_stop_a_meter_are_refused() {
    let node = Node::start(&[]);
    let books = Books::new();
    post(&node, "/readings", reading("a", 1, "05-10", 5, 0)).await;
    books.refuses(
        node.url(),
        &format!("{MAY} --stop-meter ms"),
        "bills nothing yet",
    );
    books.close(node.url(), &format!("{MAY} --meter cost:max"));
    for (flags, why) in [
        ("cost:latest", r#"which bills "cost", "cost:max""#),
        ("cost --meter cost", "both name \"cost\""),
        ("cost --stop-meter cost:max", "last meter"),
    ] {
        books.refuses(
            node.url(),
            &format!("--to 2025-07-01 --stop-meter {flags}"),
            why,
        );
    }
    let measure = books.run(node.url(), "--to 2025-07-01 --ignore-meter cost:max");
    assert_warns(&measure, "use --stop-meter");
    for flags in ["", " --meter cost"] {
        let ignored = format!("--to 2025-07-01 --ignore-meter cost{flags}");
        books.refuses(node.url(), &ignored, "use --stop-meter cost");
    }
    for flag in ["--stop-meter cost", "--meter cost:latest", "--by model"] {
        let too_late = format!("--to 2025-06-01 {flag}");
        books.refuses(node.url(), &too_late, "closed already");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nested_folder_may_bill_only_the_gap() {
    let (node, books) = stopped_in_june().await;
    books.close(node.url(), "--to 2025-08-01 --meter cost");
    for month in 5..=7 {
        let folder = books.0.path().join(month.to_string());
        let period = format!("--from 2025-0{month}-01 --to 2025-0{}-01", month + 1);
        let ran = at(
            node.url(),
            &format!("close {} --meter cost {period}", folder.display()),
        );
        assert_eq!(ran.status.success(), month == 6, "{ran:?}");
        assert_eq!(ran.stderr.contains("twice"), month != 6, "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reading_that_crosses_a_gap_between_two_reads_is_billed_once() {
    let (node, books) = stopped_in_june().await;
    let url = node.url().to_owned();
    let proxy = server(move |(line, _), _| {
        let response = exchange(&url, line, "");
        if line.contains("/meters/cost?") && line.contains("from=2025-05-01") {
            let moved = reading("a", 5, "07-20", 5, 1).to_string();
            exchange(&url, "POST /readings HTTP/1.1", &moved);
        }
        response
    });
    books.close(
        &proxy.url,
        "--to 2025-08-01 --meter cost --final-before 2025-08-01",
    );
    let expected = [
        "a,cost,05-01,06-01,-5,-1,true,0",
        "a,cost,07-01,08-01,10,2,false,10",
    ];
    assert_eq!(books.csv()[1..], expected);
}
