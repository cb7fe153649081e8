//! Authentication of requests to the internal endpoints of nodes.
//!
//! Invariant: if a secret is set, only requests that prove knowledge of the secret reach the
//! guarded handlers, and the response proves the same for this node. Without a secret, all requests
//! are allowed. Such a node listens only on loopback addresses, which the composition root checks.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::middleware::Next;
use axum::response::Response;
use http_body_util::BodyExt;

use super::caller::{Audited, Caller};
use crate::error::Problem;
use crate::request::headers::authorization;
use headcount_auth::{
    ANSWER_HEADER, BODY_HEADER, ClusterSecret, Denied, Exchange, RequestHead, Verifier,
};
use headcount_rpc::messages::{BACKUP_PATH, BACKUP_PLAN_PATH, COUNTER_HEADER, LOSS_PATH};
use headcount_telemetry as telemetry;

/// The paths that only operators use. The others are for nodes, and for a follower's rounds. A
/// follower is audited when it connects, because it then asks for the plan.
const OPERATORS_PATHS: [&str; 3] = [BACKUP_PATH, BACKUP_PLAN_PATH, LOSS_PATH];

/// Allows requests that are signed with the cluster secret.
#[derive(Debug, Clone)]
pub(crate) struct Guard(Option<Arc<Verifier>>);

impl Guard {
    /// Creates a guard that requires `secret`; without a secret, it allows all requests.
    pub(crate) fn new(secret: Option<ClusterSecret>) -> Self {
        let verifier = |secret| {
            let mut seed = [0; 16];
            // The node would not have started if the random source failed.
            let _ = getrandom::fill(&mut seed);
            Arc::new(Verifier::new(secret, u128::from_le_bytes(seed)))
        };
        Self(secret.map(verifier))
    }

    /// Authenticates a request. For a signed request, returns the [`Exchange`] that signs the
    /// response.
    fn check(&self, request: &Request) -> Result<Option<Exchange>, Problem> {
        let Some(verifier) = &self.0 else {
            return Ok(None);
        };
        let headers = request.headers();
        let value = |name| headers.get(name).map_or(&b""[..], HeaderValue::as_bytes);
        let target = request.uri().path_and_query();
        let head = RequestHead {
            method: request.method().as_str(),
            target: target.map_or("", |target| target.as_str()),
            counter: value(COUNTER_HEADER),
            body: value(BODY_HEADER),
        };
        let given = authorization(headers).unwrap_or_default();
        let denied = match verifier.verify(given, &head) {
            Ok(exchange) => return Ok(Some(exchange)),
            Err(denied) => denied,
        };
        let problem = Problem::unauthorized(
            "Requests to this path are signed with the cluster's secret, which nodes and the \
             commands of operators read from their cluster-secret-file.",
        );
        let problem = problem.with_challenge(verifier.challenge());
        // Not a failure worth logging: a legitimate node's first request lacks the current
        // challenge.
        if denied == Denied::OtherChallenge {
            return Err(problem);
        }
        telemetry::count(telemetry::REQUESTS_UNAUTHORIZED, 1);
        Err(problem.refused())
    }
}

/// Forwards only requests that the guard allows, and signs their responses.
pub(crate) async fn check(
    State(guard): State<Guard>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let exchange = guard.check(&request)?;
    let caller = request.extensions().get::<Caller>();
    let caller = caller.inspect(|caller| caller.set_known());
    let method = request.method();
    let path = request.uri().path();
    let operator = caller.filter(|_| OPERATORS_PATHS.contains(&path));
    let audited =
        operator.map(|caller| Audited::new(caller, "operator".into(), method, path.into()));
    let response = next.run(request).await;
    if let Some(audited) = audited {
        audited.answered(response.status());
    }
    match exchange {
        // Callers trust only successful responses, so errors need no signature.
        Some(exchange) if response.status().is_success() => sign(response, &exchange).await,
        _ => Ok(response),
    }
}

/// Signs a response. The signature covers the body, unless the body is streamed.
async fn sign(response: Response, exchange: &Exchange) -> Result<Response, Problem> {
    let (mut parts, mut body) = response.into_parts();
    let mut whole = None;
    if body.size_hint().exact().is_some() {
        let collected = body.collect().await;
        let bytes = collected.map_err(|error| Problem::store_unreadable(error.to_string()))?;
        let bytes = bytes.to_bytes();
        body = Body::from(bytes.clone());
        whole = Some(bytes);
    }
    let code = exchange.sign(parts.status.as_u16(), whole.as_deref());
    if let Ok(code) = HeaderValue::try_from(code) {
        parts.headers.insert(ANSWER_HEADER, code);
    }
    Ok(Response::from_parts(parts, body))
}

#[cfg(test)]
mod tests {
    use axum::http::header;

    use super::*;

    const SECRET: &str = "0123456789abcdef";

    fn lets_in(guard: &Guard, given: &[&'static str]) -> bool {
        let mut request = Request::new(Body::empty());
        for &value in given {
            let value = HeaderValue::from_static(value);
            request.headers_mut().append(header::AUTHORIZATION, value);
        }
        guard.check(&request).is_ok()
    }

    #[test]
    fn the_secret_itself_opens_nothing_even_before_the_cluster_is_sealed() {
        let secret = ClusterSecret::new(SECRET).expect("valid");
        secret.open();
        let guard = Guard::new(Some(secret));
        for unsigned in [
            &[][..],
            &[""],
            &["Bearer"],
            &["Bearer 0123456789abcdef"],
            &["Basic 0123456789abcdef"],
            &["0123456789abcdef"],
        ] {
            assert!(!lets_in(&guard, unsigned), "{unsigned:?}");
        }
        assert!(lets_in(&Guard::new(None), &[]));
    }
}
