//! `headcount cohorts` against a real node and against fake servers.
//!
//! Invariant: cohorts that are less exact than asked for never have exit status 0.

use serde_json::json;

use super::export::{at, failure, output, parsed, problem, scripted};
use super::usage::fill;
use crate::node::Node;

const WEEKS: &str = "\
=a/b: retention by week from 2025-05-01 to 2025-05-28 (excluded), UTC
cohort      size   +1    +2   +3
2025-05-01     3  67%   33%  33%*
2025-05-08     1   0%  100%*
2025-05-15     0
2025-05-22     1*
average           50%   33%
* in a bucket that is not over, or that --to cuts short
";

#[tokio::test(flavor = "multi_thread")]
async fn each_format_has_the_cohorts_of_the_api() {
    let node = Node::start(&[]);
    let days: [&[u32]; 5] = [&[1, 8, 15, 22], &[2, 9], &[3], &[8, 23], &[27]];
    let events = (0..).zip(days);
    let events = events.flat_map(|(id, days)| days.iter().map(move |day| ("=a/b", id, *day)));
    fill(&node, events);
    let asked = "cohorts =a/b --from 2025-05-01 --step week --to";
    let out = |flags: &str| output(node.url(), &format!("{asked} {flags}"));
    assert_eq!(out("2025-05-28"), WEEKS);
    let whole = out("2025-05-29 --tz Europe/Berlin");
    assert!(whole.ends_with("50%   50%  33%\n"), "{whole}");
    let counts = "cohort      size  +1\n2025-05-01     3   2\n2025-05-08     1   0\n\
        2025-05-15     0\n2025-05-22     1\n2 weeks more with --columns 3\n";
    assert!(out("2025-05-29 --counts --columns 1").ends_with(counts));
    let csv = "tenant,from,to,size,later,active,exact\n\
        \"'=a/b\",2025-05-01T00:00:00Z,2025-05-08T00:00:00Z,3,0,3,true\n\
        \"'=a/b\",2025-05-01T00:00:00Z,2025-05-08T00:00:00Z,3,1,2,true\n\
        \"'=a/b\",2025-05-08T00:00:00Z,2025-05-15T00:00:00Z,1,0,1,true\n";
    assert_eq!(out("2025-05-15 --format csv"), csv);
    let path = "/tenant/cohorts?tenant=%3Da%2Fb&from=2025-05-01&to=2025-05-28&step=week";
    let api = parsed(&node.get(path).await.text);
    assert_eq!(parsed(&out("2025-05-28 --json")), api);
    let future = at(node.url(), "cohorts none --from 2999-01-01 --to 2999-01-02");
    assert!(future.stdout.contains(" 0*\n"), "{}", future.stdout);
    assert!(future.stderr.contains("Items without a time"));
    let one = at(node.url(), "cohorts =a/b --from 2025-05-01");
    assert!(one.status.success() && one.stderr.contains("--step week"));
    failure(node.url(), &format!("{asked} 2028-01-01"), "100");
}

#[test]
fn inexact_cohorts_are_marked_and_fail() {
    let from = "2025-05-01T00:00:00Z";
    let to = "2025-05-02T00:00:00Z";
    let cohorts = [json!({"from": from, "to": to, "active": [2]})];
    let mut answer = json!({"tenant": "a", "tz": "UTC", "cohorts": cohorts, "exact": false});
    let mut answers = vec![(200, answer.clone()); 3];
    answer["missing_partitions"] = json!([3]);
    answers.extend([problem(503), (200, answer), problem(404)]);
    let (url, targets) = scripted(answers);
    let table = "cohorts a --after t --consistency session";
    assert!(failure(&url, table, "is not exact").contains("UTC, not exact\n"));
    assert!(
        targets
            .try_iter()
            .any(|target| target.ends_with("&after=t"))
    );
    let csv = "cohorts a --format csv --consistency session";
    assert!(failure(&url, csv, "is not exact").ends_with(",2,false\n"));
    let eventual = "cohorts a --consistency eventual";
    assert!(output(&url, eventual).contains("not exact"));
    failure(&url, eventual, "the partitions [3]");
    failure(&url, "cohorts a", "a proxy hides the path");
}
