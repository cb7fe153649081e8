//! The clients and readers of a load.
//!
//! Invariant: the checker ([`crate::checker`]) accepts every answer, for counts, single items,
//! pages of tenants and usage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::{Client, StatusCode};

use crate::checker::{
    self, CERTAIN_MS, Consistency, Dated, Dice, Done, Habits, Item, Ledger, Post, What,
};
use crate::node::{ApiResponse, client_builder};
use crate::process::ProcessHandle;

/// Number of tenants whose items are posted all the time.
const TENANTS_HOT: u64 = 5;

/// Number of all tenants. The others appear one by one, so that listings change.
const TENANTS: u64 = 60;

const BATCH_ITEMS_MAX: u64 = 40;

/// One in this number of posts has an item of a new tenant.
const POSTS_PER_TENANT: u64 = 100;

/// In a load with events, one in this number of posts has events, and one in as many reads is of
/// usage. The checker reads all sightings of a tenant for each answer.
const EVENTS_ONE_IN: u64 = 6;

const BATCH_EVENTS_MAX: u64 = 4;

/// The number of ids of a tenant that have events at many times.
const REGULARS: u64 = 50;

/// Timeout of one request.
pub(super) const REQUEST_LIMIT: Duration = Duration::from_secs(6);

/// The pause between two posts of a client, which leaves processor time for other tests.
const PACE: Duration = Duration::from_millis(12);

/// The same in a light load.
pub(super) const LIGHT_PACE: Duration = Duration::from_millis(80);

/// The same while the load trickles.
const TRICKLE_PACE: Duration = Duration::from_millis(600);

/// The number of exact answers for each kind of read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExactReads {
    pub counts: u64,
    pub items: u64,
    pub pages: u64,
    pub usage: u64,
}

impl ExactReads {
    fn add(&mut self, what: &What) {
        match what {
            What::Counts(_) => self.counts += 1,
            What::Item(_) => self.items += 1,
            What::Page(_) => self.pages += 1,
            What::Usage(_) => self.usage += 1,
        }
    }

    /// Whether each number that every load has, so all but usage, has grown by at least `more`.
    pub fn is_beyond(&self, before: &Self, more: u64) -> bool {
        self.counts >= before.counts + more
            && self.items >= before.items + more
            && self.pages >= before.pages + more
    }
}

pub struct World {
    pub(super) coordinators: Vec<ProcessHandle>,
    /// The coordinators that get posts.
    post_to: Vec<usize>,
    pub(super) http: Client,
    pub ledger: Mutex<Ledger>,
    habits: Habits,
    /// The number of tenants that have appeared.
    appeared: AtomicU64,
    /// Posts that their clients gave up. They are posted again at the end.
    pub left: Mutex<Vec<Post>>,
    /// Whether clients also post events and read usage.
    pub has_events: AtomicBool,
    /// The pause between two posts of a client, unless the load trickles.
    pub(super) pace: Duration,
    /// Whether clients and readers leave the processors to something else.
    pub trickles: AtomicBool,
    pub posts_acknowledged: AtomicU64,
    /// The number of acknowledged posts of readings, or of their voids.
    pub(super) readings_acknowledged: AtomicU64,
    pub exact_reads: Mutex<ExactReads>,
    pub exact_probes: AtomicU64,
    pub done: AtomicBool,
}

/// Because 101 is a prime, new names are not always the last ones.
fn tenant(number: u64) -> String {
    format!("t{:03}", number * 37 % 101)
}

