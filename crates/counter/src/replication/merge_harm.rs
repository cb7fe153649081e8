//! What a merge with restored history would take from a counter, or bring back to it.
//!
//! Invariant: it only reads, and memory is bounded. A merge is a union, but voids and marks hide
//! keys, and a reopening is the one change that a union undoes.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use futures_util::StreamExt;

use super::anti_entropy::AntiEntropyOptions;
use crate::snapshot::{Part, SnapshotDecoder, SnapshotError};
use headcount_model::{
    Epoch, EpochPosition, ErasedTenants, GroupKind, GroupName, ItemHash, Mark, Partition, Position,
    RESTORED_EPOCH, TenantName, Version, Versions, history_mark,
};
use headcount_rpc::{Peer, QueryError, SnapshotStream, erased_tenants};

/// The most tenants that are named for one kind of harm.
const NAMED_MAX: usize = 10;

/// The most voids that are looked for among the ids of a counter; each takes 40 bytes.
const VOIDS_MAX: usize = 1_000_000;

/// A kind of harm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// A mark erases items.
    Erases,
    /// Voids take items back.
    Voids,
    /// So many voids that they were not compared.
    MayVoid,
    /// Items from before a reopening count again.
    RevivesItems,
    /// The same for events.
    RevivesEvents,
    /// The same for readings.
    RevivesReadings,
}

/// How many keys of which tenants each kind of harm concerns. As text, what the merge "would" do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MergeHarm(BTreeMap<Harm, Tally>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Tally {
    named: BTreeMap<TenantName, u64>,
    others: u64,
}

