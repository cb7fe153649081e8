//! Reads how much of each meter an expiry would remove and keep.
//!
//! Invariant: every page is strong and exact. Memory does not grow with the tenants, and no request
//! covers more than a page of tenants, so the service's time limit for totals does not apply.

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::{
    ClientError, MeterRequest, MeterTenants, PublicClient, ReadError, UsageRequest,
};
use headcount_model::Decimal;
use jiff::Timestamp;

use super::plan::{Amounts, MeterSplit};
use super::{ExpireArgs, ExpireError};
use crate::cli::retry::{retried, warn};
use crate::cli::taking_back::progress::Progress;
use crate::cli::usage::read_shrinking;

/// Meters that are read at once.
const METERS_AT_ONCE_MAX: usize = 4;
const PAGE_TENANTS_MAX: usize = 1_000;
/// Later than every reading. The default end of a period would miss readings dated ahead.
const END_OF_TIME: &str = "9999-01-01T00:00:00Z";

/// Splits every meter at `horizon`. Returns `None` if the service can't list all meters.
pub(super) async fn survey(
    client: &PublicClient,
    args: &ExpireArgs,
    current: Option<Timestamp>,
    horizon: Timestamp,
) -> Result<Option<Vec<MeterSplit>>, ExpireError> {
    let reader = Reader {
        client,
        args,
        progress: Progress::after_delay(),
        start: current.unwrap_or(Timestamp::UNIX_EPOCH).to_string(),
        horizon: horizon.to_string(),
    };
    let list = async || match client.all_meters("").await {
        Err(ReadError::Request(error)) => Err(error),
        listed => Ok(listed.ok()),
    };
    let Some(meters) = retried(args.retry, |text| warn(text, args.json), list).await? else {
        return Ok(None);
    };
    let splits = stream::iter(meters.iter().enumerate()).map(|(index, names)| {
        if !args.json {
            let text = format!(
                "counting the amounts of meter {} of {}",
                index + 1,
                meters.len()
            );
            reader.progress.show(text);
        }
        reader.split(&names.meter)
    });
    let mut splits: Vec<_> = splits.buffered(METERS_AT_ONCE_MAX).try_collect().await?;
    // Until a purge, the service still names the meters of earlier expiries.
    splits.retain(|split| split.expiring.count + split.staying.count > Decimal::ZERO);
    Ok(Some(splits))
}

struct Reader<'a> {
    client: &'a PublicClient,
    args: &'a ExpireArgs,
    progress: Progress,
    /// The earliest instant that has not expired yet.
    start: String,
    horizon: String,
}

impl Reader<'_> {
    async fn split(&self, meter: &str) -> Result<MeterSplit, ExpireError> {
        let mut split = MeterSplit {
            meter: meter.to_owned(),
            ..MeterSplit::default()
        };
        let note = |tenant: &str, sum| split.note_expiring_sum(tenant, sum);
        let expiring = self
            .amounts(meter, [&self.start, &self.horizon], note)
            .await?;
        let staying = self
            .amounts(meter, [&self.horizon, END_OF_TIME], |_, _| {})
            .await?;
        Ok(MeterSplit {
            expiring,
            staying,
            ..split
        })
    }

    /// Reads a period of a meter, and passes each tenant's sum to `each_sum`.
    async fn amounts(
        &self,
        meter: &str,
        [from, to]: [&str; 2],
        each_sum: impl FnMut(&str, Decimal),
    ) -> Result<Amounts, ExpireError> {
        let request = |measure: &str| MeterRequest {
            meter: meter.to_owned(),
            period: UsageRequest {
                from: from.to_owned(),
                to: Some(to.to_owned()),
                measure: Some(measure.to_owned()),
                consistency: Some("strong".to_owned()),
                ..UsageRequest::default()
            },
            ..MeterRequest::default()
        };
        let count = self.total(&request("count"), |_, _| {}).await?;
        if count == Decimal::ZERO {
            return Ok(Amounts::default());
        }
        let sum = self.total(&request("sum"), each_sum).await?;
        Ok(Amounts { count, sum })
    }

    /// Adds up the pages of an invoice run.
    async fn total(
        &self,
        request: &MeterRequest,
        mut each: impl FnMut(&str, Decimal),
    ) -> Result<Decimal, ExpireError> {
        let tenants = MeterTenants::All {
            prefix: String::new(),
            at_least: None,
        };
        let tell = |text: &str| warn(text, self.args.json);
        let (mut total, mut cursor, mut limit) = (Decimal::ZERO, None::<String>, PAGE_TENANTS_MAX);
        loop {
            let read = async |limit| {
                let request = MeterRequest {
                    limit: Some(limit),
                    ..request.clone()
                };
                self.client
                    .meter_page(&tenants, &request, cursor.as_deref())
                    .await
            };
            let page = read_shrinking(self.args.retry, true, &mut limit, tell, read).await?;
            if !page.exact {
                return Err(ExpireError::NotExact);
            }
            for row in &page.tenants {
                let amount = Decimal::sum(row.total.as_deref().unwrap_or_default())
                    .map_err(|why| ClientError::Unexpected(format!("a total {why}")))?;
                each(&row.tenant, amount);
                total = total + amount;
            }
            self.progress.tick();
            (cursor, limit) = (page.next_cursor, PAGE_TENANTS_MAX.min(2 * limit));
            if cursor.is_none() {
                return Ok(total);
            }
        }
    }
}
