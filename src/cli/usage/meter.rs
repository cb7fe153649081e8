//! `headcount usage --meter`: the amounts of a period, for one tenant or for all.
//!
//! Invariant: as for ids. A hint never changes the output or the exit status.

use std::collections::BTreeSet;
use std::io::IsTerminal;

use headcount_client::{ClientError, MeterNames, MeterPage, MeterRequest, MeterTenants};
use headcount_model::{Decimal, Measure};
use indicatif::ProgressBar;
use jiff::Timestamp;

use super::meter_layout::MeterLayout;
use super::{Pager, UsageArgs, UsageError, verdict};
use crate::cli::print::print;
use crate::cli::retry::warn;

/// The most names in a hint.
const HINT_NAMES_MAX: usize = 20;

pub(in crate::cli) const NO_TENANTS: &str = "no tenant has such readings; with a tenant, this \
    command names its meters if it lacks this one";
pub(in crate::cli) const ERASED_READINGS: &str = "the tenant is erased, with all its readings";

/// What the pages so far have said.
#[derive(Default)]
struct Seen {
    is_inexact: bool,
    missing: BTreeSet<u16>,
    is_erased: bool,
    has_amounts: bool,
    /// Whether the service has warned of a name, or of anything else.
    is_warned: bool,
    /// The dimensions that some group has.
    dimensions: BTreeSet<String>,
    last_tenant: Option<String>,
}

impl Seen {
    fn add(&mut self, page: &MeterPage) {
        self.is_inexact |= !page.exact;
        self.is_warned |= !page.warnings.is_empty();
        self.missing.extend(&page.missing_partitions);
        for usage in &page.tenants {
            self.is_erased |= usage.erased;
            self.has_amounts |= usage.total.as_deref().is_some_and(|it| it != "0");
            let dimensions = usage.groups.iter().flat_map(|it| &it.dimensions);
            let present = dimensions.filter(|(_, text)| text.is_some());
            self.dimensions.extend(present.map(|it| it.0.clone()));
            self.last_tenant = Some(usage.tenant.clone());
        }
    }
}

pub(super) async fn print_pages(
    args: &UsageArgs,
    meter: &str,
    progress: &ProgressBar,
) -> Result<bool, UsageError> {
    if Measure::named(&args.measure).is_some() {
        return Err(UsageError::MeasureOfIds(args.measure.clone()));
    }
    let (tenants, mut request) = args.meter_request(meter, Timestamp::now());
    let (mut pager, mut seen) = (Pager::new(args)?, Seen::default());
    let mut cursor: Option<String> = None;
    let mut layout = MeterLayout::new(args, meter, std::io::stdout().is_terminal());
    let tell = |text: &str| progress.suspend(|| warn(text, args.json));
    loop {
        let read = pager.next(tell, async |client, limit| {
            let limit = Some(limit);
            let request = MeterRequest {
                limit,
                ..request.clone()
            };
            let page = client
                .meter_page(&tenants, &request, cursor.as_deref())
                .await?;
            page.check_after(seen.last_tenant.as_deref())?;
            Ok::<_, ClientError>(page)
        });
        let mut page = read.await.map_err(|it| match layout.listed() {
            0 => UsageError::Client(it),
            listed => UsageError::Incomplete(listed, it),
        })?;
        if cursor.is_none() {
            page.warnings.iter().for_each(|it| tell(it));
        }
        seen.add(&page);
        request.keep_period_of(&page);
        if matches!(tenants, MeterTenants::One(_)) && is_below(&page, args.at_least) {
            (page.tenants, page.next_cursor) = (Vec::new(), None);
        }
        if !print(&layout.page(&page)) {
            return Ok(false);
        }
        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
        progress.set_position(layout.listed());
    }
    let is_written = print(&layout.tail(!seen.is_inexact));
    if let Some(hint) = hint(args, &request, &pager, &seen).await {
        tell(&hint);
    }
    let consistency = args.list.consistency.as_deref();
    verdict(consistency, !seen.is_inexact, seen.missing).map(|()| is_written)
}

/// The API takes `at_least` only for all tenants.
fn is_below(page: &MeterPage, at_least: Option<Decimal>) -> bool {
    let totals = page.tenants.iter().map(|it| it.total.as_deref());
    let mut totals = totals.map(|it| it.and_then(|total| Decimal::sum(total).ok()));
    totals.any(|total| total < at_least)
}

/// Why the answer may be empty: a mistyped name reads 0, like a meter without readings.
async fn hint(
    args: &UsageArgs,
    request: &MeterRequest,
    pager: &Pager<'_>,
    seen: &Seen,
) -> Option<String> {
    let has_groups = request.by.iter().all(|it| seen.dimensions.contains(it));
    if seen.is_erased {
        return Some(ERASED_READINGS.to_owned());
    } else if seen.is_inexact || seen.is_warned || seen.has_amounts && has_groups {
        return None;
    }
    let Some(tenant) = &args.tenant else {
        let is_empty = seen.last_tenant.is_none() && args.at_least.is_none();
        return is_empty.then(|| NO_TENANTS.to_owned());
    };
    let meters = pager.client.meters(tenant.as_str()).await.ok()?;
    unknown_name(request, &meters)
}

pub(in crate::cli) fn unknown_name(
    request: &MeterRequest,
    meters: &[MeterNames],
) -> Option<String> {
    let meter = &request.meter;
    let Some(MeterNames { dimensions, .. }) = meters.iter().find(|it| it.meter == *meter) else {
        let known = names(meters.iter().map(|it| &it.meter));
        return Some(format!("the tenant has no meter {meter:?}; it has {known}"));
    };
    let mut asked = (request.by.iter()).chain(request.filters.iter().map(|(name, _)| name));
    let unknown = asked.find(|it| !dimensions.contains(it))?;
    let known = names(dimensions.iter());
    Some(format!(
        "the meter has no dimension {unknown:?}; it has {known}"
    ))
}

pub(in crate::cli) fn names<'n>(all: impl ExactSizeIterator<Item = &'n String>) -> String {
    let count = all.len();
    let shown = Vec::from_iter(all.take(HINT_NAMES_MAX).map(|it| format!("{it:?}"))).join(", ");
    match count {
        0 => "none".to_owned(),
        1..=HINT_NAMES_MAX => shown,
        _ => format!("{shown} and {} more", count - HINT_NAMES_MAX),
    }
}
