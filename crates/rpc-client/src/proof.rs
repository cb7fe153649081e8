//! Mutual authentication of requests and responses between the nodes of a cluster.
//!
//! Invariant: the secret itself is never sent.

use reqwest::header::{HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Response, StatusCode};

use crate::failure::RequestFailure;
use headcount_auth::{ANSWER_HEADER, Asker, ClusterSecret, Exchange, RequestHead};

/// The credentials for requests to one node.
#[derive(Debug)]
pub(crate) enum Proof {
    None,
    Signature(Asker),
}

impl Proof {
    pub(crate) fn new(secret: Option<ClusterSecret>) -> Self {
        secret.map_or(Self::None, |secret| {
            Self::Signature(Asker::new(secret, random()))
        })
    }

    pub(crate) fn is_some(&self) -> bool {
        !matches!(self, Self::None)
    }

    /// Returns a request's `Authorization` header, and the state for verifying the response.
    pub(crate) fn give(&self, head: &RequestHead<'_>) -> (Option<HeaderValue>, Option<Exchange>) {
        let Self::Signature(asker) = self else {
            return (None, None);
        };
        let (text, exchange) = asker.sign(head);
        // A signature consists of visible ASCII characters.
        let value = HeaderValue::try_from(text).ok().map(|mut value| {
            value.set_sensitive(true);
            value
        });
        (value, Some(exchange))
    }

    /// Stores the challenge of a 401. Returns whether the request can be signed again.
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

/// A random id for an [`Asker`]. A collision only causes some requests to be signed again.
fn random() -> u64 {
    getrandom::u64().unwrap_or_default()
}

/// A response, with the state for verifying its signature if the request was signed.
pub(crate) struct Answered {
    pub response: Response,
    pub exchange: Option<Exchange>,
}

impl Answered {
    /// Verifies the response's signature. `body` is `None` for a streamed response.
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
            Err(RequestFailure::Untrusted(
                "the response is not signed with the cluster's secret: another program has taken \
                 over the node's address, or the node has no secret",
            ))
        }
    }
}
