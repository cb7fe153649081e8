//! Applies one delivered batch to a store.
//!
//! Invariant: after any batches in any order, each applied any number of times, a tenant's count is
//! the number of distinct hashes among them that are not voided or erased. The seen-set ensures
//! this; the position only saves work and records coverage.

use headcount_model::{
    GroupKind, MissedReading, NewBits, NewItems, TenantItems, first_kind, item_count,
};
use headcount_replication::{Acceptance, Batch, BatchId, BatchVerdict};
use headcount_store::{Store, StoreError};

/// The outcome of applying a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    /// Its items were inserted into the seen-set, and its sequence is recorded.
    Counted {
        /// Items that were counted for the first time.
        new: u64,
        /// Items and readings whose ids were known, including corrections.
        duplicates: u64,
        /// Whether the same sequence was applied before with other content: two coordinators share
        /// an epoch.
        fork: bool,
    },
    /// The batch was applied before, and all its items are counted.
    Skipped,
    /// The batch is a barrier: it has no items and leaves no trace in the store.
    Barrier,
}

/// Stages the changes of a batch. Also returns which of its items were counted for the first time.
/// Nothing is durable or visible before the store commits.
///
/// # Errors
/// If the store fails; it is poisoned then.
pub fn apply(store: &mut impl Store, batch: &Batch) -> Result<(Applied, NewItems), StoreError> {
    if batch.is_barrier() {
        return Ok((Applied::Barrier, NewItems::default()));
    }
    let id = batch.id();
    let verdict = store.judge(id, batch.checksum());
    // Insert the items even if the sequence was applied before: a position keeps the checksum of
    // its last batch only, and a cloned coordinator that lags sends other items under an earlier
    // sequence.
    let mut marks = batch.unmarked();
    let (count, mut others) = insert(store, batch, marks.as_mut())?;
    let mut new = NewItems {
        count,
        marks: marks.unwrap_or_default(),
        misses: Vec::new(),
    };
    others += insert_readings(store, batch, &mut new)?;
    let count = new.count;
    assert!(
        count <= batch.item_count() as u64,
        "a batch must not add more items than it has: {id:?}"
    );
    if verdict == BatchVerdict::Applied && count == 0 && others == 0 {
        tracing::debug!("batch was applied before");
        return Ok((Applied::Skipped, new));
    }
    if let Some(acceptance) = batch.acceptance() {
        accept(store, acceptance);
    }
    if verdict == BatchVerdict::New {
        store.record(id, batch.checksum());
        assert!(
            store.judge(id, batch.checksum()) != BatchVerdict::New,
            "a batch must be new only once: {id:?}"
        );
    }
    let counted = Applied::Counted {
        new: count,
        duplicates: (batch.item_count() - item_count(split(batch).0)) as u64 - count,
        fork: verdict != BatchVerdict::New,
    };
    Ok((counted, new))
}

/// Inserts the readings of a batch, after its keys, and adds their outcome to `new`. Returns how
/// many of them change a record.
fn insert_readings(
    store: &mut impl Store,
    batch: &Batch,
    new: &mut NewItems,
) -> Result<u64, StoreError> {
    let readings = batch.items().readings();
    if readings.is_empty() {
        return Ok(0);
    }
    let inserted = store.insert_readings(readings)?;
    let first = item_count(batch.tenants());
    new.count += inserted.new;
    for at in (0..readings.len()).filter(|at| inserted.marks.has(*at)) {
        new.marks.mark(first + at);
    }
    new.misses.extend(inserted.misses.iter().map(|&(at, miss)| {
        let (tenant, row) = readings.get(at);
        let missed = MissedReading {
            tenant: tenant.into(),
            hash: row.hash,
            version: row.version(),
            miss,
        };
        (first + at, missed)
    }));
    Ok(inserted.changed)
}

/// Splits the groups of a batch into deletions (horizons, erasure marks and voids) and the rest.
fn split(batch: &Batch) -> (&[TenantItems], &[TenantItems]) {
    let groups = batch.tenants();
    let back = groups.iter().take_while(|group| group.kind().takes_back());
    groups.split_at(back.count())
}

