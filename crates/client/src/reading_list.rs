//! The readings of one tenant, or of many, page by page.
//!
//! Invariant: a page belongs to the requested tenant, and advances the cursor. Entries keep the
//! service's raw JSON until they are decoded.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::error::ClientError;
use super::meters::check_cursor_moves;
use super::params::ReadingsParams;
use super::public::PublicClient;
use super::read_call::ReadCall;
use super::route::TenantRoute;

/// A version that counts. An id whose meters came in different versions has an entry for each.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListedReading {
    /// The reading's id, unless the service stores only its hash.
    pub id: Option<String>,
    /// The reading's time, in RFC 3339 and UTC.
    pub time: String,
    /// The reading's revision.
    pub revision: u64,
    /// By meter, the amounts that count, as decimals.
    pub values: BTreeMap<String, String>,
    /// The reading's dimensions by name.
    pub dimensions: BTreeMap<String, String>,
}

/// A page of a tenant's readings.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadingsPage {
    /// The tenant.
    pub tenant: String,
    /// The cursor of the next page. Only its absence marks the last page: any may be empty.
    pub next_cursor: Option<String>,
    /// Whether the page includes everything that the read requires.
    pub exact: bool,
    /// The partitions whose readings are not included, because none of their counters answered.
    pub missing_partitions: Vec<u16>,
    /// Whether the tenant is erased.
    pub erased: bool,
    /// Warnings of a possibly mistaken period.
    pub warnings: Vec<String>,
    /// The horizon, at which a list without `from` begins if readings have expired.
    pub expired_before: Option<String>,
    body: String,
    /// Where the entries are in `body`.
    entries: Vec<Range<usize>>,
}

#[derive(Deserialize)]
struct Listed<'b> {
    tenant: String,
    #[serde(borrow)]
    readings: Vec<&'b RawValue>,
    next_cursor: Option<String>,
    exact: bool,
    #[serde(default)]
    missing_partitions: Vec<u16>,
    #[serde(default)]
    erased: bool,
    #[serde(default)]
    warnings: Vec<String>,
    expired_before: Option<String>,
}

/// A page of many tenants' readings.
#[doc(hidden)]
#[derive(Debug)]
pub struct AllReadingsPage {
    /// What the answer says about itself. It has no tenant and no entries.
    pub common: ReadingsPage,
    /// The tenants with entries, ascending. The last may have a cursor for its own list.
    pub tenants: Vec<ReadingsPage>,
}

#[derive(Deserialize)]
struct AllListed<'b> {
    #[serde(borrow)]
    tenants: Vec<OneListed<'b>>,
    next_cursor: Option<String>,
    exact: bool,
    #[serde(default)]
    missing_partitions: Vec<u16>,
    #[serde(default)]
    warnings: Vec<String>,
    expired_before: Option<String>,
}

#[derive(Deserialize)]
struct OneListed<'b> {
    tenant: String,
    #[serde(borrow)]
    readings: Vec<&'b RawValue>,
    next_cursor: Option<String>,
}

impl AllReadingsPage {
    fn of_body(body: Vec<u8>, cursor: Option<&str>) -> Result<Self, ClientError> {
        let body = on_one_line(body)?;
        let listed: AllListed<'_> = serde_json::from_str(&body).map_err(unexpected)?;
        check_cursor_moves(cursor, listed.next_cursor.as_deref())?;
        let common = ReadingsPage {
            tenant: String::new(),
            next_cursor: listed.next_cursor,
            exact: listed.exact,
            missing_partitions: listed.missing_partitions,
            erased: false,
            warnings: listed.warnings,
            expired_before: listed.expired_before,
            body: String::new(),
            entries: Vec::new(),
        };
        let mut tenants = Vec::with_capacity(listed.tenants.len());
        for own in listed.tenants {
            let mut page = ReadingsPage {
                tenant: own.tenant,
                next_cursor: own.next_cursor,
                ..common.clone()
            };
            for entry in own.readings {
                let start = page.body.len();
                page.body += checked_entry(entry)?;
                page.entries.push(start..page.body.len());
            }
            tenants.push(page);
        }
        Ok(Self { common, tenants })
    }
}

