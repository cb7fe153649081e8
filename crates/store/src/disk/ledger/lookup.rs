//! Point lookups of the earliest times of ids in runs.
//!
//! Invariant: the lookup of an id stops early only once a stored time is no later than the new one.
//! Otherwise it finds the earliest time of all runs.
//!
//! Ledger rows have no filter of their own: a new id is never looked up. A known id's row is nearly
//! always in the same run as its key, so the key filters decide which runs are read first.

use std::sync::Arc;

use crate::StoreError;
use crate::disk::run::Run;
use crate::disk::run::filter::Fingerprint;
use crate::disk::run::row::RunRow;
use crate::disk::run::row_reader::RowReader;
use crate::state::earliest::Earliest;
use crate::util::hash::{STORED_SEEDS, name_hash};
use headcount_model::ItemHash;

/// An id that has got a new time or a void.
pub(crate) struct LedgerLookup<'t> {
    pub(crate) tenant: &'t str,
    pub(crate) hash: ItemHash,
    /// The time or void from the write batch.
    pub(crate) incoming: Earliest,
    /// The minimum stored value found so far.
    pub(crate) stored: Earliest,
}

/// Lowers each id's `stored` to the value found in `runs`.
pub(crate) fn find(runs: &[Arc<Run>], ids: &mut [LedgerLookup<'_>]) -> Result<(), StoreError> {
    let runs = || runs.iter().filter(|run| run.has_rows());
    if runs().next().is_none() {
        return Ok(());
    }
    let fingerprint =
        |id: &LedgerLookup<'_>| Fingerprint::of(name_hash(id.tenant, STORED_SEEDS), &id.hash);
    let open = ids.iter_mut().filter(|id| id.incoming < id.stored);
    let mut open = Vec::from_iter(open.map(|id| (fingerprint(id), id)));
    // In this order, a block is read once.
    open.sort_unstable_by_key(|(_, id)| (id.tenant, id.hash));
    // Per run: the indexes in `open` of the ids that the run's filter rules out.
    let mut unlikely = Vec::new();
    let mut key = Vec::new();
    let mut search =
        |run: &Run, open: &mut [(Fingerprint, &mut LedgerLookup<'_>)], indexes: &[usize]| {
            let mut reader = RowReader::new(run, 1);
            for at in indexes {
                let id = &mut *open[*at].1;
                if id.incoming < id.stored {
                    RunRow::Id(id.hash, id.incoming).put_key(id.tenant.as_bytes(), &mut key);
                    reader.seek(&key)?;
                    let is_found = reader.bytes().is_some_and(|(found, _)| found == key);
                    if let Some((_, RunRow::Id(_, value))) = reader.row()?.filter(|_| is_found) {
                        id.stored = id.stored.min(value);
                    }
                }
            }
            Ok::<_, StoreError>(())
        };
    for run in runs() {
        let filter = run.filter.read();
        let may_have = |at: &usize| {
            filter
                .as_ref()
                .is_none_or(|filter| filter.may_contain(open[*at].0))
        };
        let unknown = (0..open.len()).filter(|at| open[*at].1.incoming < open[*at].1.stored);
        let (likely, others): (Vec<_>, Vec<_>) = unknown.partition(may_have);
        drop(filter);
        search(run, &mut open, &likely)?;
        unlikely.push(others);
    }
    runs()
        .zip(unlikely)
        .try_for_each(|(run, indexes)| search(run, &mut open, &indexes))
}
