//! How requests to a node prove that they come from its cluster, and its answers that they do.
//!
//! Invariant: the secret itself goes only to nodes of releases that can't check signatures.

use reqwest::header::{HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Response, StatusCode};

use crate::failure::RequestFailure;
use headcount_auth::{ANSWER_HEADER, Asker, ClusterSecret, Exchange, RequestHead};

/// How requests to a node prove that they come from its cluster.
#[derive(Debug, Clone)]
pub enum Authentication {
    /// They need not: the cluster has no secret.
    None,
    /// They are signed with the secret, and so are their answers.
    Signed(ClusterSecret),
    /// They show the secret, because the node's release can't check signatures.
    Shown(ClusterSecret),
}

impl From<Option<ClusterSecret>> for Authentication {
    fn from(secret: Option<ClusterSecret>) -> Self {
        secret.map_or(Self::None, Self::Signed)
    }
}

/// What requests to one node are sent with.
#[derive(Debug)]
pub(crate) enum Proof {
    None,
    Signature(Asker),
    Secret(ClusterSecret),
}

impl Proof {
    pub(crate) fn new(authentication: Authentication) -> Self {
        match authentication {
            Authentication::None => Self::None,
            Authentication::Signed(secret) => Self::Signature(Asker::new(secret, random())),
            Authentication::Shown(secret) => Self::Secret(secret),
        }
    }

    pub(crate) fn is_some(&self) -> bool {
        !matches!(self, Self::None)
    }

    /// The header `Authorization` of a request, and what its response must refer to.
    pub(crate) fn give(&self, head: &RequestHead<'_>) -> (Option<HeaderValue>, Option<Exchange>) {
        let (text, exchange) = match self {
            Self::None => return (None, None),
            Self::Signature(asker) => {
                let (text, exchange) = asker.sign(head);
                (text, Some(exchange))
            }
            Self::Secret(secret) => (format!("Bearer {}", secret.reveal()), None),
        };
        // Both consist of visible ASCII characters.
        let value = HeaderValue::try_from(text).ok().map(|mut value| {
            value.set_sensitive(true);
            value
        });
        (value, exchange)
    }

    /// Takes the challenge of a denied request. Returns whether the request can be signed for it.
    pub(crate) fn learn(&self, denied: &Response) -> bool {
        let challenge = denied.headers().get(WWW_AUTHENTICATE);
        match (self, challenge) {
            (Self::Signature(asker), Some(challenge)) => {
                denied.status() == StatusCode::UNAUTHORIZED
                    && asker.learn(challenge.as_bytes(), random())
            }
            _ => false,
        }
    }
}

/// A number for an asker. Two askers with one number would only have to sign some requests again.
fn random() -> u64 {
    getrandom::u64().unwrap_or_default()
}

/// A response, and the request that it must refer to if that was signed.
pub(crate) struct Answered {
    pub response: Response,
    pub exchange: Option<Exchange>,
}

impl Answered {
    /// Checks the signature of a response, whose body is none if it is streamed.
    pub(crate) fn check(&self, body: Option<&[u8]>) -> Result<(), RequestFailure> {
        let Some(exchange) = &self.exchange else {
            return Ok(());
        };
        let given = self.response.headers().get(ANSWER_HEADER);
        let status = self.response.status().as_u16();
        let is_signed = |given: &HeaderValue| exchange.is_answered(given.as_bytes(), status, body);
        if given.is_some_and(is_signed) {
            Ok(())
        } else {
            Err(RequestFailure::unreachable(
                "the response is not signed with the cluster's secret: another program has taken \
                 over the node's address, or the node has no secret",
            ))
        }
    }
}
