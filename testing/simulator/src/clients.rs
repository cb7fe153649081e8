//! Clients of the simulated cluster: they post, retry, give up, and check every answer.
//!
//! Invariant: the ledger learns of an attempt before it is made, and of an acknowledgement only
//! when the client has received it.

use std::future::{pending, ready};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::cluster::{RunningCoordinator, SimCluster};
use crate::plan::Plan;
use crate::world::World;
use headcount_checker::{
    self as checker, Answer, Begun, Dated, Dice, Flags, Habits, Item, Ledger, Post, Read,
    Violation, api,
};

/// The number of tenants. Small, so that clients share tenants.
pub(crate) const TENANTS: u64 = 4;
/// Ids per tenant. Large, so that a lost item is unlikely to be posted again by chance.
const IDS: u64 = 5_000;
/// The number of popular ids, and the percentage of items that use one.
const POPULAR_IDS: u64 = 20;
const POPULAR_PERCENT: u64 = 30;
/// The maximum number of items in a post.
const ITEMS_MAX: u64 = 4;
/// The longest that a client waits for the answer to a post.
pub(crate) const POST_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest pause between two requests of a client, in milliseconds.
const PAUSE_MS: u64 = 400;
/// One body in this many arrives in two parts.
const TORN_BODIES: u64 = 8;
/// One two-part body in this many is abandoned after the first part.
const DISCONNECTS: u64 = 4;
/// In a run with events, the percentage of posts that have events, and of reads that are of usage.
const EVENTS_PERCENT: u64 = 50;

/// Whether the next request is about events. Consumes no randomness in a run without events.
fn draws_events(plan: &Plan, dice: &mut Dice) -> bool {
    plan.has_events && dice.below(100) < EVENTS_PERCENT
}

/// Formats a post for the run's trace.
fn named(post: &Post) -> String {
    let item = |item: &Item| format!("{}/{}", item.tenant, item.id);
    let event = |event: &Dated| format!("{}@{}", item(&event.item), event.quarter());
    let named: Vec<_> = match post {
        Post::Items(items) => items.iter().map(item).collect(),
        Post::Events(events) => events.iter().map(event).collect(),
    };
    named.join(" ")
}

fn tenant(number: u64) -> String {
    format!("t{number}")
}

fn id(dice: &mut Dice) -> u64 {
    let is_popular = dice.below(100) < POPULAR_PERCENT;
    dice.below(if is_popular { POPULAR_IDS } else { IDS })
}

/// The names of all tenants, including tenants with deletions.
pub(crate) fn all_tenants(ledger: &Ledger) -> Vec<String> {
    let declared = ledger.deletions.tenants().map(str::to_owned);
    tenants().into_iter().chain(declared).collect()
}

/// The names of the tenants without voids or erasures.
pub(crate) fn tenants() -> Vec<String> {
    (0..TENANTS).map(tenant).collect()
}

/// How a client sends a body.
struct Sending {
    path: &'static str,
    body: Bytes,
    /// The length of the first part.
    first: usize,
    /// The delay before the client sends the rest or disconnects.
    pause: Duration,
    is_whole: bool,
}

impl Sending {
    fn whole(post: &Post) -> Self {
        let (path, body) = api::request(post);
        let body = Bytes::from(body.to_string());
        Self {
            path,
            first: body.len(),
            body,
            pause: Duration::ZERO,
            is_whole: true,
        }
    }

    fn of(post: &Post, dice: &mut Dice) -> Self {
        let Self { path, body, .. } = Self::whole(post);
        let is_torn = dice.below(TORN_BODIES) == 0;
        let first = if is_torn {
            dice.below(body.len() as u64) as usize
        } else {
            body.len()
        };
        Self {
            path,
            body,
            first,
            pause: Duration::from_millis(dice.below(PAUSE_MS)),
            is_whole: !is_torn || dice.below(DISCONNECTS) > 0,
        }
    }

