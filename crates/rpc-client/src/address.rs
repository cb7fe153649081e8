//! Sends HTTP requests to the address of one node.
//!
//! Invariant: every request ends in time, and takes no more memory than allowed. An answer to a
//! signed request is accepted only if it is signed too: whoever took over the address of a node can
//! neither answer for it nor learn the secret. All requests but spends may be repeated.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{RequestBuilder, Response, Url};

use crate::failure::{ErrorResponse, ProblemDetails, RequestFailure};
use crate::pool::ConnectionPool;
use crate::proof::{Answered, Proof};
use headcount_auth::{BODY_HEADER, ClusterSecret, Exchange, RequestHead, body_hash};
use headcount_client::{ClientError, NodeUrl, cause};
use headcount_replication::CounterName;
use headcount_rpc::messages::{BUSY_PROBLEM, COUNTER_HEADER, Message, STORE_PROBLEM};
use headcount_rpc::{ForwardError, QueryError};
use headcount_runtime::workers::{SHORT_JSON_BYTES_MAX, off_workers_if};

/// How long a counter may take to answer, in addition to the time that it may wait.
pub(crate) const ANSWER_GRACE: Duration = Duration::from_secs(2);

/// Maximum bytes of a response, except of snapshots: room for a position of half a million epochs.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Maximum bytes of an error response that are read.
const PROBLEM_BYTES_MAX: usize = 64 * 1024;

/// The status of a response that denies a request.
const UNAUTHORIZED: u16 = 401;

/// Maximum times that a denied request is signed again. A restarted node has a new challenge, and
/// concurrent requests of this process may overtake the request.
const SIGNED_AGAIN_MAX: usize = 3;

/// A request to send.
#[derive(Debug, Clone)]
pub(crate) enum OutgoingRequest {
    Get,
    Post(Bytes),
}

/// The address of one node, and the headers of requests to it; cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Address {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    http: reqwest::Client,
    base: Url,
    /// The target counter; `None` accepts any node at the address.
    name: Option<HeaderValue>,
    proof: Proof,
}

impl Address {
    /// The address of the counter `name`.
    pub(crate) fn new(
        name: &CounterName,
        url: &str,
        secret: Option<ClusterSecret>,
        pool: &ConnectionPool,
    ) -> Result<Self, ClientError> {
        let name = HeaderValue::from_str(name.as_str());
        let name = name.map_err(|_| ClientError::Url(url.to_owned()))?;
        // Announced URLs need a scheme; only an operator's input may omit it.
        NodeUrl::parse_with_scheme(url)?;
        Self::of(Some(name), url, secret, pool)
    }

    /// The address that an operator names.
    pub(crate) fn of_operator(
        url: &str,
        secret: Option<&ClusterSecret>,
    ) -> Result<Self, ClientError> {
        if secret.is_some() && NodeUrl::parse(url)?.has_login() {
            return Err(ClientError::PasswordWithSecret);
        }
        let pool = ConnectionPool::new(None)?;
        Self::of(None, url, secret.cloned(), &pool)
    }

    /// The address of the counter `name`, or of whatever node is there.
    pub(crate) fn of(
        name: Option<HeaderValue>,
        url: &str,
        secret: Option<ClusterSecret>,
        pool: &ConnectionPool,
    ) -> Result<Self, ClientError> {
        let NodeUrl { base, socket } = NodeUrl::parse(url)?;
        let http = pool.client(socket.as_deref())?;
        Ok(Self {
            inner: Arc::new(Inner {
                http,
                base,
                name,
                proof: Proof::new(secret),
            }),
        })
    }

    /// Sends a request and decodes the response, which must arrive within `timeout`.
    pub(crate) async fn ask<A: Message>(
        &self,
        path: &str,
        sent: OutgoingRequest,
        timeout: Duration,
    ) -> Result<A, RequestFailure> {
        decode(&self.fetch(path, sent, timeout).await?)
    }

