//! `GET /dashboard/live`: the state of the cluster as server-sent events, one each second, and
//! `GET /dashboard/history`: the points of the charts.
//!
//! Invariant: all open pages share one sampling loop. A stream ends when its API key is revoked, or
//! when the node begins to shut down.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::api::operation::counters::CounterAnswer;
use crate::api::operation::health;
use crate::app::App;
use crate::error::Problem;
use crate::history::{NodeSample, Point};
use crate::json::to_json;
use crate::request::grant::Grant;
use crate::response::Whole;
use crate::slow_spends::SpendReport;
use headcount_runtime::clock::now_ms;

/// Interval of events while a page is open.
const EVENT_INTERVAL: Duration = Duration::from_secs(1);
/// Number of such intervals between two points of the history.
const POINT_INTERVALS: u32 = 5;
/// Maximum number of concurrent event streams. Each stream holds a connection.
const STREAMS_MAX: usize = 100;

/// The content of an event.
#[derive(Debug, Serialize)]
struct LiveAnswer {
    version: &'static str,
    /// Why posts are refused; none if they are accepted.
    refuses_posts: Option<String>,
    /// Why answers are not exact; none if they are.
    #[serde(rename = "is_inexact")]
    inexact_reason: Option<String>,
    /// As in `GET /counters`.
    why_not_spends: Option<String>,
    slow_spends: Option<String>,
    spend_lock_moved: Option<String>,
    /// Distinct ids over all tenants; `None` if some partition had no responding counter.
    items: Option<u64>,
    /// Readings of all tenants; none if no counter of a partition reports them.
    readings: Option<u64>,
    now: Point,
    counters: Vec<CounterAnswer>,
}

/// Samples the cluster's state periodically, until `app` is dropped. The samples also explain slow
/// spends.
pub(crate) async fn record(app: Weak<App>) {
    let mut last: Option<NodeSample> = None;
    let mut last_point: Option<NodeSample> = None;
    for tick in 0_u32.. {
        let Some(app) = app.upgrade() else { return };
        app.recent_spends.note_holder(app.spends.holder());
        let is_point = tick % POINT_INTERVALS == 0;
        if is_point || app.live.event.receiver_count() > 0 {
            let (sample, answer) = take_sample(&app, last.as_ref()).await;
            if is_point && let Some(before) = last_point.replace(sample.clone()) {
                let point = sample.since(&before, answer.now.time_ms);
                app.live.history.lock().add(point);
            }
            last = Some(sample);
            let event = [b"data: ", &*to_json(&answer), b"\n\n"].concat();
            app.live.event.send_replace(event.into());
        }
        drop(app);
        tokio::time::sleep(EVENT_INTERVAL).await;
    }
}

/// Determines the state of the cluster, and what happened since `before`.
async fn take_sample(app: &App, before: Option<&NodeSample>) -> (NodeSample, LiveAnswer) {
    let counters = app.coordinator.counters().await;
    let (refuses_posts, inexact_reason) = health::reasons(app, &counters);
    let spends = SpendReport::observe(&app.spends, &app.recent_spends, &counters);
    let rendered = (app.render_metrics)();
    let answers = counters
        .iter()
        .map(|counter| (counter.partition, counter.status.as_ref().ok()));
    let sample = NodeSample::new(Instant::now(), answers, &rendered);
    let answer = LiveAnswer {
        version: env!("CARGO_PKG_VERSION"),
        refuses_posts,
        inexact_reason,
        why_not_spends: spends.outage,
        slow_spends: spends.why_slow,
        spend_lock_moved: spends.lock_moved,
        items: sample.items,
        readings: sample.readings,
        now: sample.since(before.unwrap_or(&sample), now_ms()),
        counters: counters.into_iter().map(CounterAnswer::from).collect(),
    };
    (sample, answer)
}

/// Sends the state each second.
pub(crate) async fn get_live(
    State(app): State<Arc<App>>,
    grant: Grant,
) -> Result<Response, Problem> {
    if app.live.event.receiver_count() >= STREAMS_MAX {
        return Err(Problem::overloaded(
            "Too many dashboards are open. Close some, or look at another coordinator.",
        ));
    }
    let mut events = app.live.event.subscribe();
    // Send the last event immediately: it is at most a few seconds old.
    events.mark_changed();
    let next = async |(app, grant, mut events): (Arc<App>, Grant, watch::Receiver<Bytes>)| {
        loop {
            // Wake up even without events, because a graceful shutdown waits for this stream to
            // end.
            let changed = timeout(EVENT_INTERVAL, events.changed()).await;
            if health::check_running(&app).is_err() || !grant.is_valid(&app.keys) {
                return None;
            }
            if changed.is_err() {
                continue;
            }
            let event = events.borrow_and_update().clone();
            if !event.is_empty() {
                return Some((Ok::<_, !>(event), (app, grant, events)));
            }
        }
    };
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        // Otherwise nginx would buffer the events.
        (header::HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    let events = Body::from_stream(stream::unfold((app, grant, events), next));
    Ok((headers, events).into_response())
}

/// Returns the points of the last hour.
pub(crate) async fn get_history(
    State(app): State<Arc<App>>,
    grant: Grant,
) -> Result<Whole, Problem> {
    app.large_answer(&grant, &*app.live.history.lock())
}
