//! `GET /tenants`.
//!
//! Invariant: each page is read at one moment. Neither a page nor its cursor reveals a tenant that
//! the request's API key may not access.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use serde::Serialize;
use tokio::sync::{Semaphore, SemaphorePermit};
use utoipa::ToSchema;

use super::counts::{TenantCount, read_with, row};
use crate::api::openapi_types::{KeyProblems, ReadProblems};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::known::{self, TIMEOUT_MS_MAX, TenantsParams};
use crate::request::params::QueryParams;
use crate::response::Whole;
use headcount_coordinator::{Consistency, Read, ReadOptions};
use headcount_keys::AccessKey;
use headcount_model::{Partition, TenantName, TenantSpan};
use headcount_rpc::{CountsQuery, ListQuery, Listing, TenantRange};

/// Maximum number of tenants in a page that needs no permit.
const SMALL_PAGE_TENANTS: usize = 1_000;
/// Maximum number of larger pages that a process reads at a time. The memory of a page counts
/// against the limit of bodies only once it is read.
const LARGE_PAGES_MAX: usize = 4;
/// Default number of tenants in a page of `GET /tenants`.
const PAGE_DEFAULT: usize = 100;

static LARGE_PAGES: Semaphore = Semaphore::const_new(LARGE_PAGES_MAX);

/// A page of tenants.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({
    "tenants": [{"tenant": "asd", "count": 3}],
    "next_cursor": "asd",
    "exact": true,
}))]
pub(crate) struct TenantsAnswer {
    /// The tenants, in ascending order of the bytes of their names.
    tenants: Vec<TenantCount>,
    /// Pass this value as `cursor` to get the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    next_cursor: Option<String>,
    /// Whether the counts include everything that the read requires.
    exact: bool,
    /// The partitions whose items are missing, because none of their counters answered in time.
    /// Only present if the service has several partitions.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schema(required = false, value_type = Vec<u16>)]
    missing_partitions: BTreeSet<Partition>,
}

/// Lists the tenants that have items or readings, in pages.
///
/// Tenants are ordered by the bytes of their names. Each page is read at one moment, but different
/// pages at different moments: a tenant that is added between pages is listed if its name comes
/// after the cursor.
#[utoipa::path(
    get,
    path = "/tenants",
    tag = "counts",
    params(TenantsParams),
    responses(
        (status = 200, description = "A page of tenants.", body = TenantsAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_tenants(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    query: QueryParams,
) -> Result<Whole, Problem> {
    query.only(TenantsParams::ALL)?;
    let mut range = range(&query)?;
    let _permit = admit(&mut range.limit, &LARGE_PAGES);
    let mut options = query.read_options(app.coordinator.partitioning())?;
    let page = page(&app, &caller, &grant, range, &mut options).await?;
    let tenants = page.tenants.iter().map(|(name, count)| row(name, *count));
    let answer = TenantsAnswer {
        tenants: tenants.collect(),
        next_cursor: page.next_cursor,
        exact: page.exact,
        missing_partitions: page.missing_partitions,
    };
    app.large_answer(&grant, &answer)
}

/// The tenants of a page, with their counts.
pub(super) struct TenantsPage {
    pub(super) tenants: Vec<(TenantName, u64)>,
    pub(super) next_cursor: Option<String>,
    pub(super) exact: bool,
    pub(super) missing_partitions: BTreeSet<Partition>,
}

/// Reads the first tenants in `range` that the request may access. If the wait for an exact answer
/// times out, relaxes `options` so that further reads do not wait again.
pub(super) async fn page(
    app: &App,
    caller: &Caller,
    grant: &Grant,
    range: TenantRange,
    options: &mut ReadOptions,
) -> Result<TenantsPage, Problem> {
    let mut parts = match grant.restricted() {
        None => vec![Part::Range(range)],
        Some(key) => parts_of(key, &range),
    }
    .into_iter()
    .peekable();
    let mut tenants = Vec::new();
    let mut exact = true;
    let mut more = false;
    let mut missing_partitions = BTreeSet::new();
    let deadline = Instant::now() + Duration::from_millis(TIMEOUT_MS_MAX);
    // A page has the tenants of one part, so that it is read at one moment.
    while tenants.is_empty()
        && let Some(part) = parts.next()
    {
        if Instant::now() >= deadline {
            return Err(Problem::overloaded(
                "The tenants of the key could not be read in time.",
            ));
        }
        let read = part.read(app, caller, options.clone()).await?;
        exact &= read.exact;
        if !read.exact && read.missing.is_empty() {
            // Further parts would only run into the same timeout.
            options.consistency = Consistency::Eventual;
            options.after.clear();
        }
        missing_partitions.extend(read.missing);
        (tenants, more) = (
            read.value.tenants,
            read.value.more || parts.peek().is_some(),
        );
    }
    let last = tenants.last().map(|(name, _)| name.to_string());
    Ok(TenantsPage {
        tenants,
        next_cursor: last.filter(|_| more),
        exact,
        missing_partitions,
    })
}

pub(super) fn range(query: &QueryParams) -> Result<TenantRange, Problem> {
    let limit = query.number(known::TENANTS_LIMIT)?;
    let prefix = query.text(known::PREFIX)?;
    let after = query.text(known::TENANTS_CURSOR)?;
    Ok(TenantRange {
        prefix: prefix.unwrap_or_default().to_owned(),
        after: after.map(str::to_owned),
        limit: limit.unwrap_or(PAGE_DEFAULT),
    })
}

/// Takes a permit for a large page. If no permit is free, lowers `limit` to a small page.
fn admit<'a>(limit: &mut usize, permits: &'a Semaphore) -> Option<SemaphorePermit<'a>> {
    if *limit <= SMALL_PAGE_TENANTS {
        return None;
    }
    let permit = permits.try_acquire().ok();
    if permit.is_none() {
        *limit = SMALL_PAGE_TENANTS;
    }
    permit
}

