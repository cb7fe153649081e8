//! The front against hyper with the router.
//!
//! Invariant: a connection has the same responses, whichever of the two serves it.

use std::future::pending;
use std::sync::Arc;

use tokio::io::duplex;
use tokio::sync::watch;

use super::*;
use crate::Routes;
use crate::routing::fast_path::FastPath;
use crate::routing::routes::tests::{BODY_BYTES_MAX, app};
use crate::routing::table;
use crate::server::serve_connection::Serving;

const IDLE: Duration = Duration::from_secs(60);
const ITEM: &str = r#"{"id":"5","tenant":"a/b"}"#;
const SPEND: &str = r#"{"tenant":"a","id":1,"time":"2025-05-14T09:00:00Z","values":{"n":2},
    "limits":[{"meter":"n","max":3}]}"#;

/// Requests without a body, for the fast path, for the router only, and for no route.
const REQUESTS: [(&str, &str); 28] = [
    ("GET", "/items/a%2Fb/count"),
    ("GET", "/items/%C3%A9/count?consistency=strong"),
    ("GET", "/items/é/count"),
    (
        "GET",
        "/items/nobody/count?consistency=eventual&timeout_ms=0",
    ),
    ("GET", "/items/%ff/count"),
    ("GET", "/items/%2e/count"),
    ("GET", "/items/a%00/count"),
    ("GET", "/items/a/count?timeout_ms=x"),
    ("GET", "/items/a/count?x=%ff"),
    ("GET", "/items/%ff/count?timeout_ms=x"),
    ("GET", "/items/%zz/count"),
    ("GET", "/items/100%/count"),
    ("GET", "/items/a/count?consistancy=strong"),
    ("GET", "/items/a/count?timeout_ms=1&timeout_ms=1"),
    ("GET", "/items/a/count?after=%"),
    ("GET", "/items//count"),
    ("GET", "/items/count"),
    ("GET", "/items/a/b/count"),
    ("GET", "/items/a/count/"),
    ("HEAD", "/items/a%2Fb/count"),
    ("PUT", "/items"),
    ("GET", "/items"),
    ("POST", "/items/"),
    ("GET", "/events"),
    ("OPTIONS", "/events"),
    ("POST", "/events/"),
    ("DELETE", "/items/a/count"),
    ("OPTIONS", "/items/a/count"),
];

async fn routes() -> Routes {
    let app = app().await;
    Routes::of_coordinator(table(&app), app)
}

fn post(path: &str, header: &str, body: &str) -> String {
    let length = body.len();
    format!("POST {path} HTTP/1.1\r\nHost: a\r\n{header}Content-Length: {length}\r\n\r\n{body}")
}

fn without_body(method: &str, path: &str) -> String {
    format!("{method} {path} HTTP/1.1\r\nHost: a\r\n\r\n")
}

/// Sends `parts` over one connection, each after its pause, and closes its side. Returns the lines
/// of each response in order of their text, without dates and tokens.
async fn exchange(
    routes: &Routes,
    has_front: bool,
    parts: &[(Duration, &str)],
) -> Vec<Vec<String>> {
    let (mut client, stream) = duplex(1 << 20);
    let (_sender, drain) = watch::channel(());
    let serving = Serving {
        routes: routes.clone(),
        fast_path: FastPath::of(routes).filter(|_| has_front).map(Arc::new),
        caller: Caller::default(),
        drain,
        idle_timeout: IDLE,
    };
    let ask = async {
        for (pause, part) in parts {
            if !pause.is_zero() {
                tokio::time::sleep(*pause).await;
            }
            // The server may have closed the connection.
            let _ = client.write_all(part.as_bytes()).await;
        }
        client.shutdown().await.expect("closed");
        let mut text = String::new();
        client.read_to_string(&mut text).await.expect("read");
        text
    };
    let (_, text) = tokio::join!(serving.run(stream), ask);
    let lines = |response: &str| {
        let mut lines = Vec::from_iter(response.lines().map(|line| {
            let varying = ["date: ", "\"token\":"].iter();
            let end = varying
                .filter_map(|prefix| Some(line.find(prefix)? + prefix.len()))
                .min();
            line[..end.unwrap_or(line.len())].to_owned()
        }));
        lines[1..].sort();
        lines
    };
    text.split("HTTP/1.1 ").skip(1).map(lines).collect()
}

/// The statuses of an exchange, which must not depend on the front.
async fn statuses(parts: &[(Duration, &str)]) -> Vec<u16> {
    let with = exchange(&routes().await, true, parts).await;
    assert_eq!(with, exchange(&routes().await, false, parts).await);
    let status = |lines: &Vec<String>| lines[0][..3].parse().expect("a status");
    with.iter().map(status).collect()
}

