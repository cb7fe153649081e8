//! The meters of a tenant, and the amounts of one meter page by page.
//!
//! Invariant: an amount stays the text that the service wrote, and no total is in two pages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::error::ClientError;
use super::params::MeterParams;
use super::public::{PublicClient, endpoint};
use super::reading::check_name;
use super::route::{Route, explain};
use super::usage::{Query, USAGE_TIMEOUT, UsageRequest};

/// The greatest `limit` of a meter and of a list. Each page of groups scans the whole period, so
/// pages should be few. The service makes them smaller if its memory requires that.
pub(super) const PAGE_LIMIT_MAX: usize = 10_000;

/// A meter of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeterNames {
    /// The meter's name.
    pub meter: String,
    /// The names of the dimensions of its readings.
    pub dimensions: Vec<String>,
}

/// A query of one meter. Converts into [`MeterParams`].
#[derive(Debug, Clone, Default)]
pub struct MeterRequest {
    /// The meter's name.
    pub meter: String,
    /// The period, between any instants. Its `measure` is `sum`, `count`, `max`, `latest` or
    /// `digest` here; `sum` if absent. For `distinct`, see
    /// [`Client::distinct_meter`](crate::Client::distinct_meter).
    pub period: UsageRequest,
    /// The dimensions to group by.
    pub by: Vec<String>,
    /// Names of dimensions with their texts: OR within a name, AND between names. An empty text
    /// asks for a missing dimension.
    pub filters: Vec<(String, String)>,
    /// Maximum number of tenants, and of groups, in a page; as many as possible if absent.
    pub limit: Option<usize>,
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

/// The readings that agree in the dimensions of [`MeterRequest::by`].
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
}

#[derive(Deserialize)]
struct Head {
    meter: String,
    tz: String,
    next_cursor: Option<String>,
    exact: bool,
    #[serde(default)]
    missing_partitions: Vec<u16>,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Continued {
    tenant: String,
    #[serde(default)]
    groups: Vec<MeterGroup>,
}

impl PublicClient {
    /// Returns the meters of a tenant, with the names of their dimensions. The list may lack some:
    /// unlike [`Client::meters`](crate::Client::meters), this takes an answer that is not exact.
    ///
    /// # Errors
    /// [`ClientError`]; also if the release of the coordinator has no readings.
    pub async fn meters(&self, tenant: &str) -> Result<Vec<MeterNames>, ClientError> {
        let route = Route::meters(tenant)?;
        let request = self.http.get(endpoint(&self.base, &route.target)?);
        let asked = self.ask::<Meters>(request).await;
        Ok(asked.map_err(|error| explain(&route.target, error))?.meters)
    }

    /// Returns the page of a meter at `cursor`, or the first page. Pass the same `to` for every
    /// page, because the default advances every quarter of an hour.
    ///
    /// # Errors
    /// [`ClientError`]; also if the release of the coordinator has no readings.
    pub async fn meter_page(
        &self,
        tenants: &MeterTenants,
        request: &MeterRequest,
        cursor: Option<&str>,
    ) -> Result<MeterPage, ClientError> {
        self.meter_page_with(tenants, &request.into(), cursor).await
    }

    /// Like [`meter_page`](Self::meter_page), but counts the distinct values of the dimension `of`.
    /// The request's `measure` must be absent or `distinct`.
    ///
    /// # Errors
    /// [`ClientError`]; also if a tenant has more values than the service's limit.
    pub async fn distinct_meter_page(
        &self,
        tenants: &MeterTenants,
        request: &MeterRequest,
        of: &str,
        cursor: Option<&str>,
    ) -> Result<MeterPage, ClientError> {
        let params = MeterParams::from(request).distinct(of);
        self.meter_page_with(tenants, &params, cursor).await
    }

    /// Like [`meter_page`](Self::meter_page), with [`MeterParams`], which can also count distinct
    /// values and rank.
    ///
    /// # Errors
    /// As for [`meter_page`](Self::meter_page).
    pub async fn meter_page_with(
        &self,
        tenants: &MeterTenants,
        params: &MeterParams,
        cursor: Option<&str>,
    ) -> Result<MeterPage, ClientError> {
        let (target, query) = params.target(tenants, cursor)?;
        params.page(tenants, cursor, &self.get_meter(&target, &query).await?)
    }

