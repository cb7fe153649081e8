//! The header `Headcount-After`, which asks to merge a client's earlier tokens with a write's
//! token.
//!
//! Invariant: the merged tokens cover exactly the earlier writes and the new write. An invalid
//! header never fails a write; the response just omits the merged tokens.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName};

use super::known::TOKENS_MAX;
use headcount_replication::Token;

const HEADER: HeaderName = HeaderName::from_static("headcount-after");

/// The tokens of a client's earlier writes; empty if the header is absent or invalid.
#[derive(Debug)]
pub(crate) struct HeldTokens(Vec<Token>);

impl HeldTokens {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let values = headers.get_all(HEADER).into_iter();
        let mut texts = values.flat_map(|header| header.to_str().unwrap_or_default().split(','));
        let tokens = texts.by_ref().take(TOKENS_MAX);
        let tokens = tokens.map(|text| Token::decode(text.trim())).collect();
        match (tokens, texts.next()) {
            (Ok(tokens), None) => Self(tokens),
            _ => Self(Vec::new()),
        }
    }

    /// Merges the held tokens with a write's `token`. The token that covers the write comes last.
    pub(crate) fn merged_with(self, token: &Token) -> Option<Vec<Token>> {
        let Self(held) = self;
        (!held.is_empty()).then(|| {
            let mut merged = Token::merged(held.into_iter().chain([token.clone()]));
            merged.sort_by_key(|other| other.epoch == token.epoch);
            merged
        })
    }
}

impl<S: Sync> FromRequestParts<S> for HeldTokens {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        Ok(Self::of(&parts.headers))
    }
}
