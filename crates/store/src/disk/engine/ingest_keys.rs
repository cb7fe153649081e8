//! Ingest runs: the keys of another store, before an ingest adds them to this one.
//!
//! Invariant: no manifest contains these runs, so nothing of them remains after a crash or an
//! abandoned ingest.

use std::sync::Arc;

use super::ingest_readings::IngestReadings;
use super::shared::SharedEngine;
use crate::disk::memtable::sorting::sort_keys;
use crate::disk::run::filters::RunFilter;
use crate::disk::run::lookup::AskedTenant;
use crate::disk::run::merge_iter::{KEYS_AT_ONCE, KeySource, MergeIter};
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{self, Run};
use crate::{KEY_BYTES, Key, StoreError, TenantNumber};
use headcount_model::{GroupName, ItemHash};

/// Number of runs at which the smaller half is compacted into one. It bounds the memory for reading
/// all of them at once, about 150 KiB each.
pub(crate) const RUNS_MAX: usize = 32;
/// The memory per tenant, in units of one key: its name, and its index while keys are sorted.
const TENANT_KEYS: usize = 3;

/// Keys with their tenants, in order of arrival. The numbers of the keys are indexes into
/// `tenants`.
#[derive(Default)]
pub(crate) struct KeyBuffer {
    pub(crate) tenants: Vec<GroupName>,
    pub(crate) keys: Vec<Key>,
    /// Bytes of the names.
    names_bytes: usize,
}

impl KeyBuffer {
    /// Adds keys of a tenant.
    pub(crate) fn push(&mut self, group: &GroupName, hashes: &[ItemHash]) {
        if self.tenants.last() != Some(group) {
            self.tenants.push(group.clone());
            self.names_bytes += group.as_str().len();
        }
        let number = TenantNumber(self.tenants.len().saturating_sub(1) as u32);
        let keys = hashes.iter().map(|hash| Key::new(number, hash));
        self.keys.extend(keys);
    }

    /// The tenants, to look keys up.
    pub(crate) fn asked(&self) -> Vec<AskedTenant<'_>> {
        self.tenants.iter().map(AskedTenant::new).collect()
    }

    /// The keys by tenant, in their order.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (&GroupName, Vec<ItemHash>)> {
        let groups = self
            .keys
            .chunk_by(|one, next| one.tenant() == next.tenant());
        groups.filter_map(|keys| {
            let group = self.tenants.get(keys.first()?.tenant().0 as usize)?;
            Some((group, keys.iter().map(Key::hash).collect()))
        })
    }

    /// Memory that it takes, as a number of keys.
    pub(crate) fn weight(&self) -> usize {
        self.keys.len() + self.tenants.len() * TENANT_KEYS + self.names_bytes / KEY_BYTES
    }

    pub(crate) fn clear(&mut self) {
        self.tenants.clear();
        self.keys.clear();
        self.names_bytes = 0;
    }
}

/// See the module documentation.
#[derive(Default)]
pub(crate) struct IngestKeys {
    /// Keys that were not looked up yet. Those that the store has need no space on disk.
    pub(crate) arrived: KeyBuffer,
    pub(super) readings: IngestReadings,
    absent: KeyBuffer,
    runs: Vec<Arc<Run>>,
}

impl IngestKeys {
    /// Whether enough keys have arrived to look them up.
    pub(crate) fn is_look_up_due(&self) -> bool {
        self.arrived.weight() >= KEYS_AT_ONCE
    }

    /// Adds keys that the store does not have.
    pub(crate) fn push(
        &mut self,
        shared: &SharedEngine,
        keys: &KeyBuffer,
    ) -> Result<(), StoreError> {
        let mut groups = keys.groups();
        groups.try_for_each(|(group, hashes)| self.push_absent(shared, group, &hashes))
    }

    /// Adds keys of a tenant that the store does not have.
    pub(crate) fn push_absent(
        &mut self,
        shared: &SharedEngine,
        group: &GroupName,
        hashes: &[ItemHash],
    ) -> Result<(), StoreError> {
        let weight_max = shared.options.memtable_keys_max();
        for some in hashes.chunks(weight_max) {
            self.absent.push(group, some);
            if self.absent.weight() >= weight_max {
                self.spill(shared)?;
            }
        }
        Ok(())
    }

