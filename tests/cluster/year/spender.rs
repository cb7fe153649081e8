//! Spends without a pause, with the limits of docs/guides/limits.md, on a day that the test sets.
//!
//! Invariant: every spend fits its limits, and is resent until it is decided. So the model has
//! exactly the readings that the service must have.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::ToSpan;
use jiff::civil::Date;
use parking_lot::{Mutex, MutexGuard};
use reqwest::Client;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::node::ApiResponse;
use crate::wait;

pub const TENANTS: [&str; 2] = ["acme", "hooli"];
pub const ZONE: &str = "Europe/Berlin";
/// What each tenant buys on the first day. A spend takes one credit.
pub const CREDITS: i64 = 1_000_000;
/// The spends of each tenant that a day lasts, at least.
const DAILY_SPENDS_MIN: u64 = 2;
/// How long the clients' `reserve` waits for a decision by default.
const CLIENT_DEADLINE: Duration = Duration::from_secs(5);

/// The start of a day.
pub fn instant(day: Date) -> String {
    day.in_tz(ZONE).unwrap().timestamp().to_string()
}

#[derive(Default)]
pub struct Model {
    /// By tenant and first day of the month.
    pub tokens: BTreeMap<(String, Date), i64>,
    /// The admitted spends of each tenant.
    pub spends: BTreeMap<&'static str, i64>,
    pub refusals: Vec<String>,
    /// The attempts that got no decision, or got one after [`CLIENT_DEADLINE`].
    pub failures: Vec<String>,
}

impl Model {
    pub fn add(&mut self, tenant: &str, day: Date, tokens: i64) {
        let key = (tenant.to_owned(), day.first_of_month());
        *self.tokens.entry(key).or_default() += tokens;
    }
}

pub struct Spender {
    /// `None` ends the spends.
    today: watch::Sender<Option<Date>>,
    /// The day of the last round of all tenants, and the rounds on that day.
    rounds: watch::Receiver<(Date, u64)>,
    model: Arc<Mutex<Model>>,
    task: JoinHandle<()>,
}

impl Spender {
    pub fn start(http: Client, url: &str, first_day: Date) -> Self {
        let (today, clock) = watch::channel(Some(first_day));
        let (report, rounds) = watch::channel((first_day, 0));
        let model = Arc::<Mutex<Model>>::default();
        let url = format!("{url}/spend");
        let kept = Arc::clone(&model);
        let task = tokio::spawn(async move {
            for number in 0.. {
                let Some(day) = *clock.borrow() else { return };
                for tenant in TENANTS {
                    let answer = decide(&http, &url, spend(tenant, number, day), &kept).await;
                    let mut model = kept.lock();
                    if answer.status == 200 {
                        model.add(tenant, day, 5);
                        *model.spends.entry(tenant).or_default() += 1;
                    } else {
                        model.refusals.push(answer.text);
                    }
                }
                report.send_modify(|(last, rounds)| {
                    (*last, *rounds) = (day, if *last == day { *rounds + 1 } else { 1 });
                });
            }
        });
        Self {
            today,
            rounds,
            model,
            task,
        }
    }

    pub fn model(&self) -> MutexGuard<'_, Model> {
        self.model.lock()
    }

    /// Sets the day, and waits for its first spends. All spends of earlier days are then decided.
    pub async fn spend_on(&mut self, day: Date) {
        self.today.send_replace(Some(day));
        let is_reached = |&(last, rounds): &(Date, u64)| last == day && rounds >= DAILY_SPENDS_MIN;
        let reached = self.rounds.wait_for(is_reached).await;
        reached.expect("the spends go on");
    }

    pub async fn stop(self) -> Model {
        self.today.send_replace(None);
        self.task.await.expect("the spends end");
        std::mem::take(&mut self.model.lock())
    }
}

fn spend(tenant: &str, number: u64, day: Date) -> Value {
    let user = format!("u{}", number % 100);
    let month = day.first_of_month();
    let limit = |from: Date, to: Date| {
        let from = instant(from);
        let to = instant(to);
        json!({"meter": "tokens", "max": CREDITS, "from": from, "to": to})
    };
    let monthly = limit(month, month + 1.month());
    let mut seats = monthly.clone();
    let mut daily = limit(day, day + 1.day());
    (seats["measure"], seats["of"]) = (json!("distinct"), json!("user"));
    daily["where"] = json!([format!("user:{user}")]);
    json!({
        "tenant": tenant, "id": format!("spend-{number}"), "time": instant(day),
        "values": {"tokens": 5, "credits": 1}, "dimensions": {"user": user},
        "limits": [{"meter": "credits", "max": 0}, monthly, seats, daily],
    })
}

/// Resends a spend as the clients do: after a failure, and from the horizon after a 410.
async fn decide(http: &Client, url: &str, mut spend: Value, model: &Mutex<Model>) -> ApiResponse {
    let deadline = Instant::now() + wait::TEST_TIMEOUT;
    loop {
        let sent = Instant::now();
        let outcome = ApiResponse::try_of(http.post(url).json(&spend)).await;
        let waited = sent.elapsed();
        if waited > CLIENT_DEADLINE {
            model.lock().failures.push(format!("waited {waited:.1?}"));
        }
        let seen = match outcome {
            Ok(answer) if answer.status == 410 => {
                spend["limits"][0]["from"] = answer.json["expired_before"].clone();
                answer.text
            }
            Ok(answer) if answer.status != 503 => return answer,
            failed => {
                let why = failed.map_or_else(|why| why.to_string(), |answer| answer.text);
                model.lock().failures.push(why.clone());
                tokio::time::sleep(Duration::from_millis(50)).await;
                why
            }
        };
        assert!(Instant::now() < deadline, "{seen}");
    }
}
