//! Counters that lag behind each other while reads alternate between them.
//!
//! Invariant: what the exact answer of one counter showed, the next exact answer includes,
//! whichever counter gives it.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use reqwest::Client;
use serde_json::json;

use crate::checker::{self, CERTAIN_MS, Consistency, Item, Ledger, Page, Read, Shown, What};
use crate::cluster::{Cluster, Setup};
use crate::invariant_checker::Load;
use crate::node::ApiResponse;
use crate::process::ProcessHandle;
use crate::tcp_proxy::Forwarding;
use crate::wait;

/// Number of coordinators that only read. Each has a session of its own, and so another chance to
/// read at the critical moment.
const READERS: usize = 4;

const ROUNDS: u64 = 25;

/// Timeout of a read from a counter that lacks the item, in milliseconds.
const LOOK_MS: u64 = 200;

const COUNTED: Shown = Shown::Item { counted: true };

/// The duration of one step of a round.
const TURN: Duration = Duration::from_millis(60);

const LIMIT: Duration = Duration::from_secs(30);

/// The clients of a test, with what they know.
struct Clients {
    coordinators: Vec<ProcessHandle>,
    http: Client,
    ledger: Mutex<Ledger>,
}

impl Clients {
    fn of(cluster: &Cluster) -> Self {
        let coordinators = cluster.coordinators();
        Self {
            ledger: Mutex::new(Ledger::new(coordinators.len())),
            coordinators,
            http: cluster.http.clone(),
        }
    }
}

fn item(tenant: &str, id: u64) -> Item {
    Item {
        tenant: tenant.to_owned(),
        id: id.to_string(),
    }
}

/// Sends a read to a coordinator and returns the answer if it is exact.
async fn ask(clients: &Clients, coordinator: usize, what: &What, timeout_ms: u64) -> Option<Shown> {
    let (life, url) = clients.coordinators[coordinator].life().expect("it runs");
    let read = Read {
        face: coordinator,
        life,
        what: what.clone(),
        consistency: Consistency::Session,
        after: None,
        timeout_ms,
    };
    let done = checker::ask(&clients.http, &url, &clients.ledger, read, LIMIT).await?;
    done.answer.exact.then_some(done.answer.shown)
}

/// Posts an item until it is acknowledged.
async fn post(clients: &Clients, coordinator: usize, item: &Item) {
    clients.ledger.lock().attempt(item);
    let body = json!({"id": item.id, "tenant": item.tenant});
    let token = wait::until("an acknowledged post", async || {
        let url = clients.coordinators[coordinator]
            .url()
            .ok_or("no address")?;
        let sent = clients.http.post(format!("{url}/items")).json(&body);
        let answer = ApiResponse::try_of(sent).await.map_err(|_| "no answer")?;
        let token = answer.json["token"].as_str().map(str::to_owned);
        token.ok_or("no token")
    })
    .await;
    clients
        .ledger
        .lock()
        .acknowledge(coordinator, std::slice::from_ref(item), &token);
}

/// An item is committed while it is read: one counter shows it as counted, and the next read goes
/// to the other counter, which does not have it yet.
#[tokio::test(flavor = "multi_thread")]
async fn an_item_that_was_shown_while_it_was_committed_stays_shown() {
    let setup = Setup::new()
        .counters(&["c1", "c2"])
        .coordinators(1 + READERS);
    let mut cluster = Cluster::start(setup).await;
    let clients = Clients::of(&cluster);
    for round in 0..ROUNDS {
        let item = item("t", round);
        let what = What::Item(item.clone());
        let c2 = cluster.counter("c2");
        c2.links.first().flow(Forwarding::Pass, Forwarding::Stall);
        c2.process.pause();
        // From now on, reads go to c1 first.
        for coordinator in 1..=READERS {
            ask(&clients, coordinator, &what, CERTAIN_MS).await;
        }
        let until = Instant::now() + wait::TEST_TIMEOUT;
        let looks = (1..=READERS).map(async |coordinator| {
            // Without a pause, because a read must coincide with the commit.
            while ask(&clients, coordinator, &what, CERTAIN_MS).await != Some(COUNTED) {
                assert!(Instant::now() < until, "{what:?} is not shown");
            }
        });
        tokio::join!(join_all(looks), post(&clients, 0, &item));
        cluster.counter("c1").process.pause();
        cluster.counter("c2").process.resume();
        let again = (1..=READERS).map(|coordinator| ask(&clients, coordinator, &what, LOOK_MS));
        join_all(again).await;
        cluster.counter("c1").process.resume();
        cluster.counter("c2").links.up();
        // Both counters must apply the barrier of this read. Then c2 has caught up.
        let count = cluster.exact_count(0, "t", "consistency=strong").await;
        assert_eq!(count, round + 1);
    }
}

