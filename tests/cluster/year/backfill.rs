//! A script that posts large bodies of readings over several connections, as fast as they are
//! acknowledged.
//!
//! Invariant: every body is resent until it is acknowledged, so the totals are exact.

use std::fmt::Write;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use jiff::civil::Date;
use reqwest::Client;

use super::spender::ZONE;
use crate::node::ApiResponse;
use crate::wait;

pub const TENANT: &str = "initech";
const CONNECTIONS: u64 = 4;
/// The size of the clients' batches.
const BODY_READINGS: u64 = 5_000;
/// A time instead of a number of readings, so that the size suits every build and machine: without
/// backpressure, the counters fall behind by more than the clients' deadline.
const SENDING_TIME: Duration = Duration::from_secs(15);
/// An odd factor, which scatters the ids as UUIDs are, and keeps them distinct.
const SCATTER: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

/// What was acknowledged.
#[derive(Default)]
pub struct Totals {
    pub readings: u64,
    pub tokens: u64,
}

/// Posts readings of the first hours of `day`.
pub async fn send(http: &Client, url: &str, day: Date) -> Totals {
    let start_s = day.in_tz(ZONE).unwrap().timestamp().as_second();
    let url = format!("{url}/readings");
    let senders = (0..CONNECTIONS).map(|connection| send_bodies(http, &url, connection, start_s));
    let mut all = Totals::default();
    for sent in join_all(senders).await {
        all.readings += sent.readings;
        all.tokens += sent.tokens;
    }
    all
}

async fn send_bodies(http: &Client, url: &str, connection: u64, start_s: i64) -> Totals {
    let begun = Instant::now();
    let mut sent = Totals::default();
    while begun.elapsed() < SENDING_TIME {
        let mut body = String::new();
        for number in sent.readings..sent.readings + BODY_READINGS {
            let time = start_s + (number % 36_000) as i64;
            let tokens = number % 4_000;
            let id = u128::from(number * CONNECTIONS + connection).wrapping_mul(SCATTER);
            let user = number * 7_919 % 50_000;
            writeln!(
                body,
                "{{\"tenant\":\"{TENANT}\",\"id\":\"{id:032x}\",\"time\":{time},\
                 \"values\":{{\"tokens\":{tokens}}},\"dimensions\":{{\"user\":\"u{user}\"}}}}"
            )
            .unwrap();
            sent.tokens += tokens;
        }
        let request = http
            .post(url)
            .header("Content-Type", "application/x-ndjson")
            .body(body);
        wait::until("an acknowledged body", async || {
            let answer = ApiResponse::try_of(request.try_clone().unwrap()).await;
            let answer = answer.map_err(|why| why.to_string())?;
            (answer.status == 200).ok_or(answer.text)
        })
        .await;
        sent.readings += BODY_READINGS;
    }
    sent
}
