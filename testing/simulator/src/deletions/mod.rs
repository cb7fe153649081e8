//! Clients that exercise deletion: they post, void, erase, retry late, purge, and read their
//! changes.
//!
//! Invariant: these clients change only their own tenants, whose names sort between the other
//! tenants' names. All tenants thus share batches, runs and pages, yet the other tenants' counts
//! must never fall.

pub(crate) mod rest;

use std::collections::BTreeSet;
use std::future::ready;

use bytes::Bytes;
use futures_util::stream;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::timeout;

use crate::clients::{self, POST_TIMEOUT};
use crate::cluster::{RunningCoordinator, SimCluster};
use crate::plan::Plan;
use headcount_checker::{Change, Dated, Dice, Habits, Item, Page, Post, Token, What, api};

/// The tenants that are never erased. The first has so few ids that all of them are voided.
const KEPT_TENANTS: u64 = 2;
/// The size of a tenant's sliding window of ids, and the seconds between its steps.
const IDS_AT_ONCE: u64 = 8;
const ID_INTERVAL_S: u64 = 2;
/// Each tenant to be erased has a private range of this many ids, so that leftovers can be found on
/// a disk.
const OWN_IDS: u64 = 10_000;
/// The longest pause between two requests of a client, in milliseconds.
const PAUSE_MS: u64 = 600;
/// How many of the last acknowledged changes are read with their tokens.
const RECENT: usize = 3;
/// The reader's client number in the trace.
const READER: usize = 9;

fn tenant(number: u64) -> String {
    format!("t{}-{number}", number % clients::TENANTS)
}

/// The state shared by the deleting clients.
struct Clients<'c> {
    cluster: &'c SimCluster,
    coordinators: u64,
    memory: Mutex<Memory>,
}

#[derive(Default)]
struct Memory {
    /// The number of tenants whose erasure was attempted. The next two are in use.
    left: u64,
    sent: Vec<Change>,
    acknowledged: Vec<(Change, Token)>,
    /// The acknowledged erasures, as pairs of coordinator process and tenant.
    erased_by: BTreeSet<(String, String)>,
}

/// The outcome of a change, as the client sees it.
#[derive(Debug, PartialEq, Eq)]
enum Reply {
    Acknowledged(String),
    TenantIsErased,
    Failed(String),
}

/// Runs two writers and a reader until the run is over, if the plan has deletions.
pub(crate) async fn work(cluster: &SimCluster, plan: &Plan) {
    if plan.has_deletions {
        let clients = Clients {
            cluster,
            coordinators: plan.coordinators as u64,
            memory: Mutex::default(),
        };
        tokio::join!(clients.write(), clients.write(), clients.read());
    }
}

