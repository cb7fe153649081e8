//! Posts the changes of a carry.
//!
//! Invariant: no balance is ever too high. With one partition a post is atomic, so a wallet's
//! changes share one request. Otherwise a step begins only after every reading of the earlier steps
//! counts. An acknowledgement alone does not prove that, because an id may be voided or outranked.
//! Every attempt at a post follows a check that the horizon and the pairs are those of the plan,
//! because another run may finish while this one waits out an outage.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::{ClientError, Reading, ReadingLookup};
use jiff::Timestamp;

use super::expected::{ExpectedHalves, FoundHalf};
use super::pairs::{CarryStep, HalfChange, final_changes};
use crate::error::Error;
use crate::expiry::{HorizonRise, amount};

/// Keeps the URL of a lookup below the 8 KiB that many proxies allow.
const LOOKUP_IDS_MAX: usize = 48;
const LOOKUPS_AT_ONCE_MAX: usize = 16;
/// The wallets that are posted together. In steps, each is too low from its first step to its last,
/// so a step must take only one post and one round of lookups.
const WALLETS_MAX: usize = LOOKUPS_AT_ONCE_MAX;
/// The largest post that is atomic. A coordinator splits what exceeds the broker's
/// `max_message_size`, which must be at least 16 KiB.
const ATOMIC_BYTES_MAX: usize = 8 << 10;
/// A check that had to wait is repeated, because its first answers are old. The limit lets a carry
/// advance on a service that fails a share of all requests.
const CHECKS_MAX: usize = 3;

/// The meter whose wallets are carried, and the dimensions of the wallets' values.
#[derive(Clone, Copy)]
pub(super) struct Carried<'a> {
    pub meter: &'a str,
    pub names: &'a [String],
}

impl Carried<'_> {
    fn body(self, changes: &[&HalfChange], revision: u64) -> Bytes {
        // Serializing fails only for maps with keys that are not strings.
        let line = |reading: Reading| serde_json::to_string(&reading).unwrap_or_default() + "\n";
        let reading =
            |change: &&HalfChange| change.reading(self.meter, self.names).revision(revision);
        let lines = changes.iter().map(reading).map(line);
        lines.collect::<String>().into()
    }
}

/// How a request with changes has ended.
enum Sent {
    /// The response proves that all readings count. A cluster's response can't.
    Counts,
    Acknowledged,
    /// The service asks for smaller requests.
    TooLarge,
}

pub(super) struct Poster<'a> {
    expiry: &'a HorizonRise<'a>,
    /// Whether the service has one partition.
    are_posts_atomic: bool,
    /// The greatest revision that was posted or seen.
    revision: u64,
}

impl<'a> Poster<'a> {
    pub(super) async fn new(expiry: &'a HorizonRise<'a>) -> Result<Self, ClientError> {
        // The scopes of an expiry allow this route, which names partitions if there are several.
        let status = || expiry.service.api.purge_status();
        let counters = expiry.service.retried(status).await?.counters;
        let is_undivided = counters.iter().all(|counter| counter.partition.is_none());
        Ok(Self {
            expiry,
            are_posts_atomic: is_undivided && !counters.is_empty(),
            revision: 0,
        })
    }

    pub(super) async fn post(
        &mut self,
        carried: Carried<'_>,
        changes: &[HalfChange],
    ) -> Result<(), Error> {
        let wallets = changes.chunk_by(|one, next| one.wallet == next.wallet);
        let wallets: Vec<_> = wallets.collect();
        let mut left = &wallets[..];
        let mut wallets_max = WALLETS_MAX;
        // After a request that timed out, a smaller one may find its changes stored.
        let mut unanswered = Vec::new();
        while !left.is_empty() {
            let (batch, rest) = left.split_at(wallets_max.min(left.len()));
            let mut expected = ExpectedHalves::before(batch.iter().copied().flatten());
            expected.note_sent(&unanswered);
            if self.are_posts_atomic {
                let changes = Vec::from_iter(batch.iter().flat_map(|all| final_changes(all)));
                if carried.body(&changes, u64::MAX).len() <= ATOMIC_BYTES_MAX {
                    if self.try_at_once(carried, &changes, &mut expected).await? {
                        left = rest;
                        continue;
                    }
                    unanswered.extend(changes);
                }
                if batch.len() > 1 {
                    wallets_max = batch.len() / 2;
                    continue;
                }
            }
            self.post_in_steps(carried, batch, &mut expected).await?;
            left = rest;
        }
        Ok(())
    }

    /// Posts the changes in one request. Returns `false` if they do not fit into one.
    async fn try_at_once<'c>(
        &mut self,
        carried: Carried<'_>,
        changes: &[&'c HalfChange],
        expected: &mut ExpectedHalves<'c>,
    ) -> Result<bool, Error> {
        match self.send(carried, changes, expected).await? {
            Sent::Counts => Ok(true),
            Sent::Acknowledged => self.check(carried, expected).await.map(|_| true),
            Sent::TooLarge => Ok(false),
        }
    }

