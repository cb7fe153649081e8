//! Reads how much of each meter an expiry would remove, keep and carry.
//!
//! Invariant: nothing is written, and only the amounts of [listed](crate::listed) tenants stay in
//! memory.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_model::Decimal;
use jiff::Timestamp;

use crate::carry::{Wallets, check_flags};
use crate::error::Error;
use crate::expiry::{END_OF_TIME, ExpiryMeter, HorizonRise, params};
use crate::hidden::Hidden;
use crate::listed::ListedAmounts;
use crate::names::{self, Chosen};
use crate::plan::{ExpiringAmounts, MeterSplit};

/// Meters that are read at once.
const METERS_AT_ONCE_MAX: usize = 4;

pub(crate) struct ExpirySurvey {
    pub splits: Vec<MeterSplit>,
    /// Names the tenants that may have further meters.
    pub unchecked: Option<String>,
}

/// Splits the meters at the new horizon. Returns `None` if the service can't list them.
pub(crate) async fn survey(expiry: &HorizonRise<'_>) -> Result<Option<ExpirySurvey>, Error> {
    let options = expiry.options;
    let Some(Chosen {
        meters,
        listed,
        unchecked,
    }) = names::read(expiry).await?
    else {
        return Ok(None);
    };
    check_flags(&options.carry, &meters)?;
    let listed = ListedAmounts::read(expiry, &listed).await?;
    let splits = stream::iter(meters.iter().enumerate()).map(|(index, names)| {
        let number = index + 1;
        let all = meters.len();
        (expiry.on_stage)(format!("counting the amounts of meter {number} of {all}"));
        split(expiry, names, names.is_listed.then_some(&listed))
    });
    let mut splits: Vec<_> = splits.buffered(METERS_AT_ONCE_MAX).try_collect().await?;
    // Until a purge, the service still names the meters of earlier expiries.
    splits.retain(|split| split.expiring.count + split.staying.count > Decimal::ZERO);
    Ok(Some(ExpirySurvey { splits, unchecked }))
}

async fn split(
    expiry: &HorizonRise<'_>,
    names: &ExpiryMeter,
    listed: Option<&[ListedAmounts; 2]>,
) -> Result<MeterSplit, Error> {
    let meter = &names.name;
    let mut split = MeterSplit {
        meter: meter.clone(),
        wallets: Wallets::survey(expiry, names).await?,
        ..MeterSplit::default()
    };
    let options = expiry.options;
    let may_be_negative = options.allow_negative.contains(meter);
    let mut credits = BTreeMap::new();
    let note_credit = |tenant: &str, sum| {
        credits.extend((sum < Decimal::ZERO).then(|| (tenant.to_owned(), sum)));
    };
    split.staying = match listed {
        Some([_, staying]) => total_of(staying, meter, note_credit),
        None => amounts(expiry, names, [expiry.horizon, END_OF_TIME], note_credit).await?,
    };
    let note = |tenant: &str, sum: Decimal| {
        // A purchase that stays would no longer pay for the usage that expires.
        let credit = credits.get(tenant).filter(|_| sum > Decimal::ZERO);
        if !may_be_negative {
            split.note_expiring_sum(tenant, credit.map_or(sum, |credit| *credit + sum));
        }
    };
    split.expiring = match listed {
        Some([expiring, _]) => total_of(expiring, meter, note),
        None => amounts(expiry, names, [expiry.start, expiry.horizon], note).await?,
    };
    // Only a negative amount or a carry can hide a loss.
    let may_hide = split.wallets.is_some()
        || listed.is_none_or(|[expiring, _]| expiring.of(meter).any(|(_, own)| own.has_negative));
    if split.expiring.count > Decimal::ZERO && options.finds_objections && may_hide {
        split.hidden = Hidden::read(expiry, names, split.wallets.as_ref()).await?;
    }
    Ok(split)
}

/// Like [`amounts`], from the lists.
fn total_of(
    listed: &ListedAmounts,
    meter: &str,
    mut each_sum: impl FnMut(&str, Decimal),
) -> ExpiringAmounts {
    let mut total = ExpiringAmounts::default();
    for (tenant, own) in listed.of(meter) {
        each_sum(tenant, own.amounts.sum);
        total.count = total.count + own.amounts.count;
        total.sum = total.sum + own.amounts.sum;
    }
    total
}

/// Reads a period of a meter, and passes each tenant's sum to `each_sum`.
async fn amounts(
    expiry: &HorizonRise<'_>,
    meter: &ExpiryMeter,
    [from, to]: [Timestamp; 2],
    each_sum: impl FnMut(&str, Decimal),
) -> Result<ExpiringAmounts, Error> {
    let pages =
        |measure| expiry.pages_of(&meter.owners, params(&meter.name, measure, from, to), &[]);
    let count = pages("count").total(|_, _| {}).await?;
    if count == Decimal::ZERO {
        return Ok(ExpiringAmounts::default());
    }
    let sum = pages("sum").total(each_sum).await?;
    Ok(ExpiringAmounts { count, sum })
}
