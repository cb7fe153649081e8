//! HTTP between nodes: a client for all nodes, and the address of one.
//!
//! Invariant: every request ends in time, and takes no more memory than allowed. An answer to a
//! signed request is accepted only if it is signed too: whoever took over the address of a node can
//! neither answer for it nor learn the secret. All requests between nodes may be repeated.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{Certificate, ClientBuilder, RequestBuilder, Response, Url};
use serde::Deserialize;

use crate::proof::{Answered, Authentication, Proof};
use crate::query_batcher::NodeBatchers;
use crate::{ClientError, cause};
use headcount_auth::{BODY_HEADER, ClusterSecret, Exchange, RequestHead, body_hash};
use headcount_client::{NodeUrl, build_client};
use headcount_model::CounterName;
use headcount_rpc::QueryError;
use headcount_rpc::messages::{BUSY_PROBLEM, COUNTER_HEADER, Message, STORE_PROBLEM};
use headcount_runtime::supervisor::Supervisor;

/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an idle connection is kept: less than a server keeps it by default.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum idle connections to each node.
const IDLE_CONNECTIONS_MAX: usize = 64;

/// Maximum bytes of a response, except of snapshots: room for a position of half a million epochs.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Maximum bytes of an error response that are read.
const PROBLEM_BYTES_MAX: usize = 64 * 1024;

/// The status of a response that denies a request.
const UNAUTHORIZED: u16 = 401;

/// How often a denied request is signed again: for the challenge of a node that was started again,
/// and because other requests of this process may have overtaken it.
const SIGNED_AGAIN_MAX: usize = 3;

/// The HTTP client for all other nodes; cheap to clone.
#[derive(Debug, Clone)]
pub struct NodeClient {
    http: reqwest::Client,
    authorities: Vec<Certificate>,
    pub(crate) supervisor: Supervisor,
    pub(crate) batchers: Arc<NodeBatchers>,
}

impl NodeClient {
    /// A client without connections. `supervisor` watches its tasks. `authorities`, in PEM, are
    /// trusted for `https://` in addition to the system's.
    ///
    /// # Errors
    /// If TLS can't be set up.
    pub fn new(supervisor: &Supervisor, authorities: Option<&str>) -> Result<Self, ClientError> {
        // An application that uses this crate may already have installed a provider, which is kept.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let authorities = Certificate::from_pem_bundle(authorities.unwrap_or_default().as_bytes());
        let authorities = authorities.map_err(|error| ClientError::NoAnswer(cause(&error)))?;
        Ok(Self {
            http: built(|| between_nodes(&authorities))?,
            authorities,
            supervisor: supervisor.clone(),
            batchers: Arc::default(),
        })
    }
}

fn between_nodes(authorities: &[Certificate]) -> ClientBuilder {
    reqwest::Client::builder()
        .tls_certs_merge(authorities.iter().cloned())
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
        // Connect to the announced addresses directly: a proxy from the environment is not meant
        // for traffic between nodes, and a redirect must not receive the secret.
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
}

fn built(client: impl Fn() -> ClientBuilder) -> Result<reqwest::Client, ClientError> {
    let built = build_client(client);
    built.map_err(|error| ClientError::NoAnswer(cause(&error)))
}

/// Why a request failed.
#[derive(Debug, Clone)]
pub(crate) enum RequestFailure {
    /// The time is up. A longer wait might have helped.
    TimedOut,
    /// Any other failure.
    Answer(QueryError),
}

impl RequestFailure {
    pub(crate) fn unreachable(detail: impl Into<String>) -> Self {
        Self::Answer(QueryError::Unreachable(detail.into()))
    }

    /// Whether the node does not have the path.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Answer(QueryError::Unreachable(why))
            if why.starts_with("HTTP status 404"))
    }

    /// The failure of a response that does not answer the request.
    pub(crate) fn mismatch() -> Self {
        Self::unreachable("the response does not match the request")
    }
}

impl From<RequestFailure> for QueryError {
    fn from(failure: RequestFailure) -> Self {
        match failure {
            RequestFailure::TimedOut => Self::Unreachable("no response in time".into()),
            RequestFailure::Answer(error) => error,
        }
    }
}

/// A request to send.
#[derive(Debug, Clone)]
pub(crate) enum Sent {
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
    /// The counter that is meant; `None` for whatever node is there.
    name: Option<HeaderValue>,
    proof: Proof,
}

/// What an operator is told when a node did not do what a command requested.
pub(crate) fn refused(failure: RequestFailure) -> ClientError {
    match QueryError::from(failure) {
        QueryError::Unreachable(detail) => ClientError::Coordinator(detail),
        other => ClientError::NoAnswer(other.to_string()),
    }
}

impl Address {
    /// The address of the counter `name`.
    pub(crate) fn new(
        name: &CounterName,
        url: &str,
        authentication: Authentication,
        client: &NodeClient,
    ) -> Result<Self, ClientError> {
        let name = HeaderValue::from_str(name.as_str());
        let name = name.map_err(|_| ClientError::Url(url.to_owned()))?;
        // Only what a person types may lack the scheme.
        NodeUrl::parse_with_scheme(url)?;
        Self::of(Some(name), url, authentication, client)
    }

