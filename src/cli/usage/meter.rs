//! `headcount usage --meter`: the amounts of a period, for one tenant or for all.
//!
//! Invariant: all pages cover the same period. A hint never changes standard output or the exit
//! status.

use std::collections::BTreeSet;

use headcount_client::command::PagedList;
use headcount_client::{ClientError, MeterPage, MeterParams, MeterTenants, PublicClient};
use headcount_model::{Decimal, UsageMeasure, is_mark};
use jiff::Timestamp;

use super::UsageArgs;
use super::meter_layout::MeterLayout;
use super::output::Output;
use super::pager::{PageText, UsageReport};
use crate::cli::client::known_names::KnownNames;
use crate::cli::client::listing::ListError;

pub(in crate::cli) const NO_TENANTS: &str = "no tenant has such readings; with a tenant, this \
    command names its meters if it lacks this one";
pub(in crate::cli) const ERASED_READINGS: &str = "the tenant is erased, with all its readings";

/// A summary of the pages read so far, used to choose a hint and check the page order.
#[derive(Default)]
struct Seen {
    has_page: bool,
    is_erased: bool,
    has_amounts: bool,
    /// Whether any page had a warning, for example about an unknown name.
    is_warned: bool,
    /// The dimensions that some group has.
    dimensions: BTreeSet<String>,
    last_tenant: Option<String>,
}

impl Seen {
    fn add(&mut self, page: &MeterPage) {
        self.has_page = true;
        self.is_warned |= !page.warnings.is_empty();
        for usage in &page.tenants {
            self.is_erased |= usage.erased;
            self.has_amounts |= usage.total.as_deref().is_some_and(|total| total != "0");
            let dimensions = usage.groups.iter().flat_map(|group| &group.dimensions);
            for (name, _) in dimensions.filter(|(_, text)| text.is_some()) {
                if !self.dimensions.contains(name) {
                    self.dimensions.insert(name.clone());
                }
            }
            self.last_tenant = Some(usage.tenant.clone());
        }
    }
}

pub(super) struct MeterReport<'a> {
    args: &'a UsageArgs,
    tenants: MeterTenants,
    meter: &'a str,
    params: MeterParams,
    layout: MeterLayout<'a>,
    seen: Seen,
}

impl<'a> MeterReport<'a> {
    pub(super) fn new(args: &'a UsageArgs, meter: &'a str) -> Result<Self, ListError> {
        if UsageMeasure::named(&args.measure)
            .is_some_and(|measure| measure != UsageMeasure::Distinct)
        {
            return Err(ListError(format!(
                "--measure {} counts ids; with --meter, use sum, count, max, latest, distinct or \
                 digest",
                args.measure
            )));
        }
        Ok(Self {
            args,
            tenants: args.meter_tenants(),
            meter,
            params: args.meter_params(meter, Timestamp::now()),
            layout: MeterLayout::new(args, meter),
            seen: Seen::default(),
        })
    }
}

impl PagedList for MeterReport<'_> {
    type Page = MeterPage;

    async fn read(
        &self,
        client: &PublicClient,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<MeterPage, ClientError> {
        let params = self.params.clone().limit(limit);
        if self.args.total {
            let prefix = self.args.list.prefix.as_deref().unwrap_or_default();
            return Ok(client.meter_total_with(prefix, &params).await?.into());
        }
        let mut page = client
            .meter_page_with(&self.tenants, &params, cursor)
            .await?;
        page.check_after(self.seen.last_tenant.as_deref())?;
        if is_below(&page, self.args) {
            page.next_cursor = None;
        }
        Ok(page)
    }
}

impl UsageReport for MeterReport<'_> {
    /// The maximum number of groups per page. Each page scans the whole period, so large pages are
    /// cheaper.
    const LIMIT_MAX: usize = 10_000;

    fn take(&mut self, mut page: MeterPage, output: &mut Output) -> PageText {
        let is_first = !self.seen.has_page;
        self.seen.add(&page);
        self.params.keep_period_of(&page);
        if is_below(&page, self.args) {
            page.tenants.clear();
        }
        PageText {
            text: self.layout.page(&page, output),
            warnings: if is_first { page.warnings } else { Vec::new() },
            exact: page.exact,
            missing_partitions: page.missing_partitions,
        }
    }

    fn close(&mut self, output: &Output) -> String {
        self.layout.close(output)
    }

    /// A mistyped name reads 0, like a meter without readings.
    async fn hint(&self, client: &PublicClient, exact: bool) -> Option<String> {
        let args = self.args;
        let seen = &self.seen;
        let has_groups = args.by.iter().all(|name| seen.dimensions.contains(name));
        if seen.is_erased {
            return Some(ERASED_READINGS.to_owned());
        } else if !exact || seen.is_warned || seen.has_amounts && has_groups {
            return None;
        }
        let asked = args.dimensions().filter(|name| !is_mark(name));
        if let Some(tenant) = &args.tenant {
            let known = KnownNames::of(client.all_meters_of(tenant.as_str()).await)?;
            return known.unknown_in_meter(self.meter, asked);
        } else if seen.last_tenant.is_none() && args.at_least.is_none() {
            return Some(NO_TENANTS.to_owned());
        }
        // The service warns of an unknown name itself, unless its list is truncated.
        let prefix = args.list.prefix.as_deref().unwrap_or_default();
        let known = KnownNames::of(client.all_meters(prefix).await)?;
        let unseen = asked.filter(|name| !seen.dimensions.contains(*name));
        (known.unknown_in_meter(self.meter, unseen)).filter(|_| known.is_truncated)
    }
}

/// Applies `--at-least` to a single tenant; the API supports that filter only for lists.
fn is_below(page: &MeterPage, args: &UsageArgs) -> bool {
    let totals = page.tenants.iter().map(|usage| usage.total.as_deref());
    let mut totals = totals.map(|total_text| total_text.and_then(|total| Decimal::sum(total).ok()));
    args.tenant.is_some() && totals.any(|total| total < args.at_least)
}
