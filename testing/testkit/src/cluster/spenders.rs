//! Clients that race for quotas through all coordinators. A tenant moves on to a new quota after a
//! few refusals, so limits are reached for as long as the load runs.
//!
//! Invariant: the checker accepts every answer, and at the end the stored readings of every quota.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::Client;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::traffic::REQUEST_LIMIT;
use super::{Cluster, ending};
use crate::checker::spends::{Outcome, QUOTA_MAX, SPENDING, SpendEvent, SpendFigures, SpendLedger};
use crate::checker::{Dice, ORIGIN_S, QUARTER_S};
use crate::node::ApiResponse;
use crate::process::ProcessHandle;
use crate::wait;

const TENANTS: u64 = SPENDING.len() as u64;
/// The number of clients of each tenant at each coordinator.
const CLIENTS: u64 = 2;
const AMOUNT_MAX: u64 = 9;
const REFUSALS_PER_QUOTA: u64 = 4;
/// Quotas share a period, so that a limit needs both its period and its filter.
const QUOTAS_PER_PERIOD: u64 = 16;

/// Gets every event in the order in which the checker gets them.
pub type Listener = Box<dyn Fn(&SpendEvent) + Send + Sync>;

fn tenant(quota: u64) -> &'static str {
    SPENDING[(quota % TENANTS) as usize]
}

fn period(quota: u64) -> [u64; 2] {
    let quarter = quota / QUOTAS_PER_PERIOD;
    [quarter, quarter + 1].map(|quarter| u64::from(ORIGIN_S) + quarter * u64::from(QUARTER_S))
}

struct Spend {
    quota: u64,
    id: String,
    amount: u64,
}

impl Spend {
    fn body(&self) -> Value {
        let [from, to] = period(self.quota);
        json!({
            "tenant": tenant(self.quota), "id": self.id, "time": from,
            "values": {"credits": self.amount}, "dimensions": {"quota": self.quota.to_string()},
            "limits": [{
                "meter": "credits", "max": QUOTA_MAX, "where": [format!("quota:{}", self.quota)],
                "from": from.to_string(), "to": to.to_string(),
            }],
        })
    }
}

/// The highest numbers of one coordinator's attempts, by outcome.
#[derive(Debug, Default)]
struct Latest {
    decided: u64,
    new: u64,
    refused: u64,
}

impl Latest {
    fn note(&mut self, number: u64, outcome: Outcome) {
        match outcome {
            Outcome::New(_) => self.new = self.new.max(number),
            Outcome::Refused(_) => self.refused = self.refused.max(number),
            Outcome::Repeat(_) => {}
            Outcome::Unknown => return,
        }
        self.decided = self.decided.max(number);
    }

    fn new_and_refused(&self) -> u64 {
        self.new.min(self.refused)
    }
}

struct Shared {
    coordinators: Vec<ProcessHandle>,
    http: Client,
    pause: Duration,
    listener: Listener,
    ledger: Mutex<SpendLedger>,
    /// The source of ids, and of the numbers of attempts.
    numbers: AtomicU64,
    refusals_by_tenant: [AtomicU64; SPENDING.len()],
    latest: Vec<Mutex<Latest>>,
    is_done: AtomicBool,
}

impl Shared {
    fn tell(&self, event: &SpendEvent) {
        let mut ledger = self.ledger.lock();
        (self.listener)(event);
        assert_eq!(ledger.tell(event), Ok(()), "{event:?}");
    }

    async fn attempt(&self, coordinator: usize, spend: &Spend) -> Outcome {
        let Some(url) = self.coordinators[coordinator].url() else {
            return Outcome::Unknown;
        };
        let number = self.numbers.fetch_add(1, Ordering::SeqCst);
        self.tell(&SpendEvent::Attempted {
            number,
            quota: spend.quota,
            id: spend.id.clone(),
            amount: spend.amount,
        });
        let request = self.http.post(url + "/spend").json(&spend.body());
        let outcome = match ApiResponse::try_of(request.timeout(REQUEST_LIMIT)).await {
            Ok(answer) => Outcome::parse(answer.status.as_u16(), &answer.json)
                .unwrap_or_else(|| panic!("{} got {}", spend.body(), answer.text)),
            Err(_) => Outcome::Unknown,
        };
        self.tell(&SpendEvent::Answered { number, outcome });
        self.latest[coordinator].lock().note(number, outcome);
        outcome
    }

