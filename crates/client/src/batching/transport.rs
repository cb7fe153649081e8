//! Retries a request, at one coordinator after another.
//!
//! Invariant: every attempt sends the same bytes, and waits for its coordinator's `Retry-After`.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::{RequestBuilder, Url};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::session::Session;
use super::types::Options;
use crate::error::ClientError;
use crate::public::{PublicClient, endpoint};
use crate::route::explain;

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Why a coordinator is left alone, and for how long.
#[derive(Clone)]
struct Pause {
    since: Instant,
    length: Duration,
    error: ClientError,
}

struct Route {
    current: usize,
    pauses: Vec<Option<Pause>>,
}

impl Route {
    /// Chooses the coordinator that is ready first, preferably the current one.
    fn choose(&mut self) -> (usize, Duration, Option<ClientError>) {
        let now = Instant::now();
        let wait = |node: &usize| match &self.pauses[*node] {
            Some(pause) => pause.length.saturating_sub(now - pause.since),
            None => Duration::ZERO,
        };
        let nodes = (self.current..self.pauses.len()).chain(0..self.current);
        let node = nodes.min_by_key(wait).unwrap_or_default();
        self.current = node;
        let error = self.pauses[node].as_ref().map(|pause| pause.error.clone());
        (node, wait(&node), error)
    }

    fn pause(&mut self, node: usize, backoff: Duration, error: ClientError) {
        let (is_limited, asked) = match error {
            ClientError::Unavailable {
                status,
                retry_after,
                ..
            } => (status == 429, retry_after),
            _ => (false, None),
        };
        let jitter = f64::from(RandomState::new().hash_one(node) as u8) / 512.0;
        let length = backoff.mul_f64(0.5 + jitter).max(asked.unwrap_or_default());
        let pause = Some(Pause {
            since: Instant::now(),
            length,
            error,
        });
        if is_limited {
            // A rate limit is meant for the key, so failing over would evade it.
            self.pauses.fill(pause);
        } else {
            self.pauses[node] = pause;
            self.current = (node + 1) % self.pauses.len();
        }
    }
}

pub(super) struct Transport {
    pub options: Options,
    pub session: Mutex<Session>,
    pub nodes: Vec<PublicClient>,
    route: Mutex<Route>,
}

impl Transport {
    pub(super) fn new(
        urls: impl IntoIterator<Item = impl AsRef<str>>,
        mut options: Options,
    ) -> Result<Self, ClientError> {
        let key = options.key.take().unwrap_or_default();
        let nodes = urls
            .into_iter()
            .map(|url| PublicClient::new(url.as_ref())?.with_key(&key));
        let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        if nodes.is_empty() {
            return Err(ClientError::Url(String::new()));
        }
        options.max_pending = options.max_pending.max(1);
        options.batch_size = options.batch_size.clamp(1, options.max_pending);
        let route = Mutex::new(Route {
            current: 0,
            pauses: vec![None; nodes.len()],
        });
        Ok(Self {
            options,
            session: Mutex::default(),
            nodes,
            route,
        })
    }

    pub(super) fn prefer_next(&self) {
        let mut route = self.route.lock();
        route.current = (route.current + 1) % self.nodes.len();
    }

    pub(super) async fn request<T: DeserializeOwned>(
        &self,
        path: &str,
        build: impl Fn(&reqwest::Client, Url) -> RequestBuilder,
    ) -> Result<T, ClientError> {
        let begun = Instant::now();
        let (mut attempts, mut backoff) = (0, BACKOFF_MIN);
        loop {
            let (index, wait, error) = self.route.lock().choose();
            // A coordinator that hangs must not use up the turn of the others.
            let has_turn = attempts < self.nodes.len() && wait.is_zero();
            let is_late = begun.elapsed().saturating_add(wait) > self.options.retry_for;
            if let Some(error) = error.filter(|_| is_late && !has_turn) {
                return Err(error);
            }
            if !wait.is_zero() {
                sleep(wait).await;
            }
            let node = &self.nodes[index];
            match node
                .ask(build(&node.http, endpoint(&node.base, path)?))
                .await
            {
                Err(error) if error.is_retryable() => {
                    self.route.lock().pause(index, backoff, error)
                }
                outcome => return outcome.map_err(|it| explain(path, without_remedy(it))),
            }
            attempts += 1;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }
}

/// Removes the advice for commands: this client does not read `HEADCOUNT_KEY`.
fn without_remedy(mut error: ClientError) -> ClientError {
    if let ClientError::Refused { status, detail, .. } = &mut error
        && let Some(rest) = detail.strip_suffix(&ClientError::with_remedy(*status, String::new()))
    {
        detail.truncate(rest.len());
    }
    error
}
