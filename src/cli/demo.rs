//! `headcount demo`: the settings and the generated events and readings of a throwaway service.
//!
//! Invariant: generated items never reach real data. The service has a new temporary directory,
//! whatever the environment says.

use std::fmt::Write;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::iter::repeat_n;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use jiff::Timestamp;
use rustix::process::{Signal, getpid, kill_process};
use tempfile::TempDir;
use thiserror::Error;
use tokio::signal::unix::{SignalKind, signal};

use super::output::print::print;
use crate::config::{ServeArgs, address, defaults};
use headcount_client::command::{RetryLimits, ServiceClient};
use headcount_client::{ClientError, PostKind, PublicClient};
use headcount_net::SocketAddress;

const HISTORY_DAYS: i64 = 120;
/// Sign-ups start this many days before the history, so that day 0 has returning users.
const EARLIER_DAYS: i64 = 90;
const DAY_SECONDS: i64 = 86_400;

/// Retrying also avoids a spurious error if the user stops the demo while data is being loaded.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// Each tenant, with its sign-up rate (per 100 working days) on the first day and today.
const TENANTS: [(&str, i64, i64); 6] = [
    ("demo-shop", 900, 2_200),
    ("demo-chat", 50, 2_000),
    ("demo-wiki", 600, 500),
    ("demo-forum", 700, 0),
    ("demo-helpdesk", 120, 300),
    ("demo-trial", 0, 150),
];

/// The tenants that also spend tokens, with the input tokens of the first day and of today.
const METERED: [(&str, i64, i64); 4] = [
    ("demo-chat", 180_000, 6_300_000),
    ("demo-helpdesk", 1_200_000, 2_700_000),
    ("demo-shop", 400_000, 1_500_000),
    ("demo-forum", 900_000, 100_000),
];
/// Each model, with its percentage of the tokens on the first day and today, and its price in cents
/// for a million input tokens.
const MODELS: [(&str, i64, i64, i64); 3] = [
    ("small", 60, 25, 25),
    ("medium", 35, 45, 300),
    ("large", 5, 30, 1_500),
];
/// Each region, with its percentage of the tokens.
const REGIONS: [(&str, i64); 3] = [("us", 50), ("eu", 35), ("asia", 15)];
/// The readings of a day for each tenant, model and region.
const CALLS: i64 = 3;
/// A tenant has one user for this many input tokens of a working day.
const TOKENS_PER_USER: i64 = 40_000;
/// The days of readings in one post. Posts should be few, because each waits for the disk.
const POST_DAYS: usize = 31;

/// The arguments of `headcount demo`.
#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// Address to listen on; port 0 picks a free port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:3000", value_parser = address)]
    pub listen: SocketAddress,
    /// Allow a --listen address that other machines can reach, although the demo has no API keys.
    #[arg(long)]
    pub insecure: bool,
}

