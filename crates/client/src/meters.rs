//! The meters of a tenant, and the amounts of one meter page by page.
//!
//! Invariant: an amount stays the text that the service wrote, and no total is in two pages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::error::ClientError;
use super::params::{MeterParams, QueryPairs};
use super::public::PublicClient;
use super::read_call::ReadCall;
use super::route::TenantRoute;

/// A meter of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeterNames {
    /// The meter's name.
    pub meter: String,
    /// The names of the dimensions of its readings.
    pub dimensions: Vec<String>,
}

/// The tenants that a meter query covers.
#[derive(Debug, Clone)]
pub enum MeterTenants {
    /// A single tenant.
    One(String),
    /// All tenants that have the meter.
    All {
        /// The prefix of the tenant names.
        prefix: String,
        /// The least total of a tenant that is listed, as a decimal.
        at_least: Option<String>,
    },
}

/// A part of a period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MeterBucket {
    /// The bucket's beginning in RFC 3339, with the offset of the zone.
    pub from: String,
    /// The bucket's end, which is excluded.
    pub to: String,
    /// The bucket's amount, as a decimal. Without readings, `max` and `latest` have none.
    pub value: Option<String>,
}

/// The readings that agree in the dimensions of [`MeterParams::by`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MeterGroup {
    /// Those dimensions by name, with `None` for a missing one.
    pub dimensions: BTreeMap<String, Option<String>>,
    /// The amount of the whole period.
    pub total: Option<String>,
    /// All buckets in order.
    pub buckets: Vec<MeterBucket>,
}

/// The amounts of a tenant in a meter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MeterUsage {
    /// The tenant.
    pub tenant: String,
    /// The amount of the whole period, as a decimal, or none as in a bucket.
    pub total: Option<String>,
    /// All buckets in order, also those without readings.
    pub buckets: Vec<MeterBucket>,
    /// The groups, in the order of the bytes of their dimensions or ranked; none without `by`.
    #[serde(default)]
    pub groups: Vec<MeterGroup>,
    /// Whether the tenant is erased.
    #[serde(default)]
    pub erased: bool,
    /// Warnings of a possibly mistaken period or step.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// A page of a meter.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MeterPage {
    /// The time zone.
    pub tz: String,
    /// The last tenant of the earlier pages, with more of its groups.
    pub continued: Option<(String, Vec<MeterGroup>)>,
    /// The tenants that begin here. The groups of the last may continue on the next page.
    pub tenants: Vec<MeterUsage>,
    /// The cursor of the next page. Only its absence marks the last page: any may be empty.
    pub next_cursor: Option<String>,
    /// Whether the page includes everything that the read requires.
    pub exact: bool,
    /// The partitions whose readings are not included, because none of their counters answered.
    pub missing_partitions: Vec<u16>,
    /// Warnings of a possibly mistaken period, meter or dimension.
    pub warnings: Vec<String>,
}

#[derive(Deserialize)]
pub(super) struct Meters {
    pub meters: Vec<MeterNames>,
    #[serde(default)]
    pub truncated: bool,
    pub exact: Option<bool>,
}

impl Meters {
    pub(super) fn call(tenant: &str) -> Result<ReadCall<Self>, ClientError> {
        Ok(ReadCall::json(
            TenantRoute::meters(tenant)?.target,
            QueryPairs::new(),
        ))
    }
}

/// The response with a page of all tenants, or of one. It has no `flatten`, which builds a
/// tree of JSON values. That costs more than all else that a command does with the page.
#[derive(Deserialize)]
struct PageAnswer {
    meter: String,
    tz: String,
    next_cursor: Option<String>,
    exact: bool,
    #[serde(default)]
    missing_partitions: Vec<u16>,
    #[serde(default)]
    warnings: Vec<String>,
    tenants: Option<Vec<Row>>,
    // The response for one tenant has the fields of a row instead.
    tenant: Option<String>,
    total: Option<String>,
    buckets: Option<Vec<MeterBucket>>,
    #[serde(default)]
    groups: Vec<MeterGroup>,
    #[serde(default)]
    erased: bool,
}

/// A tenant of a page. One that continues needs no buckets.
#[derive(Deserialize)]
struct Row {
    tenant: String,
    #[serde(default)]
    continued: bool,
    total: Option<String>,
    buckets: Option<Vec<MeterBucket>>,
    #[serde(default)]
    groups: Vec<MeterGroup>,
    #[serde(default)]
    erased: bool,
}

impl Row {
    fn into_usage(self, warnings: &[String]) -> Option<MeterUsage> {
        Some(MeterUsage {
            tenant: self.tenant,
            total: self.total,
            buckets: self.buckets?,
            groups: self.groups,
            erased: self.erased,
            warnings: warnings.to_vec(),
        })
    }
}

