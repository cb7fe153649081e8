//! Posts the changes of a carry.
//!
//! Invariant: a step begins only after every reading of the earlier steps counts. An
//! acknowledgement alone does not prove that, because an id may be voided or outranked.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::{ClientError, Reading};
use jiff::Timestamp;

use super::super::ExpireError;
use super::super::pages::Service;
use super::pairs::{Change, Step};
use crate::cli::client::retry::{Retry, retried};
use crate::cli::output::print::print_error;

/// Keeps the URL of a lookup below the 8 KiB that many proxies allow.
const LOOKUP_IDS_MAX: usize = 48;
const LOOKUPS_AT_ONCE_MAX: usize = 16;

pub(super) struct Poster<'a> {
    service: &'a Service<'a>,
    /// The greatest revision that was posted or seen.
    revision: u64,
}

impl<'a> Poster<'a> {
    pub(super) fn new(service: &'a Service<'a>) -> Self {
        Self {
            service,
            revision: 0,
        }
    }

    /// `names` are the dimensions of the wallets' values.
    pub(super) async fn post(
        &mut self,
        meter: &str,
        names: &[String],
        changes: &[Change],
    ) -> Result<(), ExpireError> {
        let reading = |change: &Change| change.reading(meter, names);
        // The clock of an earlier run may have been ahead.
        let replaced: Vec<_> = changes.iter().filter(|c| c.replaces).map(reading).collect();
        self.revision = self
            .revision
            .max(self.stored_revision(meter, &replaced).await?);
        for step in [Step::RaiseOut, Step::RaiseIn, Step::Lower] {
            let now = Timestamp::now().as_millisecond().unsigned_abs();
            self.revision = now.max(self.revision + 1);
            let due = changes.iter().filter(|change| change.step == step);
            let due: Vec<_> = due
                .map(|change| reading(change).revision(self.revision))
                .collect();
            if !self.send(&due).await? && self.stored_revision(meter, &due).await? > self.revision {
                let why = "another program is carrying the same balances; let it finish";
                return Err(ExpireError::Carry(why.to_owned()));
            }
        }
        Ok(())
    }

    /// Returns whether the responses prove that all readings count. A cluster's responses can't.
    async fn send(&self, mut readings: &[Reading]) -> Result<bool, ClientError> {
        let Service { client, args, .. } = self.service;
        let (mut size, mut all_count, mut retry) = (readings.len(), true, Retry::new(args.retry));
        while !readings.is_empty() {
            let (part, rest) = readings.split_at(size.min(readings.len()));
            // Serializing fails only for maps with keys that are not strings.
            let line = |reading| serde_json::to_string(reading).unwrap_or_default() + "\n";
            let body = Bytes::from(part.iter().map(line).collect::<String>());
            match client.post_readings(body, false).await {
                Ok(outcome) if outcome.accepted != part.len() as u64 => {
                    return Err(ClientError::Unexpected("it lacks some readings".to_owned()));
                }
                Ok(outcome) => {
                    all_count &= outcome.misses.is_some_and(|m| m.voided + m.outranked == 0);
                    (readings, retry) = (rest, Retry::new(args.retry));
                }
                Err(failed) if failed.error.asks_for_halves() && part.len() > 1 => {
                    size = part.len() / 2;
                }
                Err(failed) => retry.after(failed.error, print_error).await?,
            }
        }
        Ok(all_count)
    }

    /// The greatest stored revision of the ids of `readings`. A voided or absent id is an error.
    async fn stored_revision(&self, meter: &str, readings: &[Reading]) -> Result<u64, ExpireError> {
        let tenants = readings.chunk_by(|a, b| a.tenant == b.tenant);
        stream::iter(tenants.flat_map(|readings| readings.chunks(LOOKUP_IDS_MAX)))
            .map(|readings| self.look_up(meter, readings))
            .buffer_unordered(LOOKUPS_AT_ONCE_MAX)
            .try_fold(0, async |greatest, revision| Ok(revision.max(greatest)))
            .await
    }

    async fn look_up(&self, meter: &str, readings: &[Reading]) -> Result<u64, ExpireError> {
        let Service { client, args, .. } = self.service;
        let tenant = &readings[0].tenant;
        let ids: Vec<_> = readings.iter().map(|reading| reading.id.as_str()).collect();
        let lookup = async || client.lookup_readings(tenant, &ids).await;
        let found = retried(args.retry, print_error, lookup).await?;
        self.service.progress.tick();
        let mut greatest = 0;
        for (id, found) in ids.iter().zip(&found) {
            let why = match found.meters.get(meter) {
                _ if found.voided => "is voided, so choose another date",
                // Posting this id would add to the stored half, instead of replacing that half.
                None => {
                    "is missing; if your own job posts pairs with other ids, let that job finish"
                }
                Some(value) => {
                    greatest = greatest.max(value.revision);
                    continue;
                }
            };
            return Err(ExpireError::Carry(format!(
                "the reading {id} of the tenant {tenant:?} {why}"
            )));
        }
        Ok(greatest)
    }
}
