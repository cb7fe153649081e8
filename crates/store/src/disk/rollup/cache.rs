//! The cached rollups of a store, and the record of the scans that a rollup would have saved.
//!
//! Invariant: the entries stay within the cache's limit, and none belongs to a removed run. A
//! rollup that a read is using is not evicted, so it still counts against the limit.

use std::ops::Range;
use std::sync::Arc;

use hashbrown::HashMap;
use metrics::Counter;
use parking_lot::{Mutex, MutexGuard};

use super::{KeyKind, Rollup};
use crate::disk::memtable::excerpt::LinesId;
use headcount_model::ItemHash;
use headcount_telemetry::{self as telemetry, GaugeShare};

/// The memory of an entry without its rollup, in a hash table that is less than half full.
const ENTRY_BYTES: usize = 224;
/// How many scans follow a rollup that did not fit, before the next attempt to build it.
const RETRY_SCANS: u32 = 64;
/// The greatest limit. Offsets in a rollup have 32 bits.
const BYTES_MAX: usize = 2 << 30;

/// Lines that never change.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Source {
    /// The run with this number.
    Run(u64),
    /// Some of a tenant's full chunks in a memtable.
    Chunks(LinesId, Range<usize>),
}

impl Source {
    /// `None` for the chunks of a memtable.
    fn is_among(&self, runs: &[u64]) -> Option<bool> {
        match self {
            Self::Run(number) => Some(runs.contains(number)),
            Self::Chunks(..) => None,
        }
    }
}

/// Which lines a rollup stands for.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub(crate) source: Source,
    /// The hash of the tenant, the meter and the dimension.
    pub(crate) subject: ItemHash,
    pub(crate) kind: KeyKind,
    pub(crate) times_ms: Range<u64>,
}

/// What the cache knows of a key.
#[derive(Clone)]
pub(crate) enum Known {
    Built(Arc<Rollup>),
    /// The lines were scanned before. A rollup is worth building after this many further scans.
    DueAfter(u32),
}

impl Known {
    fn bytes(&self) -> usize {
        match self {
            Self::Built(rollup) => ENTRY_BYTES + rollup.memory_bytes(),
            Self::DueAfter(_) => ENTRY_BYTES,
        }
    }

    fn is_in_use(&self) -> bool {
        matches!(self, Self::Built(rollup) if Arc::strong_count(rollup) > 1)
    }
}

struct Entries {
    /// Each entry has the tick of its last use.
    map: HashMap<Key, (Known, u64)>,
    tick: u64,
    runs: Vec<u64>,
    bytes: usize,
    gauge: GaugeShare,
}

impl Entries {
    fn touch(&mut self, key: &Key) -> Option<Known> {
        let (known, used) = self.map.get_mut(key)?;
        self.tick += 1;
        *used = self.tick;
        Some(known.clone())
    }

    fn retain(&mut self, is_kept: impl Fn(&Key, &Known, u64) -> bool) {
        self.map
            .retain(|key, (known, used)| is_kept(key, known, *used));
        self.map.shrink_to_fit();
        self.bytes = self.map.values().map(|(known, _)| known.bytes()).sum();
        self.gauge.set(self.bytes as f64);
    }

    /// Evicts the least recently used entries to free `needed` bytes, and up to `spare` more so
    /// that evictions are rare. Evicts nothing if `needed` bytes cannot be freed.
    fn evict(&mut self, needed: usize, spare: usize) {
        let idle = self.map.values().filter(|(known, _)| !known.is_in_use());
        let mut idle: Vec<_> = idle.map(|(known, used)| (*used, known.bytes())).collect();
        idle.sort_unstable();
        let (mut freed, mut last) = (0, 0);
        for (used, bytes) in idle {
            if freed >= needed + spare {
                break;
            }
            (freed, last) = (freed + bytes, used);
        }
        if freed >= needed {
            self.retain(|_, known, used| used > last || known.is_in_use());
        }
    }

    /// Returns whether the entry was stored.
    fn insert(&mut self, key: Key, known: Known, bytes_max: usize) -> bool {
        if key.source.is_among(&self.runs) == Some(false) {
            return false;
        }
        self.bytes -= self.map.remove(&key).map_or(0, |(old, _)| old.bytes());
        if self.bytes + known.bytes() > bytes_max {
            self.evict(self.bytes + known.bytes() - bytes_max, bytes_max / 16);
        }
        let fits = self.bytes + known.bytes() <= bytes_max;
        if fits {
            self.bytes += known.bytes();
            self.tick += 1;
            self.map.insert(key, (known, self.tick));
        }
        self.gauge.set(self.bytes as f64);
        fits
    }
}

/// An LRU cache of rollups.
pub(crate) struct RollupCache {
    /// The limit of the entries, and also of the one large rollup that is being built.
    pub(crate) bytes_max: usize,
    entries: Mutex<Entries>,
    building: Mutex<()>,
    hits: Counter,
    misses: Counter,
}