impl World {
    /// A world in which nothing was posted to these coordinators yet.
    pub fn new(coordinators: Vec<ProcessHandle>, post_to: Vec<usize>) -> Self {
        Self {
            ledger: Mutex::new(Ledger::new(coordinators.len())),
            coordinators,
            post_to,
            http: client_builder().build().expect("a client"),
            habits: Habits {
                favourites: (0..TENANTS_HOT).map(tenant).collect(),
                prefix: "t".to_owned(),
            },
            appeared: AtomicU64::new(TENANTS_HOT),
            left: Mutex::new(Vec::new()),
            has_events: AtomicBool::new(false),
            pace: PACE,
            trickles: AtomicBool::new(false),
            posts_acknowledged: AtomicU64::new(0),
            readings_acknowledged: AtomicU64::new(0),
            exact_reads: Mutex::default(),
            exact_probes: AtomicU64::new(0),
            done: AtomicBool::new(false),
        }
    }

    pub(super) fn pace(&self) -> Duration {
        if self.trickles.load(Ordering::SeqCst) {
            TRICKLE_PACE
        } else {
            self.pace
        }
    }

    fn draws_events(&self, dice: &mut Dice) -> bool {
        self.has_events.load(Ordering::SeqCst) && dice.below(EVENTS_ONE_IN) == 0
    }

    /// Events of new ids, of ids that were posted without a time, and of ids with other times.
    fn make_events(&self, dice: &mut Dice) -> Vec<Dated> {
        let mut ledger = self.ledger.lock();
        let events = (0..=dice.below(BATCH_EVENTS_MAX)).map(|_| {
            let tenant = tenant(dice.below(TENANTS_HOT));
            let attempted = ledger.attempted(&tenant);
            let number = match dice.below(3) {
                0 => attempted,
                1 => dice.below(attempted + 1),
                _ => dice.below(REGULARS).min(attempted),
            };
            let id = format!("i{number}");
            let event = Dated::draw(dice, Item { tenant, id });
            ledger.attempt_event(&event);
            event
        });
        events.collect()
    }

    /// New items, items that were posted before, or both.
    fn make_items(&self, dice: &mut Dice) -> Vec<Item> {
        let size = match dice.below(2) {
            0 => 1,
            _ => 1 + dice.below(BATCH_ITEMS_MAX),
        };
        let start = dice.below(TENANTS_HOT);
        let mut ledger = self.ledger.lock();
        // A batch has items of two tenants.
        let items = (0..size).map(|n| {
            let tenant = tenant((start + n % 2) % TENANTS_HOT);
            let attempted = ledger.attempted(&tenant);
            let number = match dice.below(4) {
                0 if attempted > 0 => dice.below(attempted),
                _ => attempted,
            };
            let id = format!("i{number}");
            let item = Item { tenant, id };
            ledger.attempt(&item);
            item
        });
        let mut items: Vec<_> = items.collect();
        if dice.below(POSTS_PER_TENANT) == 0 {
            let number = self.appeared.load(Ordering::SeqCst) % TENANTS;
            self.appeared.store(number + 1, Ordering::SeqCst);
            let tenant = tenant(number);
            let id = format!("i{}", ledger.attempted(&tenant));
            items.push(Item { tenant, id });
            items.iter().for_each(|item| ledger.attempt(item));
        }
        items
    }

    /// Posts items and records the answer. Returns whether they were acknowledged.
    pub async fn post(&self, coordinator: usize, post: &Post) -> bool {
        let Some(url) = self.coordinators[coordinator].url() else {
            return false;
        };
        let (path, body) = checker::api::request(post);
        let sent = self
            .http
            .post(format!("{url}{path}"))
            .json(&body)
            .timeout(REQUEST_LIMIT);
        let Ok(answer) = ApiResponse::try_of(sent).await else {
            return false;
        };
        if answer.status != StatusCode::OK {
            assert_eq!(
                answer.status, 503,
                "only 200 and 503 are answers: {}",
                answer.text
            );
            assert!(!answer.header("retry-after").is_empty(), "{}", answer.text);
            self.ledger.lock().note_unavailable(&answer.text);
            return false;
        }
        let token = answer.json["token"].as_str().expect("a token");
        self.ledger
            .lock()
            .acknowledge_post(coordinator, post, token);
        self.posts_acknowledged.fetch_add(1, Ordering::SeqCst);
        true
    }