/// A part of the tenants that is read at one moment.
#[derive(Debug, PartialEq, Eq)]
enum Part {
    /// The tenants in a range.
    Range(TenantRange),
    /// The named tenants that have items or readings, up to a limit.
    Names(Vec<TenantName>, usize),
}

impl Part {
    async fn read(
        self,
        app: &App,
        caller: &Caller,
        options: ReadOptions,
    ) -> Result<Read<Listing>, Problem> {
        match self {
            Self::Range(range) => read_with(app, caller, &ListQuery { range }, options).await,
            Self::Names(names, limit) => {
                let asked = CountsQuery(names.into());
                let read = read_with(app, caller, &asked, options.clone()).await?;
                let mut counted = Vec::new();
                for (name, count) in asked.0.iter().zip(read.value.0) {
                    // After an inexact answer, further reads would only time out too.
                    let may_ask = counted.len() <= limit
                        && (read.exact || options.consistency == Consistency::Eventual);
                    if count > 0 || may_ask && is_listed(app, caller, name, &options).await? {
                        counted.push((name.clone(), count));
                    }
                }
                let more = counted.len() > limit;
                counted.truncate(limit);
                Ok(Read {
                    value: Listing {
                        tenants: counted,
                        more,
                    },
                    exact: read.exact,
                    missing: read.missing,
                })
            }
        }
    }
}

/// Whether a tenant without items is listed, because it has readings.
async fn is_listed(
    app: &App,
    caller: &Caller,
    name: &TenantName,
    options: &ReadOptions,
) -> Result<bool, Problem> {
    let range = TenantRange {
        prefix: name.to_string(),
        after: None,
        limit: 1,
    };
    let read = read_with(app, caller, &ListQuery { range }, options.clone()).await?;
    Ok(read
        .value
        .tenants
        .first()
        .is_some_and(|(first, _)| first == name))
}

/// The tenants with `prefix` that the request may access, as ascending spans.
pub(crate) fn spans(grant: &Grant, prefix: &str) -> Vec<TenantSpan> {
    let Some(key) = grant.restricted() else {
        return vec![TenantSpan::Prefix(prefix.to_owned())];
    };
    let range = TenantRange {
        prefix: prefix.to_owned(),
        after: None,
        limit: 0,
    };
    let spans = parts_of(key, &range)
        .into_iter()
        .flat_map(|part| match part {
            Part::Range(range) => vec![TenantSpan::Prefix(range.prefix)],
            Part::Names(names, _) => names.into_iter().map(TenantSpan::One).collect(),
        });
    spans.collect()
}

