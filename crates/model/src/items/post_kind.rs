//! The five kinds of posts, which the service and its clients share.
//!
//! Invariant: each kind has its own path, so a void is never taken for the item that it names.

use serde::{Deserialize, Serialize};

/// What the body of a post contains. Commands store these names in their files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PostKind {
    /// Ids.
    Items,
    /// Ids with a time.
    Events,
    /// Ids that are taken back.
    Voids,
    /// Ids with a time and amounts.
    Readings,
    /// Ids whose readings are taken back.
    ReadingVoids,
}

impl PostKind {
    /// The path that takes such posts.
    pub const fn path(self) -> &'static str {
        match self {
            Self::Items => "/items",
            Self::Events => "/events",
            Self::Voids => "/voids",
            Self::Readings => "/readings",
            Self::ReadingVoids => "/readings/voids",
        }
    }

    /// Whether the post takes something back.
    pub fn is_void(self) -> bool {
        matches!(self, Self::Voids | Self::ReadingVoids)
    }

    /// Whether the post adds or voids readings.
    pub fn is_of_readings(self) -> bool {
        matches!(self, Self::Readings | Self::ReadingVoids)
    }
}
