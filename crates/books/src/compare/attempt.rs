//! One attempt to draft a tenant: what its short path and its complete path share.
//!
//! Invariant: every refund is judged before it is written, so no loss is booked unnoticed.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;

use headcount_client::{ClientError, ReadingsPage};

use super::acceptance::Findings;
use super::run::{ComparisonOutcome, Halt, Tenant};
use crate::bill::accounts::Booked;
use crate::bill::diff::{EntryChange, SignOfLoss, matched_by_content};
use crate::bill::draft::{Draft, PeriodDraft};
use crate::bill::losses::{id_to_look_up, is_back, judge, remedy};
use crate::bill::partial_matches::matched_by_meter;
use crate::bill::stretch::Stretch;
use crate::bill::tally::Tally;
use crate::error::{At, Error, LOSSES_MAX};
use crate::format::index::StretchRecord;
use crate::format::line::LineFields;
use crate::reads;

/// The maximum number of changes whose ids are looked up together.
const BATCH_CHANGES_MAX: usize = 1 << 10;

pub(super) struct Attempt<'a> {
    pub tenant: &'a Tenant<'a>,
    pub findings: Findings,
}

/// A period that is being drafted.
pub(super) struct OpenPeriod<'a> {
    pub number: usize,
    pub tally: Tally<'a>,
    pub lines: PeriodDraft<'a>,
}

/// The error for a list that is not what the service documents.
pub(super) fn unexpected(why: String) -> Error {
    Error::Service(ClientError::Unexpected(why))
}

pub(super) fn outside_its_period() -> Error {
    unexpected("a listed reading is outside the time that was asked for".to_owned())
}

impl<'a> Attempt<'a> {
    pub(super) fn new(tenant: &'a Tenant<'a>) -> Self {
        Self {
            tenant,
            findings: Findings::default(),
        }
    }

    /// Whether so many losses were found that the attempt stops.
    pub(super) fn has_given_up(&self) -> bool {
        self.findings.losses.remedies.len() >= LOSSES_MAX
    }

    pub(super) fn booked(&self, period: usize) -> &'a Booked {
        static NOTHING: LazyLock<Booked> = LazyLock::new(Booked::default);
        self.tenant.account.periods.get(&period).unwrap_or(&NOTHING)
    }

    pub(super) fn stretches(&self, period: usize) -> Vec<Stretch> {
        let times_ms = self.tenant.run.periods.times_ms(period);
        Stretch::all(&times_ms, &self.booked(period).records)
    }

    pub(super) fn open<'d>(
        &self,
        number: usize,
        draft: &'d mut Draft,
    ) -> Result<OpenPeriod<'d>, Error>
    where
        'a: 'd,
    {
        let periods = &self.tenant.run.periods;
        let blank = StretchRecord {
            tenant: self.tenant.name.to_owned(),
            closing: periods.newest(),
            period: number,
            ..StretchRecord::default()
        };
        let booked = self.booked(number);
        Ok(OpenPeriod {
            number,
            tally: Tally::new(&periods[number], self.tenant.billable(&booked.records)?),
            lines: draft.period(blank, &periods.times_ms(number), booked),
        })
    }

    pub(super) fn stop_if_asked(&self) -> Result<(), Halt> {
        (!self.tenant.run.is_stopped.load(Ordering::Relaxed))
            .ok_or(Halt::Ended(ComparisonOutcome::Stopped))
    }

    /// Reads a page of the meters that `period` bills.
    pub(super) fn page(
        &self,
        period: usize,
        span: [&str; 2],
        cursor: Option<&str>,
    ) -> Result<ReadingsPage, Halt> {
        self.stop_if_asked()?;
        let Tenant { run, name, .. } = self.tenant;
        let newest = run.periods.newest();
        let is_first = (period, cursor) == (newest, None);
        if is_first
            && span == run.periods.span(&(newest..newest + 1))
            && let Some(page) = self.tenant.first_page.take()
        {
            return Ok(page);
        }
        let meters = run.periods[period].meter_names();
        let page = run
            .runtime
            .block_on(reads::page(&run.service, name, &meters, span, cursor))?;
        (!page.erased)
            .then_some(page)
            .ok_or(Halt::Ended(ComparisonOutcome::Erased))
    }

    /// Calls `each` with the JSON and the fields of every entry in `span`, in the order of time.
    /// The list has the meters that `period` bills.
    pub(super) fn list(
        &self,
        period: usize,
        span: [&str; 2],
        mut each: impl FnMut(&str, LineFields<'_>) -> Result<(), Error>,
    ) -> Result<(), Halt> {
        let mut cursor = None;
        loop {
            let page = self.page(period, span, cursor.as_deref())?;
            for json in page.json() {
                each(json, LineFields::decode(json).map_err(unexpected)?)?;
            }
            (self.tenant.run.on_page)(page.json().len());
            let Some(next) = page.next_cursor else {
                return Ok(());
            };
            cursor = Some(next);
        }
    }

    /// Tallies the changes of a period, writes a line for each, and records any losses.
    pub(super) fn write_changes(
        &mut self,
        changes: impl Iterator<Item = io::Result<EntryChange>>,
        OpenPeriod { tally, lines, .. }: &mut OpenPeriod<'_>,
    ) -> Result<(), Halt> {
        let Tenant {
            run, name, account, ..
        } = self.tenant;
        // The matching holds this reference for as long as lines are written.
        let tally = RefCell::new(tally);
        let add = |change: &EntryChange| tally.borrow_mut().add(&change.entry(), change.effect);
        let tallied = changes.map(|change| change.inspect(add));
        let mut changes = matched_by_meter(matched_by_content(tallied));
        while !self.has_given_up() {
            self.stop_if_asked()?;
            let batch: io::Result<Vec<_>> = changes.by_ref().take(BATCH_CHANGES_MAX).collect();
            let batch = batch.at(&run.scratch)?;
            let findings = &mut self.findings;
            if batch.is_empty() {
                break;
            }
            let ids = Vec::from_iter(batch.iter().filter_map(id_to_look_up));
            // A refund is judged only by the meters that were billed.
            let gone = batch
                .iter()
                .filter(|change| id_to_look_up(change).is_some());
            let meters = BTreeSet::from_iter(gone.flat_map(|change| change.version.meters()));
            let lookups =
                run.runtime
                    .block_on(reads::look_up(&run.service, name, &ids, &meters))?;
            if lookups.iter().any(|found| found.erased) {
                return Err(Halt::Ended(ComparisonOutcome::Erased));
            }
            let mut lookups = lookups.iter();
            for change in batch {
                let found = id_to_look_up(&change).and_then(|_| lookups.next());
                if let Some(found) = found {
                    findings.is_outdated |= is_back(&change.version, found);
                    findings.has_unlisted_versions |= found.meters.len() + found.expired.len() > 0;
                }
                let (line, loss) = judge(change, found, &account.voided);
                let entry = line.entry();
                let tally = tally.borrow();
                // A memo entry has billed nothing, so nothing is lost with it.
                let loss = loss.filter(|loss| *loss != SignOfLoss::Gone || !tally.is_memo(&entry));
                let losses = &mut findings.losses;
                losses.has_any |= loss.is_some();
                let refused = loss.filter(|_| !run.refund_missing);
                losses
                    .remedies
                    .extend(refused.map(|loss| remedy(name, &line, loss)));
                lines.add(&entry, &tally, loss).at(&run.scratch)?;
            }
        }
        Ok(())
    }
}
