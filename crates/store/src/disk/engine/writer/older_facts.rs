//! Looks up the stored ledger value (earliest quarter-hour, or voided) of each id for which the
//! write batch has a fact: an event time or a void.
//!
//! Invariant: it runs after the last freeze before the commit, so "older" means all but the active
//! memtable. The journal keeps its result, so that a replay looks nothing up.

use super::DiskStore;
use crate::disk::ledger::lookup::{LedgerLookup, find};
use crate::state::earliest::{Earliest, facts};
use crate::{Key, StoreError, TenantNumber};

impl DiskStore {
    /// Returns the stored value for each of the staged [`facts`], or an empty list if all are
    /// [`Earliest::NONE`]. If the stored value is at most the fact, any value at most the fact may
    /// be returned instead.
    pub(super) fn older_facts(&mut self) -> Result<Vec<Earliest>, StoreError> {
        let version = self.shared.version();
        let memtable = version.memtable.read();
        if !memtable.tenants.has_other_kinds()
            && self.staged.tenants().iter().all(|group| group.is_ids())
        {
            return Ok(Vec::new());
        }
        let frozen = version.frozen.as_ref().map(|frozen| frozen.read());
        let memtables = [Some(&*memtable), frozen.as_deref()];
        let memtables = Vec::from_iter(memtables.into_iter().flatten());
        let frozen = frozen.as_ref().map(|frozen| &frozen.ledger);
        self.dated.follow(&version.runs);
        let name = |number| self.staged.name(number, &memtable.tenants);
        let mut older = Vec::new();
        let mut indexes = Vec::new();
        let mut lookups = Vec::new();
        for (tenant, fact, keys) in facts(self.staged_keys.as_slice(), name) {
            let of_ids = self.staged.number(tenant.as_str(), &memtable.tenants);
            let is_new = |key: &Key, of: TenantNumber| self.staged_keys.contains(&key.with(of));
            let recent = memtable.ledger.number(tenant.as_str());
            let in_frozen =
                frozen.and_then(|ledger| Some((ledger, ledger.number(tenant.as_str())?)));
            let first = indexes.len();
            for key in keys {
                let hash = key.hash();
                let mut stored = Earliest::NONE;
                // An id's value in a newer memtable is less than all its older values.
                if of_ids.is_some_and(|of| is_new(key, of))
                    || recent.is_some_and(|of| memtable.ledger.earliest(of, &hash).is_some())
                {
                } else if let Some(known) =
                    in_frozen.and_then(|(ledger, of)| ledger.earliest(of, &hash))
                {
                    stored = known;
                } else {
                    indexes.push(older.len());
                    lookups.push(LedgerLookup {
                        tenant: tenant.as_str(),
                        hash,
                        incoming: fact,
                        stored,
                    });
                }
                older.push(stored);
            }
            self.dated.skip_redundant_lookups(
                tenant,
                &mut lookups[first..],
                &memtables,
                &version.runs,
            )?;
        }
        find(&version.runs, &mut lookups)?;
        for (at, id) in indexes.into_iter().zip(lookups) {
            older[at] = id.stored;
        }
        if older.iter().all(|earliest| *earliest == Earliest::NONE) {
            older.clear();
        }
        Ok(older)
    }
}
