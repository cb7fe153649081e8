//! Drafts periods from their whole lists: for `--recheck`, and for a tenant that keeps changing.
//!
//! Invariant: all listed periods are matched in one `Diff`. So an id is billed once even if it was
//! corrected during the listing, and no digest has to confirm the draft.

use std::collections::BTreeSet;

use headcount_runtime::sort::SORT_BYTES_MAX;

use super::attempt::{Attempt, outside_its_period, unexpected};
use super::run::Halt;
use crate::bill::diff::{Diff, EntryChange, Provenance};
use crate::bill::draft::Draft;
use crate::error::At;

impl Attempt<'_> {
    pub(super) fn draft_completely(
        &mut self,
        listed: &BTreeSet<usize>,
        draft: &mut Draft,
    ) -> Result<(), Halt> {
        let periods = &self.tenant.run.periods;
        let scratch = &self.tenant.run.scratch;
        let mut diff = Diff::new(scratch, SORT_BYTES_MAX);
        for stretch in listed.iter().flat_map(|period| self.stretches(*period)) {
            self.tenant.add_blocks(&stretch.blocks, &mut diff)?;
        }
        for joined in periods.joined(listed) {
            self.list(joined.start, periods.span(&joined), |_, entry| {
                let line = entry.into_line().map_err(unexpected)?;
                diff.add(&line, Provenance::Listed).at(scratch)
            })?;
        }
        let mut changes = diff.finish().at(scratch)?.peekable();
        for &number in listed {
            let times_ms = periods.times_ms(number);
            let mut period = self.open(number, draft)?;
            let is_outside = |change: &EntryChange| !times_ms.contains(&change.time_ms);
            let within =
                std::iter::from_fn(|| changes.next_if(|next| !next.as_ref().is_ok_and(is_outside)));
            self.write_changes(within, &mut period)?;
            if self.has_given_up() {
                return Ok(());
            }
            for stretch in self.stretches(number) {
                period
                    .lines
                    .end_stretch(&stretch, &period.tally)
                    .at(scratch)?;
            }
            period.lines.finish(period.tally).at(scratch)?;
        }
        match changes.next() {
            Some(_) => Err(outside_its_period().into()),
            None => Ok(()),
        }
    }
}
