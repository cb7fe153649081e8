//! Counts the acknowledged rows of a load that are dated before the horizon.
//!
//! Invariant: the count covers every acknowledged row, or is unknown. The horizon is read at most
//! once, and only when needed.

use headcount_client::PublicClient;
use headcount_model::Horizon;
use jiff::Timestamp;
use tokio::sync::OnceCell;

use super::summary::Total;
use crate::cli::status::in_time;

#[derive(Default)]
pub(super) struct ExpiredRows {
    horizon: OnceCell<Option<Horizon>>,
    checked: Total,
    expired: Total,
}

impl ExpiredRows {
    /// The service's horizon, or `None` if it can't be read: a key for loading need not read.
    pub(super) async fn horizon(&self, client: &PublicClient) -> Option<Horizon> {
        let read = async || {
            let answer = in_time(client.horizon()).await.ok()?;
            let ms = match answer.exact.then_some(answer.expired_before)? {
                Some(text) => text.parse::<Timestamp>().ok()?.as_millisecond(),
                None => return Some(Horizon::NONE),
            };
            u64::try_from(ms).ok().map(Horizon::at_ms)
        };
        *self.horizon.get_or_init(read).await
    }

    pub(super) fn add(&self, checked: u64, expired: u64) {
        self.checked.add(checked);
        self.expired.add(expired);
    }

    /// The number of expired rows, if all `accepted` rows were checked.
    pub(super) fn count(&self, accepted: u64) -> Option<u64> {
        (self.checked.get() == accepted).then(|| self.expired.get())
    }
}