    /// Retries most unknown outcomes and abandons the others. Some spends also go to a second
    /// coordinator at the same time.
    async fn spend_until_done(self: Arc<Self>, coordinator: usize, tenant: u64) {
        let mut dice = Dice::new();
        let mut retry = None;
        let refusals = &self.refusals_by_tenant[tenant as usize];
        while !self.is_done.load(Ordering::SeqCst) {
            let spend = retry.take().unwrap_or_else(|| Spend {
                quota: refusals.load(Ordering::SeqCst) / REFUSALS_PER_QUOTA * TENANTS + tenant,
                id: format!("s{}", self.numbers.fetch_add(1, Ordering::SeqCst)),
                amount: 1 + dice.below(AMOUNT_MAX),
            });
            let outcome = if dice.below(16) == 0 {
                let other = (coordinator + 1) % self.coordinators.len();
                tokio::join!(
                    self.attempt(coordinator, &spend),
                    self.attempt(other, &spend)
                )
                .0
            } else {
                self.attempt(coordinator, &spend).await
            };
            if let Outcome::Refused(_) = outcome {
                refusals.fetch_add(1, Ordering::SeqCst);
            }
            let retries_in_8 = if outcome == Outcome::Unknown { 7 } else { 1 };
            retry = (dice.below(8) < retries_in_8).then_some(spend);
            tokio::time::sleep(self.pause).await;
        }
    }
}

/// A running load of spends.
pub struct Spenders {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

impl Spenders {
    /// Starts about `rate` spends a second at most. Every coordinator must know `POST /spend`.
    pub fn start(cluster: &Cluster, rate: u32, listener: Listener) -> Self {
        let coordinators = cluster.coordinators();
        let count = coordinators.len() as u64 * TENANTS * CLIENTS;
        let shared = Arc::new(Shared {
            latest: coordinators.iter().map(|_| Mutex::default()).collect(),
            coordinators,
            http: cluster.http.clone(),
            pause: Duration::from_secs(count) / rate,
            listener,
            ledger: Mutex::default(),
            numbers: AtomicU64::new(0),
            refusals_by_tenant: Default::default(),
            is_done: AtomicBool::new(false),
        });
        let clients = (0..count).map(|client| {
            let coordinator = (client / (TENANTS * CLIENTS)) as usize;
            tokio::spawn(Arc::clone(&shared).spend_until_done(coordinator, client % TENANTS))
        });
        let clients = clients.collect();
        Self { shared, clients }
    }

    /// Waits until every coordinator has answered a spend that began after this call with 200 or
    /// 402.
    pub async fn get_decisions(&self) {
        self.wait_for("a decision", &self.shared.latest, |latest| latest.decided)
            .await;
    }

    /// Waits until every coordinator has admitted and refused spends that began after this call.
    pub async fn reach_limits(&self) {
        self.wait_for("a limit", &self.shared.latest, Latest::new_and_refused)
            .await;
    }

    /// The same for one coordinator.
    pub async fn reach_limit_at(&self, coordinator: usize) {
        let latest = &self.shared.latest[coordinator..=coordinator];
        self.wait_for("a limit", latest, Latest::new_and_refused)
            .await;
    }

    async fn wait_for(&self, what: &str, latest: &[Mutex<Latest>], number: fn(&Latest) -> u64) {
        let start = self.shared.numbers.load(Ordering::SeqCst);
        wait::until(&format!("spends that reach {what}"), async || {
            let has_failed = self.clients.iter().any(JoinHandle::is_finished);
            assert!(!has_failed, "a spend got a wrong answer; see above");
            let is_reached = latest.iter().all(|latest| number(&latest.lock()) > start);
            is_reached.ok_or((start, latest))
        })
        .await;
    }

    /// Ends the load, and checks the stored readings of every quota.
    pub async fn finish(self, cluster: &mut Cluster) -> SpendFigures {
        self.shared.is_done.store(true, Ordering::SeqCst);
        for client in self.clients {
            client.await.expect("every spend got a right answer");
        }
        let quotas = self.shared.ledger.lock().quotas();
        for quota in quotas {
            let amounts = stored(cluster, quota).await;
            self.shared.tell(&SpendEvent::Stored { quota, amounts });
        }
        self.shared.ledger.lock().figures
    }
}

/// The amounts of a quota's readings, by id.
async fn stored(cluster: &mut Cluster, quota: u64) -> BTreeMap<String, u64> {
    let tenant = tenant(quota);
    let [from, to] = period(quota);
    let query = format!("from={from}&to={to}&where=quota:{quota}&limit=10000&consistency=strong");
    let list = ending::exact(cluster, 0, &format!("/items/{tenant}/readings?{query}")).await;
    let entry = |reading: &Value| {
        let amount = reading["values"]["credits"].as_str()?.parse().ok()?;
        Some((reading["id"].as_str()?.to_owned(), amount))
    };
    let readings = list["readings"].as_array().expect("a list");
    let amounts: BTreeMap<_, _> = readings.iter().filter_map(entry).collect();
    assert_eq!(amounts.len(), readings.len(), "one amount per id: {list}");
    amounts
}
