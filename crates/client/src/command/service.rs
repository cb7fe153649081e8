//! Sends a command's requests again until the service answers.
//!
//! Invariant: the client's [`Retries`] alone decides whether and when a request is sent again.
//! Requests that wait at the same time report one outage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use crate::{ClientError, HealthCheck, PublicClient, Retries};

/// The status in the error about an inexact answer.
pub(crate) const INEXACT_STATUS: u16 = 200;

/// How long a request is retried.
#[derive(Debug, Clone, Copy)]
pub struct RetryLimits {
    /// Until the service has answered once. A short limit lets a wrong URL fail quickly.
    pub first: Duration,
    /// From then on. A long limit lets a command that has begun outlast an outage.
    pub later: Duration,
}

impl RetryLimits {
    /// The same limit for all requests.
    pub fn of(limit: Duration) -> Self {
        Self {
            first: limit,
            later: limit,
        }
    }
}

/// A command's handle of the service. Clones share what they know of outages.
#[derive(Clone)]
pub struct ServiceClient {
    /// Sends single requests.
    pub api: PublicClient,
    requires_exact: bool,
    shared: Arc<Shared>,
}

struct Shared {
    limits: RetryLimits,
    on_wait: Box<dyn Fn(&str) + Send + Sync>,
    has_answer: AtomicBool,
    /// The requests that have failed, and are not over yet.
    waiting: AtomicUsize,
    /// The requests that have ever had to wait.
    waits: AtomicUsize,
}

impl ServiceClient {
    /// `on_wait` gets the cause of each outage.
    pub fn new(
        api: PublicClient,
        limits: RetryLimits,
        on_wait: impl Fn(&str) + Send + Sync + 'static,
    ) -> Self {
        let shared = Arc::new(Shared {
            limits,
            on_wait: Box::new(on_wait),
            has_answer: AtomicBool::new(false),
            waiting: AtomicUsize::new(0),
            waits: AtomicUsize::new(0),
        });
        Self {
            api,
            requires_exact: false,
            shared,
        }
    }

    /// Makes an inexact page a failure that is retried, like the 503 of a strong read.
    #[must_use = "the original handle is consumed"]
    pub fn requiring_exact(self) -> Self {
        Self {
            requires_exact: true,
            ..self
        }
    }

    /// Checks the field `exact` of an answer. Pages are checked without a call.
    ///
    /// # Errors
    /// A retryable error with the cause, if the answer is not exact although that is
    /// [required](Self::requiring_exact).
    pub async fn check_exact(&self, is_exact: bool) -> Result<(), ClientError> {
        if is_exact || !self.requires_exact {
            return Ok(());
        }
        let detail = match self.api.health(HealthCheck::ReadyForReads).await {
            Err(ClientError::Unavailable { detail, .. }) => {
                format!("the result is not exact: {}", detail.trim_end_matches('.'))
            }
            _ => "the result is not exact".to_owned(),
        };
        Err(ClientError::Unavailable {
            status: INEXACT_STATUS,
            detail,
            retry_after: None,
        })
    }

    /// Sends a request until it succeeds.
    ///
    /// # Errors
    /// The last failure, if a retry can't succeed or the time for retries is over.
    pub async fn retried<T, F>(&self, request: impl Fn() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let mut retry = self.retry();
        loop {
            match request().await {
                Ok(answer) => {
                    self.shared.has_answer.store(true, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(error) => retry.after(error).await?,
            }
        }
    }

    /// Begins a request whose caller has work to do between the attempts.
    pub fn retry(&self) -> Retry<'_> {
        let shared = &*self.shared;
        let limit = if shared.has_answer.load(Ordering::Relaxed) {
            shared.limits.later
        } else {
            shared.limits.first
        };
        Retry {
            shared,
            retries: Retries::new(limit),
            limit,
            is_waiting: false,
        }
    }

    /// How many requests had to be retried. When this number rises, earlier answers may be as old
    /// as an outage is long.
    pub fn waits(&self) -> usize {
        self.shared.waits.load(Ordering::Relaxed)
    }
}

/// The attempts of one request. Drop it when the request is over.
pub struct Retry<'a> {
    shared: &'a Shared,
    retries: Retries,
    limit: Duration,
    is_waiting: bool,
}

impl Retry<'_> {
    /// Waits until the next attempt is due.
    ///
    /// # Errors
    /// `error`, if there is no next attempt.
    pub async fn after(&mut self, error: ClientError) -> Result<(), ClientError> {
        let delay = self.retries.after(error.clone())?;
        if !std::mem::replace(&mut self.is_waiting, true) {
            self.shared.waits.fetch_add(1, Ordering::Relaxed);
            if self.shared.waiting.fetch_add(1, Ordering::Relaxed) == 0 {
                (self.shared.on_wait)(&format!("{error}; retrying for up to {:?}", self.limit));
            }
        }
        tokio::time::sleep(delay).await;
        Ok(())
    }
}

impl Drop for Retry<'_> {
    fn drop(&mut self) {
        if self.is_waiting {
            self.shared.waiting.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
