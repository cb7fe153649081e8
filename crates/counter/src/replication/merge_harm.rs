//! Finds the data that merging a restored backup would delete or resurrect in a counter.
//!
//! Invariant: comparisons are read-only and use bounded memory. A fork (diverged history) is
//! detected from the positions, the sets of applied batches, regardless of content. Every
//! comparison of content matches on all kinds of keys, without a wildcard. Readings before the
//! greater of two horizons are compared as stubs.

use std::collections::BTreeMap;
use std::fmt;

use super::snapshot_keys::Keys;
use headcount_model::plural::counted;
use headcount_model::{ErasedTenants, GroupKind, GroupName, Horizon, TenantName, Version};
use headcount_replication::{Lineage, Position, RESTORED_EPOCH};
use headcount_rpc::{Peer, QueryError, erased_tenants};

/// The most tenants that are named for one kind of harm.
const NAMED_MAX: usize = 10;

/// The most voids that are looked for among the ids of a counter; each takes 40 bytes.
const VOIDS_MAX: usize = 1_000_000;

const FORK: &str = "add a history that has forked from this cluster's, as a staging copy's does";
const EXPIRY: &str = "raise the cluster's horizon, which expires all earlier readings for good \
                      (`headcount verify` shows the backup's horizon)";

/// A kind of harm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// An erasure mark deletes items.
    Erases,
    /// Voids delete items.
    Voids,
    /// There are too many voids to check whether they delete items.
    MayVoid,
    /// Items from before a reopening count again.
    RevivesItems,
    /// Events from before a reopening count again.
    RevivesEvents,
    /// Readings from before a reopening count again.
    RevivesReadings,
    /// An erasure mark deletes readings.
    ErasesReadings,
    /// Voids delete readings.
    VoidsReadings,
    /// Restored versions of readings supersede the current versions.
    CorrectsReadings,
}

/// The number of affected keys by kind of harm and tenant. Displays as what the merge "would" do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MergeHarm {
    /// Whether the restored history has forked from the live one.
    is_fork: bool,
    raises_horizon: bool,
    harms: BTreeMap<Harm, CountsByTenant>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct CountsByTenant {
    named: BTreeMap<TenantName, u64>,
    others: u64,
}

/// The harm that a comparison of two stores finds, in their content and their positions.
struct Comparison {
    found: MergeHarm,
    lineage: Lineage,
    /// Whether the live cluster has merged a restored backup before, or is waiting for one.
    was_restored: bool,
}

/// Whether a store has applied every batch of the `other` that carries data.
fn covers(position: &Position, other: &Position) -> bool {
    position.covers(&other.without_history_marks().requirement())
}

/// Whether two versions are the same in a common meter, once they have become stubs.
fn are_same_stub(one: &Version, other: &Version, horizon: Horizon) -> bool {
    horizon.expires(one) && horizon.expires(other) && one.parts().revision == other.parts().revision
}

impl MergeHarm {
    /// Whether the merge only adds what is new.
    pub fn is_none(&self) -> bool {
        !self.is_fork && !self.raises_horizon && self.harms.is_empty()
    }

    /// Records that `harm` affects `keys` keys of `tenant`.
    pub fn add(&mut self, harm: Harm, tenant: TenantName, keys: u64) {
        let tally = self.harms.entry(harm).or_default();
        if tally.named.len() < NAMED_MAX || tally.named.contains_key(&tenant) {
            *tally.named.entry(tenant).or_default() += keys
        } else {
            tally.others += keys
        }
    }

    /// Adds the harm found in another partition.
    pub fn add_all(&mut self, other: Self) {
        self.is_fork |= other.is_fork;
        self.raises_horizon |= other.raises_horizon;
        for (harm, CountsByTenant { named, others }) in other.harms {
            named
                .into_iter()
                .for_each(|(tenant, keys)| self.add(harm, tenant, keys));
            self.harms.entry(harm).or_default().others += others;
        }
    }

    /// Compares the snapshots of a `restored` store and of a `peer` in its partition. The caller
    /// must check erasure marks and the horizon, because they affect every partition.
    ///
    /// # Errors
    /// A snapshot fails.
    pub async fn of(restored: &dyn Peer, peer: &dyn Peer) -> Result<Self, QueryError> {
        Ok(Self::compare(restored, peer).await?.found)
    }