    /// Sends a request and reads the body of the response, all within `timeout`.
    pub(crate) async fn fetch(
        &self,
        path: &str,
        sent: OutgoingRequest,
        timeout: Duration,
    ) -> Result<Bytes, RequestFailure> {
        (self.fetch_within(path, sent, timeout, ANSWER_BYTES_MAX)).await
    }

    /// Like [`Self::fetch`], for a body of up to `bytes_max`.
    pub(crate) async fn fetch_within(
        &self,
        path: &str,
        sent: OutgoingRequest,
        timeout: Duration,
        bytes_max: usize,
    ) -> Result<Bytes, RequestFailure> {
        let asked = async {
            let mut answered = self.send(path, sent).await?;
            let body = gather(&mut answered.response, bytes_max).await?;
            answered.check(Some(&body))?;
            Ok(body)
        };
        tokio::time::timeout(timeout, asked)
            .await
            .unwrap_or(Err(RequestFailure::TimedOut))
    }

    /// Sends a request. Returns the response, whose body is streamed, once its head has arrived.
    pub(crate) async fn open(
        &self,
        path: &str,
        sent: OutgoingRequest,
    ) -> Result<Response, RequestFailure> {
        let answered = self.send(path, sent).await?;
        answered.check(None)?;
        Ok(answered.response)
    }

    /// Posts a request that must not be processed twice. The response is limited to
    /// [`PROBLEM_BYTES_MAX`]. The caller sets the timeout.
    pub(crate) async fn post_once<A: Message>(
        &self,
        path: &str,
        body: Bytes,
    ) -> Result<A, ForwardError> {
        let not_taken = |failure: RequestFailure| ForwardError::NotTaken(failure.detail());
        let unknown = |failure: RequestFailure| ForwardError::Unknown(failure.detail());
        let sent = OutgoingRequest::Post(body);
        let attempt = || async {
            let (request, exchange) = self.request(path, &sent).map_err(not_taken)?;
            match request.send().await {
                Ok(response) => Ok(Answered { response, exchange }),
                Err(error) if error.is_connect() => Err(ForwardError::NotTaken(cause(&error))),
                Err(error) => Err(ForwardError::Unknown(cause(&error))),
            }
        };
        let mut answered = self.retry_on_challenge(attempt).await?;
        let status = answered.response.status();
        if !status.is_success() {
            let failure = refusal(answered.response, self.inner.proof.is_some()).await;
            return Err(if status.is_client_error() {
                not_taken(failure)
            } else {
                unknown(failure)
            });
        }
        let body = gather(&mut answered.response, PROBLEM_BYTES_MAX).await;
        let body = body.map_err(unknown)?;
        answered.check(Some(&body)).map_err(unknown)?;
        decode(&body).map_err(unknown)
    }

    /// Sends an idempotent request. Returns a successful response once its head has arrived.
    async fn send(&self, path: &str, sent: OutgoingRequest) -> Result<Answered, RequestFailure> {
        let attempt = || self.send_once(path, &sent);
        let answered = self.retry_on_challenge(attempt).await?;
        if answered.response.status().is_success() {
            Ok(answered)
        } else {
            Err(refusal(answered.response, self.inner.proof.is_some()).await)
        }
    }

    /// Repeats `attempt` after a 401 with a usable challenge, up to [`SIGNED_AGAIN_MAX`] times.
    /// This is safe for spends too, because a node does not process a request that it denies.
    async fn retry_on_challenge<E, F>(&self, attempt: impl Fn() -> F) -> Result<Answered, E>
    where
        F: Future<Output = Result<Answered, E>>,
    {
        let mut signed_again = 0;
        loop {
            let answered = attempt().await?;
            if signed_again == SIGNED_AGAIN_MAX || !self.inner.proof.learn(&answered.response) {
                return Ok(answered);
            }
            signed_again += 1;
        }
    }