impl MergeHarm {
    /// Whether the merge only adds what is new.
    #[must_use]
    pub fn is_none(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes a harm to so many keys of a tenant.
    pub fn add(&mut self, harm: Harm, tenant: TenantName, keys: u64) {
        let tally = self.0.entry(harm).or_default();
        match tally.named.len() < NAMED_MAX || tally.named.contains_key(&tenant) {
            true => *tally.named.entry(tenant).or_default() += keys,
            false => tally.others += keys,
        }
    }

    /// Adds the harm to another partition.
    pub fn add_all(&mut self, other: Self) {
        for (harm, Tally { named, others }) in other.0 {
            named
                .into_iter()
                .for_each(|(tenant, keys)| self.add(harm, tenant, keys));
            self.0.entry(harm).or_default().others += others;
        }
    }

    /// Compares the snapshots of a `restored` store and of a `peer` in its partition. What the
    /// marks would erase is left to the caller, because that may be in any partition.
    ///
    /// # Errors
    /// A snapshot fails.
    pub async fn of(restored: &dyn Peer, peer: &dyn Peer) -> Result<Self, QueryError> {
        let (ours, mut own) = Keys::open(restored).await?;
        let (theirs, mut live) = Keys::open(peer).await?;
        // Only a service that runs alone reopens, so the cluster must have come from one.
        let was_alone = theirs.get(Partition(0), RESTORED_EPOCH).is_some();
        if was_alone && theirs.covers(&ours.requirement(), Partition(0)) {
            return Self::of_the_past(&mut own, &mut live).await;
        }
        let mut found = Self::of_voids(&mut own, &mut live).await?;
        drop((own, live));
        let theirs = theirs.filtered(|(_, epoch), part| !is_history_mark(epoch, part));
        let is_shared = |(partition, epoch, _)| ours.get(partition, epoch).is_some();
        // The cluster began with an older backup of the same service.
        if was_alone && theirs.iter().any(is_shared) {
            found.add_all(Self::of_hidden(restored, &erased_tenants(peer).await?).await?);
            if ours.covers(&theirs.requirement(), Partition(0)) {
                let (mut own, mut live) =
                    (Keys::open(restored).await?.1, Keys::open(peer).await?.1);
                found.add_all(Self::of_the_past(&mut live, &mut own).await?);
            }
        }
        Ok(found)
    }

    /// The items of the history that the marks of the counter would hide.
    async fn of_hidden(restored: &dyn Peer, erased: &ErasedTenants) -> Result<Self, QueryError> {
        let (mut found, mut own) = (Self::default(), Keys::open(restored).await?.1);
        while let Some((group, hashes)) = own.next().await?.filter(|_| !erased.is_empty()) {
            if matches!(group.kind(), GroupKind::Ids | GroupKind::ReadingIds)
                && erased.hides(&group)
            {
                found.add(Harm::Erases, group.tenant().into(), hashes.len() as u64);
            }
        }
        Ok(found)
    }

    /// The `later` store has applied every batch of the `earlier` one. So each key that it lacks,
    /// and does not hide, has gone by a reopening.
    async fn of_the_past(earlier: &mut Keys, later: &mut Keys) -> Result<Self, QueryError> {
        let mut found = Self::default();
        while let Some((group, hashes)) = earlier.next().await? {
            let gone = later.lacking(&group, hashes).await?.len() as u64;
            let (harm, keys) = match group.kind() {
                GroupKind::Mark => (Harm::Erases, 0),
                GroupKind::Voids => (Harm::Voids, gone),
                GroupKind::Sightings => (Harm::RevivesEvents, gone),
                GroupKind::ReadingIds | GroupKind::Readings => (Harm::RevivesReadings, gone),
                GroupKind::Ids => (Harm::RevivesItems, gone),
            };
            if gone > 0 && !later.erased.contains(group.tenant().as_str()) {
                found.add(harm, group.tenant().into(), keys);
            }
        }
        // The same ids may have been posted again, with other amounts.
        while let Some((id, versions)) = earlier.next_reading().await? {
            let held = later.versions_of(&id).await?;
            let wins = |version| held.yields_to(version);
            let is_held = !held.is_empty() && !later.erased.contains(id.0.as_str());
            if is_held && versions.all().into_iter().any(wins) {
                found.add(Harm::RevivesReadings, id.0, 1);
            }
        }
        Ok(found)
    }

    /// The ids of the counter that only the history has voided.
    async fn of_voids(own: &mut Keys, live: &mut Keys) -> Result<Self, QueryError> {
        let (mut found, mut new) = (Self::default(), Vec::new());
        while let Some((group, hashes)) = own.next().await? {
            match group.kind() {
                GroupKind::Mark => continue,
                GroupKind::Voids => {}
                GroupKind::Sightings
                | GroupKind::ReadingIds
                | GroupKind::Readings
                | GroupKind::Ids => break,
            }
            let (tenant, lacking) = (group.tenant(), live.lacking(&group, hashes).await?);
            if new.len() + lacking.len() > VOIDS_MAX {
                found.add(Harm::MayVoid, tenant.into(), lacking.len() as u64);
            } else {
                new.extend(lacking.into_iter().map(|it| (GroupName::from(tenant), it)));
            }
        }
        for of_tenant in new.chunk_by(|one, next| one.0 == next.0) {
            let (ids, hashes) = (&of_tenant[0].0, of_tenant.iter().map(|it| it.1).collect());
            let counted = of_tenant.len() - live.lacking(ids, hashes).await?.len();
            if counted > 0 {
                found.add(Harm::Voids, ids.tenant().into(), counted as u64);
            }
        }
        Ok(found)
    }
}

impl fmt::Display for MergeHarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sentences = self.0.iter().map(|(harm, tally)| {
            let (verb, unit) = match harm {
                Harm::Erases => ("erase for good", "items"),
                Harm::Voids => ("void", "items"),
                Harm::MayVoid => ("void, if they count,", "more items"),
                Harm::RevivesItems => ("bring back from before a reopening", "items"),
                Harm::RevivesEvents => ("bring back from before a reopening", "events"),
                Harm::RevivesReadings => ("bring back from before a reopening", "readings"),
            };
            let named = tally.named.iter();
            let named = named.map(|(it, keys)| format!("{keys} {unit} of {:?}", it.as_str()));
            let others = (tally.others > 0).then(|| format!("{} of other tenants", tally.others));
            format!("{verb} {}", Vec::from_iter(named.chain(others)).join(", "))
        });
        f.write_str(&Vec::from_iter(sentences).join("; "))
    }
}