#[tokio::test(start_paused = true)]
async fn a_response_does_not_tell_which_path_its_request_took() {
    let one = routes().await;
    let other = routes().await;
    let long = "x".repeat(BODY_BYTES_MAX + 1);
    let three = format!("[{ITEM},{ITEM},{ITEM}]");
    let posts = [
        ("", ITEM),
        ("", r#"[{"id":"6","tenant":"a/b"},{"id":"5","tenant":"é"}]"#),
        ("", r#"{"id":"7","tenant":"a","values":{"cost":1}}"#),
        ("", "[]"),
        ("Content-Type: application/x-ndjson\r\n", ITEM),
        ("Content-Encoding: gzip\r\n", ITEM),
        ("Content-Type: text/plain\r\n", ITEM),
        ("Headcount-After: x\r\n", ITEM),
        ("", ""),
        ("", "{"),
        ("", r#"{"id":5.5,"tenant":""}"#),
        ("", &three),
        ("", &long),
    ];
    let mut requests = Vec::from(REQUESTS.map(|(method, path)| without_body(method, path)));
    for route in ["/items", "/events", "/readings", "/spend", "/reserve"] {
        for query in ["", "?partial=true", "?x=1", "?partial=%"] {
            let path = format!("{route}{query}");
            requests.extend(posts.map(|(header, body)| post(&path, header, body)));
        }
    }
    for request in requests {
        let twice = [(Duration::ZERO, &*request); 2];
        let with = exchange(&one, true, &twice).await;
        assert_eq!(with, exchange(&other, false, &twice).await, "{request}");
        assert_eq!(with.len(), 2, "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_spend_has_the_same_outcome_on_both_paths() {
    let edited = |old, new| post("/spend", "", &SPEND.replacen(old, new, 1));
    let first = post("/spend", "", SPEND);
    for (second, status) in [
        (first.clone(), 200),
        (edited("{", "\u{feff} \n{"), 200),
        (edited(":3", r#":"\u0033","from":"2025\u002d05-01""#), 200),
        (edited(":3", r#":3,"to":"2025-05-14T10:00:00""#), 200),
        (
            edited(":3", r#":3,"to":"2025-05-14T10:00:00","tz":"Asia/Tokyo""#),
            422,
        ),
        (edited(":1", ":2"), 402),
        (edited(":2", ":1"), 409),
        (edited(":2", ":true"), 422),
        (edited(r#"{"meter":"n","max":3}"#, r#"["n",3]"#), 422),
        (edited("{", r#"{"revision":1,"#), 422),
        (edited("{", r#"{"revision":1,,"#), 400),
        (edited("]}", "]}{}"), 400),
        (edited(" ", &" ".repeat(BODY_BYTES_MAX)), 413),
        (post("/spend?dry_run=true", "", SPEND), 400),
        (post("/spend", "Content-Type: image/png\r\n", SPEND), 415),
        (post("/spend", "Content-Encoding: gzip\r\n", SPEND), 415),
    ] {
        let parts = [&first, &second].map(|request| (Duration::ZERO, request.as_str()));
        assert_eq!(statuses(&parts).await, [200, status], "{second}");
    }
}

#[tokio::test]
async fn the_front_answers_posts_spends_and_counts_and_leaves_the_rest_whole() {
    let routes = routes().await;
    let fast_path = FastPath::of(&routes).expect("a coordinator");
    let mut fast = Vec::from(["/items", "/events", "/readings"].map(|path| post(path, "", ITEM)));
    fast.push(post("/spend", "", SPEND));
    fast.push(without_body("GET", "/items/a%2Fb/count"));
    for other in [
        post("/voids", "", ITEM),
        post("/items/", "", ITEM),
        post("/items", "Connection: close\r\n", ITEM),
        without_body("GET", "/items"),
        without_body("HEAD", "/items/a/count"),
        without_body("GET", "/items/a/ids/count"),
        "POST /ite".to_owned(),
    ] {
        let rest = other + &fast[0];
        let input = fast.concat() + &rest;
        let mut output = Vec::new();
        let front = Front {
            stream: &mut tokio::io::join(input.as_bytes(), &mut output),
            routes: &routes,
            fast_path: &fast_path,
            caller: &Caller::default(),
            idle_timeout: IDLE,
        };
        let deadline = Instant::now() + IDLE;
        let handover = front.run(deadline, pin!(pending())).await;
        let unread = handover.expect("no error").expect("open").unread;
        assert_eq!(String::from_utf8_lossy(&unread), rest);
        let responses = String::from_utf8_lossy(&output)
            .matches("HTTP/1.1 ")
            .count();
        assert_eq!(responses, fast.len(), "{rest}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_may_be_cut_anywhere() {
    let fast = post("/items", "", ITEM);
    let other = without_body("GET", "/healthz");
    let text = [&*fast, &fast, &other, &fast].concat();
    for pause in [BODY_WAIT_MAX / 2, BODY_WAIT_MAX * 2] {
        for at in (1..text.len()).step_by(7) {
            let parts = [(Duration::ZERO, &text[..at]), (pause, &text[at..])];
            assert_eq!(statuses(&parts).await, [200; 4], "{at}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_handover_does_not_prolong_a_timeout() {
    let request = post("/items", "", ITEM);
    let second = Duration::from_secs(1);
    let (begin, end) = request.split_at(5);
    let whole = (Duration::ZERO, &*request);
    let in_time = (IDLE - second, &*request);
    assert_eq!(statuses(&[whole, in_time, in_time]).await, [200; 3]);
    assert_eq!(statuses(&[whole, (IDLE + second, &request)]).await, [200]);
    let slow = [whole, (IDLE - 2 * second, begin), (second, end)];
    assert_eq!(statuses(&slow).await, [200, 200]);
    let too_slow = [whole, (IDLE - second, begin), (2 * second, end)];
    assert_eq!(statuses(&too_slow).await, [200]);
    assert_eq!(
        statuses(&[(9 * second, begin), (2 * second, end)]).await,
        [0; 0]
    );
}

#[tokio::test(start_paused = true)]
async fn only_the_first_head_in_hyper_has_the_deadline_of_the_front() {
    let request = post("/items", "", ITEM);
    let second = Duration::from_secs(1);
    let (begin, end) = request.split_at(5);
    let probe = without_body("GET", "/healthz");
    for (first, rest) in [(probe.clone(), &*request), (probe + begin, end)] {
        let after = |pause| [(Duration::ZERO, &*first), (pause, rest)];
        assert_eq!(statuses(&after(IDLE - second)).await, [200, 200]);
        assert_eq!(statuses(&after(IDLE + second)).await, [200]);
    }
}
