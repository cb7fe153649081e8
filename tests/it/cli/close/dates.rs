//! The dates of a monthly job, in young books and after a change of the zone's rules.
//!
//! Invariant: neither makes a period final early, or bills a period twice.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_date_before_the_books_leaves_late_readings_billable() {
    let node = Node::start(&[]);
    let books = Books::new();
    post(&node, "/readings", reading("a", 1, "05-10", 5, 0)).await;
    books.close(node.url(), &format!("{MAY} --final-before 2024-05-01"));
    for _ in 0..2 {
        books.close(node.url(), "--to 2025-07-01 --final-before 2025-05-01");
    }
    post(&node, "/readings", reading("a", 2, "05-11", 7, 0)).await;
    let inside = "--to 2025-08-01 --final-before 2025-05-15";
    books.refuses(node.url(), inside, "cannot be undone");
    books.close(node.url(), "--to 2025-08-01");
    assert_eq!(books.csv()[1..], ["a,cost,05-01,06-01,7,1,true,12"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_zone_rules_add_no_closing_of_an_hour() {
    let node = Node::start(&[]);
    let books = Books::new();
    post(&node, "/readings", reading("a", 1, "05-10", 5, 0)).await;
    // Kazakhstan went from +06 to +05 in March 2024.
    let old = "--from 2024-04-01T00:00:00+06:00 --to 2024-05-01T00:00:00+06:00";
    books.close(
        node.url(),
        &format!("--meter cost:max --tz Asia/Almaty {old}"),
    );
    books.close(node.url(), "--from 2024-04-01 --to 2024-05-01");
    assert_eq!(books.closings().len(), 1);
    let may = "--from 2024-05-01 --to 2024-06-01 --final-before 2024-05-01";
    assert!(books.close(node.url(), may).stdout.contains("are final"));
}
