//! Drafts periods from the lists of their changed stretches, and from the books for the rest.
//!
//! Invariant: ids are matched only within their stretch. An id that is corrected during the listing
//! may therefore be drafted twice. The draft's digests then match no moment of the service, so the
//! caller discards the draft.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::ops::Range;

use headcount_calendar::UtcTime;
use headcount_model::Version;
use headcount_runtime::sort::SORT_BYTES_MAX;

use super::attempt::{Attempt, OpenPeriod, outside_its_period, unexpected};
use super::booked_lines::BookedLine;
use super::run::{Halt, Tenant};
use super::search::add_changed;
use crate::bill::diff::{Diff, EntryEffect, Provenance};
use crate::bill::draft::Draft;
use crate::bill::losses::was_voided;
use crate::bill::net::{Net, RefundTimes};
use crate::bill::stretch::Stretch;
use crate::bill::tally::Tally;
use crate::error::{At, Error};
use crate::format::line::{BilledLines, LineFields};

impl Attempt<'_> {
    pub(super) fn draft_changed_stretches(
        &mut self,
        listed: &BTreeSet<usize>,
        draft: &mut Draft,
    ) -> Result<(), Halt> {
        let periods = &self.tenant.run.periods;
        let scratch = &self.tenant.run.scratch;
        for &number in listed {
            let stretches = self.stretches(number);
            let mut period = self.open(number, draft)?;
            let changed = self.changed_stretches(number, &stretches)?;
            for at in &changed {
                self.draft_stretch(&stretches[*at], &mut period)?;
                if self.has_given_up() {
                    return Ok(());
                }
            }
            let unchanged = (0..stretches.len()).filter(|at| !changed.contains(at));
            if changed.len() < stretches.len() && periods[number].has_only_sums() {
                let tally = &mut period.tally;
                let records = &self.booked(number).records;
                tally.total_sums_from_rows(|add| self.tenant.each_total(records, add))?;
            } else {
                for at in unchanged {
                    self.stop_if_asked()?;
                    self.tally_from_books(&stretches[at], &mut period.tally)?;
                }
            }
            period.lines.finish(period.tally).at(scratch)?;
        }
        Ok(())
    }

    /// The places of the stretches whose digests differ, in a period that differs.
    fn changed_stretches(&self, period: usize, all: &[Stretch]) -> Result<BTreeSet<usize>, Error> {
        let mut changed = BTreeSet::from_iter((all.len() == 1).then_some(0));
        for meter in self.tenant.run.periods[period].meter_names() {
            if changed.len() == all.len() {
                break;
            }
            let read = |some: Range<usize>| {
                let times_ms = all[some.start].times_ms.start..all[some.end - 1].times_ms.end;
                let [from, to] = self.span(period, &times_ms);
                self.tenant.read_span(meter, [&from, &to])
            };
            let booked = |at: usize| all[at].digests.get(meter);
            let found = read(0..all.len())?;
            add_changed(&mut changed, 0..all.len(), found, booked, read)?;
        }
        Ok(changed)
    }

    /// The texts of times in a period. Its own ends keep their texts, which may be before 1970.
    fn span(&self, period: usize, times_ms: &Range<u64>) -> [String; 2] {
        let periods = &self.tenant.run.periods;
        let whole = periods.times_ms(period);
        let period = &periods[period];
        let text = |ms, end_ms, end: &String| {
            if ms == end_ms {
                end.clone()
            } else {
                UtcTime(ms).to_string()
            }
        };
        [
            text(times_ms.start, whole.start, &period.from),
            text(times_ms.end, whole.end, &period.to),
        ]
    }

    fn draft_stretch(
        &mut self,
        stretch: &Stretch,
        period: &mut OpenPeriod<'_>,
    ) -> Result<(), Halt> {
        let tenant = self.tenant;
        let scratch = &self.tenant.run.scratch;
        let [before, largest, after] = stretch.around_largest_closing();
        let refunds = self.refund_times(stretch)?;
        let mut billed = Merge {
            tenant,
            lines: tenant.lines_of(largest).peekable(),
            spelling: BilledLines::of(tenant.name),
        };
        let mut diff = Diff::new(scratch, SORT_BYTES_MAX);
        tenant.add_blocks(before, &mut diff)?;
        let [from, to] = self.span(period.number, &stretch.times_ms);
        self.list(period.number, [&from, &to], |json, mut entry| {
            let is_voided = || was_voided(entry.id.as_deref(), &tenant.account.voided);
            if !stretch.times_ms.contains(&entry.time_ms) {
                Err(outside_its_period())
            } else if stretch.blocks.is_empty() && !is_voided() {
                entry.sign = 1;
                period.tally.add(&entry, EntryEffect::NEW);
                period.lines.add(&entry, &period.tally, None).at(scratch)
            } else if !refunds.may_contain(entry.time_ms)
                && billed.advance_to(json, entry.time_ms, &mut diff)?
            {
                period.tally.add(&entry, EntryEffect::KEPT);
                Ok(())
            } else {
                let line = entry.into_line().map_err(unexpected)?;
                diff.add(&line, Provenance::Listed).at(scratch)
            }
        })?;
        for line in billed.lines.chain(tenant.lines_of(after)) {
            tenant.add_booked(&line?, &mut diff)?;
        }
        self.write_changes(diff.finish().at(scratch)?, period)?;
        Ok(period
            .lines
            .end_stretch(stretch, &period.tally)
            .at(scratch)?)
    }

    fn refund_times(&self, stretch: &Stretch) -> Result<RefundTimes, Error> {
        let mut times = RefundTimes::default();
        for line in self.tenant.lines_of(stretch.later_blocks()) {
            let line = line?;
            let entry = line.entry()?;
            if entry.sign < 0 {
                times.add(entry.time_ms);
            }
        }
        Ok(times)
    }

    /// Tallies what the books bill for a stretch. A peak, a latest value or a distinct count needs
    /// the entries of all stretches.
    fn tally_from_books(&self, stretch: &Stretch, tally: &mut Tally<'_>) -> Result<(), Error> {
        let tenant = self.tenant;
        let scratch = &self.tenant.run.scratch;
        let refunds = self.refund_times(stretch)?;
        let mut net = Net::new(scratch);
        for line in tenant.lines_of(&stretch.blocks) {
            let line = line?;
            let entry = line.entry()?;
            if refunds.may_contain(entry.time_ms) {
                net.add(&line.line()?).at(scratch)?;
            } else {
                tally.add_unchanged(&entry);
            }
        }
        let add = |version: &Version| tally.add_unchanged(&LineFields::of(None, version));
        net.finish(add).at(scratch)
    }
}

/// Walks through one closing's lines of a stretch, in step with its list. Both are in the
/// order of time.
struct Merge<'a, I: Iterator> {
    tenant: &'a Tenant<'a>,
    lines: Peekable<I>,
    spelling: BilledLines,
}

impl<I: Iterator<Item = Result<BookedLine, Error>>> Merge<'_, I> {
    /// Returns whether a line bills the listed entry. The lines that it passes go to `diff`, which
    /// also matches equal entries in another spelling, or in another order within a millisecond.
    fn advance_to(&mut self, json: &str, time_ms: u64, diff: &mut Diff<'_>) -> Result<bool, Error> {
        loop {
            if let Some(Ok(line)) = self.lines.peek() {
                if self.spelling.bills(&line.json, json) {
                    self.lines.next();
                    return Ok(true);
                } else if line.entry()?.time_ms > time_ms {
                    return Ok(false);
                }
            }
            match self.lines.next() {
                Some(line) => self.tenant.add_booked(&line?, diff)?,
                None => return Ok(false),
            }
        }
    }
}