    pub(super) async fn get_meter(
        &self,
        target: &str,
        query: &Query,
    ) -> Result<Value, ClientError> {
        let get = self.http.get(endpoint(&self.base, target)?).query(query);
        let asked = self.ask(get.timeout(USAGE_TIMEOUT)).await;
        asked.map_err(|error| explain(target, error))
    }
}

impl MeterRequest {
    /// Pins an open-ended period to the end that `page` used.
    pub fn keep_period_of(&mut self, page: &MeterPage) {
        page.pin(&mut self.period.to);
    }
}

impl MeterParams {
    /// The target and the parameters of the page of `tenants` at `cursor`.
    pub(super) fn target(
        &self,
        tenants: &MeterTenants,
        cursor: Option<&str>,
    ) -> Result<(String, Query), ClientError> {
        let mut query = self.page_query(cursor)?;
        let route = match tenants {
            MeterTenants::One(tenant) => Route::meter(tenant, &self.meter)?,
            MeterTenants::All { prefix, at_least } => {
                query.push(("prefix", prefix.clone()));
                query.extend(at_least.clone().map(|minimum| ("at_least", minimum)));
                Route::meter_of_all(&self.meter)?
            }
        };
        Ok((route.target, query))
    }

    pub(super) fn check_meter(&self, answered: &str) -> Result<(), ClientError> {
        if answered == self.meter {
            return Ok(());
        }
        let why = "it has another meter; check the proxy's paths";
        Err(ClientError::Unexpected(why.to_owned()))
    }

    pub(super) fn page(
        &self,
        tenants: &MeterTenants,
        cursor: Option<&str>,
        answer: &Value,
    ) -> Result<MeterPage, ClientError> {
        let unexpected = |why: &str| ClientError::Unexpected(why.to_owned());
        let malformed = |error: serde_json::Error| unexpected(&error.to_string());
        let head = Head::deserialize(answer).map_err(malformed)?;
        self.check_meter(&head.meter)?;
        check_cursor_moves(cursor, head.next_cursor.as_deref())?;
        let (rows, is_continued) = match (tenants, answer["tenants"].as_array()) {
            (MeterTenants::One(_), _) => (std::slice::from_ref(answer), cursor.is_some()),
            (_, Some(rows)) => (&rows[..], answer["tenants"][0]["continued"] == true),
            (_, None) => return Err(unexpected("it has no tenants")),
        };
        let mut rows = rows.iter();
        let continued = is_continued.then(|| rows.next()).flatten();
        let continued = continued.map(Continued::deserialize).transpose();
        let tenants = rows.map(|row| {
            let warnings = head.warnings.clone();
            MeterUsage::deserialize(row).map(|usage| MeterUsage { warnings, ..usage })
        });
        let tenants = tenants.collect::<Result<_, _>>().map_err(malformed)?;
        Ok(MeterPage {
            tz: head.tz,
            continued: (continued.map_err(malformed)?).map(|rest| (rest.tenant, rest.groups)),
            tenants,
            next_cursor: head.next_cursor,
            exact: head.exact,
            missing_partitions: head.missing_partitions,
            warnings: head.warnings,
        })
    }
}

/// Validates meter and dimension names. A comma or colon would change the query's meaning.
pub(super) fn check_names<'n>(
    mut names: impl Iterator<Item = &'n String>,
) -> Result<(), ClientError> {
    let checked = names.try_for_each(|name| check_name(name));
    checked.map_err(|detail| ClientError::Refused {
        status: 400,
        detail,
        item_errors: Vec::new(),
    })
}

pub(super) fn where_params(filters: &[(String, String)]) -> Query {
    let param = |(name, text): &(String, String)| ("where", format!("{name}:{text}"));
    filters.iter().map(param).collect()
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
    /// Sets an absent `end` of a period to the end that this page used.
    pub(super) fn pin(&self, end: &mut Option<String>) {
        let first = self.tenants.first();
        if let Some(last) = first.and_then(|tenant| tenant.buckets.last()) {
            end.get_or_insert_with(|| last.to.clone());
        }
    }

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
