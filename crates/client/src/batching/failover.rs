//! Sends a read of the batching client: after a flush, with the session's tokens, and to one
//! coordinator after another.
//!
//! Invariant: `Ok` is exact, and includes every item of this client that was acknowledged.

use std::time::Duration;

use serde::Deserialize;

use super::Client;
use super::concern::Concern;
use super::types::ReadError;
use crate::error::ClientError;
use crate::public::WholeResponse;
use crate::read_call::{ReadCall, ReadRequest};

/// How long the service may scan for a read of usage, or a page of readings.
const SCAN_TIMEOUT: Duration = Duration::from_secs(60);

/// The field that the responses of all reads have.
#[derive(Deserialize)]
struct Exactness {
    #[serde(default)]
    exact: bool,
}

impl Client {
    /// Delivers the queued items that `concern` covers, and then reads.
    pub(super) async fn read<T>(
        &self,
        concern: Concern<'_>,
        call: ReadCall<T>,
    ) -> Result<T, ReadError<T>> {
        let answered = within(self.deadline, async {
            if self.flushes {
                self.queue.flush_for_read(concern).await?;
            }
            Ok(self.ask_in_session(call.request).await?)
        });
        let (Exactness { exact }, answer) = answered.await?;
        exact_if(exact, (call.decode)(answer)?)
    }

    /// Asks with the session's tokens, or by a strong read if those don't give an exact answer.
    async fn ask_in_session(
        &self,
        mut request: ReadRequest,
    ) -> Result<(Exactness, WholeResponse), ClientError> {
        let transport = &self.queue.transport;
        let (mut tokens, needs_strong) = {
            let session = transport.session.lock();
            (session.tokens.clone(), session.needs_strong)
        };
        let own = tokens.len();
        let given = request.query.extract_if(.., |(name, _)| *name == "after");
        tokens.extend(given.map(|(_, token)| token));
        if !transport.options.strong && !needs_strong {
            match self.ask(&request, &tokens).await {
                // A restored service lacks old tokens.
                Err(ClientError::Refused { status: 400, .. }) if tokens.len() > 1 => {}
                Ok((Exactness { exact: false }, _)) if tokens.len() > 1 => {}
                answered => return answered,
            }
        }
        request.query.retain(|(name, _)| *name != "consistency");
        request.query.push(("consistency", "strong".to_owned()));
        let latest = &tokens[tokens.len().saturating_sub(1)..];
        let answered = self.ask(&request, latest).await?;
        if own > 1 && answered.0.exact {
            transport.session.lock().fall_back();
        }
        Ok(answered)
    }

    /// Asks one coordinator after another until an answer is exact.
    async fn ask(
        &self,
        request: &ReadRequest,
        tokens: &[String],
    ) -> Result<(Exactness, WholeResponse), ClientError> {
        let transport = &self.queue.transport;
        let mut query = request.query.clone();
        query.extend(tokens.iter().map(|token| ("after", token.clone())));
        let mut timeout = transport.options.timeout;
        if request.scans {
            timeout = timeout.saturating_add(SCAN_TIMEOUT);
        }
        let mut untried = transport.nodes.len();
        loop {
            let get = |http: &reqwest::Client, url| http.get(url).query(&query).timeout(timeout);
            let answered: (Exactness, _) =
                (transport.exchange(|_| false, &mut false, &request.target, get)).await?;
            if answered.0.exact {
                return Ok(answered);
            }
            transport.prefer_next();
            untried -= 1;
            if untried == 0 {
                return Ok(answered);
            }
        }
    }
}

/// Applies an optional deadline to a whole call, which may consist of several reads.
pub(super) async fn within<A, T>(
    deadline: Option<Duration>,
    call: impl Future<Output = Result<A, ReadError<T>>>,
) -> Result<A, ReadError<T>> {
    match deadline {
        Some(limit) => {
            (tokio::time::timeout(limit, call).await).unwrap_or(Err(ReadError::Deadline))
        }
        None => call.await,
    }
}

/// Separates the answer of a read, exact or not, from its failures.
pub(super) fn with_exactness<T, U>(
    read: Result<T, ReadError<T>>,
) -> Result<(T, bool), ReadError<U>> {
    match read {
        Ok(value) => Ok((value, true)),
        Err(ReadError::Inexact(value)) => Ok((value, false)),
        Err(ReadError::Delivery(error)) => Err(error.into()),
        Err(ReadError::Request(error)) => Err(error.into()),
        Err(ReadError::Deadline) => Err(ReadError::Deadline),
    }
}

/// The opposite of [`with_exactness`].
pub(super) fn exact_if<T>(is_exact: bool, value: T) -> Result<T, ReadError<T>> {
    if is_exact {
        Ok(value)
    } else {
        Err(ReadError::Inexact(value))
    }
}
