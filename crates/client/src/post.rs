//! Posts items, events, readings and voids.
//!
//! Invariant: the items of a failed post may count, unless the failure proves that they do not.

use bytes::Bytes;
use headcount_model::PostKind;
use reqwest::header::CONTENT_TYPE;
use serde::{Deserialize, Serialize};

use super::error::{ClientError, ItemError, TYPE_PREFIX, by_index, no_answer};
use super::public::{PublicClient, WholeResponse, endpoint};

/// The types of 503 with which a coordinator accepts nothing.
const REJECTIONS: [&str; 7] = [
    "overloaded",
    "log-blocked",
    "counters-lag",
    "older-counter",
    "going-down",
    "not-ready",
    "disk-full",
];

/// The outcome of a post.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostOutcome {
    /// The number of accepted items; all of them are durable.
    pub accepted: u64,
    /// The number of accepted items that were new, if the service reports it.
    pub new: Option<u64>,
    /// The errors of the items that were not accepted, with the index of their line.
    pub item_errors: Vec<(usize, String)>,
    /// Present for a post of readings, if the service reports `new`.
    pub misses: Option<Misses>,
}

/// The readings of a post that may not count as they were sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Misses {
    /// Readings that repeat a stored revision with another value or other dimensions.
    pub conflicting: u64,
    /// Readings whose id is voided.
    pub voided: u64,
    /// Readings whose id already has a greater revision.
    pub outranked: u64,
}

/// The outcome of a post of readings, with the counts that [`PostOutcome`] lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadingsOutcome {
    /// The counts that every post has.
    pub post: PostOutcome,
    /// How many accepted readings are dated before the horizon, and so count in no period. Known
    /// whenever [`PostOutcome::misses`] is.
    pub expired: Option<u64>,
    /// The indexes of the [`PostOutcome::item_errors`] whose tenant is erased.
    pub erased: Vec<usize>,
}

/// A post that was not acknowledged.
#[derive(Debug)]
pub struct FailedPost {
    /// The cause.
    pub error: ClientError,
    /// Whether its items may count nevertheless.
    pub may_count: bool,
}

#[derive(Deserialize)]
struct Accepted {
    accepted: u64,
    new: Option<u64>,
    conflicting: Option<u64>,
    #[serde(default)]
    voided: u64,
    #[serde(default)]
    outranked: u64,
    expired: Option<u64>,
    #[serde(default)]
    errors: Vec<ItemError>,
}

impl Accepted {
    fn outcome(self) -> PostOutcome {
        PostOutcome {
            accepted: self.accepted,
            new: self.new,
            misses: self.conflicting.map(|conflicting| Misses {
                conflicting,
                voided: self.voided,
                outranked: self.outranked,
            }),
            item_errors: by_index(self.errors),
        }
    }
}

impl PublicClient {
    /// Posts items in NDJSON. All accepted items are durable. With `partial`, valid items are
    /// accepted even if others are invalid.
    ///
    /// # Errors
    /// [`ClientError`]. After a retryable one, post the same items again.
    pub async fn post_ndjson(
        &self,
        body: Bytes,
        partial: bool,
    ) -> Result<PostOutcome, ClientError> {
        self.try_post(body, partial)
            .await
            .map_err(|failure| failure.error)
    }

    /// Posts as [`Self::post_ndjson`] does.
    ///
    /// # Errors
    /// [`FailedPost`], which also tells whether the items may count.
    pub async fn try_post(&self, body: Bytes, partial: bool) -> Result<PostOutcome, FailedPost> {
        self.post(PostKind::Items, body, partial).await
    }

    /// Posts events in NDJSON, which are items with a `time`, as [`Self::try_post`] posts items.
    ///
    /// # Errors
    /// [`FailedPost`].
    pub async fn post_events(&self, body: Bytes, partial: bool) -> Result<PostOutcome, FailedPost> {
        self.post(PostKind::Events, body, partial).await
    }

    /// Voids items in NDJSON for ever, as [`Self::try_post`] posts them.
    ///
    /// # Errors
    /// [`FailedPost`], whose `may_count` tells whether the voids may hold.
    pub async fn post_voids(&self, body: Bytes, partial: bool) -> Result<PostOutcome, FailedPost> {
        self.post(PostKind::Voids, body, partial).await
    }

    /// Posts readings in NDJSON, as [`Self::try_post`] posts items.
    ///
    /// # Errors
    /// [`FailedPost`].
    pub async fn post_readings(
        &self,
        body: Bytes,
        partial: bool,
    ) -> Result<PostOutcome, FailedPost> {
        Ok(self.post_readings_detailed(body, partial).await?.post)
    }

    /// Like [`Self::post_readings`], and also reports how many readings had expired.
    ///
    /// # Errors
    /// As for [`Self::post_readings`].
    pub async fn post_readings_detailed(
        &self,
        body: Bytes,
        partial: bool,
    ) -> Result<ReadingsOutcome, FailedPost> {
        self.post_detailed(PostKind::Readings, body, partial).await
    }

    /// Like [`Self::post`], with the details of [`Self::post_readings_detailed`].
    ///
    /// # Errors
    /// [`FailedPost`].
    pub async fn post_detailed(
        &self,
        kind: PostKind,
        body: Bytes,
        partial: bool,
    ) -> Result<ReadingsOutcome, FailedPost> {
        let accepted = self.send_post(kind, body, partial).await?;
        let erased = accepted.errors.iter().filter(|error| error.is_erased());
        Ok(ReadingsOutcome {
            erased: erased.map(|error| error.index).collect(),
            // A service that counts misses omits a count of 0.
            expired: accepted.expired.or(accepted.conflicting.and(Some(0))),
            post: accepted.outcome(),
        })
    }

    /// Takes the readings with the ids of items in NDJSON out of all meters, for ever.
    ///
    /// # Errors
    /// As for [`Self::post_readings`].
    pub async fn post_reading_voids(
        &self,
        body: Bytes,
        partial: bool,
    ) -> Result<PostOutcome, FailedPost> {
        self.post(PostKind::ReadingVoids, body, partial).await
    }

    /// Posts NDJSON of any kind, as [`Self::try_post`] posts items.
    ///
    /// # Errors
    /// [`FailedPost`].
    pub async fn post(
        &self,
        kind: PostKind,
        body: Bytes,
        partial: bool,
    ) -> Result<PostOutcome, FailedPost> {
        Ok(self.send_post(kind, body, partial).await?.outcome())
    }

    async fn send_post(
        &self,
        kind: PostKind,
        body: Bytes,
        partial: bool,
    ) -> Result<Accepted, FailedPost> {
        let path = kind.path().trim_start_matches('/');
        let url = endpoint(&self.base, path).map_err(|error| FailedPost {
            error,
            may_count: false,
        })?;
        let request = self.http.post(url).body(body);
        let mut request = request.header(CONTENT_TYPE, "application/x-ndjson");
        if partial {
            request = request.query(&[("partial", "true")]);
        }
        let answer = self.send(request).await.map_err(|error| FailedPost {
            may_count: !error.is_connect(),
            error: no_answer(&error),
        })?;
        answer.decode().map_err(|error| FailedPost {
            may_count: may_count(&answer),
            error,
        })
    }
}

pub(super) fn may_count(answer: &WholeResponse) -> bool {
    let problem: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let kind = problem["type"]
        .as_str()
        .and_then(|uri| uri.strip_prefix(TYPE_PREFIX));
    match answer.status.as_u16() {
        300..500 => kind == Some("batch-too-large"),
        _ => !kind.is_some_and(|kind| REJECTIONS.contains(&kind)),
    }
}