    fn parts(&self) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
        let first = self.body.slice(..self.first);
        let rest = self.body.slice(self.first..);
        let pause = self.pause;
        let is_whole = self.is_whole;
        let later = stream::once(async move {
            if is_whole {
                sleep(pause).await;
            } else {
                pending::<()>().await;
            }
            Ok(rest)
        });
        let is_all = self.first == self.body.len();
        stream::once(ready(Ok(first))).chain(later.take(usize::from(!is_all)))
    }
}

/// Posts items and events until the run is over.
pub(crate) async fn write(cluster: Arc<SimCluster>, client: usize, plan: &Plan) {
    let world = &cluster.world;
    let mut dice = world.dice();
    while !world.is_over() {
        world.pause(PAUSE_MS).await;
        let items: Vec<Item> = (0..=dice.below(ITEMS_MAX))
            .map(|_| Item {
                tenant: tenant(dice.below(TENANTS)),
                id: id(&mut dice).to_string(),
            })
            .collect();
        let items = if draws_events(plan, &mut dice) {
            Post::Events(Vec::from_iter(
                items.into_iter().map(|item| Dated::draw(&mut dice, item)),
            ))
        } else {
            Post::Items(items)
        };
        // Most clients retry, also at another coordinator; some give up.
        for _ in 0..=dice.below(4) {
            let coordinator = dice.below(plan.coordinators as u64) as usize;
            let sending = Sending::of(&items, &mut dice);
            if post(&cluster, client, coordinator, &items, sending).await || world.is_over() {
                break;
            }
            world.pause(PAUSE_MS).await;
        }
    }
}

/// Posts one item to one coordinator. Returns whether it acknowledged the item.
pub(crate) async fn post_one(cluster: &SimCluster, coordinator: usize) -> bool {
    let item = Item {
        tenant: tenant(0),
        id: cluster.world.below(IDS).to_string(),
    };
    let items = Post::Items(vec![item]);
    post(cluster, 0, coordinator, &items, Sending::whole(&items)).await
}

/// Posts items to one coordinator. Returns whether it acknowledged them.
async fn post(
    cluster: &SimCluster,
    client: usize,
    coordinator: usize,
    items: &Post,
    sending: Sending,
) -> bool {
    let world = &cluster.world;
    let Some(node) = cluster.coordinator(coordinator) else {
        return false;
    };
    world.ledger.lock().attempt_post(items);
    let limit = if sending.is_whole {
        POST_TIMEOUT
    } else {
        sending.pause
    };
    let posted = node.run(node.routes.post(sending.path, sending.parts()));
    let posted = timeout(limit, posted).await;
    let named = named(items);
    let answer = match posted {
        _ if !sending.is_whole => {
            // The body was truncated, so the post can never count.
            world.ledger.lock().refuse_post(items);
            if let Ok((200, _)) = posted {
                world.violated(format_args!("half a body is accepted: {named}"));
            }
            "disconnects in the middle".to_owned()
        }
        _ if node.life.is_over() => "no answer".to_owned(),
        Err(_) => "no answer in time".to_owned(),
        Ok(answer) => match accepted(world, &answer) {
            Ok(token) => {
                world
                    .ledger
                    .lock()
                    .acknowledge_post(coordinator, items, &token);
                world.tell(format_args!(
                    "writer {client} at {coordinator}: {named}: acknowledged"
                ));
                return true;
            }
            Err(problem) => {
                if api::is_rejection(&problem) {
                    world.ledger.lock().refuse_post(items);
                }
                problem["detail"].to_string()
            }
        },
    };
    world.tell(format_args!(
        "writer {client} at {coordinator}: {named}: {answer}"
    ));
    false
}

/// The token of a post that was accepted, or the problem.
fn accepted(world: &World, (status, body): &(u16, Bytes)) -> Result<String, Value> {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    match (status, json["token"].as_str()) {
        (200, Some(token)) => Ok(token.to_owned()),
        (503, _) => Err(json),
        _ => {
            world.violated(format_args!("a post is answered with {status} {json}"));
            Err(json)
        }
    }
}

