//! Compaction: merges runs, so that their number stays logarithmic in the number of keys.
//!
//! Invariant: a compaction changes which runs contain the keys, and drops only keys whose erasure
//! mark (the tenant's tombstone) is already in a run, because a backup has no journal. Its inputs
//! stay in the version and the manifest until its output has replaced them.
//!
//! [`Tiers`] picks the inputs. A large compaction pauses every few thousand keys to let a smaller
//! one run first, so the small runs of new keys never accumulate behind it.
//!
//! A compaction needs the disk space of its inputs a second time until it ends, and does not free
//! space for others. Therefore it starts only if its output and the reserve have space, waits while
//! the store is full, and discards its output if the store becomes full while it runs. Waiting runs
//! only slow lookups, until there are [`flush::RUNS_MAX`] of them: then the store is full.
//!
//! To remove a file of gigabytes takes seconds. Therefore only the thread of compactions removes
//! the files of its inputs, and neither a commit nor a reader that was their last user.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::flush;
use super::tiers::{StoreSize, Tiers};
use crate::StoreError;
use crate::disk::engine::shared::{SharedEngine, Version};
use crate::disk::files::manifest::{Manifest, RunEntry};
use crate::disk::meters::pointer_writer::scratch_bytes;
use crate::disk::meters::write::{Inputs, ROWS_BETWEEN_CHECKS};
use crate::disk::run::merge_iter::{KEYS_AT_ONCE, KeySource, MergeIter};
use crate::disk::run::row_merge::RowMerge;
use crate::disk::run::section::{is_of_readings, tenant_of};
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{self, Run, kinds};
use headcount_model::{ErasedTenants, GroupName, Horizon};

/// Number of keys between two checks for smaller compactions and cancellation.
const KEYS_BETWEEN_LOOKS: usize = 1 << 14;

/// Removes the files of the obsolete runs that nobody reads any more. Returns whether others are
/// left.
pub(super) fn remove_unused(shared: &SharedEngine) -> bool {
    let mut obsolete = shared.obsolete.lock();
    // The current version lacks them, so a run that only this list holds gets no new users.
    let is_unused = |run: &mut Arc<Run>| Arc::strong_count(run) == 1;
    let unused: Vec<_> = obsolete.extract_if(.., is_unused).collect();
    let is_left = !obsolete.is_empty();
    drop(obsolete);
    drop(unused);
    if !is_left {
        shared.state().purge.note_removed();
    }
    is_left
}

/// Whether there is space for a second copy of the runs and for the reserve.
pub(super) fn has_space(shared: &SharedEngine, numbers: &[u64]) -> bool {
    let version = shared.version();
    let inputs = version
        .runs
        .iter()
        .filter(|run| numbers.contains(&run.number));
    let scratch = scratch_bytes(inputs.clone(), shared.committed.read().reading_ids());
    let bytes = scratch + inputs.map(|run| run.disk_bytes()).sum::<u64>();
    let with_reserve = bytes.saturating_add(shared.options.reserve_bytes());
    // If the space is unknown, the attempt decides.
    !is_hopeless(shared) && shared.has_space(with_reserve).unwrap_or(true)
}

/// Whether a full store leaves no space for compactions. With too many runs, only a compaction lets
/// the waiting flush continue, and only that flush shows that the disk has space again.
fn is_hopeless(shared: &SharedEngine) -> bool {
    shared.is_full() && shared.version().runs.len() < flush::RUNS_MAX
}

/// Whether no compaction is due.
pub(crate) fn is_done(shared: &SharedEngine) -> bool {
    next_job(shared, &[], u32::MAX).is_none()
}

pub(super) fn next_job(shared: &SharedEngine, busy: &[u64], tiers: u32) -> Option<(u32, Vec<u64>)> {
    let entry = |run: &Arc<Run>| RunEntry {
        number: run.number,
        keys: run.weight(),
    };
    let runs = shared.version().runs.iter().map(entry).collect();
    tiers_of(shared).pick(runs, busy, tiers)
}

fn tiers_of(shared: &SharedEngine) -> Tiers {
    let runs = &shared.version().runs;
    let sizes = StoreSize {
        runs: runs.len(),
        bytes: runs.iter().map(|run| run.disk_bytes()).sum(),
        chunk_bytes: runs.iter().map(|run| run.chunk_bytes()).sum(),
    };
    Tiers::new(&sizes, shared.options.memtable_keys_max() as u64)
}

