//! Clients that reserve quota, and then settle in time, settle late, cancel, or abandon the call.
//! They move on to a new quota after some refusals, so limits are reached for as long as they run.
//!
//! Invariant: the checker accepts every answer, and at the end the list of every quota.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use reqwest::Client;
use serde_json::{Value, json};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use crate::checker::spends::{Outcome, RESERVING, Reservations};
use crate::checker::{Dice, ORIGIN_S};
use crate::node::{ApiResponse, TEST_TIMEOUT, client_builder};
use crate::wait;
use headcount_runtime::clock::now_ms;

const CLIENTS: usize = 4;
const QUOTA_MAX: u64 = 60;
const ESTIMATE_MAX: u64 = 20;
const REFUSALS_PER_QUOTA: u64 = 30;
const RELEASE_AFTER: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(40);

/// The URL to which the client of this number sends its next request, if any.
type Urls = Box<dyn Fn(usize) -> Option<String> + Send + Sync>;

struct Shared {
    urls: Urls,
    http: Client,
    quotas: Mutex<BTreeMap<u64, Reservations>>,
    ids: AtomicU64,
    admissions: AtomicU64,
    refusals: AtomicU64,
    is_done: AtomicBool,
}

impl Shared {
    fn with_quota<T>(&self, quota: u64, change: impl FnOnce(&mut Reservations) -> T) -> T {
        let mut quotas = self.quotas.lock();
        let new = || Reservations::new(QUOTA_MAX);
        change(quotas.entry(quota).or_insert_with(new))
    }

    async fn post(&self, client: usize, path: &str, body: &Value) -> Option<ApiResponse> {
        let request = self.http.post((self.urls)(client)? + path).json(body);
        ApiResponse::try_of(request.timeout(TEST_TIMEOUT))
            .await
            .ok()
    }

    async fn reserve(&self, client: usize, quota: u64, id: &str, estimate: u64) -> Outcome {
        let mut body = reading(quota, id, estimate, 0);
        body["release_after_s"] = RELEASE_AFTER.as_secs_f64().into();
        body["limits"] =
            json!([{"meter": "tokens", "max": QUOTA_MAX, "where": [format!("quota:{quota}")]}]);
        let after_ms = RELEASE_AFTER.as_millis() as u64;
        self.with_quota(quota, |it| it.reserve(id, estimate, after_ms, now_ms()));
        let outcome = match self.post(client, "/reserve", &body).await {
            Some(answer) => Outcome::parse(answer.status.as_u16(), &answer.json)
                .unwrap_or_else(|| panic!("{body} got {}", answer.text)),
            None => Outcome::Unknown,
        };
        let judged = self.with_quota(quota, |it| it.judge(id, outcome, now_ms()));
        assert_eq!(judged, Ok(()), "{body} got {outcome:?}");
        outcome
    }

    /// The settlement is dated after the estimate, and so would lose to another reading.
    async fn settle(&self, client: usize, quota: u64, id: &str, amount: u64) {
        self.with_quota(quota, |it| it.settle(id, amount, now_ms()));
        let body = reading(quota, id, amount, 1);
        let began = Instant::now();
        let receipt = loop {
            match self.post(client, "/readings", &body).await {
                Some(answer) if answer.status == 200 => break answer.json,
                _ => assert!(began.elapsed() < TEST_TIMEOUT, "{body} is not accepted"),
            }
            sleep(PAUSE).await;
        };
        assert_eq!(receipt.get("conflicts"), None, "{body}");
        self.with_quota(quota, |it| it.acknowledge_settlement(id, now_ms()));
    }

    async fn call_until_done(self: Arc<Self>, client: usize) {
        let mut dice = Dice::new();
        let mut settlements = JoinSet::new();
        while !self.is_done.load(Ordering::SeqCst) {
            sleep(PAUSE).await;
            let quota = self.refusals.load(Ordering::SeqCst) / REFUSALS_PER_QUOTA;
            let id = self.ids.fetch_add(1, Ordering::SeqCst).to_string();
            let estimate = 1 + dice.below(ESTIMATE_MAX);
            let outcome = self.reserve(client, quota, &id, estimate).await;
            if let Outcome::Refused(_) = outcome {
                self.refusals.fetch_add(1, Ordering::SeqCst);
                continue;
            } else if outcome != Outcome::Unknown {
                self.admissions.fetch_add(1, Ordering::SeqCst);
            }
            let amount = dice.below(3);
            let delays = [None, Some(Duration::ZERO), Some(RELEASE_AFTER * 5)];
            if let Some(delay) = dice.of(&delays) {
                let shared = Arc::clone(&self);
                settlements.spawn(async move {
                    sleep(delay).await;
                    shared.settle(client, quota, &id, amount).await;
                });
            }
        }
        settlements.join_all().await;
    }

