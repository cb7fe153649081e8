//! The arguments of `headcount close`.
//!
//! Invariant: an omitted flag defaults to the value recorded in the folder.

use std::path::PathBuf;

use clap::Args;
use headcount_books::{Charge, CloseOptions, FolderTenants, Request};
use headcount_calendar::zone;
use headcount_model::TenantName;
use jiff::tz::TimeZone;

use crate::cli::usage::name;
use crate::cli::{KeyArgs, RetryArgs, UrlArgs};

const FIXED: &str = "Fixed by the first closing";

/// The arguments of `headcount close`.
#[derive(Debug, Args)]
pub(crate) struct CloseArgs {
    /// Folder that holds the closings; created if missing.
    #[arg(value_name = "DIRECTORY")]
    pub folder: PathBuf,
    /// End of the period (exclusive): a date such as 2025-06-01, or any past timestamp.
    #[arg(long, value_name = "DATE")]
    pub to: String,
    /// Start of the period; required for the first closing. If given later, it must equal the end
    /// of the previous closing, which detects a deleted closing.
    #[arg(long, value_name = "DATE")]
    pub from: Option<String>,
    /// Meter to bill from this period on, in addition to the previous closing's meters. NAME bills
    /// the sum, NAME:max the peak, NAME:latest the last value, and NAME:distinct:user the number of
    /// distinct values of the dimension user. Repeatable.
    #[arg(long = "meter", value_name = "NAME", value_parser = charge)]
    pub meters: Vec<String>,
    /// Meter to stop billing from this period on, spelled as it is billed, such as seats:latest.
    /// Its earlier periods are still adjusted, and a later --meter resumes it. Repeatable.
    #[arg(long = "stop-meter", value_name = "TEXT")]
    pub stopped_meters: Vec<String>,
    /// Meter that is free in every period that does not bill it, in this and later closings. Usage
    /// of a meter that is neither billed nor ignored stops a closing. Repeatable.
    #[arg(long = "ignore-meter", value_name = "NAME", value_parser = ignored_meter)]
    pub ignored_meters: Vec<String>,
    /// Treat every meter that is not billed as free, in this and all later closings, including
    /// meters that appear later.
    #[arg(long)]
    pub ignore_other_meters: bool,
    /// After this closing, stop adjusting the periods that end on or before DATE. DATE must be the
    /// end of this or an earlier closing; a date before the first period makes nothing final.
    /// Expired periods become final unread. This cannot be undone.
    #[arg(long, value_name = "DATE")]
    pub final_before: Option<String>,
    /// Comma-separated dimensions to group sums by, from this period on; '' for none. Defaults to
    /// the previous closing's dimensions.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = name_or_none)]
    pub by: Option<Vec<String>>,
    /// Reread the readings of all periods that are not final, even if their checksums show no
    /// change.
    #[arg(long)]
    pub recheck: bool,
    /// Continue even if the service has lost readings, corrections or voids, and adjust the bill to
    /// the data that it has now.
    #[arg(long)]
    pub refund_missing: bool,
    /// Print the totals without writing to the folder.
    #[arg(long)]
    pub dry_run: bool,
    /// Print the lines of totals.ndjson, with warnings and errors in JSON too.
    #[arg(long)]
    pub json: bool,
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// How long to retry.
    #[command(flatten)]
    pub retry: RetryArgs,
    /// Time zone of the dates, such as Europe/Berlin. Defaults to UTC.
    #[arg(long, value_name = "ZONE", help_heading = FIXED, value_parser = zone)]
    pub tz: Option<TimeZone>,
    /// Close only this tenant, instead of all tenants.
    #[arg(long, value_name = "NAME", help_heading = FIXED, conflicts_with = "prefix",
          allow_hyphen_values = true, value_parser = TenantName::new)]
    pub tenant: Option<TenantName>,
    /// Close only tenants whose names begin with this text.
    #[arg(long, value_name = "TEXT", help_heading = FIXED, allow_hyphen_values = true)]
    pub prefix: Option<String>,
}

fn charge(text: &str) -> Result<String, String> {
    Charge::parse(text).map(|_| text.to_owned())
}

fn ignored_meter(text: &str) -> Result<String, String> {
    name(text).map_err(|why| match Charge::parse(text) {
        Ok(_) => "name the meter without a measure; to stop billing it, use --stop-meter".into(),
        Err(_) => why,
    })
}

fn name_or_none(text: &str) -> Result<String, String> {
    match text {
        "" => Ok(String::new()),
        _ => name(text),
    }
}

impl CloseArgs {
    pub(super) fn options(&self) -> CloseOptions {
        let one = self
            .tenant
            .as_ref()
            .map(|tenant| tenant.as_str().to_owned());
        let named = |names: &Vec<String>| {
            names
                .iter()
                .filter(|name| !name.is_empty())
                .cloned()
                .collect()
        };
        CloseOptions {
            folder: self.folder.clone(),
            request: Request {
                from: self.from.clone(),
                to: self.to.clone(),
                tz: self.tz.clone(),
                tenants: (one.map(FolderTenants::Tenant))
                    .or(self.prefix.clone().map(FolderTenants::Prefix)),
                meters: self.meters.clone(),
                stopped_meters: self.stopped_meters.clone(),
                by: self.by.as_ref().map(named),
                ignored_meters: self.ignored_meters.clone(),
                ignores_other_meters: self.ignore_other_meters,
                final_before: self.final_before.clone(),
            },
            recheck: self.recheck,
            refund_missing: self.refund_missing,
            dry_run: self.dry_run,
        }
    }
}