/// Compacts the runs of `job`. `busy` are the inputs of the compactions that wait for this one.
/// Cancels if the store must stop or is full.
pub(super) fn merge(
    shared: &SharedEngine,
    job: (u32, Vec<u64>),
    busy: &mut Vec<u64>,
) -> Result<(), StoreError> {
    let (tier, numbers) = job;
    let inputs: Vec<Arc<Run>> = shared
        .version()
        .runs
        .iter()
        .filter(|run| numbers.contains(&run.number))
        .cloned()
        .collect();
    Merge::new(shared, &inputs, tier, None)?.run(busy)
}

/// Compacts runs for a purge, and also drops the erasure marks of `reopened`. For `purged_before`,
/// see [`Inputs`].
pub(crate) fn rewrite(
    shared: &SharedEngine,
    inputs: &[Arc<Run>],
    reopened: &ErasedTenants,
    purged_before: Horizon,
) -> Result<(), StoreError> {
    let tier = tiers_of(shared).of(inputs.iter().map(|run| run.weight()).sum());
    let mut merge = Merge::new(shared, inputs, tier, Some(reopened))?;
    merge.purged_before = purged_before;
    merge.run(&mut Vec::new())
}

/// One compaction.
struct Merge<'m> {
    shared: &'m SharedEngine,
    inputs: &'m [Arc<Run>],
    tier: u32,
    /// The tenants whose keys it drops.
    erased: ErasedTenants,
    /// If it is part of a purge: the tenants whose marks it drops too.
    reopened: Option<&'m ErasedTenants>,
    /// The number of mark keys of `reopened` dropped so far.
    marks: u64,
    purged_before: Horizon,
}

impl<'m> Merge<'m> {
    fn new(
        shared: &'m SharedEngine,
        inputs: &'m [Arc<Run>],
        tier: u32,
        reopened: Option<&'m ErasedTenants>,
    ) -> Result<Self, StoreError> {
        let erased = kinds::marked(&shared.version().runs)?;
        Ok(Self {
            shared,
            inputs,
            tier,
            erased,
            reopened,
            marks: 0,
            purged_before: Horizon::NONE,
        })
    }

    fn run(mut self, busy: &mut Vec<u64>) -> Result<(), StoreError> {
        let shared = self.shared;
        let busy_before = busy.len();
        busy.extend(self.inputs.iter().map(|run| run.number));
        let number = shared.take_number()?;
        let name = run::name(number);
        let done = shared.or_discard(&name, || match self.write(number, busy)? {
            Some(output) if output.keys > 0 || output.has_rows() => self.install(Some(output)),
            Some(_) => shared.discard(&name).and_then(|()| self.install(None)),
            // The compaction was cancelled: its output is not part of the store.
            None => shared.discard(&name),
        });
        busy.truncate(busy_before);
        done
    }

    /// Whether the compaction must abort. A purge continues in a full store, because it frees
    /// space.
    fn gives_up(&self) -> bool {
        let shared = self.shared;
        let is_in_the_way = self.reopened.is_none() && is_hopeless(shared);
        shared.is_stopping() || shared.is_poisoned() || is_in_the_way
    }

    /// The smaller compaction that preempts this one. During a purge it is skipped if it lacks disk
    /// space, because its failure would abort the purge.
    fn preempted_by(&self, busy: &[u64]) -> Option<(u32, Vec<u64>)> {
        let job = next_job(self.shared, busy, self.tier);
        job.filter(|job| self.reopened.is_none() || has_space(self.shared, &job.1))
    }

    fn reopens(&self, group: &GroupName) -> bool {
        let both = self.reopened.zip(group.erased());
        both.is_some_and(|(reopened, tenant)| reopened.contains(tenant.as_str()))
    }