/// Inserts the keys of a batch. Returns the numbers of new items and of other new keys.
///
/// The id key of an event or a void is derived here. If it were sent separately, it
/// could arrive in another batch, or not at all.
fn insert(
    store: &mut impl Store,
    batch: &Batch,
    marks: Option<&mut NewBits>,
) -> Result<(u64, u64), StoreError> {
    let groups = batch.tenants();
    if first_kind(groups) == GroupKind::Ids {
        return Ok((store.insert_all(groups, marks)?, 0));
    }
    let (back, added) = split(batch);
    let mut others = 0;
    // Deletions go first, so that the items they delete are not reported as new.
    if !back.is_empty() {
        others += store.insert_all(back, None)?;
        let voids = back.iter().filter(|group| group.kind().needs_id());
        others += store.insert_all(&ids_of(voids), None)?;
    }
    // New items are flagged by batch index, so the deletions stay in the list as placeholders.
    let mut ids = back.to_vec();
    ids.extend(ids_of(added));
    let new = store.insert_all(&ids, marks)?;
    let dated = added.partition_point(|group| match group.kind() {
        GroupKind::Sightings | GroupKind::ReadingIds => true,
        GroupKind::Ids | GroupKind::Voids | GroupKind::Mark | GroupKind::Horizon => false,
    });
    Ok((new, others + store.insert_all(&added[..dated], None)?))
}

/// The id key for each key in `groups`, in the same order.
fn ids_of<'g>(groups: impl IntoIterator<Item = &'g TenantItems>) -> Vec<TenantItems> {
    let mut ids: Vec<TenantItems> = Vec::new();
    let mut previous = None;
    for items in groups {
        // A tenant may have a group for each event, and this comparison costs less than a name.
        let own = (items.kind(), items.tenant.tenant().as_str());
        let is_alike = previous.replace(own) == Some(own);
        match ids.last_mut() {
            Some(last) if is_alike => last.hashes.extend(items.hashes.iter().copied()),
            _ => ids.push(TenantItems {
                tenant: items.tenant.ids(),
                hashes: items.hashes.clone(),
            }),
        }
    }
    ids
}

/// Records accepted losses as applied, so that nothing waits for them. The counter's task decides
/// whether the counter becomes complete, since it knows what was lost and when.
fn accept(store: &mut impl Store, acceptance: &Acceptance) {
    for &(epoch, first, last) in &acceptance.losses {
        for sequence in first..=last {
            let lost = BatchId { epoch, sequence };
            if store.judge(lost, LOST) == BatchVerdict::New {
                store.record(lost, LOST);
            }
        }
    }
}

