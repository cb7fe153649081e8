//! `headcount spend` and the Rust client's `spend`, against real nodes and fake servers.
//!
//! Invariant: a reading that may count is never reported as plainly refused or failed.

use std::time::Duration;

use serde_json::json;

use super::export::{at, failure, output, parsed};
use super::load::{answer, server};
use crate::node::Node;
use headcount_client::{Client, Limit, Reading};
use headcount_testkit::tcp_proxy::{Forwarding, TcpProxy};
use headcount_testkit::{ports, wait};

const SPEND: &str = "spend a 1 m=1 --limit meter=m,max=1";

#[test]
fn a_spend_is_admitted_repeated_or_refused() {
    let node = Node::start(&[]);
    let spend = |id, amount| format!("spend a {id} m={amount} --limit meter=m,max=10");
    let table = "limit           total  remaining\nmeter=m,max=10      8          2";
    for verdict in ["admitted", "admitted (repeat)"] {
        assert_eq!(
            output(node.url(), &spend(1, 8)),
            format!("{verdict}\n{table}\n")
        );
    }
    let refused = at(node.url(), &spend(2, 3));
    assert_eq!(refused.stdout, format!("refused\n{table}  exceeded\n"));
    assert_eq!((refused.status.code(), &*refused.stderr), (Some(3), ""));
    output(node.url(), &spend(2, 2));
    failure(node.url(), &spend(1, 7), "409");
    failure(node.url(), "spend a 3 m=1 --limit meter=typo,max=1", "typo");
}

#[test]
fn add_refuses_an_id_that_is_spelled_like_an_amount() {
    let node = Node::start(&[]);
    for line in ["add acme r1 tokens=800", "add acme cost=-0.5"] {
        failure(node.url(), line, "not as an amount");
    }
    let literal = crate::node::run(&["add", "--url", node.url(), "--", "acme", "r1", "page=2"]);
    assert_eq!(literal.stdout, "2 accepted, 2 new\n");
    assert_eq!(at(node.url(), "add acme YQ== cn=ann =5").stderr, "");
}

#[test]
fn four_limits_have_their_own_totals() {
    let node = Node::start(&[]);
    let spend = |id, user, time| {
        let command = format!(
            "spend a {id} m=0.5 --dimension user={user} --time {time} --json \
             --limit meter=m,max=9,from=2025-05-01,to=2025-05-02,tz=Asia/Tokyo \
             --limit meter=m,max=9,measure=count,per=user \
             --limit meter=m,max=2,measure=distinct,of=user \
             --limit meter=m,max=9,where=user:ann,per=user"
        );
        at(node.url(), &command)
    };
    let time = "2025-04-30T20:00:00.123Z";
    for (id, user) in [(1, "ann"), (2, "b,max=0"), (3, "ann")] {
        let ran = spend(id, user, time);
        assert!(ran.status.success(), "{}", ran.stderr);
    }
    let expected = json!({
        "admitted": false, "repeat": false, "may_count": false, "time": time,
        "limits": [
            {"total": "1.5", "remaining": "7.5", "exceeded": false},
            {"total": "0", "remaining": "9", "exceeded": false},
            {"total": "2", "remaining": "0", "exceeded": true},
            {"total": "1", "remaining": "8", "exceeded": false},
        ],
    });
    assert_eq!(parsed(&spend(4, "cy", time).stdout), expected);
    for outside in ["2025-04-30T14:59:59Z", "2025-05-01T15:00:00Z"] {
        assert_eq!(spend(5, "ann", outside).status.code(), Some(1));
    }
}

