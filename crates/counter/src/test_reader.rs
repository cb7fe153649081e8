//! What the tests' wrappers of a store's reader have in common.
//!
//! Invariant: each method answers what the wrapped reader answers.

/// Implements the methods of a `StoreReader` that no test changes, by the reader in a field.
macro_rules! delegate_to {
    ($field:tt) => {
        fn look_up_void(
            &self,
            at: &parking_lot::RwLockReadGuard<'_, headcount_store::CommittedState>,
            tenant: &headcount_model::TenantName,
            hash: &headcount_model::ItemHash,
        ) -> PendingRead<bool> {
            self.$field.look_up_void(at, tenant, hash)
        }

        fn look_up_many(
            &self,
            at: &parking_lot::RwLockReadGuard<'_, headcount_store::CommittedState>,
            asked: &headcount_model::AskedItems,
        ) -> PendingRead<Scan<headcount_model::FoundItems>> {
            self.$field.look_up_many(at, asked)
        }

        fn meters(
            &self,
            at: &parking_lot::RwLockReadGuard<'_, headcount_store::CommittedState>,
            question: &headcount_model::MeterQuestion,
            may_continue: headcount_store::usage::MayContinue,
        ) -> PendingRead<Scan<headcount_model::MeterAnswer>> {
            self.$field.meters(at, question, may_continue)
        }

        fn purge_progress(&self) -> headcount_model::PurgeProgress {
            self.$field.purge_progress()
        }

        fn growth(&self, limit: usize) -> headcount_model::Growth {
            self.$field.growth(limit)
        }

        fn generation(&self) -> Option<headcount_replication::KeptGeneration> {
            self.$field.generation()
        }

        fn stats(&self) -> headcount_store::StoreStats {
            self.$field.stats()
        }
    };
}
pub(crate) use delegate_to;