/// Whether an epoch only stands for a restored history.
fn is_history_mark(epoch: Epoch, part: &EpochPosition) -> bool {
    let is_last = |mark| history_mark(epoch, mark).checksum() == part.last_checksum;
    [Mark::Held, Mark::Required].into_iter().any(is_last)
}

/// The keys of a snapshot, ascending.
struct Keys {
    stream: SnapshotStream,
    decoder: SnapshotDecoder,
    /// The keys that were read and not yet passed.
    rest: Option<(GroupName, VecDeque<ItemHash>)>,
    /// The marks so far. They come first.
    erased: ErasedTenants,
    /// The readings that were read and not yet passed. They follow the keys, and ascend by id.
    readings: VecDeque<(ReadingId, Version)>,
    has_ended: bool,
}

type ReadingId = (TenantName, ItemHash);

fn broken(error: SnapshotError) -> QueryError {
    QueryError::Unreachable(error.to_string())
}

impl Keys {
    async fn open(peer: &dyn Peer) -> Result<(Position, Self), QueryError> {
        let mut keys = Self {
            stream: peer.snapshot().await?,
            decoder: SnapshotDecoder::default(),
            rest: None,
            erased: ErasedTenants::default(),
            readings: VecDeque::new(),
            has_ended: false,
        };
        match keys.part().await? {
            Part::Head { position, .. } => Ok((position, keys)),
            _ => Err(broken(SnapshotError::Malformed("it has no head"))),
        }
    }

    async fn part(&mut self) -> Result<Part, QueryError> {
        loop {
            if let Some(part) = self.decoder.next().map_err(broken)? {
                return Ok(part);
            }
            let idle = AntiEntropyOptions::default().snapshot_idle_timeout;
            let bytes = tokio::time::timeout(idle, self.stream.next()).await;
            let bytes = bytes
                .ok()
                .flatten()
                .ok_or(broken(SnapshotError::Truncated))?;
            self.decoder.push(&bytes?).map_err(broken)?;
        }
    }

    /// The next keys of one group.
    async fn next(&mut self) -> Result<Option<(GroupName, VecDeque<ItemHash>)>, QueryError> {
        if self.rest.is_none() && self.readings.is_empty() && !self.has_ended {
            self.read().await?;
        }
        Ok(self.rest.take())
    }

    /// Reads the next part.
    async fn read(&mut self) -> Result<(), QueryError> {
        let Part::Keys { tenant, hashes } = self.part().await? else {
            self.has_ended = true;
            return Ok(());
        };
        self.erased.extend(tenant.erased());
        match tenant.version() {
            Some(version) => {
                let reading = |hash| ((tenant.tenant().into(), hash), version.clone());
                self.readings.extend(hashes.into_iter().map(reading));
            }
            None => self.rest = Some((tenant, hashes.into())),
        }
        Ok(())
    }

    /// The id of the next reading. All keys are passed.
    async fn peek_reading(&mut self) -> Result<Option<&ReadingId>, QueryError> {
        while self.readings.is_empty() && !self.has_ended {
            self.read().await?;
        }
        Ok(self.readings.front().map(|(id, _)| id))
    }

    /// The versions of an id. Each call must ask for a later one.
    async fn versions_of(&mut self, id: &ReadingId) -> Result<Versions, QueryError> {
        let mut versions = Versions::default();
        while self.peek_reading().await?.is_some_and(|next| next <= id) {
            let next = self.readings.pop_front().filter(|(its, _)| its == id);
            versions.extend(next.map(|(_, version)| version));
        }
        Ok(versions)
    }

    async fn next_reading(&mut self) -> Result<Option<(ReadingId, Versions)>, QueryError> {
        let Some(id) = self.peek_reading().await?.cloned() else {
            return Ok(None);
        };
        let versions = self.versions_of(&id).await?;
        Ok(Some((id, versions)))
    }

