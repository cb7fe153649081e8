//! `headcount usage` without `--meter`: the ids of a period, for one tenant or for all.
//!
//! Invariant: all pages have one period.

use headcount_client::command::PagedList;
use headcount_client::{ClientError, PublicClient, UsagePage, UsagePageRequest, UsageParams};
use jiff::Timestamp;

use super::args::{UsageArgs, UsageFormat};
use super::layout;
use super::output::Output;
use super::pager::{PageText, UsageReport};
use crate::cli::client::meter_hint::MeterHint;

const NO_EVENTS: &str = "there are no such events in this period";
/// Advice for a user who has posted only items.
const POST_EVENTS: &str =
    "Items without a time are in none: post to /events, or use load --time-column or add --time";
pub(super) const ERASED: &str = "the tenant is erased, with all its events";

pub(super) struct IdReport<'a> {
    args: &'a UsageArgs,
    now: Timestamp,
    params: UsageParams,
    has_events: bool,
    is_erased: bool,
}

impl<'a> IdReport<'a> {
    pub(super) fn new(args: &'a UsageArgs) -> Self {
        let now = Timestamp::now();
        Self {
            args,
            now,
            params: args.params(now),
            has_events: false,
            is_erased: false,
        }
    }
}

impl PagedList for IdReport<'_> {
    type Page = UsagePage;

    /// The usage of one tenant is a single page.
    async fn read(
        &self,
        client: &PublicClient,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<UsagePage, ClientError> {
        let Self { args, params, .. } = self;
        let Some(tenant) = &args.tenant else {
            let page = UsagePageRequest {
                prefix: args.list.prefix.clone(),
                cursor: cursor.map(str::to_owned),
                limit: Some(limit),
            };
            return client.usage_page_with(params, &page).await;
        };
        let usage = client.usage_with(tenant.as_str(), params).await?;
        Ok(UsagePage {
            next_cursor: None,
            exact: usage.exact,
            missing_partitions: usage.missing_partitions.clone(),
            tenants: vec![usage],
        })
    }
}

impl UsageReport for IdReport<'_> {
    /// The API's maximum page size, in tenants. The server shrinks pages that have many buckets.
    const LIMIT_MAX: usize = 1_000;

    fn take(&mut self, page: UsagePage, output: &mut Output) -> PageText {
        let first = page.tenants.first();
        let warnings = first
            .filter(|_| output.listed == 0)
            .map(|usage| &usage.warnings);
        // A window may have ids although the period has none.
        let mut buckets = page.tenants.iter().flat_map(|tenant| &tenant.buckets);
        self.has_events |= buckets.any(|bucket| bucket.count > 0);
        self.is_erased |= page.tenants.iter().any(|tenant| tenant.erased);
        // Pin the end for later pages: the default moves with the server's clock.
        if let Some(last) = first.and_then(|usage| usage.buckets.last())
            && self.args.period.to.is_none()
        {
            self.params = self.params.clone().to(&last.to);
        }
        PageText {
            text: layout::page(self.args, &page, output),
            warnings: warnings.cloned().unwrap_or_default(),
            exact: page.exact,
            missing_partitions: page.missing_partitions,
        }
    }

    async fn hint(&self, client: &PublicClient, exact: bool) -> Option<String> {
        if self.is_erased {
            return Some(ERASED.to_owned());
        }
        let is_table = self.args.format == UsageFormat::Table && !self.args.json;
        if !exact || self.has_events || !is_table {
            return None;
        }
        let list = &self.args.list;
        let meters = MeterHint::new(client, &list.node);
        let meters = self.args.period.added_to(meters, self.now);
        let hint = match &self.args.tenant {
            Some(tenant) => meters.for_tenants(&[tenant.as_str()]).await,
            None => meters.for_prefix(list.prefix.as_deref()).await,
        };
        Some(match hint {
            Some(hint) => format!("{NO_EVENTS}; {hint}"),
            None => format!("{NO_EVENTS}. {POST_EVENTS}"),
        })
    }
}
