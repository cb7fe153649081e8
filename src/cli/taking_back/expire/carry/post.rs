//! Posts the changes of a carry.
//!
//! Invariant: no balance is ever too high. With one partition a post is atomic, so a wallet's
//! changes share one request. Otherwise a step begins only after every reading of the earlier steps
//! counts. An acknowledgement alone does not prove that, because an id may be voided or outranked.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::{ClientError, Reading};
use jiff::Timestamp;

use super::super::ExpireError;
use super::super::pages::Service;
use super::pairs::{Change, Step, final_changes};
use crate::cli::client::retry::{Retry, retried};
use crate::cli::output::print::print_error;

/// Keeps the URL of a lookup below the 8 KiB that many proxies allow.
const LOOKUP_IDS_MAX: usize = 48;
const LOOKUPS_AT_ONCE_MAX: usize = 16;
/// The wallets that are posted together. In steps, each is too low from its first step to its last,
/// so a step must take only one post and one round of lookups.
const WALLETS_MAX: usize = LOOKUPS_AT_ONCE_MAX;
/// The largest post that is atomic. A coordinator splits what exceeds the broker's
/// `max_message_size`, which must be at least 16 KiB.
const ATOMIC_BYTES_MAX: usize = 8 << 10;

/// A half of a pair that is about to be posted.
struct Half {
    reading: Reading,
    /// Whether the service must have the reading already.
    is_stored: bool,
}

/// The meter whose wallets are carried, and the dimensions of the wallets' values.
#[derive(Clone, Copy)]
pub(super) struct Carried<'a> {
    pub meter: &'a str,
    pub names: &'a [String],
}

impl Carried<'_> {
    fn half(self, change: &Change) -> Half {
        Half {
            reading: change.reading(self.meter, self.names),
            is_stored: change.replaces,
        }
    }
}

fn body_of(readings: &[Reading]) -> Bytes {
    // Serializing fails only for maps with keys that are not strings.
    let line = |reading| serde_json::to_string(reading).unwrap_or_default() + "\n";
    readings.iter().map(line).collect::<String>().into()
}

pub(super) struct Poster<'a> {
    service: &'a Service<'a>,
    /// Whether the service has one partition.
    are_posts_atomic: bool,
    /// The greatest revision that was posted or seen.
    revision: u64,
}

impl<'a> Poster<'a> {
    pub(super) async fn new(service: &'a Service<'a>) -> Result<Self, ClientError> {
        // The scopes of an expiry allow this route, which names partitions if there are several.
        let status = async || service.client.purge_status().await;
        let counters = retried(service.args.retry, print_error, status)
            .await?
            .counters;
        let is_undivided = counters.iter().all(|counter| counter.partition.is_none());
        Ok(Self {
            service,
            are_posts_atomic: is_undivided && !counters.is_empty(),
            revision: 0,
        })
    }

    pub(super) async fn post(
        &mut self,
        carried: Carried<'_>,
        changes: &[Change],
    ) -> Result<(), ExpireError> {
        let wallets = changes.chunk_by(|one, next| one.wallet == next.wallet);
        let wallets: Vec<_> = wallets.collect();
        let (mut left, mut wallets_max) = (&wallets[..], WALLETS_MAX);
        while !left.is_empty() {
            let (batch, rest) = left.split_at(wallets_max.min(left.len()));
            if self.are_posts_atomic && self.try_at_once(carried, batch).await? {
                left = rest;
            } else if self.are_posts_atomic && batch.len() > 1 {
                wallets_max = batch.len() / 2;
            } else {
                self.post_in_steps(carried, batch).await?;
                left = rest;
            }
        }
        Ok(())
    }

    /// Posts the wallets in one request. Returns `false` if they do not fit into one.
    async fn try_at_once(
        &mut self,
        carried: Carried<'_>,
        wallets: &[&[Change]],
    ) -> Result<bool, ExpireError> {
        let changes = wallets.iter().flat_map(|changes| final_changes(changes));
        let halves: Vec<_> = changes.map(|change| carried.half(change)).collect();
        // If one half were voided or outranked, the other would count alone.
        self.outrank(carried.meter, &halves).await?;
        let readings = self.revised(halves.into_iter().map(|half| half.reading));
        if body_of(&readings).len() > ATOMIC_BYTES_MAX {
            return Ok(false);
        }
        match self.send(&readings).await {
            Err(error) if error.asks_for_halves() => Ok(false),
            sent => self
                .confirm(carried.meter, readings, sent?)
                .await
                .map(|()| true),
        }
    }