    async fn send_once(
        &self,
        path: &str,
        sent: &OutgoingRequest,
    ) -> Result<Answered, RequestFailure> {
        let (request, exchange) = self.request(path, sent)?;
        let (response, exchange) = match request.send().await {
            // The node closed the connection, after it was idle for too long or because of a
            // restart, while the request was sent.
            Err(error) if error.is_request() && !error.is_connect() && !error.is_timeout() => {
                let (request, exchange) = self.request(path, sent)?;
                (request.send().await, exchange)
            }
            other => (other, exchange),
        };
        let response = response.map_err(|error| RequestFailure::unreachable(cause(&error)))?;
        Ok(Answered { response, exchange })
    }

    /// Builds a request, and signs it if there is a secret.
    fn request(
        &self,
        path: &str,
        sent: &OutgoingRequest,
    ) -> Result<(RequestBuilder, Option<Exchange>), RequestFailure> {
        let inner = &self.inner;
        let url = inner.base.join(path.trim_start_matches('/'));
        let url = url.map_err(|error| RequestFailure::unreachable(error.to_string()))?;
        let (method, mut request, body) = match sent {
            OutgoingRequest::Get => ("GET", inner.http.get(url), None),
            OutgoingRequest::Post(body) => {
                let request = inner.http.post(url).body(body.clone());
                let request = request.header(CONTENT_TYPE, "application/json");
                ("POST", request, Some(body))
            }
        };
        if let Some(name) = &inner.name {
            request = request.header(COUNTER_HEADER, name.clone());
        }
        let hash = match (&inner.proof, body) {
            (Proof::Signature(_), Some(body)) => body_hash(body),
            _ => String::new(),
        };
        let (authorization, exchange) = inner.proof.give(&RequestHead {
            method,
            target: path,
            counter: inner.name.as_ref().map_or(b"", |name| name.as_bytes()),
            body: hash.as_bytes(),
        });
        if !hash.is_empty() {
            request = request.header(BODY_HEADER, hash);
        }
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        Ok((request, exchange))
    }
}

/// Decodes the body of a response.
pub(crate) fn decode<A: Message>(body: &[u8]) -> Result<A, RequestFailure> {
    let decoded = off_workers_if(body.len() > SHORT_JSON_BYTES_MAX, || A::decode(body));
    decoded.map_err(|error| {
        RequestFailure::unreachable(format!("the response can't be decoded: {error}"))
    })
}

async fn refusal(mut response: Response, has_secret: bool) -> RequestFailure {
    let status = response.status().as_u16();
    let body = match gather(&mut response, PROBLEM_BYTES_MAX).await {
        Ok(body) => body,
        Err(failure) => return failure,
    };
    let problem: Option<ProblemDetails> = serde_json::from_slice(&body).ok();
    match problem {
        Some(problem) if problem.kind == BUSY_PROBLEM => RequestFailure::Answer(QueryError::Busy),
        Some(problem) if problem.kind == STORE_PROBLEM => {
            RequestFailure::Answer(QueryError::Store(problem.detail))
        }
        _ if status == UNAUTHORIZED => RequestFailure::Untrusted(if has_secret {
            "it rejects this node's cluster secret"
        } else {
            "it requires the cluster's secret; name its file in cluster-secret-file"
        }),
        problem => RequestFailure::Refused(Box::new(ErrorResponse { status, problem })),
    }
}

/// Reads a body of at most `bytes_max`.
async fn gather(response: &mut Response, bytes_max: usize) -> Result<Bytes, RequestFailure> {
    let mut body = BytesMut::new();
    loop {
        match response.chunk().await {
            Ok(Some(part)) if body.len() + part.len() > bytes_max => {
                return Err(RequestFailure::unreachable("the response is too long"));
            }
            Ok(Some(part)) => body.extend_from_slice(&part),
            Ok(None) => return Ok(body.freeze()),
            Err(error) => return Err(RequestFailure::unreachable(cause(&error))),
        }
    }
}
