//! `expire --carry`: moves balances across the new horizon
//! (docs/internals/deletion.md#carried-balances).
//!
//! Invariant: the service's readings are the only state, so any run continues any other. A carry
//! succeeds only if a last read of all wallets finds nothing to change.

mod expected;
mod pairs;
mod post;
mod read;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use headcount_model::{DIMENSIONS_MAX, Decimal};

use self::pairs::{Planner, WalletBalance};
use self::post::{Carried, Poster};
use self::read::{EarlierCarries, Statements};
use crate::error::Error;
use crate::expiry::{ExpiryMeter, HorizonRise};
use crate::options::Carry;

/// The changes that are planned before they are posted. One wallet's changes may exceed the limit.
const BATCH_CHANGES_MAX: usize = 10_000;
/// The reads of all wallets after the confirmation. Without late readings, two are enough.
const PASSES_MAX: usize = 5;
/// The balances that are named for each meter.
pub(crate) const NAMED_BALANCES_MAX: usize = 20;
/// The balances that a dry run names for each meter.
const DRY_RUN_BALANCES_MAX: usize = 1_000;

/// A balance that is carried.
pub struct NamedBalance {
    /// The wallet's tenant.
    pub tenant: String,
    /// The wallet's dimensions by name.
    pub dimensions: BTreeMap<String, String>,
    /// The wallet's sum at the new horizon.
    pub sum: Decimal,
}

/// The result of a pass over all wallets of a meter.
#[derive(Default)]
pub struct Tally {
    /// The first balances that are not 0.
    pub named: Vec<NamedBalance>,
    /// The number of further such balances.
    pub unnamed: u64,
    /// Whether a pair was incomplete, or an expiring sum was not 0.
    pub(crate) was_unsettled: bool,
    /// How many halves of earlier attempts expire, and how many stay.
    pub(crate) halves: [i64; 2],
}

/// A meter that `--carry` names, or that has been carried before.
pub struct Wallets {
    /// The given flag, or else the flag that would continue the previous carry.
    pub flag: Carry,
    pub(crate) is_requested: bool,
    /// The dimensions of the previous carry that the flag lacks.
    pub(crate) dropped: Vec<String>,
    /// The balances.
    pub tally: Tally,
    history: EarlierCarries,
}

impl Wallets {
    /// Reads what a carry of the meter would do.
    pub(crate) async fn survey(
        expiry: &HorizonRise<'_>,
        names: &ExpiryMeter,
    ) -> Result<Option<Self>, Error> {
        let options = expiry.options;
        let requested = options.carry.iter().find(|flag| flag.meter == names.name);
        if requested.is_none() && !options.finds_objections {
            return Ok(None);
        }
        let history = EarlierCarries::read(expiry, names).await?;
        if requested.is_none() && history.tags.is_empty() {
            return Ok(None);
        }
        let previous = || history.dimensions.iter().cloned();
        let flag = requested.cloned().unwrap_or_else(|| Carry {
            meter: names.name.clone(),
            dimensions: previous().collect(),
            merges_others: false,
        });
        let mut wallets = Self {
            dropped: previous()
                .filter(|name| !flag.dimensions.contains(name))
                .collect(),
            flag,
            is_requested: requested.is_some(),
            tally: Tally::default(),
            history,
        };
        wallets.tally = wallets.pass(expiry, None).await?;
        Ok(Some(wallets))
    }

    /// Plans the changes of all wallets, and posts them if there is a `poster`.
    async fn pass(
        &self,
        expiry: &HorizonRise<'_>,
        mut poster: Option<&mut Poster<'_>>,
    ) -> Result<Tally, Error> {
        let Carry {
            meter, dimensions, ..
        } = &self.flag;
        // With the dropped dimensions last, the wallets that are merged are adjacent.
        let names = [&dimensions[..], &self.dropped].concat();
        if names.len() >= DIMENSIONS_MAX {
            return Err(Error::Carry(format!(
                "{} and the previous carry have too many dimensions together; drop the old \
                 dimensions in one expiry, and add the new ones in the next",
                self.flag
            )));
        }
        let named_max = if expiry.options.dry_run {
            DRY_RUN_BALANCES_MAX
        } else {
            NAMED_BALANCES_MAX
        };
        let mut statements = Statements::new(expiry, meter, &names, &self.history);
        let mut planner = Planner::new(expiry.horizon, dimensions.len());
        let mut tally = Tally::default();
        loop {
            let statement = statements.next().await?;
            let finished = match &statement {
                Some(statement) => planner.add(statement),
                None => planner.finish(),
            };
            if let Some(balance) = finished.filter(|balance| balance.sum != Decimal::ZERO) {
                self.note(balance, &mut tally, named_max)?;
            }
            if statement.is_none() || planner.changes.len() >= BATCH_CHANGES_MAX {
                tally.was_unsettled |= !planner.changes.is_empty();
                if let Some(poster) = &mut poster {
                    let names = &names;
                    poster
                        .post(Carried { meter, names }, &planner.changes)
                        .await?;
                }
                planner.changes.clear();
            }
            if statement.is_none() {
                tally.halves = planner.halves;
                return Ok(tally);
            }
        }
    }

    fn note(
        &self,
        balance: WalletBalance,
        tally: &mut Tally,
        named_max: usize,
    ) -> Result<(), Error> {
        if let Some(why) = balance.obstacle() {
            if self.is_requested {
                let flag = &self.flag;
                let tenant = balance.wallet.tenant;
                return Err(Error::Carry(format!("{flag}: the tenant {tenant:?} {why}")));
            }
            tally.was_unsettled = true;
        }
        if tally.named.len() < named_max {
            tally.named.push(NamedBalance {
                dimensions: balance.wallet.dimensions(&self.flag.dimensions),
                tenant: balance.wallet.tenant,
                sum: balance.sum,
            });
        } else {
            tally.unnamed += 1;
        }
        Ok(())
    }
}

/// Checks each flag against the service's meters, and against the other flags.
pub(crate) fn check_flags(flags: &[Carry], meters: &[ExpiryMeter]) -> Result<(), Error> {
    for flag in flags {
        let refuse = |why: &str| Err(Error::Carry(format!("{flag}: {why}")));
        let Some(names) = meters.iter().find(|names| names.name == flag.meter) else {
            return refuse("no reading has this meter, so check the name and --url");
        };
        if let Some(name) = flag
            .dimensions
            .iter()
            .find(|name| !names.dimensions.contains(*name))
        {
            return refuse(&format!(
                "the meter has no dimension {name:?}, so check the name"
            ));
        } else if flags
            .iter()
            .any(|other| other.meter == flag.meter && other != flag)
        {
            return refuse("name the meter once, with all its dimensions, as in credits:team,user");
        }
    }
    Ok(())
}

/// Posts pairs until every expiring sum of `meters` is 0.
pub(crate) async fn carry(expiry: &HorizonRise<'_>, meters: &[&Wallets]) -> Result<(), Error> {
    if meters.is_empty() {
        return Ok(());
    }
    let mut poster = Poster::new(expiry).await?;
    for _ in 0..PASSES_MAX {
        let mut has_posted = false;
        for wallets in meters {
            (expiry.on_stage)(format!("carrying the balances of {}", wallets.flag.meter));
            has_posted |= wallets.pass(expiry, Some(&mut poster)).await?.was_unsettled;
        }
        if !has_posted {
            return Ok(());
        }
    }
    let why = "the expiring sums keep changing; stop the program that posts old readings";
    Err(Error::Carry(why.to_owned()))
}
