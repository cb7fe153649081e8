//! The size-tiered compaction policy: which runs are merged next.
//!
//! Invariant: if no compaction is due, each tier has fewer runs than the fanout.
//!
//! Each tier's runs are `fanout` times as large as the previous tier's, and `fanout` runs of a tier
//! are compacted into one. Runs share no keys and have no order among them, so any runs of a tier
//! can be compacted together.

use super::flush::RUNS_MAX;
use crate::disk::files::manifest::RunEntry;

/// The usual fanout. Each new item probes the filter of every run, and rewriting a key is cheap.
const FANOUT: u64 = 4;
/// The fanout of a store that holds mostly readings, whose chunks are costly to rewrite. It saves a
/// third of the rewrites, and leaves about 50 % more runs.
const READINGS_FANOUT: u64 = 8;
/// With fewer bytes of chunks, the rewrites cost too little to matter. Tests reach both fanouts.
const CHUNK_BYTES_MIN: u64 = if cfg!(test) { 256 << 10 } else { 4 << 20 };
/// Number of keys at which the second tier begins, divided by the fanout. It must not depend on the
/// size of a memtable: flushes may be much smaller, and all runs of the lowest tier are rewritten
/// each time that the tier is full.
const TIER_KEYS: u64 = 1 << 14;
/// Maximum number of inputs of a compaction.
pub(crate) const MERGED_MAX: usize = 8;

/// The totals of a store's runs.
pub(super) struct StoreSize {
    pub(super) runs: usize,
    pub(super) bytes: u64,
    pub(super) chunk_bytes: u64,
}

/// The tiers of a store at its present size.
pub(super) struct Tiers {
    base: u64,
    fanout: u64,
}

impl Tiers {
    pub(super) fn new(size: &StoreSize, memtable_keys: u64) -> Self {
        let has_mostly_readings = size.chunk_bytes >= CHUNK_BYTES_MIN.max(size.bytes / 3);
        // Flushes stall at the limit, so half of it stays free for a backlog of compactions.
        let has_room = size.runs < RUNS_MAX / 2;
        Self {
            base: memtable_keys.clamp(1, TIER_KEYS),
            fanout: if has_mostly_readings && has_room {
                READINGS_FANOUT
            } else {
                FANOUT
            },
        }
    }

    /// The tier of a run, counted in doublings, so that tiers of different fanouts compare by size.
    pub(super) fn of(&self, keys: u64) -> u32 {
        (keys / self.base).max(1).ilog(self.fanout) * self.fanout.ilog2()
    }

    /// Picks the runs to compact: from the lowest tier under `below` that has enough runs that are
    /// not `busy`. Returns the tier and the numbers of the runs.
    pub(super) fn pick(
        &self,
        mut runs: Vec<RunEntry>,
        busy: &[u64],
        below: u32,
    ) -> Option<(u32, Vec<u64>)> {
        runs.retain(|run| !busy.contains(&run.number) && self.of(run.keys) < below);
        runs.sort_by_key(|run| run.keys);
        let mut tiers = runs.chunk_by(|one, next| self.of(one.keys) == self.of(next.keys));
        let full = tiers.find(|runs| runs.len() as u64 >= self.fanout)?;
        let chosen = full.iter().take(MERGED_MAX).map(|run| run.number);
        Some((self.of(full[0].keys), chosen.collect()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_a_store_of_many_readings_in_few_runs_waits_for_eight_runs() {
        let fanout = |(runs, kb, chunk_kb): (usize, u64, u64)| {
            let size = StoreSize {
                runs,
                bytes: kb << 10,
                chunk_bytes: chunk_kb << 10,
            };
            Tiers::new(&size, 1).fanout
        };
        let stores = [(31, 900, 800), (32, 900, 800), (5, 900, 250), (5, 4, 4)];
        assert_eq!(stores.map(fanout), [8, 4, 4, 4]);
    }

    proptest! {
        #[test]
        fn the_number_of_runs_stays_logarithmic(
            flushes in prop::collection::vec(1_u64..=100, 1..400),
            fanout in prop::sample::select(vec![FANOUT, READINGS_FANOUT]),
        ) {
            let tiers = Tiers { base: 100, fanout };
            let mut runs: Vec<RunEntry> = Vec::new();
            let mut number = 0;
            let mut total = 0;
            let mut rewritten = 0;
            for keys in flushes {
                total += keys;
                number += 1;
                runs.push(RunEntry { number, keys });
                while let Some((_, chosen)) = tiers.pick(runs.clone(), &[], u32::MAX) {
                    let (inputs, rest): (Vec<_>, Vec<_>) =
                        runs.into_iter().partition(|run| chosen.contains(&run.number));
                    runs = rest;
                    number += 1;
                    let keys = inputs.iter().map(|run| run.keys).sum();
                    rewritten += keys;
                    runs.push(RunEntry { number, keys });
                }
                prop_assert_eq!(runs.iter().map(|run| run.keys).sum::<u64>(), total);
                let used = u64::from(tiers.of(total) / fanout.ilog2()) + 1;
                prop_assert!(runs.len() as u64 <= used * (fanout - 1), "{runs:?}");
            }
            prop_assert!(rewritten <= total * 8, "{rewritten} keys rewritten of {total}");
        }
    }
}
