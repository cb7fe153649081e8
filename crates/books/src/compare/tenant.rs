//! Closes one tenant: finds the periods that differ, and drafts them until the digests agree.
//!
//! Invariant: unless the tenant is reported as busy, the books plus the draft have the digests that
//! the service had at some moment of this run. The work is mostly CPU-bound, so each tenant is
//! closed on a blocking thread.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use headcount_model::Digest;

use super::acceptance::{DigestSource, DraftVerdict, Findings, judge_draft};
use super::attempt::Attempt;
use super::run::{ComparisonOutcome, Halt, Tenant};
use super::search::add_changed;
use crate::bill::draft::Draft;
use crate::error::Error;
use crate::format::index::Digests;

/// The maximum number of attempts to read a tenant that keeps changing.
const ATTEMPTS_MAX: usize = 3;

/// The digests of each period.
type ByPeriod = BTreeMap<usize, Digests>;

impl Tenant<'_> {
    pub(crate) fn close(&self) -> Result<ComparisonOutcome, Error> {
        match self.attempts() {
            Ok(outcome) | Err(Halt::Ended(outcome)) => Ok(outcome),
            Err(Halt::Failed(Error::Service(error))) => Err(Error::Tenant(self.name.into(), error)),
            Err(Halt::Failed(error)) => Err(error),
        }
    }

    /// Drafts the tenant until [`judge_draft`] accepts a draft, or reports a loss.
    fn attempts(&self) -> Result<ComparisonOutcome, Halt> {
        let open = &self.task.open;
        let mut attempts_left = ATTEMPTS_MAX;
        let (mut listed, mut expected) = self.first_plan()?;
        loop {
            attempts_left -= 1;
            let is_last = attempts_left == 0;
            let (draft, findings) = self.draft(&listed, is_last)?;
            self.first_page.set(None);
            let (drafted, by_period) = self.digests_with(&draft);
            let mut source = DigestSource::ServiceBeforeList;
            let verdict = loop {
                match judge_draft(&findings, &drafted, &expected, source, is_last) {
                    Some(verdict) => break verdict,
                    None => {
                        expected = self.read_digests(open.clone())?;
                        source = DigestSource::ServiceAfterList;
                    }
                }
            };
            match verdict {
                DraftVerdict::Confirmed | DraftVerdict::Busy => {
                    return Ok(ComparisonOutcome::Drafted {
                        draft: Box::new(draft),
                        is_busy: verdict == DraftVerdict::Busy,
                        has_losses: findings.losses.has_any,
                        has_unbilled: self.has_unbilled()?,
                    });
                }
                DraftVerdict::Lost => return Ok(ComparisonOutcome::Lost(findings.losses.remedies)),
                DraftVerdict::Outdated => {}
                DraftVerdict::Differs => {
                    if listed.len() < open.len() {
                        let found = |meter: &str| expected.get(meter);
                        listed.extend(self.changed(open.clone(), found, &by_period)?);
                    }
                }
            }
        }
    }

    /// The digests of the books plus `draft`: over all open periods, and by period.
    fn digests_with(&self, draft: &Draft) -> (Digests, ByPeriod) {
        let mut all = self.task.balance.digests.clone();
        let mut by_period = self.booked();
        for record in &draft.records {
            let of_period = by_period.entry(record.period).or_default();
            of_period.add_all(&record.digests);
            all.add_all(&record.digests);
        }
        (all, by_period)
    }

    /// Drafts the `listed` periods. The draft is incomplete if the losses have remedies.
    fn draft(&self, listed: &BTreeSet<usize>, is_last: bool) -> Result<(Draft, Findings), Halt> {
        let mut attempt = Attempt::new(self);
        let mut draft = Draft::new(&self.run.scratch);
        // The short path is right only if the digests agree afterwards, and the last attempt is
        // billed even if they do not.
        if is_last || self.run.recheck {
            attempt.draft_completely(listed, &mut draft)?;
        } else {
            attempt.draft_changed_stretches(listed, &mut draft)?;
        }
        Ok((draft, attempt.findings))
    }

    fn booked(&self) -> ByPeriod {
        let periods = self.account.periods.iter();
        periods
            .map(|(number, booked)| (*number, booked.digests.clone()))
            .collect()
    }

    /// The periods to list first, and the digests that the open periods should then have.
    fn first_plan(&self) -> Result<(BTreeSet<usize>, Digests), Halt> {
        let open = self.task.open.clone();
        let newest = self.run.periods.newest();
        let booked = self.account.periods.keys().copied();
        let Some(found) = &self.task.found else {
            // Returns early for an erased or hidden tenant, before its books are read.
            let span = self.run.periods.span(&(newest..open.end));
            Attempt::new(self).page(newest, span, None)?;
            let billed = booked.filter(|number| !self.account.periods[number].digests.is_empty());
            return Ok((billed.collect(), Digests::default()));
        };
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
            add_changed(&mut changed, periods, found(meter), booked, read)?;
        }
        Ok(changed)
    }

    fn read_digest(&self, meter: &str, periods: &Range<usize>) -> Result<Digest, Error> {
        let mut digest = Digest::default();
        for term in self.run.periods.terms(meter, periods) {
            digest += term.signed(self.read_span(meter, self.run.periods.span(&term.periods))?);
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
}