    /// Like `of`, for a complete `peer` that has applied its queue. Such a peer has the whole live
    /// history, so forks are detected too.
    ///
    /// # Errors
    /// A snapshot fails.
    pub async fn of_up_to_date(
        restored: &dyn Peer,
        peer: &dyn Peer,
        is_same_service: bool,
    ) -> Result<Self, QueryError> {
        let Comparison {
            mut found,
            lineage,
            was_restored,
        } = Self::compare(restored, peer).await?;
        found.is_fork = match lineage {
            Lineage::Ancestor => false,
            // The partition was empty when the service was copied. After a restore, it may instead
            // have started empty and learned its service id from another partition.
            Lineage::Unrelated => is_same_service && !was_restored,
            Lineage::LaterBackup => !Self::of_only_live(restored, peer).await?.is_none(),
            Lineage::Fork => true,
        };
        Ok(found)
    }

    async fn compare(restored: &dyn Peer, peer: &dyn Peer) -> Result<Comparison, QueryError> {
        let (ours, mut own) = Keys::open(restored).await?;
        let (theirs, mut live) = Keys::open(peer).await?;
        let lineage = Lineage::of(&ours, &theirs);
        // Only a standalone service reopens names, so this matters only in a restored cluster.
        let was_restored = theirs.get(RESTORED_EPOCH).is_some();
        let mut found = Self::default();
        if !covers(&theirs, &ours) {
            found.add_all(Self::of_voids(&mut own, &mut live).await?);
            found.add_all(Self::of_readings(&mut own, &mut live).await?);
            drop((own, live));
            // The cluster began with an older backup of the same service.
            if was_restored && lineage != Lineage::Unrelated {
                found.add_all(Self::of_erasure(restored, &erased_tenants(peer).await?).await?);
                if covers(&ours, &theirs) {
                    found.add_all(Self::of_only_live(restored, peer).await?);
                }
            }
        } else if was_restored {
            found = Self::of_the_past(&mut own, &mut live).await?;
        }
        Ok(Comparison {
            found,
            lineage,
            was_restored,
        })
    }

    /// Finds the live data in `counter` that erasing `tenants` would hide.
    ///
    /// # Errors
    /// The snapshot fails.
    pub async fn of_erasure(
        counter: &dyn Peer,
        tenants: &ErasedTenants,
    ) -> Result<Self, QueryError> {
        let mut found = Self::default();
        if tenants.is_empty() {
            return Ok(found);
        }
        let mut keys = Keys::open(counter).await?.1;
        let mut voids = BTreeMap::<TenantName, u64>::new();
        while let Some((group, hashes)) = keys.next().await? {
            if !tenants.hides(&group) || keys.erased.hides(&group) {
                continue;
            }
            let tenant = TenantName::from(group.tenant());
            let count = hashes.len() as u64;
            match group.kind() {
                GroupKind::Voids => *voids.entry(tenant).or_default() += count,
                GroupKind::Ids => {
                    let voids = voids.entry(tenant.clone()).or_default();
                    let voided = count.min(*voids);
                    *voids -= voided;
                    if count > voided {
                        found.add(Harm::Erases, tenant, count - voided);
                    }
                }
                // Events are counted via their ids, and readings via their versions, below.
                GroupKind::Sightings | GroupKind::ReadingIds | GroupKind::Readings => {}
                GroupKind::Horizon | GroupKind::Mark => {}
            }
        }
        while let Some(((tenant, _), versions)) = keys.next_reading().await? {
            let counts = !versions.is_void() && !keys.erased.contains(tenant.as_str());
            if counts && tenants.contains(tenant.as_str()) {
                found.add(Harm::ErasesReadings, tenant, 1);
            }
        }
        Ok(found)
    }