/// A proxy may have pretty-printed the body. JSON strings contain no raw line breaks.
fn on_one_line(body: Vec<u8>) -> Result<String, ClientError> {
    let mut body = String::from_utf8(body).map_err(unexpected)?;
    if body.trim_end().contains('\n') {
        body.retain(|character| !matches!(character, '\n' | '\r'));
    }
    Ok(body)
}

fn checked_entry(entry: &RawValue) -> Result<&str, ClientError> {
    let json = Some(entry.get()).filter(|json| json.starts_with('{') && json.contains(':'));
    json.ok_or_else(|| unexpected("an entry is not a reading"))
}

impl ReadingsPage {
    /// The entries in their order, each the JSON object of a [`ListedReading`] on one line.
    pub fn json(&self) -> impl ExactSizeIterator<Item = &str> {
        self.entries.iter().map(|at| &self.body[at.clone()])
    }

    /// Decodes the entries.
    ///
    /// # Errors
    /// [`ClientError::Unexpected`] if one is not a reading.
    pub fn readings(&self) -> Result<Vec<ListedReading>, ClientError> {
        let readings = self.json().map(serde_json::from_str);
        readings.collect::<Result<_, _>>().map_err(unexpected)
    }

    fn of_body(body: Vec<u8>, tenant: &str, cursor: Option<&str>) -> Result<Self, ClientError> {
        let body = on_one_line(body)?;
        let listed: Listed<'_> = serde_json::from_str(&body).map_err(unexpected)?;
        if listed.tenant != tenant {
            return Err(unexpected("it has another tenant; check the proxy's paths"));
        }
        check_cursor_moves(cursor, listed.next_cursor.as_deref())?;
        let place = |entry: &&RawValue| {
            let json = checked_entry(entry)?;
            let start = json.as_ptr().addr() - body.as_ptr().addr();
            Ok::<_, ClientError>(start..start + json.len())
        };
        Ok(Self {
            entries: (listed.readings.iter().map(place)).collect::<Result<_, _>>()?,
            tenant: listed.tenant,
            next_cursor: listed.next_cursor,
            exact: listed.exact,
            missing_partitions: listed.missing_partitions,
            erased: listed.erased,
            warnings: listed.warnings,
            expired_before: listed.expired_before,
            body,
        })
    }
}

fn unexpected(why: impl ToString) -> ClientError {
    ClientError::Unexpected(why.to_string())
}

impl PublicClient {
    /// Returns the page of a tenant's readings at `cursor`, or the first page. Pages are read at
    /// different times; an unchanged entry appears in exactly one page.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn readings_page_with(
        &self,
        tenant: &str,
        params: &ReadingsParams,
        cursor: Option<&str>,
    ) -> Result<ReadingsPage, ClientError> {
        self.read(params.call(tenant, cursor)?).await
    }

    /// Like [`Self::readings_page_with`], for the tenants with `prefix` from `first_tenant` on.
    ///
    /// # Errors
    /// [`ClientError`].
    #[doc(hidden)]
    pub async fn all_readings_page(
        &self,
        prefix: &str,
        first_tenant: Option<&str>,
        params: &ReadingsParams,
        cursor: Option<&str>,
    ) -> Result<AllReadingsPage, ClientError> {
        let mut query = params.query(cursor)?;
        query.extend((!prefix.is_empty()).then(|| ("prefix", prefix.to_owned())));
        query.extend(first_tenant.map(|name| ("first_tenant", name.to_owned())));
        let cursor = cursor.map(str::to_owned);
        let call = ReadCall::new("readings", query, move |answer| {
            answer.check()?;
            AllReadingsPage::of_body(answer.body.into(), cursor.as_deref())
        });
        self.read(call.scanning()).await
    }
}

impl ReadingsParams {
    pub(super) fn call(
        &self,
        tenant: &str,
        cursor: Option<&str>,
    ) -> Result<ReadCall<ReadingsPage>, ClientError> {
        let target = TenantRoute::readings(tenant)?.target;
        let query = self.query(cursor)?;
        let tenant = tenant.to_owned();
        let cursor = cursor.map(str::to_owned);
        let call = ReadCall::new(target, query, move |answer| {
            answer.check()?;
            ReadingsPage::of_body(answer.body.into(), &tenant, cursor.as_deref())
        });
        Ok(call.scanning())
    }
}
