//! Closes one tenant: lists the periods that differ, and drafts what has changed.
//!
//! Invariant: unless the tenant is reported as busy, the books plus the draft have the digests that
//! the service had at some moment of this run. The work is mostly CPU-bound, so each tenant is
//! closed on a blocking thread.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use headcount_client::{ClientError, ReadingsPage};
use headcount_model::{Aggregate, Digest};
use tokio::runtime::Handle;

use super::search::changed_periods;
use super::survey::Task;
use crate::bill::accounts::{Account, Booked};
use crate::bill::diff::{Change, Diff, Origin, matched_by_content};
use crate::bill::draft::{Draft, PeriodDraft};
use crate::bill::losses::{id_to_look_up, is_back, judge, remedy};
use crate::bill::tally::Tally;
use crate::error::{At, Error, LOSSES_MAX};
use crate::folder::{Closing, ENTRIES};
use crate::format::entries::{self, Line};
use crate::format::index::Digests;
use crate::format::manifest::Tenants;
use crate::schedule::periods::Periods;
use crate::service::{Question, Service};
use crate::sort::SORT_BYTES_MAX;

/// The maximum number of attempts to read a tenant that keeps changing.
const ATTEMPTS_MAX: usize = 3;
/// The maximum number of changes whose ids are looked up together.
const BATCH_CHANGES_MAX: usize = 1 << 10;

/// What all tenants of a run share.
pub(crate) struct Run {
    pub service: Arc<Service>,
    /// The digest, or the count if the service has no digests.
    pub measure: Aggregate,
    pub runtime: Handle,
    pub periods: Periods,
    pub closings: Arc<[Closing]>,
    pub scratch: PathBuf,
    pub recheck: bool,
    pub refund_missing: bool,
    /// Called with the number of entries of each page.
    pub on_page: Box<dyn Fn(usize) + Send + Sync>,
    pub is_stopped: AtomicBool,
}

pub(crate) enum Outcome {
    Drafted {
        draft: Box<Draft>,
        /// Whether the draft still differed from the service after the last attempt.
        is_busy: bool,
        /// Whether the draft accepts that the service has lost data.
        has_losses: bool,
        /// Whether the tenant was reopened, and has usage in periods that its erasure made final.
        has_unbilled: bool,
    },
    Erased,
    /// The service has lost data. Holds the remedy for each loss.
    Lost(Vec<String>),
    /// The run was cancelled because another tenant failed.
    Stopped,
}

/// Why an attempt has no draft.
enum Halt {
    Ended(Outcome),
    Failed(Error),
}

impl From<Error> for Halt {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

pub(crate) struct Tenant<'a> {
    pub run: &'a Run,
    pub name: &'a str,
    pub task: &'a Task,
    pub account: &'a Account,
}

/// The losses of an attempt.
#[derive(Default)]
struct Losses {
    has_any: bool,
    /// Empty if `--refund-missing` accepts the losses.
    remedies: Vec<String>,
    /// Whether a reading that the list lacked has been posted again since.
    is_outdated: bool,
    /// Whether a lookup found a version of an unlisted reading. That version may be newer than the
    /// list, and than the digests that were read before the list. An expired version may even be
    /// the billed one, if the horizon has risen; the service then refuses the digests.
    has_unlisted_versions: bool,
}

/// The digests of each period.
type ByPeriod = BTreeMap<usize, Digests>;

