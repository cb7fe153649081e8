//! The look-ups with which `headcount void` learns what it would take back.
//!
//! Invariant: an answer is exact, and has an entry for each id in the order of the request. No id
//! is in a URL.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::public::endpoint;
use crate::usage::USAGE_TIMEOUT;
use crate::{ClientError, PublicClient, ReadingLookup};

const READINGS_PATH: &str = "readings/voids/look-up";
/// The meters in a page of one id. The service reads the whole id for each page, so they are
/// large, unless it refuses that.
const PAGE_METERS_MAX: usize = 1 << 18;
const PAGE_METERS_MIN: usize = 1 << 8;

const NO_LOOKUP: &str = "the URL is not that of a coordinator, or a proxy hides the path";

/// An item that is about to be voided.
#[derive(Debug, Clone, Serialize)]
pub struct ItemToVoid<'a> {
    /// The tenant.
    pub tenant: &'a str,
    /// The id.
    pub id: &'a str,
    /// The Unix seconds of the events that the caller knows of; `None` to ignore the id's events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub times: Option<Vec<i64>>,
}

/// What the service has of an [`ItemToVoid`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct ItemLookup {
    /// Whether the id counts.
    pub counted: bool,
    /// Whether the id is voided.
    pub voided: bool,
    /// Whether the tenant is erased.
    pub erased: bool,
    /// The start, in Unix seconds, of a quarter-hour that has an event of the id, but none of the
    /// asked times.
    pub other_event: Option<i64>,
}

#[derive(Deserialize)]
struct Found<T> {
    #[serde(alias = "readings")]
    items: Vec<T>,
    exact: bool,
}

impl PublicClient {
    /// Looks up 1 to 10,000 items, by a strong read.
    ///
    /// # Errors
    /// [`ClientError`]; also if the release of the service lacks the look-up.
    pub async fn look_up_items_to_void(
        &self,
        items: &[ItemToVoid<'_>],
    ) -> Result<Vec<ItemLookup>, ClientError> {
        self.look_up("voids/look-up", &items, items.len()).await
    }

    /// Looks up 1 to 256 readings, each a tenant and an id, by a strong read. Dimensions may be
    /// missing. A single id may take several requests, and so can have any number of meters.
    ///
    /// # Errors
    /// [`ClientError`]; also if the release of the service lacks the look-up.
    pub async fn look_up_readings_to_void(
        &self,
        ids: &[(&str, &str)],
    ) -> Result<Vec<ReadingLookup>, ClientError> {
        let body = json!({"ids": ids});
        match (self.look_up(READINGS_PATH, &body, ids.len()).await, ids) {
            (Err(ClientError::Refused { status: 400, .. }), [(tenant, id)]) => {
                Ok(vec![self.look_up_wide_reading(tenant, id).await?])
            }
            (found, _) => found,
        }
    }

    /// Reads the meters of an id in pages. Of those that have expired, it may find only some.
    async fn look_up_wide_reading(
        &self,
        tenant: &str,
        id: &str,
    ) -> Result<ReadingLookup, ClientError> {
        let mut meters = BTreeMap::new();
        let mut expired = BTreeMap::new();
        let mut limit = PAGE_METERS_MAX;
        loop {
            let after = meters.keys().next_back().map_or("", String::as_str);
            let body = json!({"ids": [[tenant, id]], "after": after, "limit": limit});
            let page = match self.look_up::<ReadingLookup>(READINGS_PATH, &body, 1).await {
                Err(ClientError::Refused { status: 400, .. }) if limit > PAGE_METERS_MIN => {
                    limit /= 4;
                    continue;
                }
                found => found?.remove(0),
            };
            let known = meters.len();
            meters.extend(page.meters);
            expired.extend(page.expired);
            if meters.len() < known + limit {
                return Ok(ReadingLookup {
                    meters,
                    expired,
                    ..page
                });
            }
        }
    }

    async fn look_up<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        ids: usize,
    ) -> Result<Vec<T>, ClientError> {
        let post = self.http.post(endpoint(&self.base, path)?);
        let post = post.query(&[("consistency", "strong")]).json(body);
        let mut found = self.ask::<Found<T>>(post.timeout(USAGE_TIMEOUT)).await;
        if let Err(ClientError::Refused {
            status: 404 | 405,
            detail,
            ..
        }) = &mut found
        {
            NO_LOOKUP.clone_into(detail);
        }
        match found? {
            Found { items, exact: true } if items.len() == ids => Ok(items),
            _ => Err(ClientError::Unexpected(
                "it is not exact, or lacks some of the ids".to_owned(),
            )),
        }
    }
}
