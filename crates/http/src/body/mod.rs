//! Receives request bodies, with limits on the size and time of each body and on the size of all
//! bodies together.
//!
//! Invariant: no part of a body is kept without reserving memory for it. If none is free, the
//! body is rejected.

pub(crate) mod decompress;
pub(crate) mod media;
pub(crate) mod memory_budget;
pub(crate) mod message;
pub(crate) mod parsers;
pub(crate) mod sniff;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::body::HttpBody;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use http_body_util::BodyExt;
use hyper::body::Frame;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use crate::error::Problem;
use crate::json::{json_bytes, to_short_json};
use headcount_runtime::clock::within;
use headcount_runtime::workers::off_workers_if;
use memory_budget::{BodyPermit, Client, MemoryBudget, SMALL_BYTES};

/// Limits of bodies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BodyLimits {
    /// Maximum size of one body, in bytes.
    pub body_bytes_max: usize,
    /// Maximum size of all bodies that are being received or parsed, in bytes.
    pub bodies_bytes_max: usize,
    /// Timeout for one body to arrive.
    pub body_timeout: Duration,
}

/// The minimum transfer rate of a large body, in bytes per window. A slower body would tie up
/// memory that other requests need.
const PACE_BYTES_MIN: usize = 10 * 1024;
/// The number of windows into which the body timeout is divided to measure the transfer rate.
const PACE_WINDOWS: u32 = 3;

/// Receives bodies into the memory that they share.
pub(crate) struct Bodies {
    limits: BodyLimits,
    budget: Arc<MemoryBudget>,
}

/// Measures the transfer rate of a body that is still arriving.
struct Pace {
    window: Duration,
    /// When the current window ends; `None` before the first wait.
    until: Option<Instant>,
    /// The bytes received in the current window.
    bytes: usize,
}

fn answer_too_large(remedy: &str) -> Problem {
    Problem::invalid_parameter(format!(
        "The answer is larger than one client's share of bodies-bytes-max. {remedy}, or raise that \
         setting."
    ))
}

impl Bodies {
    /// Creates the shared memory limit; all of it is free.
    pub(crate) fn new(limits: BodyLimits) -> Self {
        let budget = MemoryBudget::new(limits.bodies_bytes_max, limits.body_bytes_max);
        let budget = Arc::new(budget);
        Self { limits, budget }
    }

    /// Charges `client` for `bytes` that are already in memory.
    pub(crate) fn reserve(&self, client: Client, bytes: usize) -> Result<BodyPermit, Problem> {
        let mut permit = self.budget.permit(client);
        if permit.take(bytes) {
            Ok(permit)
        } else {
            Err(Problem::bodies_in_flight())
        }
    }

    /// Reserves memory for a large answer to `client` until it is sent or dropped.
    pub(crate) fn hold(&self, client: Client, answer: Bytes) -> Result<Bytes, Problem> {
        if answer.len() <= SMALL_BYTES {
            return Ok(answer);
        }
        let permit = self.reserve_answer(client, answer.len(), "Ask for less at once")?;
        Ok(permit.hold(answer))
    }

    /// Like [`Self::hold`], but reserves the memory before a long answer is built. That takes a
    /// second pass, so it is for answers whose size nothing else bounds. `remedy` tells how to ask
    /// for less.
    pub(crate) fn measure_and_hold(
        &self,
        client: Client,
        answer: &impl Serialize,
        remedy: &str,
    ) -> Result<Bytes, Problem> {
        if let Some(short) = to_short_json(answer) {
            return self.hold(client, short.into());
        }
        off_workers_if(true, || {
            let bytes = json_bytes(answer, self.limits.bodies_bytes_max);
            let bytes = bytes.ok_or_else(|| answer_too_large(remedy))?;
            let permit = self.reserve_answer(client, bytes, remedy)?;
            let mut json = Vec::with_capacity(bytes);
            // Neither the writer nor the API's types fail.
            let _ = serde_json::to_writer(&mut json, answer);
            Ok(permit.hold(json.into()))
        })
    }

