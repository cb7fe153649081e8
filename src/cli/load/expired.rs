//! Counts the acknowledged rows of a load that are dated before the horizon.
//!
//! Invariant: the count covers every acknowledged row, or is unknown. The horizon is read at most
//! once, and only when needed.

use std::collections::BTreeSet;

use headcount_client::PublicClient;
use headcount_model::Horizon;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::batch::SourceBatch;
use super::summary::{LoadTotals, SharedCount};
use crate::cli::admin::status::in_time;

/// An acknowledged batch that may have expired rows.
struct Unchecked {
    batch: SourceBatch,
    refused: BTreeSet<usize>,
    /// The count in the response. A cluster reports none, and a node may count a repeated id once.
    reported: Option<u64>,
}

#[derive(Default)]
pub(super) struct ExpiredRows {
    horizon: OnceCell<Option<Horizon>>,
    /// Emptied before each post, so this holds at most one batch for each connection.
    unchecked: Mutex<Vec<Unchecked>>,
    checked: SharedCount,
    expired: SharedCount,
}

impl ExpiredRows {
    /// The service's horizon, or `None` if unavailable: the API key may lack the read scope.
    pub(super) async fn horizon(&self, client: &PublicClient) -> Option<Horizon> {
        let read = async || {
            let client = client.clone().with_session_lookups();
            let answer = in_time(client.horizon()).await.ok()?;
            let ms = match answer.exact.then_some(answer.expired_before)? {
                Some(text) => text.parse::<Timestamp>().ok()?.as_millisecond(),
                None => return Some(Horizon::NONE),
            };
            u64::try_from(ms).ok().map(Horizon::at_ms)
        };
        *self.horizon.get_or_init(read).await
    }

    /// Notes a batch that was acknowledged, except for the rows at the indexes `refused`.
    pub(super) fn add(&self, batch: &SourceBatch, refused: BTreeSet<usize>, reported: Option<u64>) {
        if reported == Some(0) {
            self.checked.add((batch.lines.len() - refused.len()) as u64);
        } else {
            let batch = batch.clone();
            self.unchecked.lock().push(Unchecked {
                batch,
                refused,
                reported,
            });
        }
    }

    /// Counts the expired rows of the batches that were added since the last call.
    pub(super) async fn check(&self, client: &PublicClient, totals: &LoadTotals) {
        let unchecked = std::mem::take(&mut *self.unchecked.lock());
        for Unchecked {
            batch,
            refused,
            reported,
        } in unchecked
        {
            let counted = self.horizon(client).await.map(|horizon| {
                if totals.times.lock().begins_before(horizon) {
                    batch.without(&refused).readings_before(horizon)
                } else {
                    0
                }
            });
            // The horizon may have risen since it was read.
            if let Some(expired) = counted.max(reported) {
                self.checked.add((batch.lines.len() - refused.len()) as u64);
                self.expired.add(expired);
            }
        }
    }

    /// The number of expired rows, if all `accepted` rows were checked.
    pub(super) fn count(&self, accepted: u64) -> Option<u64> {
        (self.checked.get() == accepted).then(|| self.expired.get())
    }
}