/// Reads until the run is over, and checks every answer.
pub(crate) async fn read(cluster: Arc<SimCluster>, client: usize, plan: &Plan) {
    let world = &cluster.world;
    let mut dice = world.dice();
    let habits = Habits {
        favourites: tenants(),
        prefix: "t".to_owned(),
    };
    let mut next = None;
    while !world.is_over() {
        world.pause(PAUSE_MS).await;
        let coordinator = dice.below(plan.coordinators as u64) as usize;
        let Some(node) = cluster.coordinator(coordinator) else {
            next = None;
            continue;
        };
        let planned = next.take().filter(|read: &Read| read.face == coordinator);
        let planned = planned.unwrap_or_else(|| {
            let ledger = world.ledger.lock();
            if draws_events(plan, &mut dice) {
                habits.plan_usage(&mut dice, &ledger, coordinator, node.number)
            } else {
                habits.plan(&mut dice, &ledger, coordinator, node.number)
            }
        });
        let read = Read {
            life: node.number,
            ..planned
        };
        next = ask(&cluster, client, &node, read, &mut dice).await;
    }
}

/// Sends a read and checks the answer. Returns the read that follows it, if there is one.
pub(crate) async fn ask(
    cluster: &SimCluster,
    client: usize,
    node: &RunningCoordinator,
    read: Read,
    dice: &mut Dice,
) -> Option<Read> {
    let world = &cluster.world;
    let was_lenient = world.is_lenient();
    let mut begun = world.ledger.lock().begin(read);
    let answer = answer(world, node, &begun.read).await;
    if node.life.is_over() {
        return None;
    }
    let coordinator = begun.read.face;
    let what = &begun.read.what;
    let how = begun.read.consistency;
    let Ok((mut answer, flags)) = answer.inspect_err(|error| {
        world.tell(format_args!(
            "reader {client} at {coordinator}: {how:?} {what:?}: {error}"
        ));
    }) else {
        return None;
    };
    if was_lenient || world.is_lenient() {
        // The answer may lack items, but must not contain any that were never posted.
        (begun.read.consistency, answer.exact) = (checker::Consistency::Eventual, false);
    }
    let shown = format!("{:?} exact={}", answer.shown, answer.exact);
    world.tell(format_args!(
        "reader {client} at {coordinator}: {how:?} {what:?}: {shown}"
    ));
    match judge(world, &begun, &answer, flags) {
        Ok(is_news) => checker::follow(dice, &begun.read, &answer, is_news),
        Err(violation) => {
            world.violated(violation);
            None
        }
    }
}

/// Checks an answer. Returns whether it showed an item that did not have to be visible yet.
pub(crate) fn judge(
    world: &World,
    begun: &Begun,
    answer: &Answer,
    flags: Flags,
) -> Result<bool, Violation> {
    let mut ledger = world.ledger.lock();
    let is_news = ledger.judge(begun, answer)?;
    ledger.deletions.judge_flags(begun, answer, flags)?;
    Ok(is_news)
}

/// Asks a coordinator. Returns the answer, or why there is none.
pub(crate) async fn answer(
    world: &World,
    node: &RunningCoordinator,
    read: &Read,
) -> Result<(Answer, Flags), String> {
    let path = api::path(read);
    let (status, body) = node.run(node.routes.get(&path)).await;
    let json: Value = serde_json::from_slice(&body).unwrap_or_default();
    let answer = api::parse(&json, &read.what).filter(|_| status == 200);
    if answer.is_none() && status != 503 {
        world.violated(format_args!("{path} is answered with {status} {json}"));
    }
    let answer = answer.ok_or_else(|| json["detail"].to_string())?;
    Ok((answer, api::flags(&json)))
}