/// The checksum recorded for a lost batch. If that batch arrives later, it is a fork, and its items
/// count.
const LOST: u32 = 0;

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use proptest::prelude::*;

    use super::*;
    use headcount_model::{ItemHash, Partitioning, TenantItems, TenantName};
    use headcount_replication::Sequences;
    use headcount_replication::{BatchId, Completes, Epoch, Requirement};
    use headcount_store::StoreReader;
    use headcount_store::memory::MemoryStore;

    type Posted = Vec<(u8, u16)>;

    fn batch(epoch: u128, sequence: u64, posted: &Posted) -> Batch {
        let items = posted.iter().map(|(tenant, id)| TenantItems {
            tenant: TenantName::new(&format!("t{tenant}"))
                .expect("valid")
                .into(),
            hashes: [ItemHash::of_id(&id.to_string())].into(),
        });
        let id = BatchId {
            epoch: Epoch(epoch),
            sequence,
        };
        Batch::new(id, 0, items.collect())
    }

    fn store() -> MemoryStore {
        MemoryStore::default()
    }

    proptest! {
        /// Batches of two coordinators, delivered in any order, some repeatedly, committed in
        /// groups of any size: the count always equals the naive count, and every delivered batch
        /// is covered.
        #[test]
        fn counts_what_a_naive_model_counts(
            first in prop::collection::vec(
                prop::collection::vec((0_u8..4, 0_u16..30), 1..6),
                1..8,
            ),
            second in prop::collection::vec(
                prop::collection::vec((0_u8..4, 0_u16..30), 1..6),
                1..8,
            ),
            deliveries in prop::collection::vec(
                (any::<prop::sample::Index>(), any::<bool>()),
                0..60,
            ),
        ) {
            let mut batches = Vec::new();
            for (epoch, posts) in [(1, &first), (2, &second)] {
                for (at, posted) in posts.iter().enumerate() {
                    batches.push((batch(epoch, at as u64 + 1, posted), posted));
                }
            }
            let mut store = store();
            let mut model: HashMap<u8, HashSet<u16>> = HashMap::new();
            let mut seen = HashSet::new();
            for (at, commit) in deliveries {
                let (batch, posted) = &batches[at.index(batches.len())];
                let mut distinct = 0;
                for &(tenant, id) in *posted {
                    distinct += u64::from(model.entry(tenant).or_default().insert(id));
                }
                let (applied, _) = apply(&mut store, batch).expect("memory never fails");
                if seen.insert(batch.id()) {
                    let duplicates = batch.item_count() as u64 - distinct;
                    let counted = Applied::Counted { new: distinct, duplicates, fork: false };
                    prop_assert_eq!(applied, counted);
                } else {
                    prop_assert_eq!(applied, Applied::Skipped);
                }
                if commit {
                    store.commit().expect("memory never fails");
                }
            }
            store.commit().expect("memory never fails");
            let reader = store.reader();
            for tenant in 0..4 {
                let name = TenantName::new(&format!("t{tenant}")).expect("valid");
                let count = reader.count(&name).expect("memory never fails");
                prop_assert_eq!(count, model.get(&tenant).map_or(0, HashSet::len) as u64);
            }
            for (batch, _) in &batches {
                let id = batch.id();
                let mut single = Requirement::default();
                let ranges = vec![(id.sequence, id.sequence)];
                let sequences = Sequences::from_parts(0, ranges);
                let sequences = sequences.unwrap_or_else(|| Sequences::up_to(1));
                single.add_all(id.epoch, &sequences);
                let covers = reader.committed().position().covers(&single);
                prop_assert_eq!(covers, seen.contains(&id));
            }
        }
    }

    #[test]
    fn an_accepted_loss_is_no_longer_a_hole() {
        let mut store = store();
        apply(&mut store, &batch(1, 5, &vec![(0, 1)])).expect("applies");
        let losses = vec![(Epoch(1), 1, 4)];
        let id = BatchId {
            epoch: Epoch(2),
            sequence: 1,
        };
        let acceptance = Acceptance {
            losses,
            completes: Completes::Unnamed,
        };
        apply(&mut store, &Batch::accepting(id, 0, acceptance)).expect("applies");
        store.commit().expect("commits");
        let reader = store.reader();
        assert_eq!(reader.committed().position().holes(), 0);
        assert!(
            !reader.committed().complete(),
            "the counter's task decides that"
        );
    }

    #[test]
    fn deleted_items_do_not_count_in_any_order_or_in_one_batch() {
        let names = ["t0", "t1"].map(|name| TenantName::new(name).expect("valid"));
        let items = batch(1, 1, &vec![(0, 1), (0, 2), (1, 1)]);
        let voids = TenantItems {
            tenant: names[0].voids(),
            hashes: ["2", "3"].map(ItemHash::of_id).into_iter().collect(),
        };
        let back = vec![voids, TenantItems::mark(&names[1], Partitioning::SINGLE)];
        let id = BatchId {
            sequence: 2,
            ..items.id()
        };
        let both = Batch::new(id, 0, [&back[..], items.tenants()].concat());
        let back = Batch::new(id, 0, back);
        for (batches, new) in [
            ([&items, &back], 3),
            ([&back, &items], 1),
            ([&both, &both], 1),
        ] {
            let mut store = store();
            let applied = batches.map(|batch| apply(&mut store, batch).expect("applies").1.count);
            assert_eq!(applied.iter().sum::<u64>(), new);
            store.commit().expect("commits");
            let counts = names
                .each_ref()
                .map(|name| store.reader().count(name).expect("read"));
            assert_eq!(counts, [1, 0]);
            for batch in batches {
                assert_eq!(
                    apply(&mut store, batch).expect("applies").0,
                    Applied::Skipped
                );
            }
        }
    }

    #[test]
    fn a_barrier_leaves_no_trace() {
        let mut store = store();
        let (applied, _) = apply(&mut store, &batch(7, 1, &vec![])).expect("applies");
        assert_eq!(applied, Applied::Barrier);
        store.commit().expect("commits");
        assert!(store.reader().committed().position().is_empty());
    }

    /// A cloned coordinator continues the same epoch with other items. The clone lags, so its
    /// sequence is no longer the last one applied.
    #[test]
    fn a_clone_that_is_behind_counts_and_raises_the_alarm() {
        let mut store = store();
        for sequence in 1..=3 {
            apply(&mut store, &batch(1, sequence, &vec![(0, 1)])).expect("applies");
        }
        let (forked, _) = apply(&mut store, &batch(1, 2, &vec![(0, 1), (0, 2)])).expect("applies");
        assert_eq!(
            forked,
            Applied::Counted {
                new: 1,
                duplicates: 1,
                fork: true
            }
        );
        store.commit().expect("commits");
        let tenant = TenantName::new("t0").expect("valid");
        assert_eq!(store.reader().count(&tenant).expect("read"), 2);
    }

    #[test]
    fn a_fork_counts_and_raises_the_alarm() {
        let mut store = store();
        apply(&mut store, &batch(1, 1, &vec![(0, 1)])).expect("applies");
        let (forked, _) = apply(&mut store, &batch(1, 1, &vec![(0, 1), (0, 2)])).expect("applies");
        assert_eq!(
            forked,
            Applied::Counted {
                new: 1,
                duplicates: 1,
                fork: true
            }
        );
        store.commit().expect("commits");
        let tenant = TenantName::new("t0").expect("valid");
        assert_eq!(store.reader().count(&tenant).expect("read"), 2);
    }
}