/// Why the demo failed to start.
#[derive(Debug, Error)]
pub(crate) enum DemoError {
    #[error("can't make a temporary directory: {0}; set TMPDIR to a writable directory")]
    Directory(#[from] std::io::Error),
    #[error("the default settings are invalid: {0}")]
    Settings(#[from] clap::Error),
    #[error("the generated items were not accepted: {0}")]
    Post(#[from] ClientError),
}

/// The demo's temporary directory, deleted on drop.
pub(crate) struct Demo(TempDir);

impl Demo {
    pub(crate) fn new() -> Result<Self, DemoError> {
        Ok(Self(TempDir::with_prefix("headcount-demo-")?))
    }

    /// Stops the demo when its terminal closes. A regular node treats SIGHUP as a reload.
    pub(crate) async fn stop_at_hangup(&self) -> ! {
        if let Ok(mut hangups) = signal(SignalKind::hangup()) {
            hangups.recv().await;
            let _ = kill_process(getpid(), Signal::TERM);
        }
        std::future::pending().await
    }

    /// The demo service's settings, which ignore the environment.
    pub(crate) fn settings(&self, args: &DemoArgs) -> Result<ServeArgs, DemoError> {
        let mut settings: ServeArgs = defaults(&["--log", "warn"])?;
        settings.store.dir.data_dir = self.0.path().join("data");
        settings.common.listen = args.listen.clone();
        settings.api.insecure = args.insecure;
        Ok(settings)
    }

    /// Posts the generated events and readings to `url`, then prints how to view them.
    pub(crate) async fn fill(&self, url: &str) -> Result<(), DemoError> {
        let api = PublicClient::past_proxies(url)?;
        let service = ServiceClient::new(api, RetryLimits::of(RETRY_FOR), |_| ());
        let now = Timestamp::now().as_second();
        let days = Vec::from_iter(0..=HISTORY_DAYS);
        let events = days.iter().map(|day| (PostKind::Events, events(*day, now)));
        let readings = days.chunks(POST_DAYS).map(|days| {
            let body = days.iter().map(|day| readings(*day, now)).collect();
            (PostKind::Readings, body)
        });
        // Today has no events just after midnight.
        for (kind, body) in events.chain(readings).filter(|(_, body)| !body.is_empty()) {
            let body = Bytes::from(body);
            let post = || async {
                let posted = service.api.post(kind, body.clone(), false).await;
                posted.map_err(|failed| failed.error)
            };
            service.retried(post).await?;
        }
        // The demo runs even if this can't be written.
        let _ = print(&format!(
            "This is a demo with {HISTORY_DAYS} days of generated events and readings. None is \
             real.\n\n\
             Dashboard: {url}\n\
             Or try:    headcount usage demo-shop --step day --url {url}\n\
             Or:        headcount usage demo-chat --meter cost --by model --url {url}\n\
             Or:        headcount usage --meter cost --measure distinct --of user --url {url}\n\n\
             Ctrl-C stops it and deletes {}, with everything that you post.\n",
            self.0.path().display()
        ));
        Ok(())
    }
}

/// The events of one day of the history that ends `now`, as NDJSON.
fn events(day: i64, now: i64) -> String {
    let (date, is_weekend) = date_of(day, now);
    let mut lines = String::new();
    for (tenant, first, last) in TENANTS {
        let ages = (-EARLIER_DAYS..=day)
            .flat_map(|then| repeat_n(day - then, sign_ups(first, last, then, now)));
        for (user, age) in (0..).zip(ages) {
            let draw = |nth, below| noise([last, user, date, nth]) % below;
            // Some users come rarely, so that a month has many more than a day.
            let percent = (8 + user * 37 % 60) / if is_weekend { 2 } else { 1 };
            if age > 0 && (age > lifetime(user) || draw(2, 100) >= percent) {
                continue;
            }
            // A sum of two draws peaks at noon.
            let time = date * DAY_SECONDS + draw(0, DAY_SECONDS / 2) + draw(1, DAY_SECONDS / 2);
            if time <= now {
                // Writing to a `String` can't fail.
                let _ = writeln!(
                    lines,
                    r#"{{"id":"user-{user}","tenant":"{tenant}","time":{time}}}"#
                );
            }
        }
    }
    lines
}

/// How many users a tenant of [`TENANTS`] gains on `day`.
fn sign_ups(first: i64, last: i64, day: i64, now: i64) -> usize {
    let (date, is_weekend) = date_of(day, now);
    let draw = |nth, below| noise([first, last, date, nth]) % below;
    let pace = between(first, last, day.max(0)) / if is_weekend { 2 } else { 1 };
    let hundredths = pace * (70 + draw(0, 60)) / 100;
    usize::try_from((hundredths + draw(1, 100)) / 100).unwrap_or_default()
}

/// The days after which a user stops coming: 60% stay for a week, 34% for a month, 20% for three.
fn lifetime(user: i64) -> i64 {
    let rank = 1 + user * 617 % 1_000;
    4_000_000 / (rank * rank) - 4
}

/// The readings of one day, as NDJSON: [`CALLS`] for each tenant, model and region.
fn readings(day: i64, now: i64) -> String {
    let (date, is_weekend) = date_of(day, now);
    let mut lines = String::new();
    for (tenant, first, last) in METERED {
        let tokens = between(first, last, day) / if is_weekend { 2 } else { 1 };
        let users = between(first, last, day) / TOKENS_PER_USER;
        for (model, then, today, cents) in MODELS {
            let calls = (0..CALLS).flat_map(|call| REGIONS.map(|region| (call, region)));
            for (call, (region, percent)) in calls {
                let draw = |nth, below| noise([last + call, cents + percent, date, nth]) % below;
                let time = date * DAY_SECONDS + draw(0, DAY_SECONDS);
                let share = between(then, today, day) * percent * (70 + draw(1, 60));
                let input = tokens * share / 1_000_000 / CALLS;
                let output = input * (15 + draw(2, 20)) / 100;
                // In 10^-8 dollars. Output costs five times as much.
                let cost = (input + 5 * output) * cents;
                let values =
                    format!(r#""input_tokens":{input},"output_tokens":{output},"cost":{cost}e-8"#);
                // Users with low numbers come most often.
                let user = draw(3, 1 + draw(4, users));
                let dimensions =
                    format!(r#""model":"{model}","region":"{region}","user":"user-{user}""#);
                if time <= now {
                    let _ = writeln!(
                        lines,
                        "{{\"id\":\"{date}-{model}-{region}-{call}\",\"tenant\":\"{tenant}\",\
                         \"time\":{time},\"values\":{{{values}}},\"dimensions\":{{{dimensions}}}}}"
                    );
                }
            }
        }
    }
    lines
}

/// A day of the history that ends `now`, in days of Unix time, and whether it is at a weekend.
fn date_of(day: i64, now: i64) -> (i64, bool) {
    let date = now / DAY_SECONDS - HISTORY_DAYS + day;
    // Day 0 of Unix time was a Thursday.
    (date, matches!(date % 7, 2 | 3))
}

/// Interpolates linearly between `first` (day 0) and `last` (today).
fn between(first: i64, last: i64, day: i64) -> i64 {
    first + (last - first) * day / HISTORY_DAYS
}

/// A non-negative pseudo-random number that depends only on `seed`.
fn noise(seed: [i64; 4]) -> i64 {
    (BuildHasherDefault::<DefaultHasher>::new().hash_one(seed) >> 1).cast_signed()
}