    /// Finds whether `horizon` is new to a `counter` that is in use. That is harmful even without
    /// earlier readings, because all-time sums and limits stop working.
    ///
    /// # Errors
    /// The snapshot fails.
    pub async fn of_expiry(counter: &dyn Peer, horizon: Horizon) -> Result<Self, QueryError> {
        let mut keys = Keys::open(counter).await?.1;
        let mut is_in_use = false;
        while let Some((group, _)) = keys.next().await? {
            is_in_use = true;
            if group.kind() != GroupKind::Horizon {
                break;
            }
        }
        Ok(Self {
            raises_horizon: is_in_use && horizon > keys.horizon,
            ..Self::default()
        })
    }

    /// Finds the data of `peer` that the `restored` store neither contains nor hides.
    async fn of_only_live(restored: &dyn Peer, peer: &dyn Peer) -> Result<Self, QueryError> {
        let mut own = Keys::open(restored).await?.1;
        let mut live = Keys::open(peer).await?.1;
        Self::of_the_past(&mut live, &mut own).await
    }

    /// Finds the harm of merging `earlier` into `later`, which has applied all of its batches. Any
    /// key that `later` lacks and does not hide must have been removed by a reopening.
    async fn of_the_past(earlier: &mut Keys, later: &mut Keys) -> Result<Self, QueryError> {
        let mut found = Self::default();
        while let Some((group, hashes)) = earlier.next().await? {
            let gone = later.lacking(&group, hashes).await?.len() as u64;
            let (harm, keys) = match group.kind() {
                GroupKind::Horizon => {
                    found.raises_horizon |= earlier.horizon > later.horizon;
                    continue;
                }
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
            let horizon = earlier.horizon.max(later.horizon);
            let wins = |version| held.yields_to_at(version, horizon);
            let is_held = !held.is_empty() && !later.erased.contains(id.0.as_str());
            if is_held && versions.all().into_iter().any(wins) {
                found.add(Harm::RevivesReadings, id.0, 1);
            }
        }
        Ok(found)
    }

    /// Finds the live ids that only the restored store has voided.
    async fn of_voids(own: &mut Keys, live: &mut Keys) -> Result<Self, QueryError> {
        let mut found = Self::default();
        let mut new = Vec::new();
        while let Some((group, hashes)) = own.next().await? {
            match group.kind() {
                GroupKind::Horizon | GroupKind::Mark => continue,
                GroupKind::Voids => {}
                // These kinds only add data, and sort after the voids.
                GroupKind::Sightings | GroupKind::ReadingIds | GroupKind::Ids => break,
                // `of_readings` compares them.
                GroupKind::Readings => break,
            }
            let tenant = group.tenant();
            let lacking = live.lacking(&group, hashes).await?;
            if new.len() + lacking.len() > VOIDS_MAX {
                found.add(Harm::MayVoid, tenant.into(), lacking.len() as u64);
            } else {
                new.extend(
                    lacking
                        .into_iter()
                        .map(|hash| (GroupName::from(tenant), hash)),
                );
            }
        }
        for of_tenant in new.chunk_by(|one, next| one.0 == next.0) {
            let ids = &of_tenant[0].0;
            let hashes = of_tenant.iter().map(|key| key.1).collect();
            let counted = of_tenant.len() - live.lacking(ids, hashes).await?.len();
            if counted > 0 {
                found.add(Harm::Voids, ids.tenant().into(), counted as u64);
            }
        }
        Ok(found)
    }

    /// Finds the live readings that the restored store has voided or superseded.
    async fn of_readings(own: &mut Keys, live: &mut Keys) -> Result<Self, QueryError> {
        let mut found = Self::default();
        while let Some((id, versions)) = own.next_reading().await? {
            let mut held = live.versions_of(&id).await?;
            let mut is_displaced = false;
            let horizon = own.horizon.max(live.horizon);
            for version in versions.all() {
                // A settlement or a release of a live estimate harms nothing.
                let is_displaced_by = |rival: &Version| {
                    version < rival
                        && !rival.is_provisional()
                        && !are_same_stub(version, rival, horizon)
                };
                let mut rivals = version.meters().filter_map(|meter| held.in_meter(meter));
                is_displaced |= rivals.any(is_displaced_by)
                    || version.is_void()
                        && held
                            .counting()
                            .any(|(_, rival)| !are_same_stub(version, rival, horizon));
                held.add(version);
            }
            if is_displaced && !live.erased.contains(id.0.as_str()) {
                let harm = if versions.is_void() {
                    Harm::VoidsReadings
                } else {
                    Harm::CorrectsReadings
                };
                found.add(harm, id.0, 1);
            }
        }
        Ok(found)
    }
}

impl fmt::Display for MergeHarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sentences = self.harms.iter().map(|(harm, tally)| {
            let (verb, unit) = match harm {
                Harm::Erases => ("erase for good", "item"),
                Harm::Voids => ("void", "item"),
                Harm::MayVoid => ("void, if they count,", "more item"),
                Harm::RevivesItems => ("bring back from before a reopening", "item"),
                Harm::RevivesEvents => ("bring back from before a reopening", "event"),
                Harm::RevivesReadings => ("bring back from before a reopening", "reading"),
                Harm::ErasesReadings => ("erase for good", "reading"),
                Harm::VoidsReadings => ("void", "reading"),
                Harm::CorrectsReadings => ("change", "reading"),
            };
            let named = tally.named.iter();
            let named = named
                .map(|(tenant, keys)| format!("{} of {:?}", counted(keys, unit), tenant.as_str()));
            let others = (tally.others > 0).then(|| format!("{} of other tenants", tally.others));
            format!("{verb} {}", Vec::from_iter(named.chain(others)).join(", "))
        });
        let fork = self.is_fork.then(|| FORK.to_owned());
        let expiry = self.raises_horizon.then(|| EXPIRY.to_owned());
        let all: Vec<_> = fork.into_iter().chain(expiry).chain(sentences).collect();
        f.write_str(&all.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::ops::Range;

    use proptest::prelude::*;

    use super::*;
    use crate::CounterTask;
    use headcount_model::{ItemHash, Partitioning, Quarter, TenantItems};
    use headcount_replication::{BatchId, Epoch, Mark, history_mark};
    use headcount_store::Store;
    use headcount_store::memory::MemoryStore;

    fn name(text: &str) -> TenantName {
        TenantName::new(text).expect("valid")
    }

    fn keys(group: GroupName, ids: impl IntoIterator<Item = u32>) -> TenantItems {
        let hashes = ids.into_iter().map(|id| ItemHash::of_id(&id.to_string()));
        TenantItems {
            tenant: group,
            hashes: hashes.collect(),
        }
    }

    fn ids(tenant: &str, range: Range<u32>) -> TenantItems {
        keys(name(tenant).into(), range)
    }

    fn mark(tenant: &str) -> TenantItems {
        TenantItems::mark(&name(tenant), Partitioning::SINGLE)
    }

    fn horizon(time_ms: u64) -> TenantItems {
        TenantItems::horizon(Horizon::at_ms(time_ms), Partitioning::SINGLE)
    }

    /// The history mark of one restore.
    const RESTORE: Epoch = Epoch(99);

    /// A counter with these keys, and with the first batch of each of these epochs.
    fn counter(epochs: &[Epoch], items: &[TenantItems]) -> impl Peer + use<> {
        let mut store = MemoryStore::default();
        store.insert_all(items, None).expect("inserted");
        for &epoch in epochs {
            let id = BatchId { epoch, sequence: 1 };
            let mark = history_mark(epoch, Mark::Held).checksum();
            let is_mark = [RESTORED_EPOCH, RESTORE].contains(&epoch);
            store.record(id, if is_mark { mark } else { 0 });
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
        let old = counter(&[Epoch(1)], &before);
        let epochs = [RESTORED_EPOCH, Epoch(1)];
        let reopened = "erase for good 0 items of \"back\"; bring back from before a reopening \
                        29000 items of \"wrong\"; bring back from before a reopening 4 events of \
                        \"dated\"";
        assert_eq!(harm(&old, &counter(&epochs, &after)).await, reopened);
        assert_eq!(harm(&old, &counter(&epochs, &before)).await, "");
        let looked_at = counter(&[Epoch(1), RESTORE], &before);
        assert_eq!(harm(&looked_at, &counter(&epochs, &after)).await, reopened);
        let older = counter(&epochs, &before);
        let newer = counter(&[Epoch(1), Epoch(2)], &after);
        assert_eq!(harm(&newer, &older).await, reopened, "in the other order");
        let posted_to = [RESTORED_EPOCH, Epoch(1), Epoch(3)];
        let back = [ids("back", 0..3)];
        let newer = counter(&[Epoch(1), Epoch(2)], &back);
        let erased = harm(&newer, &counter(&posted_to, &before)).await;
        assert_eq!(erased, "erase for good 3 items of \"back\"");
        // The first counter lacks a batch of the history; the second never ran standalone.
        for epochs in [[RESTORED_EPOCH], [Epoch(1)]] {
            assert_eq!(harm(&old, &counter(&epochs, &after)).await, "");
        }
    }

    #[tokio::test]
    async fn amounts_and_voids_from_before_a_reopening_do_not_replace_those_of_the_same_ids() {
        let store = |epochs: &[Epoch], parts: &[(Range<u32>, Option<i64>)]| {
            let parts = parts
                .iter()
                .map(|(ids, amount)| readings(ids.clone(), *amount));
            counter(epochs, &Vec::from_iter(parts.flatten()))
        };
        let before = [(0..1, None), (1..9, Some(5))];
        let epochs = [RESTORED_EPOCH, Epoch(1)];
        let old = store(&[Epoch(1)], &before);
        // The lesser amount counts, so the last five stay.
        let reloaded = store(&epochs, &[(0..4, Some(6)), (4..9, Some(4))]);
        let revived = "bring back from before a reopening 4 readings of \"t\"";
        assert_eq!(harm(&old, &reloaded).await, revived);
        assert_eq!(harm(&old, &store(&epochs, &before)).await, "");
    }

    /// Readings of the tenant `t` with an amount, or their voids.
    fn readings(ids: Range<u32>, amount: Option<i64>) -> Vec<TenantItems> {
        let (tenant, no_dimensions): (_, &mut [(&str, &str)]) = (name("t"), &mut []);
        let version = amount.map_or_else(Version::void, |amount| {
            Version::new((0, 0), &mut [("m", amount.into())], no_dimensions).expect("valid")
        });
        vec![
            keys(GroupName::of_reading_ids(tenant.tenant()), ids.clone()),
            keys(GroupName::of_readings(tenant.tenant(), &version), ids),
        ]
    }

    /// What the tenant `t` has in all histories.
    fn common() -> Vec<TenantItems> {
        [vec![ids("t", 0..9)], readings(0..9, Some(5))].concat()
    }

    /// Changes to [`common`] by each kind of key, with their harm if no history is shared.
    fn changes() -> Vec<(Vec<TenantItems>, &'static str)> {
        let of = |kind: &GroupKind| match kind {
            GroupKind::Horizon => vec![(vec![horizon(9)], "")],
            GroupKind::Mark => vec![(vec![mark("t")], "")],
            GroupKind::Voids => vec![(vec![keys(name("t").voids(), 0..2)], "void 2 items")],
            GroupKind::Sightings => {
                vec![(vec![keys(name("t").sightings(Quarter::FIRST), 0..2)], "")]
            }
            GroupKind::ReadingIds => vec![(readings(9..11, Some(5)), "")],
            GroupKind::Readings => vec![
                (readings(7..11, None), "void 2 readings"),
                // The lesser amount counts.
                (readings(0..3, Some(4)), "change 3 readings"),
            ],
            GroupKind::Ids => vec![(vec![ids("t", 9..11)], "")],
        };
        GroupKind::ALL.iter().flat_map(of).collect()
    }

    async fn harm_up_to_date(restored: &impl Peer, live: &impl Peer) -> String {
        let harm = MergeHarm::of_up_to_date(restored, live, false).await;
        harm.expect("both are read").to_string()
    }

    #[tokio::test]
    async fn a_change_of_any_kind_is_a_fork_unless_the_live_history_contains_it() {
        let base = Epoch(1);
        let more = Epoch(2);
        let other = Epoch(3);
        for (change, harm) in changes() {
            let changed = [common(), change.clone()].concat();
            let before = counter(&[base], &common());
            let after = counter(&[base, more], &changed);
            let told = harm_up_to_date(&after, &before).await;
            assert!(told.starts_with(FORK) && told.contains(harm), "{change:?}");
            assert_eq!(harm_up_to_date(&before, &after).await, "", "{change:?}");

            let unrelated = harm_up_to_date(&after, &counter(&[other], &common())).await;
            assert_eq!(unrelated.trim_end_matches(" of \"t\""), harm, "{change:?}");

            let was_empty = counter(&[], &[]);
            let of_its_service = MergeHarm::of_up_to_date(&after, &was_empty, true).await;
            assert!(of_its_service.expect("both are read").is_fork, "{change:?}");

            // A later backup fits a cluster that was restored from an earlier one, until a post.
            let restored = [base, RESTORE, other];
            let later = counter(&[base, more], &common());
            let idle = harm_up_to_date(&after, &counter(&restored, &common())).await;
            assert_eq!(idle, unrelated, "{change:?}");
            let posted_to = harm_up_to_date(&later, &counter(&restored, &changed)).await;
            assert!(posted_to.starts_with(FORK), "{change:?}");
        }
    }

    #[tokio::test]
    async fn an_erasure_harms_the_items_and_the_readings_that_count() {
        let harm = async |items: &[TenantItems]| {
            let mut tenants = ErasedTenants::default();
            tenants.insert(name("t"));
            let live = counter(&[Epoch(1)], &[items, &[ids("u", 0..5)]].concat());
            let harm = MergeHarm::of_erasure(&live, &tenants).await;
            harm.expect("it is read").to_string()
        };
        let only_readings = [readings(0..9, Some(5)), readings(0..2, None)].concat();
        assert_eq!(
            harm(&only_readings).await,
            "erase for good 7 readings of \"t\""
        );
        let only_items = [ids("t", 0..30_000), keys(name("t").voids(), 0..20_000)];
        assert_eq!(
            harm(&only_items).await,
            "erase for good 10000 items of \"t\""
        );
        assert_eq!(harm(&[common(), vec![mark("t")]].concat()).await, "");
    }

    #[tokio::test]
    async fn a_greater_horizon_harms_any_counter_that_is_in_use() {
        for (items, expected) in [
            (vec![], ""),
            (vec![ids("t", 0..1)], EXPIRY),
            (vec![horizon(8)], EXPIRY),
            (vec![horizon(8), horizon(9), ids("t", 0..1)], ""),
            (vec![horizon(10)], ""),
        ] {
            let live = counter(&[Epoch(1)], &items);
            let harm = MergeHarm::of_expiry(&live, Horizon::at_ms(9)).await;
            assert_eq!(harm.expect("read").to_string(), expected, "{items:?}");
        }
    }

    #[tokio::test]
    async fn a_stub_and_its_reading_do_not_harm_each_other() {
        // At the time 0, a negative amount sorts before its stub.
        for amount in [-5, 5] {
            let whole = readings(0..9, Some(amount));
            let stubs = [vec![horizon(9)], whole.clone()].concat();
            for (restored, live) in [(&whole, &stubs), (&stubs, &whole)] {
                let restored = counter(&[Epoch(1)], restored);
                let live = counter(&[Epoch(2)], live);
                assert_eq!(harm(&restored, &live).await, "");
            }
            let earlier = counter(&[Epoch(1)], &whole);
            let later = counter(&[RESTORED_EPOCH, Epoch(1)], &stubs);
            assert_eq!(harm(&earlier, &later).await, "");
        }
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
            let mut own = Vec::new();
            let mut live = Vec::new();
            let mut expected = MergeHarm::default();
            let names = ["a", "ab", "b"].map(name);
            for (tenant, [voids, posted, voided]) in names.into_iter().zip(tenants) {
                let counted = &(&voids & &posted) - &voided;
                if !counted.is_empty() {
                    expected.add(Harm::Voids, tenant.clone(), counted.len() as u64);
                }
                let of_voids = tenant.voids();
                let of_ids = GroupName::from(tenant);
                own.extend([&of_voids, &of_ids].map(|group| keys(group.clone(), voids.clone())));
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