    pub async fn post_until_done(self: Arc<Self>) {
        while !self.done.load(Ordering::SeqCst) {
            Arc::clone(&self).post_once().await;
            tokio::time::sleep(self.pace()).await;
        }
    }

    /// Posts some items until they are acknowledged, or gives them up.
    pub async fn post_once(self: Arc<Self>) {
        let mut dice = Dice::new();
        let post = if self.draws_events(&mut dice) {
            Post::Events(self.make_events(&mut dice))
        } else {
            Post::Items(self.make_items(&mut dice))
        };
        let gives_up = dice.below(2) == 0;
        loop {
            // A retry may go to another coordinator.
            let coordinator = self.post_to[dice.below(self.post_to.len() as u64) as usize];
            if self.post(coordinator, &post).await {
                return;
            }
            if gives_up || self.done.load(Ordering::SeqCst) {
                self.left.lock().push(post);
                return;
            }
            tokio::time::sleep(PACE * 10).await;
        }
    }

    pub async fn read_until_done(self: Arc<Self>) {
        while !self.done.load(Ordering::SeqCst) {
            tokio::time::sleep(self.pace() * 2).await;
            Arc::clone(&self).read_once().await;
        }
    }

    /// Sends one read, and those that follow from its answer.
    pub async fn read_once(self: Arc<Self>) {
        let mut dice = Dice::new();
        let coordinator = dice.below(self.coordinators.len() as u64) as usize;
        let Some((life, _)) = self.coordinators[coordinator].life() else {
            return;
        };
        let mut next = Some({
            let ledger = self.ledger.lock();
            if self.draws_events(&mut dice) {
                self.habits
                    .plan_usage(&mut dice, &ledger, coordinator, life)
            } else {
                self.habits.plan(&mut dice, &ledger, coordinator, life)
            }
        });
        while let Some(read) = next.take()
            && !self.done.load(Ordering::SeqCst)
        {
            let done = self.read(read).await;
            next = done.and_then(|done| {
                checker::follow(&mut dice, &done.begun.read, &done.answer, done.is_news)
            });
        }
    }

    /// Posts one new item to one coordinator, and sends a strong read to another as soon as the
    /// item is acknowledged.
    pub async fn probe_until_done(self: Arc<Self>, post_to: usize, ask: usize) {
        let mut dice = Dice::new();
        while !self.done.load(Ordering::SeqCst) {
            tokio::time::sleep(PACE).await;
            let tenant = tenant(dice.below(TENANTS_HOT));
            let item = {
                let mut ledger = self.ledger.lock();
                let id = format!("i{}", ledger.attempted(&tenant));
                let item = Item { tenant, id };
                ledger.attempt(&item);
                item
            };
            let post = Post::Items(vec![item.clone()]);
            if !self.post(post_to, &post).await {
                self.left.lock().push(post);
                continue;
            }
            let Some((life, _)) = self.coordinators[ask].life() else {
                continue;
            };
            let what = match dice.below(2) {
                0 => What::Counts(vec![item.tenant]),
                _ => What::Item(item),
            };
            let probe = checker::Read {
                face: ask,
                life,
                what,
                consistency: Consistency::Strong,
                after: None,
                timeout_ms: CERTAIN_MS,
            };
            if self.read(probe).await.is_some_and(|done| done.answer.exact) {
                self.exact_probes.fetch_add(1, Ordering::SeqCst);
            }
        }
    }

    async fn read(&self, read: checker::Read) -> Option<Done> {
        let life = self.coordinators[read.face].life();
        let (_, url) = life.filter(|(life, _)| *life == read.life)?;
        let done = checker::ask(&self.http, &url, &self.ledger, read, REQUEST_LIMIT).await?;
        if done.answer.exact {
            self.exact_reads.lock().add(&done.begun.read.what);
        }
        Some(done)
    }
}