    /// The address that an operator names.
    pub(crate) fn of_operator(
        url: &str,
        secret: Option<&ClusterSecret>,
    ) -> Result<Self, ClientError> {
        if secret.is_some() && NodeUrl::parse(url)?.has_login() {
            return Err(ClientError::PasswordWithSecret);
        }
        let client = NodeClient::new(&Supervisor::default(), None)?;
        Self::of(None, url, secret.cloned().into(), &client)
    }

    /// The address of the counter `name`, or of whatever node is there.
    pub(crate) fn of(
        name: Option<HeaderValue>,
        url: &str,
        authentication: Authentication,
        client: &NodeClient,
    ) -> Result<Self, ClientError> {
        let NodeUrl { base, socket } = NodeUrl::parse(url)?;
        let http = match socket {
            // A client supports only one socket path.
            Some(path) => built(|| between_nodes(&client.authorities).unix_socket(path.clone()))?,
            None => client.http.clone(),
        };
        Ok(Self {
            inner: Arc::new(Inner {
                http,
                base,
                name,
                proof: Proof::new(authentication),
            }),
        })
    }

    /// Sends a request and decodes the response, which must arrive within `timeout`.
    pub(crate) async fn ask<A: Message>(
        &self,
        path: &str,
        sent: Sent,
        timeout: Duration,
    ) -> Result<A, RequestFailure> {
        decode(&self.fetch(path, sent, timeout).await?)
    }

    /// Sends a request and reads the body of the response, all within `timeout`.
    pub(crate) async fn fetch(
        &self,
        path: &str,
        sent: Sent,
        timeout: Duration,
    ) -> Result<Bytes, RequestFailure> {
        let asked = async {
            let mut answered = self.send(path, sent).await?;
            let body = gather(&mut answered.response, ANSWER_BYTES_MAX).await?;
            answered.check(Some(&body))?;
            Ok(body)
        };
        tokio::time::timeout(timeout, asked)
            .await
            .unwrap_or(Err(RequestFailure::TimedOut))
    }

    /// Sends a request. Returns the response, whose body is streamed, once its head has arrived.
    pub(crate) async fn open(&self, path: &str, sent: Sent) -> Result<Response, RequestFailure> {
        let answered = self.send(path, sent).await?;
        answered.check(None)?;
        Ok(answered.response)
    }

    /// Sends a request until it is not denied for its challenge. Returns the response once its head
    /// has arrived, if it reports success.
    async fn send(&self, path: &str, sent: Sent) -> Result<Answered, RequestFailure> {
        let mut signed_again = 0;
        loop {
            let answered = self.send_once(path, &sent).await?;
            let status = answered.response.status();
            if status.is_success() {
                return Ok(answered);
            }
            let proof = &self.inner.proof;
            if signed_again == SIGNED_AGAIN_MAX || !proof.learn(&answered.response) {
                return Err(refusal(answered.response, proof.is_some()).await);
            }
            signed_again += 1;
        }
    }

    async fn send_once(&self, path: &str, sent: &Sent) -> Result<Answered, RequestFailure> {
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

    /// Builds a request, and signs it if the node can check that.
    fn request(
        &self,
        path: &str,
        sent: &Sent,
    ) -> Result<(RequestBuilder, Option<Exchange>), RequestFailure> {
        let inner = &self.inner;
        let url = inner.base.join(path.trim_start_matches('/'));
        let url = url.map_err(|error| RequestFailure::unreachable(error.to_string()))?;
        let (method, mut request, body) = match sent {
            Sent::Get => ("GET", inner.http.get(url), None),
            Sent::Post(body) => {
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
    A::decode(body).map_err(|error| {
        RequestFailure::unreachable(format!("the response can't be decoded: {error}"))
    })
}

/// Problem details (RFC 9457), decoded from a response.
#[derive(Deserialize)]
struct Problem {
    #[serde(rename = "type")]
    kind: String,
    detail: String,
}

async fn refusal(mut response: Response, has_secret: bool) -> RequestFailure {
    let status = response.status().as_u16();
    let body = match gather(&mut response, PROBLEM_BYTES_MAX).await {
        Ok(body) => body,
        Err(failure) => return failure,
    };
    let problem: Option<Problem> = serde_json::from_slice(&body).ok();
    match problem {
        Some(problem) if problem.kind == BUSY_PROBLEM => RequestFailure::Answer(QueryError::Busy),
        Some(problem) if problem.kind == STORE_PROBLEM => {
            RequestFailure::Answer(QueryError::Store(problem.detail))
        }
        _ if status == UNAUTHORIZED => RequestFailure::unreachable(if has_secret {
            "it rejects this node's cluster secret"
        } else {
            "it requires the cluster's secret; name its file in cluster-secret-file"
        }),
        Some(problem) => {
            RequestFailure::unreachable(format!("HTTP status {status}: {}", problem.detail))
        }
        None => RequestFailure::unreachable(format!("HTTP status {status}")),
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