#[test]
fn a_mistyped_spend_is_not_sent() {
    let fake = server(|_, _| answer("400 X", "", ""));
    for (more, cause) in [
        (",form=2025-05-01", "unknown field"),
        (",max=2", "twice"),
        (",000", "not a field"),
        (",of=user", "measure=distinct"),
        (",per=user", "--dimension user="),
        (" m=2", "twice"),
        (" n=x", "the amount"),
        (" -h", "cannot be used"),
        (" --limit m=1", "needs meter and max"),
        (&" --limit meter=m,max=1".repeat(16), "at most 16"),
    ] {
        let ran = at(&fake.url, &format!("{SPEND}{more}"));
        assert_eq!(ran.status.code(), Some(2), "{more}: {}", ran.stderr);
        assert!(ran.stderr.contains(cause), "{more}: {}", ran.stderr);
    }
    assert!(output(&fake.url, "spend -h").contains("per=NAME"));
    assert!(fake.requests.lock().is_empty());
}

#[test]
fn only_an_admission_clears_an_unknown_outcome() {
    let coordinator = |status, kind| {
        let body = json!({
            "type": format!("urn:headcount:problem:{kind}"), "detail": "No.", "token": "t",
            "repeat": true, "limits": [{"total": "1", "remaining": "0", "exceeded": status == 402}],
        });
        answer(&format!("{status} X"), "", &body.to_string())
    };
    let proxy = |status| answer(status, "", "{}");
    let lost = String::new;
    let refused = || coordinator(402, "limit-exceeded");
    for (answers, status) in [
        (vec![lost(), coordinator(200, "")], 0),
        (vec![lost(), proxy("429 X"), refused()], 4),
        (vec![coordinator(503, "disk-full"), refused()], 4),
        (vec![proxy("504 X"), coordinator(409, "id-used")], 4),
        (vec![proxy("429 X"), refused()], 3),
        (vec![proxy("200 OK")], 4),
        (vec![proxy("402 X")], 1),
        (vec![coordinator(404, "not-found")], 1),
    ] {
        let script = answers.clone();
        let fake = server(move |_, before| script[before].clone());
        let ran = at(&fake.url, SPEND);
        assert_eq!(ran.status.code(), Some(status), "{answers:?}");
        assert_eq!(ran.stderr.contains("cancel the spend"), status == 4);
        let requests = fake.requests.lock();
        assert_eq!(*requests, vec![requests[0].clone(); answers.len()]);
    }
    let down = format!("http://127.0.0.1:{}", ports::free_port());
    failure(&down, &format!("{SPEND} --retry-for-s=0"), "no response");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spend_whose_answer_misses_the_deadline_can_be_repeated_and_settled() {
    let node = Node::start(&[]);
    let address = node.url().trim_start_matches("http://");
    let proxy = TcpProxy::to(address.parse().expect("an address"));
    proxy.flow(Forwarding::Pass, Forwarding::Stall);
    let stalled = Client::new(&format!("http://127.0.0.1:{}", proxy.port())).expect("a URL");
    let stalled = stalled.with_deadline(Duration::from_millis(200));
    let client = Client::new(node.url()).expect("a URL");
    let reading = |id: &str| Reading::new("a", id).value("m", 8);
    let quota = [Limit::sum("m", 10)];
    let failed = wait::until("the reading counts", async || {
        let failed = stalled.spend(reading("1"), &quota).await.expect_err("late");
        let stored = client.lookup_reading("a", "1").await.expect("an answer");
        stored.meters.get("m").map(|_| failed).ok_or("not stored")
    })
    .await;
    assert!(failed.may_count && failed.to_string().contains("may count"));
    let again = client
        .spend(*failed.reading, &quota)
        .await
        .expect("decided");
    assert!(again.admitted && again.repeat && !again.may_count);
    let settled = again.reading.value("m", 2).revision(2);
    client.add_reading(settled).await.expect("it has a time");
    client.flush().await.expect("delivered");
    // Servers spawn their handlers, so the future must be `Send`.
    let next: futures_util::future::BoxFuture<'_, _> = Box::pin(client.spend(reading("2"), &quota));
    assert_eq!(next.await.expect("decided").limits[0].remaining, "0");
}