impl Tenant<'_> {
    pub(crate) fn close(&self) -> Result<Outcome, Error> {
        match self.attempts() {
            Ok(outcome) | Err(Halt::Ended(outcome)) => Ok(outcome),
            Err(Halt::Failed(Error::Service(error))) => Err(Error::Tenant(self.name.into(), error)),
            Err(Halt::Failed(error)) => Err(error),
        }
    }

    fn has_digests(&self) -> bool {
        self.run.measure == Aggregate::Digest
    }

    fn attempts(&self) -> Result<Outcome, Halt> {
        let (open, mut attempt) = (&self.task.open, 1);
        let (mut listed, mut expected) = self.first_plan()?;
        loop {
            let mut diff = Diff::new(&self.run.scratch, SORT_BYTES_MAX);
            self.read_books(&listed, &mut diff)?;
            let pages = self.read_lists(&listed, &mut diff)?;
            let (draft, losses) = self.draft(&listed, diff)?;
            if losses.is_outdated && attempt < ATTEMPTS_MAX {
                attempt += 1;
                continue;
            } else if !losses.remedies.is_empty() {
                return Ok(Outcome::Lost(losses.remedies));
            }
            let (mut by_period, mut kept) = (self.booked(), self.task.balance.digests.clone());
            for record in &draft.records {
                by_period
                    .entry(record.period)
                    .or_default()
                    .add_all(&record.digests);
                kept.add_all(&record.digests);
            }
            let is_busy = if self.has_digests() {
                if kept != expected || losses.has_unlisted_versions {
                    expected = self.read_digests(open.clone())?;
                }
                kept != expected
            } else {
                // A single page is consistent. With several, two attempts in a row must agree.
                pages > 1 && std::mem::replace(&mut expected, kept) != expected
            };
            if !is_busy || attempt == ATTEMPTS_MAX {
                let (draft, has_unbilled) = (Box::new(draft), self.has_unbilled()?);
                return Ok(Outcome::Drafted {
                    draft,
                    is_busy,
                    has_losses: losses.has_any,
                    has_unbilled,
                });
            } else if listed.len() < open.len() {
                listed.extend(self.changed(
                    open.clone(),
                    |meter| expected.get(meter),
                    &by_period,
                )?);
            }
            attempt += 1;
        }
    }

    fn booked(&self) -> ByPeriod {
        let periods = self.account.periods.iter();
        periods
            .map(|(number, booked)| (*number, booked.digests.clone()))
            .collect()
    }

    /// The periods to list first, and the digests that the open periods should then have.
    fn first_plan(&self) -> Result<(BTreeSet<usize>, Digests), Halt> {
        let (open, newest) = (self.task.open.clone(), self.run.periods.newest());
        let booked = self.account.periods.keys().copied();
        let Some(found) = &self.task.found else {
            // Returns early for an erased or hidden tenant, before its books are read.
            self.page(&(newest..open.end), None)?;
            let billed = booked.filter(|number| !self.account.periods[number].digests.is_empty());
            return Ok((billed.collect(), Digests::default()));
        };
        if !self.has_digests() {
            return Ok((open.collect(), Digests::default()));
        }
        let is_reopened = open != self.run.periods.open;
        let expected = if is_reopened {
            self.read_digests(open.clone())?
        } else {
            found.open.clone()
        };
        if self.run.recheck {
            return Ok((open.collect(), expected));
        }
        let earlier = |meter: &str| expected.get(meter) + -found.newest.get(meter);
        let mut listed = self.changed(open.start..newest, earlier, &self.booked())?;
        listed.extend((!found.newest.is_empty()).then_some(newest));
        Ok((listed, expected))
    }

    /// Returns the periods that differ from `booked`. `found` returns the service's digest of a
    /// meter over all of `periods`.
    fn changed(
        &self,
        periods: Range<usize>,
        found: impl Fn(&str) -> Digest,
        booked: &ByPeriod,
    ) -> Result<BTreeSet<usize>, Error> {
        let mut changed = BTreeSet::new();
        for (meter, periods) in self.run.periods.meters_in(periods) {
            let booked = |period| {
                booked
                    .get(&period)
                    .map(|digests| digests.get(meter))
                    .unwrap_or_default()
            };
            let read = |periods| self.read_digest(meter, &periods);
            changed.extend(changed_periods(periods, found(meter), booked, read)?);
        }
        Ok(changed)
    }

    fn read_digest(&self, meter: &str, periods: &Range<usize>) -> Result<Digest, Error> {
        let (run, tenant, mut digest) = (
            self.run,
            Tenants::Tenant(self.name.to_owned()),
            Digest::default(),
        );
        for term in run.periods.terms(meter, periods) {
            let question = Question {
                meter,
                measure: run.measure,
                span: run.periods.span(&term.periods),
            };
            let add = |_, total| digest += term.signed(Digest::from(total));
            run.runtime
                .block_on(run.service.totals(&tenant, question, add))?;
        }
        Ok(digest)
    }

    fn read_digests(&self, periods: Range<usize>) -> Result<Digests, Error> {
        let mut digests = Digests::default();
        for (meter, periods) in self.run.periods.meters_in(periods) {
            digests.add(meter, self.read_digest(meter, &periods)?);
        }
        Ok(digests)
    }

    /// Whether the periods that the tenant's erasure made final now have readings that differ from
    /// what was billed.
    fn has_unbilled(&self) -> Result<bool, Error> {
        let found = self.read_digests(self.run.periods.open.start..self.task.open.start)?;
        Ok(!found.is_empty() && found != self.task.balance.erased)
    }

    fn read_books(&self, listed: &BTreeSet<usize>, diff: &mut Diff<'_>) -> Result<(), Error> {
        let booked = listed
            .iter()
            .filter_map(|period| self.account.periods.get(period));
        for (closing, block) in booked.flat_map(|booked| &booked.blocks) {
            let Closing { dir, manifest, .. } = &self.run.closings[*closing];
            let path = &dir.join(ENTRIES);
            // Version 1 does not say which of a tenant's refunds were losses.
            let may_be_lost =
                !manifest.has_index() && manifest.missing.iter().any(|name| name == self.name);
            for line in entries::read_block(path, block).at(path)? {
                let line = line.at(path)?;
                let origin = match line.sign {
                    1 => Origin::Billed,
                    _ if line.voided || line.missing || may_be_lost => Origin::Refunded,
                    _ => Origin::Corrected,
                };
                diff.add(&line, origin).at(&self.run.scratch)?;
            }
        }
        Ok(())
    }

    fn page(&self, periods: &Range<usize>, cursor: Option<&str>) -> Result<ReadingsPage, Halt> {
        self.stop_if_asked()?;
        let (run, meters) = (self.run, self.run.periods[periods.start].meter_names());
        let page = run.runtime.block_on(run.service.page(
            self.name,
            &meters,
            run.periods.span(periods),
            cursor,
        ))?;
        (!page.erased)
            .then_some(page)
            .ok_or(Halt::Ended(Outcome::Erased))
    }

    /// Adds the service's entries for the `listed` periods to `diff`. Returns the number of pages.
    fn read_lists(&self, listed: &BTreeSet<usize>, diff: &mut Diff<'_>) -> Result<usize, Halt> {
        let mut pages = 0;
        for periods in self.run.periods.joined(listed) {
            let mut cursor = None;
            loop {
                let page = self.page(&periods, cursor.as_deref())?;
                for json in page.json() {
                    let line = Line::decode(json.as_bytes()).map_err(ClientError::Unexpected);
                    diff.add(&line.map_err(Error::Service)?, Origin::Listed)
                        .at(&self.run.scratch)?;
                }
                (self.run.on_page)(page.json().len());
                pages += 1;
                let Some(next) = page.next_cursor else { break };
                cursor = Some(next);
            }
        }
        Ok(pages)
    }

    fn stop_if_asked(&self) -> Result<(), Halt> {
        (!self.run.is_stopped.load(Ordering::Relaxed))
            .then_some(())
            .ok_or(Halt::Ended(Outcome::Stopped))
    }

    /// Returns the draft, which is incomplete if the losses have remedies.
    fn draft(&self, listed: &BTreeSet<usize>, diff: Diff<'_>) -> Result<(Draft, Losses), Halt> {
        let Run {
            periods, scratch, ..
        } = self.run;
        let (mut draft, mut losses, unbooked) =
            (Draft::new(scratch), Losses::default(), Booked::default());
        let mut changes = diff.finish().at(scratch)?.peekable();
        for &number in listed {
            let (times_ms, mut tally) = (periods.times_ms(number), Tally::new(&periods[number]));
            let is_outside = |change: &Change| !times_ms.contains(&change.time_ms);
            let within =
                std::iter::from_fn(|| changes.next_if(|next| !next.as_ref().is_ok_and(is_outside)));
            let tallied = within.map(|change| change.inspect(|change| tally.add(change)));
            let mut lines = draft.period(self.name, periods.newest(), number);
            self.write_lines(matched_by_content(tallied), &mut lines, &mut losses)?;
            if losses.remedies.len() >= LOSSES_MAX {
                return Ok((draft, losses));
            }
            lines
                .finish(
                    tally,
                    self.account.periods.get(&number).unwrap_or(&unbooked),
                )
                .at(scratch)?;
        }
        if changes.next().is_some() {
            let why = "a listed reading is outside its period".to_owned();
            return Err(Error::Service(ClientError::Unexpected(why)).into());
        }
        Ok((draft, losses))
    }

    /// Writes a line for each change, and records any losses. Stops after too many losses.
    fn write_lines(
        &self,
        mut changes: impl Iterator<Item = io::Result<Change>>,
        lines: &mut PeriodDraft<'_>,
        losses: &mut Losses,
    ) -> Result<(), Halt> {
        let run = self.run;
        while losses.remedies.len() < LOSSES_MAX {
            self.stop_if_asked()?;
            let batch: io::Result<Vec<_>> = changes.by_ref().take(BATCH_CHANGES_MAX).collect();
            let batch = batch.at(&run.scratch)?;
            if batch.is_empty() {
                break;
            }
            let ids = Vec::from_iter(batch.iter().filter_map(id_to_look_up));
            let lookups = run.runtime.block_on(run.service.look_up(self.name, &ids))?;
            if lookups.iter().any(|found| found.erased) {
                return Err(Halt::Ended(Outcome::Erased));
            }
            let mut lookups = lookups.iter();
            for change in batch {
                let found = id_to_look_up(&change).and_then(|_| lookups.next());
                if let Some(found) = found {
                    losses.is_outdated |= is_back(&change.version, found);
                    losses.has_unlisted_versions |= found.meters.len() + found.expired.len() > 0;
                }
                let (line, loss) = judge(change, found, &self.account.voided);
                losses.has_any |= loss.is_some();
                let refused = loss.filter(|_| !run.refund_missing);
                losses
                    .remedies
                    .extend(refused.map(|loss| remedy(self.name, &line, loss)));
                lines.add(&line, loss).at(&run.scratch)?;
            }
        }
        Ok(())
    }
}