    /// Writes the keys in memory as a run.
    fn spill(&mut self, shared: &SharedEngine) -> Result<(), StoreError> {
        let KeyBuffer { tenants, keys, .. } = std::mem::take(&mut self.absent);
        if keys.is_empty() {
            return Ok(());
        }
        let sorted = sort_keys(&tenants, &keys);
        drop((tenants, keys));
        let run = write(shared, |writer| {
            let mut groups = sorted.groups();
            groups.try_for_each(|(group, hashes)| writer.push(group, hashes))
        })?;
        self.add(shared, run);
        if self.runs.len() >= RUNS_MAX {
            self.merge_smaller(shared)?;
        }
        Ok(())
    }

    fn add(&mut self, shared: &SharedEngine, run: Run) {
        // The last user removes the file. If the machine dies first, the next opening removes it.
        run.retire();
        shared.add_ingest_bytes(run.disk_bytes());
        self.runs.push(Arc::new(run));
    }

    fn merge_smaller(&mut self, shared: &SharedEngine) -> Result<(), StoreError> {
        self.runs.sort_by_key(|run| run.keys);
        let larger = self.runs.split_off(self.runs.len() / 2);
        let smaller = std::mem::replace(&mut self.runs, larger);
        shared.remove_ingest_bytes(smaller.iter().map(|run| run.disk_bytes()).sum());
        let mut merged = MergeIter::union(smaller.into_iter().map(KeySource::run).collect())?;
        let run = write(shared, |writer| copy(&mut merged, writer))?;
        self.add(shared, run);
        Ok(())
    }

    /// The keys of the ingest, ascending, each once. All have been looked up before.
    pub(crate) fn stream(&mut self, shared: &SharedEngine) -> Result<MergeIter, StoreError> {
        self.spill(shared)?;
        MergeIter::union(self.sources())
    }

    /// The keys of the ingest as merge sources. Valid once a [stream](Self::stream) has begun.
    pub(crate) fn sources(&self) -> Vec<KeySource> {
        self.runs.iter().cloned().map(KeySource::run).collect()
    }

    /// Upper bound for the number of keys of the ingest.
    pub(crate) fn keys_max(&self) -> u64 {
        self.runs.iter().map(|run| run.keys).sum()
    }

    /// A lower bound on the sightings among the [ingested keys](Self::keys_max).
    pub(crate) fn sightings_min(&self) -> u64 {
        self.runs.iter().map(|run| run.sightings_min()).sum()
    }

    /// Drops the runs, which removes their files, and their part of the statistics.
    pub(crate) fn remove_files(self, shared: &SharedEngine) {
        let bytes = self.runs.iter().map(|run| run.disk_bytes()).sum();
        shared.remove_ingest_bytes(bytes);
    }

    /// Removes the files of the open ingest, and wakes a purge that waits for the ingest to end.
    pub(crate) fn forget(self, shared: &SharedEngine) {
        self.remove_files(shared);
        note_ingest_ended(shared);
    }
}

/// Wakes a purge that waits for an ingest. The ingest's files must be removed by now.
fn note_ingest_ended(shared: &SharedEngine) {
    if std::mem::take(&mut shared.state().purge.awaits_ingest) {
        shared.notify();
    }
}

/// Writes a run with the keys that `push` adds. It needs no filter, because it is only read from
/// start to end.
fn write(
    shared: &SharedEngine,
    push: impl FnOnce(&mut RunWriter) -> Result<(), StoreError>,
) -> Result<Run, StoreError> {
    let files = Arc::clone(&shared.files);
    let number = shared.take_number()?;
    shared.or_discard(&run::name(number), || {
        let mut writer = RunWriter::create(files, number, RunFilter::new(0))?;
        push(&mut writer)?;
        writer.finish()
    })
}

/// Writes all keys of a stream.
pub(crate) fn copy(keys: &mut MergeIter, writer: &mut RunWriter) -> Result<(), StoreError> {
    let mut hashes = Vec::with_capacity(KEYS_AT_ONCE);
    while let Some(group) = keys.next(&mut hashes)? {
        writer.push(group, &hashes)?;
    }
    Ok(())
}
