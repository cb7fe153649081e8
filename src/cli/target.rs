//! What `add`, `load` and `void` post their ids as.
//!
//! Invariant: each kind has its own path, so an older service can't take one for another.

use bytes::Bytes;

use headcount_client::{FailedPost, PostOutcome, PublicClient};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Items,
    Events,
    Voids,
}

impl Target {
    pub(super) fn adding(has_time: bool) -> Self {
        if has_time { Self::Events } else { Self::Items }
    }

    pub(super) async fn post(
        self,
        client: &PublicClient,
        body: Bytes,
        partial: bool,
    ) -> Result<PostOutcome, FailedPost> {
        match self {
            Self::Items => client.try_post(body, partial).await,
            Self::Events => client.post_events(body, partial).await,
            Self::Voids => client.post_voids(body, partial).await,
        }
    }
}
