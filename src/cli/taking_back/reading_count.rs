//! Counts a tenant's readings for the question of `headcount erase`.
//!
//! Invariant: the number is that of the ids which count in any meter, or is marked as a lower
//! bound. The dashboard's `taking-back.js` counts in the same way.

use std::collections::BTreeSet;
use std::fmt;

use headcount_client::{
    ClientError, MeterParams, MeterTenants, PublicClient, ReadingsParams, UsageParams,
};
use indicatif::HumanCount;
use jiff::{SignedDuration, Timestamp};

/// The service counts only by meter, so up to this many entries are listed.
const LISTED_ENTRIES_MAX: usize = 10_000;
/// Of a longer list, this many meters are counted, and the greatest count is a lower bound.
const COUNTED_METERS_MAX: usize = 16;
/// No reading is dated earlier, or further ahead of the clock.
const EARLIEST: &str = "1980-01-01T00:00:00Z";
const AHEAD_MAX: SignedDuration = SignedDuration::from_hours(48);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadingCount {
    Exactly(u64),
    AtLeast(u64),
}

impl fmt::Display for ReadingCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Exactly(count) => HumanCount(count).fmt(f),
            Self::AtLeast(count) => write!(f, "at least {}", HumanCount(count)),
        }
    }
}

pub(super) async fn count_readings(
    client: &PublicClient,
    tenant: &str,
) -> Result<ReadingCount, ClientError> {
    let params = ReadingsParams::default().limit(LISTED_ENTRIES_MAX);
    let mut ids = BTreeSet::new();
    let mut meters = BTreeSet::new();
    let mut entries = 0;
    let mut hashed = 0;
    let mut is_exact = true;
    let mut cursor = None;
    let horizon = loop {
        let page = client.readings_page_with(tenant, &params, cursor.as_deref());
        let page = page.await?;
        for reading in page.readings()? {
            entries += 1;
            hashed += u64::from(reading.id.is_none());
            ids.extend(reading.id);
            meters.extend(reading.values.into_keys());
        }
        (is_exact, cursor) = (is_exact && page.exact, page.next_cursor);
        if cursor.is_none() && is_exact {
            return Ok(ReadingCount::Exactly(ids.len() as u64 + hashed));
        } else if cursor.is_none() || entries >= LISTED_ENTRIES_MAX {
            break page.expired_before;
        }
    };
    let period = UsageParams::new(horizon.as_deref().unwrap_or(EARLIEST))
        .to(format!("{:.0}", Timestamp::now() + AHEAD_MAX))
        .measure("count");
    let only = MeterTenants::One(tenant.to_owned());
    let mut least = ids.len() as u64 + hashed;
    for meter in meters.into_iter().take(COUNTED_METERS_MAX) {
        let params = MeterParams::new(meter, period.clone());
        let page = client.meter_page_with(&only, &params, None).await?;
        let total = page
            .tenants
            .first()
            .and_then(|usage| usage.total.as_ref()?.parse().ok());
        least = least.max(total.unwrap_or(0));
    }
    Ok(ReadingCount::AtLeast(least))
}
