//! Closes one tenant: lists the periods that differ, and drafts what has changed.
//!
//! Invariant: nothing is refunded without a void or a successor, and no void is undone, unless that
//! is reported as a loss. It runs on a thread of its own, since it mostly computes.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::slice;
use std::sync::atomic::{AtomicBool, Ordering};

use headcount_client::{ClientError, ReadingLookup};
use headcount_model::Version;
use tokio::runtime::Handle;

use crate::accounts::{Account, Checksums};
use crate::diff::{Change, Diff, Doubt, Origin, rank};
use crate::draft::{Draft, Drafter};
use crate::entries::{self, Line, time_ms};
use crate::error::{At, Error, LOSSES_MAX};
use crate::manifest::Period;
use crate::service::Service;

/// How often a tenant that keeps changing is read.
const ATTEMPTS_MAX: usize = 3;
/// The memory of each of a tenant's two sorts.
const SORT_BYTES_MAX: usize = 8 << 20;
/// The changes whose ids are looked up at once.
const LOOKUPS_MAX: usize = 16;

/// What all tenants of a run share.
pub(crate) struct Run {
    pub service: Service,
    pub runtime: Handle,
    /// The earlier periods, then the new one.
    pub periods: Vec<Period>,
    /// The entries of each earlier closing.
    pub entry_files: Vec<PathBuf>,
    pub scratch: PathBuf,
    pub refund_missing: bool,
    /// Gets the number of entries of each page.
    pub on_page: Box<dyn Fn(usize) + Send + Sync>,
    pub is_stopped: AtomicBool,
}

pub(crate) enum Outcome {
    Drafted {
        draft: Box<Draft>,
        /// Whether it differed from its totals also after the last attempt.
        is_busy: bool,
        /// Whether it accepts what the service has lost.
        has_losses: bool,
    },
    Erased,
    /// What to do about each loss.
    Lost(Vec<String>),
    /// Another tenant has ended the run.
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
    pub account: &'a Account,
}

/// The losses of an attempt.
#[derive(Default)]
struct Losses {
    has_any: bool,
    /// None if they are accepted.
    remedies: Vec<String>,
}

/// Whether each meter of a billed version counts with one that may displace it.
fn has_successor(billed: &Version, found: &ReadingLookup) -> bool {
    billed.meters().all(|meter| {
        let now = found.meters.get(meter);
        let now = now.and_then(|it| Some((Reverse(it.revision), time_ms(&it.time).ok()?)));
        now.is_some_and(|it| it <= rank(billed))
    })
}

/// It has the whole reading: posted again without its dimensions, that would win for ever.
fn remedy(tenant: &str, line: &Line) -> String {
    let what = match line.id {
        Some(_) if line.sign > 0 => "void again",
        Some(_) => "post again",
        None => "without an id, so lost, corrected or voided",
    };
    let (mut as_posted, mut json) = (line.clone(), Vec::new());
    as_posted.sign = 0;
    as_posted.encode(tenant, &mut json);
    format!("{what}: {}", String::from_utf8_lossy(&json).trim_end())
}

/// The ranges in which the meters are billed, from the first of these periods on, without groups.
fn overall(periods: &[Period]) -> Vec<Period> {
    let (mut ranges, mut known) = (Vec::new(), BTreeSet::new());
    for period in periods {
        let new = period.meters.iter().filter(|it| known.insert(*it));
        ranges.push(Period {
            from: period.from.clone(),
            to: periods[periods.len() - 1].to.clone(),
            meters: new.cloned().collect(),
            by: Vec::new(),
        });
    }
    ranges
}

