//! A spend on its way to the coordinator that decides it, and the answer.
//!
//! Invariant: a spend with an unknown field is rejected, because ignoring a part of a limit would
//! change the decision.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use super::SPEND_PATH;
use headcount_model::{Decimal, Horizon, LimitMeasure, TenantName, Version, check_item_id};

/// A spend that the sending coordinator has validated and authorized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForwardedSpend {
    /// The tenant.
    pub tenant: TenantName,
    /// The id of the reading.
    #[serde(deserialize_with = "item_id")]
    pub id: String,
    /// The reading.
    pub version: Version,
    /// The limits.
    pub limits: Vec<ForwardedLimit>,
    /// The name of the client's API key, whose share of reads the spend uses.
    pub key: Option<String>,
    /// Whether the id is stored as text, and not only as a hash. Travels in the request's
    /// [target](Self::target), because release 0.11 rejects unknown fields.
    #[serde(skip)]
    pub keeps_id: bool,
}

impl ForwardedSpend {
    /// The query parameter for [`Self::keeps_id`].
    pub const KEEPS_ID_PARAM: &str = "keeps_id";

    /// The path and query of the request. The request's signature covers both.
    pub fn target(&self) -> String {
        format!("{SPEND_PATH}?{}={}", Self::KEEPS_ID_PARAM, self.keeps_id)
    }
}

/// An invalid id would make a batch that no counter can decode.
fn item_id<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let id = String::deserialize(from)?;
    check_item_id(&id).map_err(D::Error::custom)?;
    Ok(id)
}

/// A limit of a [`ForwardedSpend`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForwardedLimit {
    /// The meter.
    pub meter: String,
    /// What the limit adds up.
    pub measure: LimitMeasure,
    /// The period's start and its excluded end, in Unix milliseconds.
    pub bounds_ms: [u64; 2],
    /// The allowed values of some dimensions.
    pub filter: BTreeMap<String, BTreeSet<String>>,
    /// The greatest total.
    pub max: Decimal,
}

/// What became of a spend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SpendVerdict {
    /// The reading fits its limits, and is stored.
    Admitted,
    /// The reading counts already.
    Repeat,
    /// The reading would exceed a limit.
    Refused,
    /// The id is voided, or has another or an expired reading in one of the meters.
    IdUsed,
}

/// The decision about a [`ForwardedSpend`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpendDecision {
    /// What became of the spend.
    pub verdict: SpendVerdict,
    /// For each limit, the total and whether the limit refused the spend.
    pub limits: Vec<(Decimal, bool)>,
    /// The encoded token of the reading.
    pub token: String,
}

/// The answer to a [`ForwardedSpend`]. All variants have the status 200, so that they are signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SpendAnswer {
    /// The spend was decided.
    Decided(SpendDecision),
    /// The tenant is erased.
    Erased,
    /// Nothing was stored, because a limit begins before this horizon.
    Expired(Horizon),
    /// Nothing was stored, because the receiver does not hold the lock.
    NotHolder,
    /// The spend has no decision, and the client gets this problem.
    Failed {
        /// The end of the problem's `type`.
        kind: String,
        /// The problem's `detail`.
        detail: String,
    },
}

/// Why a forwarded spend has no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ForwardError {
    /// The receiver has certainly not taken the spend.
    NotTaken(String),
    /// The receiver may have taken the spend.
    Unknown(String),
}

/// Sends spends to other coordinators.
pub trait SpendForwarder: Send + Sync {
    /// Delivers a spend at most once: a second copy could be refused although the first is stored.
    /// The caller limits the wait.
    fn forward<'a>(
        &'a self,
        url: &'a str,
        spend: &'a ForwardedSpend,
    ) -> BoxFuture<'a, Result<SpendAnswer, ForwardError>>;
}
