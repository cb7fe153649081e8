//! The endpoints that `add`, `load` and `void` post to.
//!
//! Invariant: each kind has its own path, so an older service can't take one for another.

use bytes::Bytes;

use headcount_client::{FailedPost, PostOutcome, PublicClient};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Items,
    Events,
    Voids,
    Readings,
    ReadingVoids,
}

impl Target {
    pub(crate) fn adding(has_time: bool) -> Self {
        if has_time { Self::Events } else { Self::Items }
    }

    pub(crate) fn is_void(self) -> bool {
        matches!(self, Self::Voids | Self::ReadingVoids)
    }

    pub(crate) fn is_of_readings(self) -> bool {
        matches!(self, Self::Readings | Self::ReadingVoids)
    }

    pub(crate) async fn post(
        self,
        client: &PublicClient,
        body: Bytes,
        partial: bool,
    ) -> Result<PostOutcome, FailedPost> {
        match self {
            Self::Items => client.try_post(body, partial).await,
            Self::Events => client.post_events(body, partial).await,
            Self::Voids => client.post_voids(body, partial).await,
            Self::Readings => client.post_readings(body, partial).await,
            Self::ReadingVoids => client.post_reading_voids(body, partial).await,
        }
    }
}