impl Clients<'_> {
    fn item_of(&self, number: u64, dice: &mut Dice) -> Item {
        let world = &self.cluster.world;
        let tenant = tenant(number);
        world.ledger.lock().deletions.declare(&tenant);
        let moved = world.elapsed().as_secs() / ID_INTERVAL_S;
        let first = match number {
            0 => 0,
            1..KEPT_TENANTS => moved,
            _ => number * OWN_IDS + moved,
        };
        let id = (first + dice.below(IDS_AT_ONCE)).to_string();
        Item { tenant, id }
    }

    /// Draws an item, usually of an active tenant.
    fn item(&self, dice: &mut Dice) -> Item {
        let next = KEPT_TENANTS + self.memory.lock().left;
        let any = dice.below(next);
        self.item_of(dice.of(&[0, 1, 1, next, next, next, next + 1, any]), dice)
    }

    fn change(&self, dice: &mut Dice) -> Change {
        let mut items: Vec<_> = (0..=dice.below(3)).map(|_| self.item(dice)).collect();
        let mut memory = self.memory.lock();
        let change = match dice.below(40) {
            0 => {
                memory.left += 1;
                Change::Erase(self.item_of(KEPT_TENANTS + memory.left - 1, dice).tenant)
            }
            // A late retry of any earlier change.
            1..7 if !memory.sent.is_empty() => return dice.of(&memory.sent),
            7..16 => {
                items.truncate(2);
                Change::Void(items)
            }
            16..28 => {
                let events = items.into_iter().map(|item| Dated::draw(dice, item));
                Change::Add(Post::Events(events.collect()))
            }
            _ => Change::Add(Post::Items(items)),
        };
        memory.sent.push(change.clone());
        change
    }

    /// Pauses, then picks a coordinator. Returns `None` if the coordinator is down or the run is
    /// over.
    async fn next_coordinator(&self, dice: &mut Dice) -> Option<(usize, RunningCoordinator)> {
        let world = &self.cluster.world;
        let coordinator = dice.below(self.coordinators) as usize;
        world.pause(PAUSE_MS).await;
        let node = self
            .cluster
            .coordinator(coordinator)
            .filter(|_| !world.is_over());
        Some((coordinator, node?))
    }

    async fn write(&self) {
        let mut dice = self.cluster.world.dice();
        while !self.cluster.world.is_over() {
            if dice.below(40) == 0
                && let Some((_, node)) = self.next_coordinator(&mut dice).await
            {
                purge(self.cluster, &node).await;
            }
            let change = self.change(&mut dice);
            // Most clients retry, also at another coordinator; some give up.
            for _ in 0..=dice.below(4) {
                if let Some((coordinator, node)) = self.next_coordinator(&mut dice).await
                    && self.try_once(coordinator, &node, &change).await
                {
                    break;
                }
            }
        }
    }

    /// Returns whether the reply is final.
    async fn try_once(
        &self,
        coordinator: usize,
        node: &RunningCoordinator,
        change: &Change,
    ) -> bool {
        let pair = |tenant: &str| (node.client.clone(), tenant.to_owned());
        let has_erased = |(tenant, _)| self.memory.lock().erased_by.contains(&pair(tenant));
        let must_refuse = change.keys().into_iter().any(has_erased);
        let token = match send(self.cluster, coordinator, node, change).await {
            Reply::Acknowledged(token) => change.token(&token),
            reply => return reply == Reply::TenantIsErased,
        };
        let mut memory = self.memory.lock();
        memory.acknowledged.push((change.clone(), token));
        if let Change::Erase(tenant) = change {
            memory.erased_by.insert(pair(tenant));
        } else if must_refuse {
            let why = "a coordinator accepts items of a tenant that it has erased";
            self.cluster.world.violated(why);
        }
        true
    }

    /// An item to read, often one that was just changed, and perhaps the token of that change.
    fn subject(&self, dice: &mut Dice) -> (Item, Option<Token>) {
        let any = self.item(dice);
        let all = &self.memory.lock().acknowledged;
        let among = match dice.below(4) {
            _ if all.is_empty() => return (any, None),
            0 => return (any, None),
            1 => &all[..],
            _ => &all[all.len().saturating_sub(RECENT)..],
        };
        let (change, token) = dice.of(among);
        let item = match change {
            Change::Add(Post::Items(items)) | Change::Void(items) => dice.of(&items),
            Change::Add(Post::Events(events)) => dice.of(&events).item,
            Change::Erase(tenant) => Item { tenant, ..any },
        };
        (item, (dice.below(2) == 0).then_some(token))
    }

    async fn read(&self) {
        let world = &self.cluster.world;
        let mut dice = world.dice();
        let habits = Habits {
            favourites: clients::tenants(),
            prefix: String::new(),
        };
        while !world.is_over() {
            let Some((coordinator, node)) = self.next_coordinator(&mut dice).await else {
                continue;
            };
            let mut read =
                habits.plan_usage(&mut dice, &world.ledger.lock(), coordinator, node.number);
            let (item, after) = self.subject(&mut dice);
            read.after = after;
            match (dice.below(8), &mut read.what) {
                (0..2, What::Usage(usage)) => usage.tenant = item.tenant,
                (2..4, what) => *what = What::Counts(vec![item.tenant]),
                (4, what) => *what = What::Counts(vec![item.tenant, self.item(&mut dice).tenant]),
                (5, what) => {
                    *what = What::Page(Page {
                        prefix: item.tenant,
                        limit: 1,
                        cursor: None,
                    })
                }
                (_, what) => *what = What::Item(item),
            }
            clients::ask(self.cluster, READER, &node, read, &mut dice).await;
        }
    }
}

/// Posts a body, or without one sends a DELETE. Returns the answer, if one comes in time.
pub(crate) async fn request(
    node: &RunningCoordinator,
    path: &str,
    body: Option<String>,
) -> Option<(u16, Value)> {
    let answer = node.run(async {
        match body.map(|body| stream::once(ready(Ok(Bytes::from(body))))) {
            Some(body) => node.routes.post(path, body).await,
            None => node.routes.delete(path).await,
        }
    });
    let (status, body) = timeout(POST_TIMEOUT, answer).await.ok()?;
    let json = serde_json::from_slice(&body).unwrap_or_default();
    (!node.life.is_over()).then_some((status, json))
}

/// Sends a change to one coordinator, and records the outcome in the ledger.
async fn send(
    cluster: &SimCluster,
    coordinator: usize,
    node: &RunningCoordinator,
    change: &Change,
) -> Reply {
    let world = &cluster.world;
    let keys = change.keys();
    world.ledger.lock().deletions.attempt(change);
    let may_be_refused = || {
        let deletions = &world.ledger.lock().deletions;
        !matches!(change, Change::Erase(_))
            && keys
                .iter()
                .any(|(tenant, _)| deletions.may_be_erased(tenant))
    };
    let (path, body) = api::change(change);
    let reply = match request(node, &path, body.map(|json| json.to_string())).await {
        None => Reply::Failed("no answer".to_owned()),
        Some((status, json)) => {
            if api::is_rejection(&json) {
                world.ledger.lock().deletions.refuse(change);
            }
            match (status, json["token"].as_str()) {
                (200, Some(token)) => {
                    world.ledger.lock().deletions.acknowledge(change);
                    Reply::Acknowledged(token.to_owned())
                }
                (422, _) if may_be_refused() => Reply::TenantIsErased,
                (503, _) => Reply::Failed(json["detail"].to_string()),
                _ => {
                    world.violated(format_args!("{path} is answered with {status} {json}"));
                    Reply::Failed(status.to_string())
                }
            }
        }
    };
    world.tell(format_args!("writer at {coordinator}: {keys:?}: {reply:?}"));
    reply
}

/// Asks all counters to begin a purge.
async fn purge(cluster: &SimCluster, node: &RunningCoordinator) {
    let world = &cluster.world;
    let client = &node.client;
    match request(node, "/purge", Some(String::new())).await {
        None => world.tell(format_args!("a purge at {client}: no answer")),
        Some((200 | 202 | 503, json)) => world.tell(format_args!("a purge at {client}: {json}")),
        Some((status, json)) => world.violated(format_args!("a purge gets {status} {json}")),
    }
}
