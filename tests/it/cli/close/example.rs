//! The program in `examples/billing`.
//!
//! Invariant: a line that was printed once is printed unchanged by every later run.

use serde_json::json;

use super::{Books, Node, items, parsed, post};
use headcount_testkit::docs::try_run;

/// The key and the amount of each line.
fn bill(node: &Node, books: &Books, today: &str) -> Vec<String> {
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/billing");
    let url = node.url();
    let books = books.0.path().display();
    let command = format!("python3 bill.py subscriptions.csv {books} --today {today}");
    let ran = try_run(&format!("cd '{example}'; HEADCOUNT_URL={url} {command}")).expect("billed");
    let lines = ran.stdout.lines().map(parsed);
    lines
        .map(|line| format!("{} {}", line["key"], line["amount"]).replace('"', ""))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn adjustments_are_priced_in_their_tiers_also_after_a_cancellation() {
    let node = Node::start(&[]);
    let books = Books::new();
    let spend = async |tenant: &str, id: u64, user: &str, tokens: u64| {
        let reading = json!({
            "tenant": tenant, "id": id, "time": "2025-02-20T12:00:00Z",
            "values": {"tokens": tokens}, "dimensions": {"user": user},
        });
        post(&node, "/readings", reading).await;
    };
    spend("acme", 1, "ann", 9_000).await;
    spend("globex", 1, "cy", 1_500).await;
    let first = [
        "acme/2025-02-28/fee/2025-01-31 20.00",
        "acme/2025-02-28/tokens/2025-01-31 80.00",
        "acme/2025-02-28/tokens:distinct:user/2025-01-31 0.00",
        "globex/2025-03-15/fee/2025-02-15 20.00",
        "globex/2025-03-15/tokens/2025-02-15 5.00",
        "globex/2025-03-15/tokens:distinct:user/2025-02-15 0.00",
    ];
    assert_eq!(bill(&node, &books, "2025-03-15"), first);
    spend("acme", 2, "bob", 2_000).await;
    post(&node, "/readings/voids", items("globex", 1, 1)).await;
    assert_eq!(bill(&node, &books, "2025-03-30"), first);
    let later = [
        "acme/2025-03-31/fee/2025-02-28 20.00",
        "acme/2025-03-31/tokens/2025-01-31 15.00",
        "acme/2025-03-31/tokens:distinct:user/2025-01-31 5.00",
        "acme/2025-04-30/fee/2025-03-31 20.00",
        "globex/2025-04-15/tokens/2025-02-15 -5.00",
        "globex/2025-04-15/tokens:distinct:user/2025-02-15 0.00",
    ];
    let all = [&first[..3], &later[..4], &first[3..], &later[4..]].concat();
    assert_eq!(bill(&node, &books, "2025-04-30"), all);
}
