//! A store reader for testing read isolation.
//!
//! Invariant: a new commit precedes every read.

use std::sync::Arc;

use parking_lot::Mutex;

use super::batch;
use crate::apply;
use crate::query::local::CommittedGuard;
use headcount_model::{ItemHash, TenantName, TenantRange};
use headcount_store::memory::{MemoryReader, MemoryStore};
use headcount_store::usage::{Scan, UsageOf};
use headcount_store::{PendingRead, Snapshot, Store, StoreError, StoreReader, StoredCount};

/// A reader of a store that commits the next batch before each read, as under load.
#[derive(Clone)]
pub(super) struct Busy {
    pub(super) store: Arc<Mutex<MemoryStore>>,
    pub(super) reader: MemoryReader,
}

impl Busy {
    fn commit(&self) {
        let mut store = self.store.lock();
        let next = batch(self.reader.committed().items() + 1);
        apply(&mut *store, &next).expect("applied");
        store.commit().expect("commits");
    }
}

impl StoreReader for Busy {
    crate::test_reader::delegate_to!(reader);

    fn committed(&self) -> CommittedGuard<'_> {
        self.commit();
        self.reader.committed()
    }

    fn look_up(
        &self,
        committed: &CommittedGuard<'_>,
        tenant: &TenantName,
        hash: &ItemHash,
    ) -> PendingRead<bool> {
        let begun = self.reader.look_up(committed, tenant, hash);
        let busy = self.clone();
        PendingRead::OnDisk(Box::new(move || {
            busy.commit();
            begun.finish()
        }))
    }

    fn counts(
        &self,
        committed: &CommittedGuard<'_>,
        tenants: &[TenantName],
    ) -> PendingRead<Vec<u64>> {
        self.reader.counts(committed, tenants)
    }

    fn list(
        &self,
        committed: &CommittedGuard<'_>,
        range: &TenantRange,
    ) -> PendingRead<Vec<StoredCount>> {
        self.reader.list(committed, range)
    }

    fn usage(&self, committed: &CommittedGuard<'_>, asked: &UsageOf) -> PendingRead<Scan> {
        self.reader.usage(committed, asked)
    }

    fn snapshot(&self) -> Result<Snapshot, StoreError> {
        self.reader.snapshot()
    }
}