    async fn post_in_steps<'c>(
        &mut self,
        carried: Carried<'_>,
        wallets: &[&'c [HalfChange]],
        expected: &mut ExpectedHalves<'c>,
    ) -> Result<(), Error> {
        // The check before a request proves that the earlier requests count.
        let mut last = Sent::Counts;
        for step in [CarryStep::RaiseOut, CarryStep::RaiseIn, CarryStep::Lower] {
            let changes = wallets.iter().copied().flatten();
            let due = Vec::from_iter(changes.filter(|change| change.step == step));
            let mut left = &due[..];
            let mut size = due.len();
            while !left.is_empty() {
                let (part, rest) = left.split_at(size.min(left.len()));
                match self.send(carried, part, expected).await? {
                    Sent::TooLarge => size = part.len() / 2,
                    sent => (last, left) = (sent, rest),
                }
            }
        }
        if matches!(last, Sent::Acknowledged) {
            self.check(carried, expected).await?;
        }
        Ok(())
    }

    /// Posts one request, unless the plan is stale.
    async fn send<'c>(
        &mut self,
        carried: Carried<'_>,
        changes: &[&'c HalfChange],
        expected: &mut ExpectedHalves<'c>,
    ) -> Result<Sent, Error> {
        let service = self.expiry.service;
        // Taken before the check, so that a half which is posted after the check outranks this one.
        let now = Timestamp::now().as_millisecond().unsigned_abs();
        // The clock of an earlier run may have been ahead.
        let stored = self.check(carried, expected).await?;
        self.revision = now.max(self.revision.max(stored) + 1);
        let body = carried.body(changes, self.revision);
        let mut retry = service.retry();
        expected.note_sent(changes);
        let outcome = loop {
            let error = match service.api.post_readings(body.clone(), false).await {
                Ok(outcome) => break outcome,
                Err(failed) => failed.error,
            };
            if error.asks_for_halves() && changes.len() > 1 {
                return Ok(Sent::TooLarge);
            }
            retry.after(error).await?;
            self.check(carried, expected).await?;
        };
        if outcome.accepted != changes.len() as u64 {
            return Err(ClientError::Unexpected("it lacks some readings".to_owned()).into());
        }
        expected.note_acknowledged(changes);
        Ok(match outcome.misses {
            Some(misses) if misses.voided + misses.outranked == 0 => Sent::Counts,
            _ => Sent::Acknowledged,
        })
    }

    /// Fails unless the horizon and the halves are as expected. Returns the halves' greatest
    /// revision.
    async fn check(
        &self,
        carried: Carried<'_>,
        expected: &ExpectedHalves<'_>,
    ) -> Result<u64, Error> {
        let ids =
            Vec::from_iter(expected.halves().map(|((wallet, tag), _)| {
                (wallet.tenant.as_str(), wallet.id_of(*tag, carried.names))
            }));
        let mut lookups = Vec::new();
        for _ in 0..CHECKS_MAX {
            let waits = self.expiry.service.waits();
            lookups = self.look_up(&ids).await?;
            // Read last, because a higher horizon also hides halves.
            self.expiry.check_horizon().await?;
            if self.expiry.service.waits() == waits {
                break;
            }
        }
        let mut greatest = 0;
        for (((tenant, id), (_, half)), lookup) in ids.iter().zip(expected.halves()).zip(lookups) {
            let found = match lookup.meters.get(carried.meter) {
                _ if lookup.voided => FoundHalf::Voided,
                None => FoundHalf::Nothing,
                Some(stored) => {
                    greatest = greatest.max(stored.revision);
                    FoundHalf::Amount(amount(Some(&stored.value))?)
                }
            };
            if let Some(why) = half.conflict(found) {
                return Err(Error::Carry(format!(
                    "the reading {id} of the tenant {tenant:?} {why}"
                )));
            }
        }
        Ok(greatest)
    }

    /// Looks up pairs of tenant and id, and keeps their order.
    async fn look_up(&self, ids: &[(&str, String)]) -> Result<Vec<ReadingLookup>, ClientError> {
        let tenants = ids.chunk_by(|one, next| one.0 == next.0);
        stream::iter(tenants.flat_map(|ids| ids.chunks(LOOKUP_IDS_MAX)))
            .map(|ids| self.look_up_in_tenant(ids))
            .buffered(LOOKUPS_AT_ONCE_MAX)
            .try_concat()
            .await
    }

    async fn look_up_in_tenant(
        &self,
        ids: &[(&str, String)],
    ) -> Result<Vec<ReadingLookup>, ClientError> {
        let service = self.expiry.service;
        let tenant = ids[0].0;
        let ids = Vec::from_iter(ids.iter().map(|(_, id)| id.as_str()));
        service
            .retried(|| service.api.lookup_readings(tenant, &ids))
            .await
    }
}
