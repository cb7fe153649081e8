//! The items that a coordinator has refused, left out or warned of.
//!
//! Invariant: outcomes and reasons are texts, so that those of later releases can be shown.

use serde::{Deserialize, Serialize};

use super::error::ClientError;
use super::public::{PublicClient, endpoint};

/// Items that share an outcome, a reason and a tenant, as `GET /flagged` reports them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FlaggedItems {
    /// `refused`, `left-out` or `warned`.
    pub outcome: String,
    /// Why the items were flagged.
    pub reason: String,
    /// The tenant, if known and visible to the API key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The number of items.
    pub items: u64,
    /// The number of posts that were refused before their items were known.
    pub posts: u64,
    /// The name of an ignored field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// Time since the latest occurrence, in milliseconds.
    pub last_ms_ago: u64,
    /// What the reason means, and what to do.
    pub advice: String,
}

#[derive(Deserialize)]
struct Listed {
    flagged: Vec<FlaggedItems>,
}

impl PublicClient {
    /// Returns what was wrong with recent posts to this coordinator, the worst first.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn flagged(&self) -> Result<Vec<FlaggedItems>, ClientError> {
        let request = self.http.get(endpoint(&self.base, "flagged")?);
        Ok(self.ask::<Listed>(request).await?.flagged)
    }
}