/// The parts of `range` that a key may see, in the order of their names.
fn parts_of(key: &AccessKey, range: &TenantRange) -> Vec<Part> {
    let follows = |name: &str| range.after.as_deref().is_none_or(|after| name > after);
    let mut prefixes: Vec<&str> = key.prefixes.iter().map(String::as_str).collect();
    prefixes.sort_unstable();
    // Drop prefixes that a shorter prefix already covers.
    prefixes.dedup_by(|next, kept| next.starts_with(*kept));
    let is_covered = |name: &str| prefixes.iter().any(|prefix| name.starts_with(prefix));
    let mut names: Vec<&TenantName> = key.tenants.iter().collect();
    names.retain(|name| {
        let name = name.as_str();
        !is_covered(name) && name.starts_with(&range.prefix) && follows(name)
    });
    names.sort_unstable();
    names.dedup();
    let mut names = names.into_iter().cloned().peekable();
    let mut parts = Vec::new();
    let mut take_names = |before: Option<&str>, parts: &mut Vec<Part>| {
        let is_before = |name: &TenantName| before.is_none_or(|before| name.as_str() < before);
        let taken = std::iter::from_fn(|| names.next_if(is_before));
        let taken: Vec<TenantName> = taken.collect();
        if !taken.is_empty() {
            parts.push(Part::Names(taken, range.limit));
        }
    };
    for prefix in prefixes {
        let both = match (
            prefix.starts_with(&range.prefix),
            range.prefix.starts_with(prefix),
        ) {
            (true, _) => prefix,
            (false, true) => &range.prefix,
            (false, false) => continue,
        };
        take_names(Some(both), &mut parts);
        let after = range.after.as_deref().filter(|after| *after >= both);
        if after.is_none_or(|after| after.starts_with(both)) {
            parts.push(Part::Range(TenantRange {
                prefix: both.to_owned(),
                after: after.map(str::to_owned),
                limit: range.limit,
            }));
        }
    }
    take_names(None, &mut parts);
    parts
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use headcount_keys::{KeyScope, NewKey};

    fn key(tenants: &[String], prefixes: &[String]) -> AccessKey {
        let tenant = |name: &String| TenantName::new(name).expect("a name");
        let new = NewKey {
            name: "k".into(),
            scopes: vec![KeyScope::Read],
            tenants: tenants.iter().map(tenant).collect(),
            prefixes: prefixes.to_vec(),
            ..NewKey::default()
        };
        new.make().expect("a key").0
    }

    /// The page that reading `part` would return from the tenants `all`.
    fn shown(part: &Part, all: &BTreeSet<String>) -> (Vec<String>, bool) {
        match part {
            Part::Names(names, limit) => {
                let names = names.iter().map(ToString::to_string);
                let mut found: Vec<String> = names.filter(|name| all.contains(name)).collect();
                let more = found.len() > *limit;
                found.truncate(*limit);
                (found, more)
            }
            Part::Range(range) => {
                let is_in = |name: &&String| {
                    let after = range.after.as_ref();
                    name.starts_with(&range.prefix) && after.is_none_or(|after| *name > after)
                };
                let mut found: Vec<String> = all.iter().filter(is_in).cloned().collect();
                let more = found.len() > range.limit;
                found.truncate(range.limit);
                (found, more)
            }
        }
    }

    #[test]
    fn a_large_page_shrinks_without_a_permit() {
        let permits = Semaphore::new(1);
        let mut limits = [1_000, 10_000, 10_000, 5];
        let _held = limits.each_mut().map(|limit| admit(limit, &permits));
        assert_eq!(limits, [1_000, 10_000, 1_000, 5]);
    }

    proptest! {
        /// Paging with a key lists every tenant that the key allows, once and in order.
        #[test]
        fn pages_list_only_the_tenants_that_the_key_allows(
            all in prop::collection::btree_set("[a-c]{1,3}", 0..20),
            tenants in prop::collection::vec("[a-c]{1,3}", 0..5),
            prefixes in prop::collection::vec("[a-c]{1,2}", 0..3),
            prefix in "[a-c]{0,2}",
            limit in 1_usize..4,
        ) {
            let key = key(&tenants, &prefixes);
            prop_assume!(key.is_restricted());
            let mut listed = Vec::new();
            let mut after = None;
            loop {
                let range = TenantRange { prefix: prefix.clone(), after: after.clone(), limit };
                let parts = parts_of(&key, &range);
                let pages = parts.iter().map(|part| shown(part, &all));
                let Some((page, _)) = pages.into_iter().find(|(page, _)| !page.is_empty()) else {
                    break;
                };
                prop_assert!(page.len() <= limit);
                after = page.last().cloned();
                listed.extend(page);
            }
            let is_allowed = |name: &&String| name.starts_with(&prefix) && key.allows(name);
            let expected: Vec<String> = all.iter().filter(is_allowed).cloned().collect();
            prop_assert_eq!(listed, expected);
        }
    }
}