impl Tenant<'_> {
    /// Closes it, beginning with a list of these periods.
    pub(crate) fn close(&self, periods: BTreeSet<usize>) -> Result<Outcome, Error> {
        match self.attempts(periods) {
            Ok(outcome) | Err(Halt::Ended(outcome)) => Ok(outcome),
            Err(Halt::Failed(Error::Service(error))) => Err(Error::Tenant(self.name.into(), error)),
            Err(Halt::Failed(error)) => Err(error),
        }
    }

    fn attempts(&self, mut listed: BTreeSet<usize>) -> Result<Outcome, Halt> {
        let mut attempt = 1;
        loop {
            let mut diff = Diff::new(&self.run.scratch, SORT_BYTES_MAX);
            self.read_books(&listed, &mut diff)?;
            let paged = self.read_lists(&listed, &mut diff)?;
            let (draft, has_losses) = self.draft(diff)?;
            let is_busy = !self.agrees(&draft.checksums, &paged)?;
            if !is_busy || attempt == ATTEMPTS_MAX {
                return Ok(Outcome::Drafted {
                    draft: Box::new(draft),
                    is_busy,
                    has_losses,
                });
            }
            for period in self.account.final_periods..self.run.periods.len() {
                if !listed.contains(&period) && !self.has(&self.account.checksums, period)? {
                    listed.insert(period);
                }
            }
            attempt += 1;
        }
    }

    fn read_books(&self, listed: &BTreeSet<usize>, diff: &mut Diff<'_>) -> Result<(), Error> {
        let mut with_voids = BTreeSet::new();
        for block in &self.account.blocks {
            with_voids.extend(block.has_voids.then_some(block.period));
            if !listed.contains(&block.period) && !with_voids.contains(&block.period) {
                continue;
            }
            let path = &self.run.entry_files[block.closing];
            for line in entries::read_block(path, &block.range).at(path)? {
                let line = line.at(path)?;
                let origin = match (listed.contains(&block.period), line.voided) {
                    (true, true) => Origin::Voided,
                    (true, false) if line.sign < 0 => Origin::Refunded,
                    (true, false) => Origin::Billed,
                    (false, true) => Origin::VoidedElsewhere,
                    (false, false) => Origin::Elsewhere,
                };
                diff.add(line, origin).at(&self.run.scratch)?;
            }
        }
        Ok(())
    }

    /// Returns the periods that came in several pages, and so are not of one moment.
    fn read_lists(
        &self,
        listed: &BTreeSet<usize>,
        diff: &mut Diff<'_>,
    ) -> Result<BTreeSet<usize>, Halt> {
        let (run, mut paged) = (self.run, BTreeSet::new());
        for &number in listed {
            let mut cursor = None;
            loop {
                self.go_on()?;
                let page = (run.service).page(self.name, &run.periods[number], cursor.as_deref());
                let page = run.runtime.block_on(page)?;
                if page.erased {
                    return Err(Halt::Ended(Outcome::Erased));
                }
                for json in page.json() {
                    let line = Line::decode(json.as_bytes()).map_err(ClientError::Unexpected);
                    let line = line.map_err(Error::Service)?;
                    diff.add(line, Origin::Listed).at(&run.scratch)?;
                }
                (run.on_page)(page.json().len());
                let Some(next) = page.next_cursor else { break };
                cursor = Some(next);
                paged.insert(number);
            }
        }
        Ok(paged)
    }

    fn go_on(&self) -> Result<(), Halt> {
        match self.run.is_stopped.load(Ordering::Relaxed) {
            true => Err(Halt::Ended(Outcome::Stopped)),
            false => Ok(()),
        }
    }

    /// Returns the draft, and whether it accepts losses.
    fn draft(&self, diff: Diff<'_>) -> Result<(Draft, bool), Halt> {
        let (run, scratch) = (self.run, &self.run.scratch);
        let mut drafter = Drafter::new(self.name, &run.periods, &self.account.checksums, scratch);
        let (mut changes, mut losses) = (diff.finish().at(scratch)?, Losses::default());
        while losses.remedies.len() < LOSSES_MAX {
            self.go_on()?;
            let some: Result<Vec<_>, _> = changes.by_ref().take(LOOKUPS_MAX).collect();
            let some = some.at(scratch)?;
            if some.is_empty() {
                break;
            }
            for line in self.explained(some, &mut losses)? {
                drafter.add(&line).at(scratch)?;
            }
        }
        match losses.remedies.is_empty() {
            true => Ok((drafter.finish().at(scratch)?, losses.has_any)),
            false => Err(Halt::Ended(Outcome::Lost(losses.remedies))),
        }
    }

    /// The lines of changes. What has gone is looked up: it may be voided, or in another period.
    fn explained(&self, changes: Vec<Change>, losses: &mut Losses) -> Result<Vec<Line>, Halt> {
        let is_sought = |it: &Change| it.doubt == Some(Doubt::Gone) && it.id.is_some();
        let mut found = Vec::new().into_iter();
        if changes.iter().any(is_sought) {
            let ids = changes.iter().filter(|it| is_sought(it));
            let found_all =
                (self.run.service).look_up(self.name, ids.flat_map(|it| it.id.as_deref()));
            found = self.run.runtime.block_on(found_all)?.into_iter();
        }
        let lines = changes.into_iter().map(|change| {
            let found = is_sought(&change).then(|| found.next()).flatten();
            let line = Line {
                id: change.id,
                version: Version::trusted(&change.version),
                sign: change.sign,
                voided: found.as_ref().is_some_and(|it| it.voided),
            };
            let is_explained = match found {
                Some(found) if found.erased => return Err(Halt::Ended(Outcome::Erased)),
                Some(found) => found.voided || has_successor(&line.version, &found),
                None => change.doubt.is_none(),
            };
            if !is_explained {
                losses.has_any = true;
                let is_refused = !self.run.refund_missing;
                (losses.remedies).extend(is_refused.then(|| remedy(self.name, &line)));
            }
            Ok(line)
        });
        lines.collect()
    }

    /// Whether the service has these totals in a period.
    fn has(&self, checksums: &Checksums, period: usize) -> Result<bool, Error> {
        let read =
            (self.run.service).checksum(self.name, slice::from_ref(&self.run.periods[period]));
        Ok(self.run.runtime.block_on(read)? == checksums.of_period(period))
    }

    /// Whether the service still has what was read. The overall totals show a reading that has
    /// moved between periods meanwhile, and would be billed twice.
    fn agrees(&self, checksums: &Checksums, paged: &BTreeSet<usize>) -> Result<bool, Error> {
        for &period in paged {
            if !self.has(checksums, period)? {
                return Ok(false);
            }
        }
        let open = &self.run.periods[self.account.final_periods..];
        if open.len() == 1 {
            return Ok(true);
        }
        let ranges = overall(open);
        let read = self.run.service.checksum(self.name, &ranges);
        Ok(self.run.runtime.block_on(read)? == checksums.overall)
    }
}