    async fn post_in_steps(
        &mut self,
        carried: Carried<'_>,
        wallets: &[&[Change]],
    ) -> Result<(), ExpireError> {
        let changes = || wallets.iter().copied().flatten();
        let replaced = changes().filter(|change| change.replaces);
        let replaced: Vec<_> = replaced.map(|change| carried.half(change)).collect();
        self.outrank(carried.meter, &replaced).await?;
        for step in [Step::RaiseOut, Step::RaiseIn, Step::Lower] {
            let due = changes().filter(|change| change.step == step);
            let readings = self.revised(due.map(|change| carried.half(change).reading));
            let all_count = self.send_in_parts(&readings).await?;
            self.confirm(carried.meter, readings, all_count).await?;
        }
        Ok(())
    }

    /// Makes the next revision exceed the stored ones. The clock of an earlier run may have been
    /// ahead.
    async fn outrank(&mut self, meter: &str, halves: &[Half]) -> Result<(), ExpireError> {
        self.revision = (self.revision).max(self.stored_revision(meter, halves).await?);
        Ok(())
    }

    /// Gives the readings a new revision.
    fn revised(&mut self, readings: impl Iterator<Item = Reading>) -> Vec<Reading> {
        let now = Timestamp::now().as_millisecond().unsigned_abs();
        self.revision = now.max(self.revision + 1);
        (readings.map(|reading| reading.revision(self.revision))).collect()
    }

    /// Checks that the posted readings count, unless the responses have proved that.
    async fn confirm(
        &self,
        meter: &str,
        posted: Vec<Reading>,
        all_count: bool,
    ) -> Result<(), ExpireError> {
        let stored = |reading| Half {
            reading,
            is_stored: true,
        };
        let posted: Vec<_> = posted.into_iter().map(stored).collect();
        if !all_count && self.stored_revision(meter, &posted).await? > self.revision {
            let why = "another program is carrying the same balances; let it finish";
            return Err(ExpireError::Carry(why.to_owned()));
        }
        Ok(())
    }

    /// Does the same as [`Self::send`], in as many requests as the service needs.
    async fn send_in_parts(&self, mut readings: &[Reading]) -> Result<bool, ClientError> {
        let (mut size, mut all_count) = (readings.len(), true);
        while !readings.is_empty() {
            let (part, rest) = readings.split_at(size.min(readings.len()));
            match self.send(part).await {
                Err(error) if error.asks_for_halves() && part.len() > 1 => size = part.len() / 2,
                sent => (all_count, readings) = (sent? && all_count, rest),
            }
        }
        Ok(all_count)
    }

    /// Posts one request. Returns whether the response proves that all readings count. A cluster's
    /// response can't.
    async fn send(&self, readings: &[Reading]) -> Result<bool, ClientError> {
        let Service { client, args, .. } = self.service;
        let (body, mut retry) = (body_of(readings), Retry::new(args.retry));
        loop {
            match client.post_readings(body.clone(), false).await {
                Ok(outcome) if outcome.accepted != readings.len() as u64 => {
                    return Err(ClientError::Unexpected("it lacks some readings".to_owned()));
                }
                Ok(outcome) => {
                    self.service.progress.tick();
                    return Ok(outcome.misses.is_some_and(|m| m.voided + m.outranked == 0));
                }
                Err(failed) if failed.error.asks_for_halves() && readings.len() > 1 => {
                    return Err(failed.error);
                }
                Err(failed) => retry.after(failed.error, print_error).await?,
            }
        }
    }

    /// The greatest stored revision of the halves. A voided id is an error, and so is a missing one
    /// that must be stored.
    async fn stored_revision(&self, meter: &str, halves: &[Half]) -> Result<u64, ExpireError> {
        let tenants = halves.chunk_by(|a, b| a.reading.tenant == b.reading.tenant);
        stream::iter(tenants.flat_map(|halves| halves.chunks(LOOKUP_IDS_MAX)))
            .map(|halves| self.look_up(meter, halves))
            .buffer_unordered(LOOKUPS_AT_ONCE_MAX)
            .try_fold(0, async |greatest, revision| Ok(revision.max(greatest)))
            .await
    }

    async fn look_up(&self, meter: &str, halves: &[Half]) -> Result<u64, ExpireError> {
        let Service { client, args, .. } = self.service;
        let tenant = &halves[0].reading.tenant;
        let ids: Vec<_> = halves.iter().map(|half| half.reading.id.as_str()).collect();
        let lookup = async || client.lookup_readings(tenant, &ids).await;
        let found = retried(args.retry, print_error, lookup).await?;
        self.service.progress.tick();
        let mut greatest = 0;
        for (half, found) in halves.iter().zip(&found) {
            let id = &half.reading.id;
            let why = match found.meters.get(meter) {
                _ if found.voided => "is voided, so choose another date",
                None if !half.is_stored => continue,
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