impl PublicClient {
    /// Returns the meters of a tenant, with the names of their dimensions. The list may lack some:
    /// unlike [`Client::meters`](crate::Client::meters), this takes an answer that is not exact.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn meters(&self, tenant: &str) -> Result<Vec<MeterNames>, ClientError> {
        Ok(self.read(Meters::call(tenant)?).await?.meters)
    }

    /// Returns the page of a meter at `cursor`, or the first page. Pass the same `to` for every
    /// page, because the default advances every quarter of an hour.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn meter_page_with(
        &self,
        tenants: &MeterTenants,
        params: &MeterParams,
        cursor: Option<&str>,
    ) -> Result<MeterPage, ClientError> {
        self.read(params.page_call(tenants, cursor)?).await
    }
}

impl MeterParams {
    /// Pins an open-ended period to the end that `page` used.
    pub fn keep_period_of(&mut self, page: &MeterPage) {
        let first = page.tenants.first();
        if let Some(last) = first.and_then(|tenant| tenant.buckets.last()) {
            self.period.to.get_or_insert_with(|| last.to.clone());
        }
    }

    pub(super) fn page_call(
        &self,
        tenants: &MeterTenants,
        cursor: Option<&str>,
    ) -> Result<ReadCall<MeterPage>, ClientError> {
        let mut query = self.page_query(cursor)?;
        let route = match tenants {
            MeterTenants::One(tenant) => TenantRoute::meter(tenant, &self.meter)?,
            MeterTenants::All { prefix, at_least } => {
                query.push(("prefix", prefix.clone()));
                query.extend(at_least.clone().map(|minimum| ("at_least", minimum)));
                TenantRoute::meter_of_all(&self.meter)?
            }
        };
        let meter = self.meter.clone();
        let tenants = tenants.clone();
        let cursor = cursor.map(str::to_owned);
        let call = ReadCall::json(route.target, query).scanning();
        Ok(call.and_then(move |answer: PageAnswer| {
            check_meter(&meter, &answer.meter)?;
            MeterPage::of(&tenants, cursor.as_deref(), answer)
        }))
    }
}

pub(super) fn check_meter(asked: &str, answered: &str) -> Result<(), ClientError> {
    if answered == asked {
        return Ok(());
    }
    let why = "it has another meter; check the proxy's paths";
    Err(ClientError::Unexpected(why.to_owned()))
}

impl MeterPage {
    fn of(
        tenants: &MeterTenants,
        cursor: Option<&str>,
        answer: PageAnswer,
    ) -> Result<Self, ClientError> {
        let unexpected = |why: &str| ClientError::Unexpected(why.to_owned());
        check_cursor_moves(cursor, answer.next_cursor.as_deref())?;
        let rows = match (tenants, answer.tenant, answer.tenants) {
            (MeterTenants::One(_), Some(tenant), _) => vec![Row {
                tenant,
                continued: cursor.is_some(),
                total: answer.total,
                buckets: answer.buckets,
                groups: answer.groups,
                erased: answer.erased,
            }],
            (MeterTenants::All { .. }, _, Some(rows)) => rows,
            _ => return Err(unexpected("it has no tenants")),
        };
        let mut rows = rows.into_iter().peekable();
        let continued = rows.next_if(|row| row.continued);
        let tenants: Option<_> = rows.map(|row| row.into_usage(&answer.warnings)).collect();
        Ok(MeterPage {
            tz: answer.tz,
            continued: continued.map(|row| (row.tenant, row.groups)),
            tenants: tenants.ok_or_else(|| unexpected("a tenant has no buckets"))?,
            next_cursor: answer.next_cursor,
            exact: answer.exact,
            missing_partitions: answer.missing_partitions,
            warnings: answer.warnings,
        })
    }
}

/// Checks that the next cursor differs from the requested one. Cursors are opaque, so their order
/// cannot be checked.
pub(super) fn check_cursor_moves(
    asked: Option<&str>,
    next: Option<&str>,
) -> Result<(), ClientError> {
    if asked.is_some() && next == asked {
        Err(ClientError::Unexpected(
            "it repeats a page; check that no proxy ignores the query".to_owned(),
        ))
    } else {
        Ok(())
    }
}

impl MeterPage {
    /// Checks that continued groups belong to `last`, the last tenant of the earlier pages.
    ///
    /// # Errors
    /// If the page continues another tenant, whose groups would be billed to the wrong tenant.
    pub fn check_after(&self, last: Option<&str>) -> Result<(), ClientError> {
        match &self.continued {
            Some((tenant, _)) if Some(tenant.as_str()) != last => Err(ClientError::Unexpected(
                "a page continues a tenant that has not begun".to_owned(),
            )),
            _ => Ok(()),
        }
    }
}