    /// Writes the surviving keys and rows as the run `number`. Returns `None` if it was cancelled.
    fn write(&mut self, number: u64, busy: &mut Vec<u64>) -> Result<Option<Run>, StoreError> {
        let Self { shared, inputs, .. } = *self;
        let hidden = kinds::hidden(inputs, &self.erased)?;
        let input_keys: u64 = inputs.iter().map(|run| run.keys).sum();
        let keys = input_keys.saturating_sub(hidden.all());
        let sightings: u64 = inputs.iter().map(|run| run.sightings_min()).sum();
        let sightings = sightings.saturating_sub(hidden.sightings).min(keys);
        let filter = shared.filters.make_for(keys, sightings);
        let mut output = RunWriter::create_with(Arc::clone(&shared.files), number, filter)?;
        let mut merged = MergeIter::new(inputs.iter().cloned().map(KeySource::run).collect())?;
        let mut hashes = Vec::with_capacity(KEYS_AT_ONCE);
        let mut unlooked = 0;
        let mut dropped = 0;
        while let Some(group) = merged.next(&mut hashes)? {
            if self.reopens(group) {
                self.marks += hashes.len() as u64;
            } else if self.erased.hides(group) {
                dropped += hashes.len() as u64;
            } else {
                output.push(group, &hashes)?;
            }
            unlooked += hashes.len();
            if unlooked >= KEYS_BETWEEN_LOOKS {
                self.note_progress(std::mem::take(&mut unlooked));
                if !self.continues_after_smaller(busy)? {
                    return Ok(None);
                }
            }
        }
        output.assert_keys(input_keys.saturating_sub(dropped + self.marks))?;
        let mut rows = RowMerge::from(&[], inputs, &[])?;
        while let Some((key, value)) = rows.row().filter(|(key, _)| !is_of_readings(key)) {
            let is_erased = || {
                self.erased
                    .contains(&String::from_utf8_lossy(tenant_of(key)))
            };
            if self.erased.is_empty() || !is_erased() {
                output.push_bytes(key, value)?;
            }
            rows.advance()?;
            unlooked = (unlooked + 1) % KEYS_BETWEEN_LOOKS;
            if unlooked == 0 && !self.continues_after_smaller(busy)? {
                return Ok(None);
            }
        }
        let readings = Inputs {
            runs: inputs,
            memory: &[],
            erased: &self.erased,
            purged_before: self.purged_before,
            // In a full store, a purge has released the reserves for itself.
            spared_bytes: if shared.is_full() {
                0
            } else {
                shared.options.reserve_bytes()
            },
        };
        let is_whole = readings.write_while(&mut output, || {
            self.note_progress(ROWS_BETWEEN_CHECKS);
            self.continues_after_smaller(busy)
        })?;
        is_whole.then(|| output.finish()).transpose()
    }

    /// Counts keys or rows as read, if this is part of a purge.
    fn note_progress(&self, read: usize) {
        if self.reopened.is_some() {
            let left = &mut self.shared.state().purge.keys_left;
            *left = left.saturating_sub(read as u64);
        }
    }

    /// Runs the smaller compactions that are due. Returns whether this one goes on.
    fn continues_after_smaller(&self, busy: &mut Vec<u64>) -> Result<bool, StoreError> {
        while let Some(smaller) = self.preempted_by(busy) {
            merge(self.shared, smaller, busy)?;
            remove_unused(self.shared);
            if self.gives_up() {
                break;
            }
        }
        Ok(!self.gives_up())
    }

    fn install(&self, output: Option<Run>) -> Result<(), StoreError> {
        let Self { shared, inputs, .. } = *self;
        let keys = output.as_ref().map_or(0, |run| run.keys);
        shared.rewritten_keys.fetch_add(keys, Ordering::Relaxed);
        let is_input = |number: u64| inputs.iter().any(|run| run.number == number);
        let change = |next: &mut Manifest| {
            // An input that was already replaced would leave its keys in two runs.
            let is_listed = |number| next.runs.iter().any(|run| run.number == number);
            assert!(
                inputs.iter().all(|run| is_listed(run.number)),
                "the inputs of a compaction must be in the manifest"
            );
            next.runs.retain(|run| !is_input(run.number));
            next.runs.extend(output.as_ref().map(RunEntry::from));
        };
        let reopened = self.reopened.filter(|reopened| !reopened.is_empty());
        let manifest = match reopened {
            Some(_) => shared.change_manifest(change)?,
            None => shared.reorganize(change)?,
        };
        let replace = |next: &mut Version| {
            next.runs.retain(|run| !is_input(run.number));
            next.runs.extend(output.map(Arc::new));
        };
        match reopened {
            Some(reopened) => show_reopened(shared, reopened, self.marks, replace),
            None => shared.change_version(replace),
        }
        drop(manifest);
        inputs.iter().for_each(|run| run.retire());
        shared.obsolete.lock().extend(inputs.iter().cloned());
        shared.wake();
        Ok(())
    }
}

/// Publishes the reopened names to readers and the writer. `replace` installs the runs without
/// their erasure marks; `marks` is the number of mark keys dropped.
fn show_reopened(
    shared: &SharedEngine,
    reopened: &ErasedTenants,
    marks: u64,
    replace: impl FnOnce(&mut Version),
) {
    // Clear the request atomically with this, or it would drop the mark of a later erasure too.
    let reopening = &mut shared.state().purge.reopening;
    reopened.iter().for_each(|tenant| reopening.remove(tenant));
    let mut committed = shared.committed.write();
    shared.change_version(|next| {
        replace(next);
        next.generation += 1;
    });
    let generation = shared.version().generation;
    shared.count_cache.lock().forget(generation);
    shared.growth.lock().forget(reopened);
    committed.reopen(reopened, marks);
}