    fn reserve_answer(
        &self,
        client: Client,
        bytes: usize,
        remedy: &str,
    ) -> Result<BodyPermit, Problem> {
        let mut permit = self.budget.permit(client);
        if permit.take(bytes) {
            Ok(permit)
        } else if permit.could_take(bytes) {
            Err(Problem::overloaded(
                "Too many large answers are being sent. Read them faster, or ask for less at once.",
            ))
        } else {
            Err(answer_too_large(remedy))
        }
    }

    /// Receives a body of `client`. Its memory is reserved until the returned [`BodyPermit`] is
    /// dropped.
    pub(crate) async fn receive<B>(
        &self,
        client: Client,
        body: B,
    ) -> Result<(Bytes, BodyPermit), Problem>
    where
        B: HttpBody<Data = Bytes, Error: Display> + Unpin,
    {
        // The size that `Content-Length` announces.
        if body.size_hint().lower() > self.limits.body_bytes_max as u64 {
            return Err(Problem::body_too_large(self.limits.body_bytes_max));
        }
        // Most bodies arrive together with the head, so the timer is rarely needed.
        within(self.limits.body_timeout, self.gather(client, body))
            .await
            .unwrap_or_else(|_| Err(self.too_slow()))
    }

    fn too_slow(&self) -> Problem {
        let seconds = self.limits.body_timeout.as_secs_f64();
        Problem::request_timeout(format!(
            "The whole body must arrive within {seconds} s, and a large one without long \
             pauses. Send it faster, or split the items into several requests."
        ))
    }

    /// Collects the body. Reserves memory as each part arrives, not for the announced length.
    async fn gather<B>(&self, client: Client, mut body: B) -> Result<(Bytes, BodyPermit), Problem>
    where
        B: HttpBody<Data = Bytes, Error: Display> + Unpin,
    {
        let mut first = Bytes::new();
        let mut whole = BytesMut::new();
        let mut permit = self.budget.permit(client);
        let mut pace = Pace::new(self.limits.body_timeout / PACE_WINDOWS);
        // The end of the stream may be signalled after the last byte. That delay must not count as
        // waiting for the client.
        while !body.is_end_stream() {
            let held = first.len() + whole.len();
            let frame = match body.frame().now_or_never() {
                Some(frame) => frame,
                None if !permit.may_wait() => return Err(Problem::bodies_in_flight()),
                None if held <= SMALL_BYTES => body.frame().await,
                None => pace.wait(&mut body).await.ok_or_else(|| self.too_slow())?,
            };
            let Some(frame) = frame else { break };
            let frame = frame.map_err(Problem::cut_off)?;
            let Ok(part) = frame.into_data() else {
                continue;
            };
            pace.bytes += part.len();
            if held + part.len() > self.limits.body_bytes_max {
                return Err(Problem::body_too_large(self.limits.body_bytes_max));
            }
            if !permit.take(part.len()) {
                return Err(Problem::bodies_in_flight());
            }
            // Most bodies arrive in one part, which is not copied.
            if first.is_empty() && whole.is_empty() {
                first = part;
            } else {
                if whole.is_empty() {
                    whole.extend_from_slice(&std::mem::take(&mut first));
                }
                whole.extend_from_slice(&part);
            }
        }
        let body = if whole.is_empty() {
            first
        } else {
            whole.freeze()
        };
        Ok((body, permit))
    }
}

impl Pace {
    fn new(window: Duration) -> Self {
        Self {
            window,
            until: None,
            bytes: 0,
        }
    }

    /// Waits for the next frame. Returns `None` if the body arrives too slowly.
    async fn wait<B: HttpBody + Unpin>(
        &mut self,
        body: &mut B,
    ) -> Option<Option<Result<Frame<B::Data>, B::Error>>> {
        loop {
            let until = *self.until.get_or_insert_with(|| {
                self.bytes = 0;
                Instant::now() + self.window
            });
            match timeout_at(until, body.frame()).await {
                Ok(frame) => return Some(frame),
                Err(_) if self.bytes < PACE_BYTES_MIN => return None,
                Err(_) => self.until = None,
            }
        }
    }
}
