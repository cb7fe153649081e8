//! `headcount cohorts`: how many of a tenant's new ids come back.
//!
//! Invariant: CSV and JSON have every count of the answer. The exit status is as for usage.

use std::fmt::Write;
use std::io::IsTerminal;

use headcount_client::{TenantCohorts, UsageParams};
use jiff::Timestamp;

use super::cohort_table::Triangle;
use super::cohorts_args::{CohortsArgs, CohortsFormat};
use super::ids::ERASED;
use super::pager::WORDING;
use crate::cli::client::connect::connect;
use crate::cli::client::listing::{ListError, Listing};
use crate::cli::client::meter_hint::MeterHint;
use crate::cli::client::retry::warner;
use crate::cli::counts::listing::{csv_field, visible};
use crate::cli::output::print::print;

/// A row for each count, so that the columns do not depend on the period.
const CSV_HEADER: &str = "tenant,from,to,size,later,active,exact\n";

const NO_IDS: &str = "no id has its first event in this period";
const POST_EVENTS: &str = "Items without a time are in no cohort: post to /events, or use load \
    --time-column or add --time";
const NO_STEP: &str = "without --step, the period is one cohort; add one such as --step week";

/// Prints the cohorts of a tenant. Returns whether they were written.
///
/// # Errors
/// The cohorts cannot be read, or are less exact than requested.
pub(crate) async fn cohorts(args: &CohortsArgs) -> Result<bool, ListError> {
    let service = connect(
        &args.node,
        &args.key,
        args.retry.retry_for_s,
        warner(args.json),
    )?;
    let service = args.consistency.applied_to(service);
    let now = Timestamp::now();
    let params = args
        .period
        .params(now)
        .consistency(args.consistency.level());
    let params = args.after.iter().fold(params, UsageParams::after);
    let tell = warner(args.json);
    let read = || async {
        let answer = service
            .api
            .cohorts_with(args.tenant.as_str(), &params)
            .await?;
        service.check_exact(answer.exact).await.map(|()| answer)
    };
    let answer = service.retried(read).await?;
    answer.warnings.iter().for_each(|warning| tell(warning));
    let terminal = std::io::stdout().is_terminal();
    let is_table = args.format == CohortsFormat::Table && !args.json;
    let text = if is_table {
        Triangle::new(args, &answer, now).text(terminal)
    } else if args.format == CohortsFormat::Csv {
        csv(&answer, terminal)
    } else {
        // Serializing fails only for maps with keys that are not strings.
        let json = serde_json::to_string(&answer).unwrap_or_default();
        format!("{}\n", visible(&json, terminal))
    };
    if !print(&text) {
        return Ok(false);
    }
    let mut counts = answer.cohorts.iter().flat_map(|cohort| &cohort.active);
    if answer.erased {
        tell(ERASED);
    } else if is_table && answer.exact && counts.all(|count| *count == 0) {
        let meters = args
            .period
            .added_to(MeterHint::new(&service.api, &args.node), now);
        tell(&match meters.for_tenants(&[args.tenant.as_str()]).await {
            Some(hint) => format!("{NO_IDS}; {hint}"),
            None => format!("{NO_IDS}. {POST_EVENTS}"),
        });
    } else if is_table && args.period.step.is_none() {
        tell(NO_STEP);
    }
    let mut listing = Listing::new(WORDING);
    listing.add_page(answer.exact, &answer.missing_partitions);
    listing.verdict(&args.consistency).map(|()| true)
}

fn csv(answer: &TenantCohorts, terminal: bool) -> String {
    let field = |text: &str| csv_field(&visible(text, terminal)).into_owned();
    let tenant = field(&answer.tenant);
    let exact = answer.exact;
    let mut text = CSV_HEADER.to_owned();
    for cohort in &answer.cohorts {
        let from = field(&cohort.from);
        let to = field(&cohort.to);
        let size = cohort.active.first().unwrap_or(&0);
        for (later, active) in cohort.active.iter().enumerate() {
            let _ = writeln!(text, "{tenant},{from},{to},{size},{later},{active},{exact}");
        }
    }
    text
}