    /// Those of `hashes` that `group` does not have. Each call must ask for later keys.
    async fn lacking(
        &mut self,
        group: &GroupName,
        mut hashes: VecDeque<ItemHash>,
    ) -> Result<Vec<ItemHash>, QueryError> {
        let mut lacking = Vec::new();
        while let Some((own, mut held)) = self.next().await? {
            if own < *group {
                continue;
            }
            while own == *group
                && let (Some(hash), Some(has)) = (hashes.front().copied(), held.front().copied())
            {
                if has <= hash {
                    held.pop_front();
                }
                if has >= hash {
                    lacking.extend(hashes.pop_front().filter(|_| has != hash));
                }
            }
            if !held.is_empty() {
                self.rest = Some((own, held));
                break;
            }
        }
        lacking.extend(hashes);
        Ok(lacking)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::ops::Range;

    use proptest::prelude::*;

    use super::*;
    use crate::CounterTask;
    use headcount_model::{BatchId, Partitioning, Quarter, TenantItems};
    use headcount_store::memory::MemoryStore;
    use headcount_store::{Store, StoreShape};

    fn name(text: &str) -> TenantName {
        TenantName::new(text).expect("valid")
    }

    fn keys(tenant: GroupName, ids: impl IntoIterator<Item = u32>) -> TenantItems {
        let hashes = ids.into_iter().map(|id| ItemHash::of_id(&id.to_string()));
        TenantItems {
            tenant,
            hashes: hashes.collect(),
        }
    }

    fn ids(tenant: &str, range: Range<u32>) -> TenantItems {
        keys(name(tenant).into(), range)
    }

    fn mark(tenant: &str) -> TenantItems {
        TenantItems::mark(&name(tenant), Partitioning::SINGLE)
    }

    /// A counter with these keys, and with the first batch of each of these epochs.
    fn counter(epochs: &[Epoch], items: &[TenantItems]) -> impl Peer + use<> {
        let partitioning = Partitioning::SINGLE;
        let (mut store, partition) = (MemoryStore::new(StoreShape { partitioning }), Partition(0));
        store.insert_all(partition, items, None).expect("inserted");
        for &epoch in epochs {
            let id = BatchId {
                partition,
                epoch,
                sequence: 1,
            };
            let mark = history_mark(epoch, Mark::Held).checksum();
            store.record(id, if epoch == RESTORED_EPOCH { mark } else { 0 });
        }
        store.commit().expect("commits");
        CounterTask::new("c".into(), 1, store, headcount_log::local().1).1
    }

    async fn harm(restored: &impl Peer, live: &impl Peer) -> String {
        let harm = MergeHarm::of(restored, live).await;
        harm.expect("both are read").to_string()
    }

    #[tokio::test]
    async fn keys_that_a_successor_lacks_and_does_not_hide_are_from_before_a_reopening() {
        let events = |range| keys(name("dated").sightings(Quarter::FIRST), range);
        let before = [
            mark("back"),
            ids("dated", 0..9),
            events(0..9),
            ids("gone", 0..7),
            ids("kept", 0..20_000),
            ids("wrong", 0..30_000),
        ];
        let after = [
            mark("gone"),
            ids("dated", 0..9),
            events(0..5),
            ids("kept", 0..25_000),
            ids("wrong", 29_000..31_000),
        ];
        let (old, epochs) = (counter(&[Epoch(1)], &before), [RESTORED_EPOCH, Epoch(1)]);
        let reopened = "erase for good 0 items of \"back\"; bring back from before a reopening \
                        29000 items of \"wrong\"; bring back from before a reopening 4 events of \
                        \"dated\"";
        assert_eq!(harm(&old, &counter(&epochs, &after)).await, reopened);
        assert_eq!(harm(&old, &counter(&epochs, &before)).await, "");
        let (older, newer) = (
            counter(&epochs, &before),
            counter(&[Epoch(1), Epoch(2)], &after),
        );
        assert_eq!(harm(&newer, &older).await, reopened, "in the other order");
        let (posted_to, back) = ([RESTORED_EPOCH, Epoch(1), Epoch(3)], [ids("back", 0..3)]);
        let newer = counter(&[Epoch(1), Epoch(2)], &back);
        let erased = harm(&newer, &counter(&posted_to, &before)).await;
        assert_eq!(erased, "erase for good 3 items of \"back\"");
        // One lacks a batch of the history, and the other has never run alone.
        for epochs in [[RESTORED_EPOCH], [Epoch(1)]] {
            assert_eq!(harm(&old, &counter(&epochs, &after)).await, "");
        }
    }

    #[tokio::test]
    async fn amounts_and_voids_from_before_a_reopening_do_not_replace_those_of_the_same_ids() {
        let store = |epochs: &[Epoch], parts: &[(Range<u32>, Option<i64>)]| {
            let tenant = name("t");
            let of = |(range, amount): &(Range<u32>, Option<i64>)| {
                let version = amount.map_or_else(Version::void, |it| {
                    let no_dimensions: &mut [(&str, &str)] = &mut [];
                    Version::new((0, 0), &mut [("m", it.into())], no_dimensions).expect("valid")
                });
                keys(
                    GroupName::of_readings(tenant.tenant(), &version),
                    range.clone(),
                )
            };
            let ids = keys(GroupName::of_reading_ids(tenant.tenant()), 0..9);
            counter(
                epochs,
                &Vec::from_iter([ids].into_iter().chain(parts.iter().map(of))),
            )
        };
        let (before, epochs) = ([(0..1, None), (1..9, Some(5))], [RESTORED_EPOCH, Epoch(1)]);
        let old = store(&[Epoch(1)], &before);
        // The lesser amount counts, so the last five stay.
        let reloaded = store(&epochs, &[(0..4, Some(6)), (4..9, Some(4))]);
        let revived = "bring back from before a reopening 4 readings of \"t\"";
        assert_eq!(harm(&old, &reloaded).await, revived);
        assert_eq!(harm(&old, &store(&epochs, &before)).await, "");
    }

    #[test]
    fn the_text_names_only_some_tenants_and_escapes_them() {
        let mut harm = MergeHarm::default();
        for number in 0..NAMED_MAX + 2 {
            harm.add(Harm::Voids, name(&format!("\u{202e}{number}")), 2);
        }
        harm.add_all(harm.clone());
        let text = harm.to_string();
        assert!(
            text.starts_with(r#"void 4 items of "\u{202e}0", "#),
            "{text}"
        );
        assert!(text.ends_with(", 8 of other tenants"), "{text}");
    }

    type Ids = BTreeSet<u32>;

    fn tenant() -> impl Strategy<Value = [Ids; 3]> {
        [(); 3].map(|()| prop::collection::btree_set(0..12_u32, 0..8))
    }

    proptest! {
        #[test]
        fn voids_harm_exactly_the_ids_that_count(tenants in [tenant(), tenant(), tenant()]) {
            let (mut own, mut live, mut expected) = (Vec::new(), Vec::new(), MergeHarm::default());
            let names = ["a", "ab", "b"].map(name);
            for (tenant, [voids, posted, voided]) in names.into_iter().zip(tenants) {
                let counted = &(&voids & &posted) - &voided;
                if !counted.is_empty() {
                    expected.add(Harm::Voids, tenant.clone(), counted.len() as u64);
                }
                let (of_voids, of_ids) = (tenant.voids(), GroupName::from(tenant));
                own.extend([&of_voids, &of_ids].map(|it| keys(it.clone(), voids.clone())));
                live.extend([keys(of_ids, &posted | &voided), keys(of_voids, voided)]);
            }
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            let found = runtime.expect("a runtime").block_on(async {
                harm(&counter(&[Epoch(1)], &own), &counter(&[], &live)).await
            });
            prop_assert_eq!(found, expected.to_string());
        }
    }
}
