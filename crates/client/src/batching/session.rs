//! What a client knows of its service: its id, and the tokens with which it reads its own writes.
//!
//! Invariant: a token is dropped only for tokens that the service has merged it into, or once reads
//! are strong. Tokens are opaque.

use reqwest::RequestBuilder;

use crate::public::WholeResponse;

/// Maximum length of all tokens with their commas: proxies limit headers and URLs to about 8 KiB.
const TOKENS_CHARS_MAX: usize = 4_000;

#[derive(Default)]
pub(super) struct Session {
    /// The tokens, oldest first.
    pub tokens: Vec<String>,
    /// Whether tokens were dropped, so that only a strong read includes all writes.
    pub needs_strong: bool,
    /// The service for which undelivered items are spooled.
    pub service: Option<String>,
}

/// The tokens that a write asks to have merged with its own.
pub(super) struct SessionTokens(Vec<String>);

impl SessionTokens {
    pub(super) fn add_to(&self, request: RequestBuilder) -> RequestBuilder {
        if self.0.is_empty() {
            request
        } else {
            request.header("Headcount-After", self.0.join(","))
        }
    }
}

impl Session {
    pub(super) fn held(&self) -> SessionTokens {
        let tokens = self.tokens.iter().filter(|_| !self.needs_strong);
        SessionTokens(tokens.cloned().collect())
    }

    /// Records a write's `token`, or the `merged` tokens that replace `held`. Responses to
    /// concurrent writes may arrive in any order.
    pub(super) fn record(
        &mut self,
        held: &SessionTokens,
        token: String,
        merged: Option<Vec<String>>,
    ) {
        let replaced = merged.as_ref().map_or(&[][..], |_| &held.0);
        let fresh = merged.unwrap_or_else(|| vec![token]);
        let stays = |token: &String| !replaced.contains(token) && !fresh.contains(token);
        self.tokens.retain(stays);
        self.tokens.extend(fresh);
        if self.needs_strong || self.tokens.join(",").len() > TOKENS_CHARS_MAX {
            self.fall_back();
        }
    }

    /// Takes the id in a response. A stranger that refuses the client during an outage must not
    /// inherit its items.
    pub(super) fn note_service(&mut self, answer: &WholeResponse) {
        if (answer.status.is_success() || self.service.is_none())
            && let Some(id) = answer.service_id()
        {
            self.service = Some(id.to_owned());
        }
    }

    /// Falls back to strong reads with the latest token.
    pub(super) fn fall_back(&mut self) {
        self.needs_strong = true;
        self.tokens.drain(..self.tokens.len().saturating_sub(1));
    }
}
