//! The reads that a closing makes.
//!
//! Invariant: every read is strong, and fails unless its answer is exact.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::command::{ListPages, MeterList, PageSize, ServiceClient};
use headcount_client::{
    ClientError, MeterNames, MeterParams, MeterTenants, ReadError, ReadingLookup, ReadingsPage,
    ReadingsParams, TenantsParams, UsageParams,
};
use headcount_model::{Aggregate, Decimal, TENANT_CHARS_MAX};
use jiff::Timestamp;

use crate::error::Error;
use crate::format::manifest::FolderTenants;

/// How many tenants or totals are read concurrently.
pub(crate) const PARALLEL_MAX: usize = 4;
const STRONG: &str = "strong";
/// Limits on a lookup's ids and their size in the URL. Proxies often refuse more than 8 KiB.
const LOOKUP_IDS_MAX: usize = 256;
const LOOKUP_BYTES_MAX: usize = 4 << 10;
/// The largest page of tenants for which the service needs no permit.
const PAGE_TENANTS_MAX: usize = 1_000;
/// The greatest `limit` of a meter. Each page of groups scans the whole period.
const PAGE_ROWS_MAX: usize = 10_000;
/// The default end of a period would miss readings dated ahead.
pub(crate) const END_OF_TIME: &str = "9999-01-01T00:00:00Z";
/// Follows a folder's prefix in the name of a tenant that no key is meant for.
const IMPROBABLE_NAME: &str = "¤headcount-close";

/// One measure of one meter between two instants.
#[derive(Clone, Copy)]
pub(crate) struct MeasureQuestion<'a> {
    pub meter: &'a str,
    pub measure: Aggregate,
    pub span: [&'a str; 2],
}

impl MeasureQuestion<'_> {
    /// The pages of the answer, with the groups of the dimension `by`.
    fn pages<'s>(
        self,
        service: &'s ServiceClient,
        tenants: &FolderTenants,
        by: Option<&str>,
    ) -> ListPages<'s, MeterList> {
        let tenants = match tenants.clone() {
            FolderTenants::Tenant(name) => MeterTenants::One(name),
            FolderTenants::Prefix(prefix) => MeterTenants::All {
                prefix,
                at_least: None,
            },
        };
        let [from, to] = self.span;
        let period = UsageParams::new(from).to(to).measure(self.measure.as_str());
        let params = MeterParams::new(self.meter, period.consistency(STRONG));
        let params = by.into_iter().fold(params, MeterParams::by);
        service.pages(
            MeterList { tenants, params },
            PageSize::fixed(PAGE_ROWS_MAX),
        )
    }
}

/// Splits ids into batches that each fit in one lookup.
fn batches<'a>(mut ids: &'a [&'a str]) -> impl Iterator<Item = &'a [&'a str]> {
    let encoded = |byte: u8| {
        if byte.is_ascii_alphanumeric() {
            1
        } else {
            "%00".len()
        }
    };
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = ids.iter().take(LOOKUP_IDS_MAX).take_while(|id| {
            bytes += "&id=".len() + id.bytes().map(encoded).sum::<usize>();
            bytes <= LOOKUP_BYTES_MAX
        });
        ids.split_off(..fitting.count().max(1))
    })
}

/// The instant before which readings have expired. A proxy may block this route; a read of an
/// expired period then reports the horizon.
pub(crate) async fn horizon(service: &ServiceClient) -> Result<Option<Timestamp>, Error> {
    let answer = match service.retried(|| service.api.horizon()).await {
        Err(error) if error.is_foreign() => return Ok(None),
        answer => answer?,
    };
    answer.exact.ok_or(Error::NotExact)?;
    let parsed = answer.expired_before.map(|text| text.parse()).transpose();
    parsed.map_err(|why| ClientError::Unexpected(format!("the horizon: {why}")).into())
}

/// Fails unless the key reads every possible tenant of a prefix. A list silently omits the
/// tenants that a key may not read, but a read of one such tenant is refused.
pub(crate) async fn check_key(
    service: &ServiceClient,
    tenants: &FolderTenants,
    question: MeasureQuestion<'_>,
) -> Result<(), Error> {
    let FolderTenants::Prefix(prefix) = tenants else {
        return Ok(());
    };
    let name = prefix.chars().chain(IMPROBABLE_NAME.chars());
    let tenant = FolderTenants::Tenant(name.take(TENANT_CHARS_MAX).collect());
    match totals(service, &tenant, question, |_, _| {}).await {
        Err(Error::Service(ClientError::Refused { status: 403, .. })) => {
            Err(Error::RestrictedKey(tenants.clone()))
        }
        read => read,
    }
}

/// Calls `each` with the total of a single tenant, or of every selected tenant with the meter.
pub(crate) async fn totals(
    service: &ServiceClient,
    tenants: &FolderTenants,
    question: MeasureQuestion<'_>,
    mut each: impl FnMut(String, Decimal),
) -> Result<(), Error> {
    let mut pages = question.pages(service, tenants, None);
    while let Some(page) = pages.next().await? {
        page.exact.ok_or(Error::NotExact)?;
        for usage in page.tenants.into_iter().filter(|usage| !usage.erased) {
            // A period without readings has no maximum.
            if question.measure == Aggregate::Max && usage.total.is_none() {
                continue;
            }
            let total = Decimal::sum(&usage.total.unwrap_or_default());
            each(
                usage.tenant,
                total.map_err(|why| ClientError::Unexpected(format!("a total {why}")))?,
            );
        }
    }
    Ok(())
}

