//! `headcount readings`: the readings behind a total, for one tenant or for all.
//!
//! Invariant: memory use is independent of the number of readings and tenants. The exit status is 0
//! only if the list is complete and as exact as requested. A hint never changes the exit status.

mod args;
mod layout;
mod pages;

use std::io::IsTerminal;

use headcount_client::command::{AllReadingsList, ReadingList, ServiceClient};
use headcount_client::{ClientError, ReadingsPage};
use headcount_model::plural::{counted, counted_as};
use indicatif::{HumanCount, ProgressBar};
use jiff::Timestamp;

pub(crate) use self::args::{ReadingsArgs, ReadingsFormat};
use self::layout::ReadingsLayout;
use self::pages::ReadAhead;
use super::client::known_names::KnownNames;
use super::client::listing::{ListError, Listing, Wording};
use super::client::retry::warn;
use super::counts::export::progress_bar;
use super::output::print::print;
use super::usage::{ERASED_READINGS, NO_TENANTS};

const WORDING: Wording = Wording {
    whole: "list",
    row: "reading",
    doubt: "readings may be missing or outdated",
};

/// Prints the readings of a tenant, or of all. Returns whether all were written.
///
/// # Errors
/// The list is incomplete, or less exact than asked for.
pub(crate) async fn readings(args: &ReadingsArgs) -> Result<bool, ListError> {
    let mut list = List::new(args)?;
    let printed = list.print().await;
    list.progress.finish_and_clear();
    if !printed.map_err(|error| list.listing.broken_off(list.layout.listed(), error))? {
        return Ok(false);
    }
    let is_written = print(&list.layout.tail(list.listing.is_exact, list.horizon));
    // A job that lists what is left before a date needs no reminder in each run.
    let is_routine = args.to.is_some() && !std::io::stderr().is_terminal();
    if let Some(horizon) = list.horizon.filter(|_| !is_routine) {
        let text = format!("the list begins at {horizon}, because earlier readings have expired");
        warn(&text, args.json);
    }
    if let Some(hint) = list.hint().await {
        warn(&hint, args.json);
    }
    if list.without_id > 0 && args.layout() == ReadingsFormat::Ndjson {
        let subject = counted_as(HumanCount(list.without_id), "reading has", "readings have");
        let why = "the service keeps only its hash, and load --readings refuses such rows";
        warn(&format!("{subject} no id: {why}"), args.json);
    }
    list.listing.verdict(&args.list.consistency)?;
    Ok(is_written)
}

/// The state of a listing, accumulated over the pages printed so far.
struct List<'a> {
    args: &'a ReadingsArgs,
    service: ServiceClient,
    layout: ReadingsLayout,
    progress: ProgressBar,
    /// The number of tenants listed completely.
    tenants: u64,
    without_id: u64,
    listing: Listing,
    /// The latest horizon of any page. The list is complete from there on.
    horizon: Option<Timestamp>,
    is_erased: bool,
    is_warned: bool,
}

impl<'a> List<'a> {
    fn new(args: &'a ReadingsArgs) -> Result<Self, ClientError> {
        let progress = progress_bar("reading");
        Ok(Self {
            args,
            service: args.list.connect(args.json, &progress)?,
            layout: ReadingsLayout::new(args.layout(), std::io::stdout().is_terminal()),
            progress,
            tenants: 0,
            without_id: 0,
            listing: Listing::new(WORDING),
            horizon: None,
            is_erased: false,
            is_warned: false,
        })
    }

    /// Prints all pages. Returns whether they were written.
    async fn print(&mut self) -> Result<bool, ClientError> {
        let params = self.args.params();
        if let Some(tenant) = &self.args.tenant {
            let tenant = tenant.as_str().to_owned();
            let mut pages = ReadAhead::new(&self.service, ReadingList { tenant, params });
            while let Some(page) = pages.next().await? {
                self.note(&page);
                if !self.print_pages(&[page])? {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        let prefix = self.args.list.prefix.clone().unwrap_or_default();
        let mut pages = ReadAhead::new(&self.service, AllReadingsList { prefix, params });
        while let Some(page) = pages.next().await? {
            self.note(&page.common);
            let whole = page.tenants.iter().filter(|it| it.next_cursor.is_none());
            self.tenants += whole.count() as u64;
            let tenants = counted(HumanCount(self.tenants), "tenant");
            self.progress.set_message(format!("{tenants}, "));
            if !self.print_pages(&page.tenants)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Prints the pages of one answer with one write. Returns whether they were written.
    fn print_pages(&mut self, pages: &[ReadingsPage]) -> Result<bool, ClientError> {
        let entries = pages.iter().flat_map(ReadingsPage::json);
        let without_id = entries.filter(|entry| entry.starts_with("{\"id\":null"));
        self.without_id += without_id.count() as u64;
        let is_written = print(self.layout.pages(pages)?);
        self.progress.set_position(self.layout.listed());
        Ok(is_written)
    }

    fn note(&mut self, page: &ReadingsPage) {
        self.listing.add_page(page.exact, &page.missing_partitions);
        self.is_erased |= page.erased;
        let horizon = page.expired_before.as_ref().and_then(|at| at.parse().ok());
        self.horizon = self.horizon.max(horizon);
        // Warnings concern the period, so every page repeats them.
        if !std::mem::replace(&mut self.is_warned, true) {
            for warning in &page.warnings {
                self.progress.suspend(|| warn(warning, self.args.json));
            }
        }
    }

    /// Why readings may be missing: a mistyped name selects none.
    async fn hint(&self) -> Option<String> {
        let args = self.args;
        let is_empty = self.layout.listed() == 0;
        let unknown = match &args.tenant {
            _ if !self.listing.is_exact => return None,
            Some(_) if self.is_erased => Some(ERASED_READINGS.to_owned()),
            Some(tenant) => self.unknown_name(tenant.as_str(), is_empty).await,
            None => (is_empty && !args.meters.is_empty()).then(|| NO_TENANTS.to_owned()),
        };
        let is_blank = is_empty && args.layout() == ReadingsFormat::Table;
        unknown.or_else(|| is_blank.then(|| "there are no such readings".to_owned()))
    }

    async fn unknown_name(&self, tenant: &str, is_empty: bool) -> Option<String> {
        let asked = &self.args.meters;
        let filters = &self.args.filters;
        // One of several meters may be mistyped although the list has readings.
        if asked.len() < 2 && !is_empty || asked.is_empty() && filters.is_empty() {
            return None;
        }
        let known = KnownNames::of(self.service.api.all_meters_of(tenant).await)?;
        let of_meter = |meter: &String| known.unknown_in_meter(meter, std::iter::empty());
        let filtered = filters.iter().map(|(name, _)| name).filter(|_| is_empty);
        (asked.iter().find_map(of_meter)).or_else(|| known.unknown_dimension(filtered))
    }
}