    async fn get_exactly(&self, path: &str) -> Result<Value, String> {
        let url = (self.urls)(0).ok_or("no URL")?;
        let request = self.http.get(format!("{url}{path}&consistency=strong"));
        let answer = ApiResponse::try_of(request).await;
        let answer = answer.map_err(|error| error.to_string())?;
        let is_whole = answer.json["exact"] == true && answer.json["next_cursor"].is_null();
        is_whole.then_some(answer.json).ok_or(answer.text)
    }
}

fn reading(quota: u64, id: &str, amount: u64, delay_s: u32) -> Value {
    json!({
        "tenant": RESERVING, "id": id, "time": ORIGIN_S + delay_s,
        "values": {"tokens": amount}, "dimensions": {"quota": quota.to_string()},
    })
}

/// A running load of reservations.
pub struct Reservers {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

impl Reservers {
    /// Starts the clients. `urls` gets a client's number before each of its requests.
    pub fn start(urls: impl Fn(usize) -> Option<String> + Send + Sync + 'static) -> Self {
        let shared = Arc::new(Shared {
            urls: Box::new(urls),
            http: client_builder().build().expect("a client"),
            quotas: Mutex::default(),
            ids: AtomicU64::new(0),
            admissions: AtomicU64::new(0),
            refusals: AtomicU64::new(0),
            is_done: AtomicBool::new(false),
        });
        let start = |client| tokio::spawn(Arc::clone(&shared).call_until_done(client));
        let clients = (0..CLIENTS).map(start).collect();
        Self { shared, clients }
    }

    /// Waits until the clients have had many further admissions, and have used up a quota.
    pub async fn reach_limits(&self) {
        let Shared {
            admissions,
            refusals,
            ..
        } = &*self.shared;
        let counts = || [admissions, refusals].map(|count| count.load(Ordering::SeqCst));
        let before = counts();
        wait::until("reservations that reach a limit", async || {
            let has_failed = self.clients.iter().any(JoinHandle::is_finished);
            assert!(!has_failed, "a reservation got a wrong answer; see above");
            let mut both = counts().into_iter().zip(before);
            (both.all(|(now, before)| now > before + REFUSALS_PER_QUOTA)).ok_or(counts())
        })
        .await;
    }

    /// Ends the load, waits until the service has released all estimates, and checks the usage.
    pub async fn finish(self) {
        let shared = &self.shared;
        shared.is_done.store(true, Ordering::SeqCst);
        for client in self.clients {
            client.await.expect("every reservation got a right answer");
        }
        let path = format!("/items/{RESERVING}/readings?limit=10000");
        let readings = wait::until("the release of all estimates", async || {
            let readings = shared.get_exactly(&path).await?["readings"].take();
            let text = readings.to_string();
            (!text.contains("headcount_"))
                .then_some(readings)
                .ok_or(text)
        })
        .await;
        let mut listed = BTreeMap::<u64, BTreeMap<String, u64>>::new();
        for reading in readings.as_array().expect("a list") {
            let number = |text: &Value| text.as_str().and_then(|text| text.parse().ok());
            let quota = number(&reading["dimensions"]["quota"]).expect("a quota");
            let amount = number(&reading["values"]["tokens"]).expect("an amount");
            let id = reading["id"].as_str().expect("an id").to_owned();
            assert_eq!(listed.entry(quota).or_default().insert(id, amount), None);
        }
        let usage: u64 = listed.values().flat_map(BTreeMap::values).sum();
        for (quota, reservations) in &*shared.quotas.lock() {
            let listed = listed.remove(quota).unwrap_or_default();
            assert_eq!(reservations.verify(&listed), Ok(()), "quota {quota}");
        }
        let path = format!("/items/{RESERVING}/meters/tokens?from={ORIGIN_S}");
        let read = wait::until("an exact total", async || shared.get_exactly(&path).await);
        assert_eq!(read.await["total"], usage.to_string());
    }
}