impl RollupCache {
    pub(crate) fn new(bytes_max: usize, runs: Vec<u64>) -> Self {
        let lookups = |result| metrics::counter!(telemetry::ROLLUP_LOOKUPS, "result" => result);
        Self {
            bytes_max: bytes_max.min(BYTES_MAX),
            entries: Mutex::new(Entries {
                map: HashMap::new(),
                tick: 0,
                runs,
                bytes: 0,
                gauge: GaugeShare::of(telemetry::ROLLUP_BYTES),
            }),
            building: Mutex::new(()),
            hits: lookups("hit"),
            misses: lookups("miss"),
        }
    }

    /// Sets the numbers of the current runs. A change drops the entries of all other runs, and of
    /// all memtables, since one of them may have been flushed.
    pub(crate) fn set_runs(&self, runs: Vec<u64>) {
        let mut entries = self.entries.lock();
        if entries.runs != runs {
            entries.retain(|key, _, _| key.source.is_among(&runs) == Some(true));
        }
        entries.runs = runs;
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Known> {
        let known = self.entries.lock().touch(key);
        match known {
            Some(Known::Built(_)) => self.hits.increment(1),
            _ => self.misses.increment(1),
        }
        known
    }

    /// The rollups of all `keys`, if none is missing. Counts no miss, because a full read follows.
    pub(crate) fn get_all(&self, keys: &[Key]) -> Option<Vec<Arc<Rollup>>> {
        let mut entries = self.entries.lock();
        let built = |key| match entries.touch(key)? {
            Known::Built(rollup) => Some(rollup),
            Known::DueAfter(_) => None,
        };
        let all: Option<Vec<_>> = keys.iter().map(built).collect();
        all.inspect(|all| self.hits.increment(all.len() as u64))
    }

    /// Records that a read has scanned the key's lines.
    pub(crate) fn note_scan(&self, key: Key) {
        let mut entries = self.entries.lock();
        match entries.map.get_mut(&key) {
            Some((Known::Built(_), _)) => {}
            Some((Known::DueAfter(scans), _)) => *scans = scans.saturating_sub(1),
            None => _ = entries.insert(key, Known::DueAfter(0), self.bytes_max),
        }
    }

    /// The permission to build a large rollup; `None` while another read has it.
    pub(crate) fn build_permit(&self) -> Option<MutexGuard<'_, ()>> {
        self.building.try_lock()
    }

    /// Caches and returns a rollup. If `built` is `None` or does not fit, postpones the next
    /// attempt.
    pub(crate) fn insert(&self, key: &Key, built: Option<Rollup>) -> Option<Arc<Rollup>> {
        let mut entries = self.entries.lock();
        let mut insert = |known| entries.insert(key.clone(), known, self.bytes_max);
        let cached =
            (built.map(Arc::new)).filter(|rollup| insert(Known::Built(Arc::clone(rollup))));
        if cached.is_none() {
            insert(Known::DueAfter(RETRY_SCANS));
        }
        cached
    }

    /// The number of cached rollups.
    #[cfg(test)]
    pub(crate) fn built(&self) -> usize {
        let entries = self.entries.lock();
        let all = entries.map.values();
        all.filter(|(known, _)| matches!(known, Known::Built(_)))
            .count()
    }
}

#[cfg(test)]
mod tests {
    use super::super::Totals;
    use super::*;

    fn key(run: u64) -> Key {
        Key {
            source: Source::Run(run),
            subject: ItemHash::of_id("subject"),
            kind: KeyKind::Text,
            times_ms: 0..1,
        }
    }

    /// Inserts a rollup of about 10 kB.
    fn insert(cache: &RollupCache, run: u64) -> Option<Arc<Rollup>> {
        let totals = Totals {
            count: 1,
            ..Totals::default()
        };
        let rollup = Rollup::of_sorted([(&[b'x'; 10_000][..], totals)].into_iter());
        cache.insert(&key(run), Some(rollup))
    }

    fn cached(cache: &RollupCache) -> [bool; 3] {
        [1, 2, 3].map(|run| matches!(cache.get(&key(run)), Some(Known::Built(_))))
    }

    #[test]
    fn the_least_recently_used_rollup_is_evicted() {
        let cache = RollupCache::new(25_000, vec![1, 2, 3]);
        insert(&cache, 1);
        insert(&cache, 2);
        cache.get(&key(1));
        insert(&cache, 3);
        assert_eq!(cached(&cache), [true, false, true]);
    }

    #[test]
    fn a_rollup_is_postponed_if_rollups_in_use_fill_the_cache() {
        let cache = RollupCache::new(25_000, vec![1, 2, 3]);
        let _in_use = [insert(&cache, 1), insert(&cache, 2)];
        assert!(insert(&cache, 3).is_none());
        assert_eq!(cached(&cache), [true, true, false]);
        for _ in 0..RETRY_SCANS {
            assert!(matches!(cache.get(&key(3)), Some(Known::DueAfter(1..))));
            cache.note_scan(key(3));
        }
        assert!(matches!(cache.get(&key(3)), Some(Known::DueAfter(0))));
    }

    #[test]
    fn a_late_read_cannot_cache_a_rollup_of_a_removed_run() {
        let cache = RollupCache::new(25_000, vec![1]);
        insert(&cache, 1);
        cache.set_runs(vec![2]);
        assert!(insert(&cache, 1).is_none());
        assert_eq!(cache.entries.lock().bytes, 0);
    }
}
