//! Reads how much of each meter an expiry would remove, keep and carry.
//!
//! Invariant: nothing is written, and no tenant's amounts stay in memory.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_model::Decimal;
use jiff::Timestamp;

use super::ExpireError;
use super::carry::{Wallets, check_flags};
use super::hidden::Hidden;
use super::names::{self, Chosen};
use super::pages::{END_OF_TIME, Meter, Service, request};
use super::plan::{Amounts, MeterSplit};

/// Meters that are read at once.
const METERS_AT_ONCE_MAX: usize = 4;

pub(super) struct Survey {
    pub splits: Vec<MeterSplit>,
    /// Names the tenants that may have further meters.
    pub unchecked: Option<String>,
}

/// Splits the meters at the new horizon. Returns `None` if the service can't list them.
pub(super) async fn survey(service: &Service<'_>) -> Result<Option<Survey>, ExpireError> {
    let args = service.args;
    let Some(Chosen { meters, unchecked }) = names::read(service).await? else {
        return Ok(None);
    };
    check_flags(&args.carry, &meters)?;
    let splits = stream::iter(meters.iter().enumerate()).map(|(index, names)| {
        if !args.json {
            let text = format!(
                "counting the amounts of meter {} of {}",
                index + 1,
                meters.len()
            );
            service.progress.show(text);
        }
        split(service, names)
    });
    let mut splits: Vec<_> = splits.buffered(METERS_AT_ONCE_MAX).try_collect().await?;
    // Until a purge, the service still names the meters of earlier expiries.
    splits.retain(|split| split.expiring.count + split.staying.count > Decimal::ZERO);
    Ok(Some(Survey { splits, unchecked }))
}

async fn split(service: &Service<'_>, names: &Meter) -> Result<MeterSplit, ExpireError> {
    let meter = &names.name;
    let mut split = MeterSplit {
        meter: meter.clone(),
        wallets: Wallets::survey(service, names).await?,
        ..MeterSplit::default()
    };
    let args = service.args;
    let may_be_negative = args.allow_negative.contains(meter);
    let mut credits = BTreeMap::new();
    let note_credit = |tenant: &str, sum| {
        credits.extend((sum < Decimal::ZERO).then(|| (tenant.to_owned(), sum)));
    };
    split.staying = amounts(service, meter, [service.horizon, END_OF_TIME], note_credit).await?;
    let note = |tenant: &str, sum: Decimal| {
        // A purchase that stays would no longer pay for the usage that expires.
        let credit = credits.get(tenant).filter(|_| sum > Decimal::ZERO);
        if !may_be_negative {
            split.note_expiring_sum(tenant, credit.map_or(sum, |credit| *credit + sum));
        }
    };
    split.expiring = amounts(service, meter, [service.start, service.horizon], note).await?;
    if split.expiring.count > Decimal::ZERO && (args.json || !args.force) {
        split.hidden = Hidden::read(service, names, split.wallets.as_ref()).await?;
    }
    Ok(split)
}

/// Reads a period of a meter, and passes each tenant's sum to `each_sum`.
async fn amounts(
    service: &Service<'_>,
    meter: &str,
    [from, to]: [Timestamp; 2],
    each_sum: impl FnMut(&str, Decimal),
) -> Result<Amounts, ExpireError> {
    let pages = |measure| service.pages(request(meter, measure, from, to));
    let count = pages("count").total(|_, _| {}).await?;
    if count == Decimal::ZERO {
        return Ok(Amounts::default());
    }
    let sum = pages("sum").total(each_sum).await?;
    Ok(Amounts { count, sum })
}