/// Reads the tenants' meters and dimensions. A truncated list is inexact.
pub(crate) async fn meter_names(
    service: &ServiceClient,
    tenants: &FolderTenants,
) -> Result<Vec<MeterNames>, ReadError<Vec<MeterNames>>> {
    let answered = service.retried(|| async {
        let read = match tenants {
            FolderTenants::Tenant(name) => service.api.all_meters_of(name).await,
            FolderTenants::Prefix(prefix) => service.api.all_meters(prefix).await,
        };
        match read {
            Err(ReadError::Request(error)) => Err(error),
            answered => Ok(answered),
        }
    });
    answered.await?
}

/// Lists the tenants that begin with `prefix`, in ascending order.
pub(crate) async fn tenant_names(
    service: &ServiceClient,
    prefix: &str,
) -> Result<Vec<String>, Error> {
    let params = TenantsParams::default().prefix(prefix).consistency(STRONG);
    let mut pages = service.pages(params, PageSize::fixed(PAGE_TENANTS_MAX));
    let mut names = BTreeSet::new();
    while let Some(page) = pages.next().await? {
        page.exact.ok_or(Error::NotExact)?;
        names.extend(page.tenants.into_iter().map(|row| row.tenant));
    }
    Ok(Vec::from_iter(names))
}

/// Whether any reading in `span` has the meter, and the dimension if there is one.
pub(crate) async fn has(
    service: &ServiceClient,
    tenants: &FolderTenants,
    meter: &str,
    dimension: Option<&str>,
    span: [&str; 2],
) -> Result<bool, Error> {
    let question = MeasureQuestion {
        meter,
        measure: Aggregate::Count,
        span,
    };
    let mut pages = question.pages(service, tenants, dimension);
    while let Some(page) = pages.next().await? {
        page.exact.ok_or(Error::NotExact)?;
        let is_found = if dimension.is_some() {
            let continued = page.continued.iter().flat_map(|(_, groups)| groups);
            let mut groups = continued.chain(page.tenants.iter().flat_map(|row| &row.groups));
            groups.any(|group| group.dimensions.values().any(Option::is_some))
        } else {
            let mut counts = page.tenants.iter().filter_map(|row| row.total.as_deref());
            counts.any(|count| count != "0")
        };
        if is_found {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The parameters of a list of these meters between two instants.
pub(crate) fn list_params(meters: &BTreeSet<&str>, [from, to]: [&str; 2]) -> ReadingsParams {
    let params = ReadingsParams::default()
        .start(from)
        .to(to)
        .consistency(STRONG);
    meters.iter().copied().fold(params, ReadingsParams::meter)
}

pub(crate) async fn page(
    service: &ServiceClient,
    tenant: &str,
    meters: &BTreeSet<&str>,
    span: [&str; 2],
    cursor: Option<&str>,
) -> Result<ReadingsPage, Error> {
    let params = list_params(meters, span);
    let read = || service.api.readings_page_with(tenant, &params, cursor);
    let page = service.retried(read).await?;
    page.exact.then_some(page).ok_or(Error::NotExact)
}

/// Looks up ids, and returns an answer for each. An answer may lack all but `meters`, because an id
/// can have more meters than fit in any answer.
pub(crate) async fn look_up(
    service: &ServiceClient,
    tenant: &str,
    ids: &[&str],
    meters: &BTreeSet<&str>,
) -> Result<Vec<ReadingLookup>, Error> {
    let meters = Vec::from_iter(meters.iter().copied());
    let read = |batch| look_up_batch(service, tenant, batch, &meters);
    let reads = stream::iter(batches(ids)).map(read);
    Ok(reads.buffered(PARALLEL_MAX).try_concat().await?)
}

/// Asks for one id at a time if the answer is too large for the service (400), or the URL too long
/// for a proxy (414).
async fn look_up_batch(
    service: &ServiceClient,
    tenant: &str,
    ids: &[&str],
    meters: &[&str],
) -> Result<Vec<ReadingLookup>, ClientError> {
    let read = |ids| look_up_together(service, tenant, ids, meters);
    match read(ids).await {
        Err(ClientError::Refused {
            status: 400 | 414, ..
        }) if ids.len() > 1 => {
            let reads = stream::iter(ids.chunks(1)).map(read);
            reads.buffered(PARALLEL_MAX).try_concat().await
        }
        found => found,
    }
}

/// Asks for all meters if their names make the URL too long for a proxy (414).
async fn look_up_together(
    service: &ServiceClient,
    tenant: &str,
    ids: &[&str],
    meters: &[&str],
) -> Result<Vec<ReadingLookup>, ClientError> {
    let read =
        |meters| service.retried(move || service.api.lookup_readings_in(tenant, ids, meters));
    match read(meters).await {
        Err(ClientError::Refused { status: 414, .. }) => read(&[]).await,
        found => found,
    }
}