/// Two coordinators have separate sessions, and counters lag and pause in turn, so consecutive
/// reads often go to different counters.
#[tokio::test(flavor = "multi_thread")]
async fn all_kinds_of_read_stay_correct_while_counters_lag_in_turn() {
    let mut cluster = Cluster::start(Setup::new().coordinators(2)).await;
    let mut load = Load::start(&cluster).await;
    let names = ["c1", "c2", "c3"];
    let until = Instant::now() + 2 * wait::phase();
    for (lags, away) in (0..).map(|turn| (turn % 3, (turn + 1 + turn / 3 % 2) % 3)) {
        if Instant::now() > until {
            break;
        }
        let link = |cluster: &mut Cluster, flow| {
            let links = &cluster.counter(names[lags]).links;
            links.first().flow(Forwarding::Pass, flow);
        };
        link(&mut cluster, Forwarding::Stall);
        load.runs_for(TURN).await;
        cluster.counter(names[away]).process.pause();
        load.runs_for(TURN).await;
        cluster.counter(names[away]).process.resume();
        load.runs_for(TURN).await;
        link(&mut cluster, Forwarding::Pass);
        load.runs_for(TURN).await;
    }
    load.flows().await;
    load.finish(&mut cluster).await;
}

/// The lagging counter knows a tenant that the other one does not know yet, because its queue lost
/// the batch. So the page of one counter ends where the page of the other begins.
#[tokio::test(flavor = "multi_thread")]
async fn a_listing_does_not_end_because_of_a_counter_that_lags() {
    let setup = Setup::new().counters(&["c1", "c2"]).coordinators(2);
    let mut cluster = Cluster::start(setup).await;
    let clients = Clients::of(&cluster);
    post(&clients, 0, &item("t2", 0)).await;
    cluster.counter("c1").process.pause();
    // From now on, reads go to c2 first.
    cluster.exact_count(0, "t2", "").await;
    cluster.counter("c1").process.resume();

    cluster.counter("c1").links.down();
    post(&clients, 1, &item("t1", 0)).await;
    assert_eq!(cluster.exact_count(1, "t1", "").await, 1);
    let queue = Cluster::queue("c1");
    wait::until("something to purge", async || {
        match cluster.vhost.purge(cluster.broker.node(0), &queue) {
            0 => Err("nothing"),
            _ => Ok(()),
        }
    })
    .await;
    cluster.counter("c2").links.down();
    post(&clients, 0, &item("t2", 1)).await;
    cluster.counter("c1").links.up();
    let page = What::Page(Page {
        prefix: "t".to_owned(),
        limit: 1,
        cursor: None,
    });
    // Without a pause, because c1 is about to fetch what it lacks.
    let until = Instant::now() + wait::TEST_TIMEOUT;
    while ask(&clients, 0, &page, 0).await.is_none() {
        assert!(Instant::now() < until, "no listing was exact");
    }
    cluster.counter("c2").links.up();
    for tenant in [("t1", 1), ("t2", 2)] {
        cluster
            .shows(0, tenant.0, tenant.1, "consistency=strong")
            .await;
    }
}
