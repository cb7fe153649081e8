//! A batch: the unit of the log.
//!
//! Invariant: the items of a batch are [grouped](GroupedItems), so equal content has one form and
//! one checksum. A batch without items is a barrier.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Acceptance, Completes};
use headcount_model::{
    GroupedItems, ITEM_HASH_BYTES, ItemHash, ItemHashes, NewBits, Partition, PostShares,
    SolePartition, TenantItems,
};

/// Identifies one incarnation of a coordinator: a random 128-bit id, drawn at every start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u128);

impl Epoch {
    /// Derives the incarnation's epoch for a partition. Partitions never share an epoch, so one
    /// partition's answer cannot be mistaken for another's.
    pub fn in_partition(self, partition: Partition) -> Self {
        Self(self.0 ^ u128::from(partition.0))
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A batch's number in its epoch: 1, 2, 3… without gaps. 0 means "before the first".
pub type Sequence = u64;

/// The greatest sequence that a batch may have. Its successor is still a valid number.
pub const SEQUENCE_MAX: Sequence = Sequence::MAX - 1;

/// Whether a batch may have `sequence`.
pub fn is_sequence(sequence: Sequence) -> bool {
    (1..=SEQUENCE_MAX).contains(&sequence)
}

/// Identifies a batch. Ids are unique, except when a coordinator is cloned (a fork).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "BatchIdJson", from = "BatchIdJson")]
pub struct BatchId {
    /// The incarnation of the coordinator that made the batch.
    pub epoch: Epoch,
    /// The number of the batch in that epoch.
    pub sequence: Sequence,
}

/// A [`BatchId`] as nodes exchange it.
#[derive(Serialize, Deserialize)]
struct BatchIdJson {
    partition: SolePartition,
    epoch: Epoch,
    sequence: Sequence,
}

impl From<BatchId> for BatchIdJson {
    fn from(BatchId { epoch, sequence }: BatchId) -> Self {
        Self {
            partition: SolePartition,
            epoch,
            sequence,
        }
    }
}

impl From<BatchIdJson> for BatchId {
    fn from(
        BatchIdJson {
            epoch, sequence, ..
        }: BatchIdJson,
    ) -> Self {
        Self { epoch, sequence }
    }
}

/// The unit of the log: items of some tenants that become durable and are applied together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    id: BatchId,
    accepted_at_ms: u64,
    items: GroupedItems,
    acceptance: Option<Acceptance>,
    checksum: u32,
    /// Whether the items belong to several posts. Known only in the process that made the batch;
    /// not part of the content.
    is_shared: bool,
}

impl Batch {
    /// Makes a batch of `items` in any order.
    ///
    /// `accepted_at_ms` is the time of sealing, in milliseconds since the Unix epoch.
    pub fn new(id: BatchId, accepted_at_ms: u64, items: Vec<TenantItems>) -> Self {
        Self::of(id, accepted_at_ms, items.into())
    }

    /// Like [`Self::new`], for items that are grouped already and may include readings.
    pub fn of(id: BatchId, accepted_at_ms: u64, items: GroupedItems) -> Self {
        Self::with_checksum(id, accepted_at_ms, items, None)
    }

    /// Like [`Self::of`], for a batch of an earlier format, in which all `items` had these `names`.
    /// The batch keeps the checksum that it had there, which positions may have recorded.
    pub fn of_names(
        id: BatchId,
        accepted_at_ms: u64,
        items: GroupedItems,
        names: &[(&str, ItemHashes)],
    ) -> Self {
        let names = names.iter().map(|(name, hashes)| (*name, &hashes[..]));
        Self {
            id,
            accepted_at_ms,
            checksum: sum_groups(&id, accepted_at_ms, items.len(), names).finish(),
            items,
            acceptance: None,
            is_shared: false,
        }
    }

    /// Makes a batch of the items of `posts`. Also returns which items belong to which post.
    pub fn seal(
        id: BatchId,
        accepted_at_ms: u64,
        posts: impl ExactSizeIterator<Item = GroupedItems>,
    ) -> (Self, PostShares) {
        let is_shared = posts.len() > 1;
        let (items, shares) = GroupedItems::merge(posts);
        let batch = Self {
            is_shared,
            ..Self::with_checksum(id, accepted_at_ms, items, None)
        };
        (batch, shares)
    }

    /// Makes a batch without items that carries an operator's loss acceptance.
    pub fn accepting(id: BatchId, accepted_at_ms: u64, acceptance: Acceptance) -> Self {
        Self::with_checksum(
            id,
            accepted_at_ms,
            GroupedItems::default(),
            Some(acceptance),
        )
    }

    /// Makes a sentinel: a batch without content, which unlike a barrier is recorded in positions.
    /// It proves that the earlier batches of its epoch exist, and its id alone determines it.
    pub fn sentinel(id: BatchId) -> Self {
        Self::accepting(id, 0, Acceptance::default())
    }

    fn with_checksum(
        id: BatchId,
        accepted_at_ms: u64,
        items: GroupedItems,
        acceptance: Option<Acceptance>,
    ) -> Self {
        Self {
            id,
            accepted_at_ms,
            checksum: checksum(&id, accepted_at_ms, &items, acceptance.as_ref()),
            items,
            acceptance,
            is_shared: false,
        }
    }

    /// The loss acceptance that the batch carries, if any.
    pub fn acceptance(&self) -> Option<&Acceptance> {
        self.acceptance.as_ref()
    }

    /// The batch's id.
    pub fn id(&self) -> BatchId {
        self.id
    }

    /// When the batch was sealed, in milliseconds since the Unix epoch.
    pub fn accepted_at_ms(&self) -> u64 {
        self.accepted_at_ms
    }

    /// All items of the batch.
    pub fn items(&self) -> &GroupedItems {
        &self.items
    }

    /// The items other than readings, sorted by group name.
    pub fn tenants(&self) -> &[TenantItems] {
        self.items.groups()
    }

    /// CRC-32 of the whole content. Two batches with the same id and different checksums are a
    /// fork.
    pub fn checksum(&self) -> u32 {
        self.checksum
    }

    /// Whether the batch is a barrier: it has no content and only marks a position in the log.
    /// Barriers have epochs of their own and are never recorded in a position.
    pub fn is_barrier(&self) -> bool {
        self.items.is_empty() && self.acceptance.is_none()
    }

    /// The number of items in the batch, with duplicates.
    pub fn item_count(&self) -> usize {
        self.items.len()
    }

    /// An empty bit set for marking new items; `None` unless the batch holds several posts. Only
    /// then must each new item be attributed to its post.
    pub fn unmarked(&self) -> Option<NewBits> {
        self.is_shared.then(|| NewBits::none_of(self.item_count()))
    }
}

fn checksum(
    id: &BatchId,
    accepted_at_ms: u64,
    items: &GroupedItems,
    acceptance: Option<&Acceptance>,
) -> u32 {
    let groups = items.groups().iter();
    let groups = groups.map(|group| (group.tenant.as_str(), &group.hashes[..]));
    let mut crc = sum_groups(id, accepted_at_ms, items.len(), groups);
    if !items.readings().is_empty() {
        let mut packed = Vec::new();
        items.readings().encode(&mut packed);
        crc.update(&packed);
    }
    if let Some(acceptance) = acceptance {
        sum_acceptance(acceptance, &mut crc);
    }
    crc.finish()
}

fn sum_groups<'g>(
    id: &BatchId,
    accepted_at_ms: u64,
    items: usize,
    groups: impl Iterator<Item = (&'g str, &'g [ItemHash])>,
) -> BufferedCrc {
    let mut crc = BufferedCrc::new(items);
    crc.update(&SolePartition::NUMBER.to_le_bytes());
    crc.update(&id.epoch.0.to_le_bytes());
    crc.update(&id.sequence.to_le_bytes());
    crc.update(&accepted_at_ms.to_le_bytes());
    for (name, hashes) in groups {
        crc.update(&(name.len() as u64).to_le_bytes());
        crc.update(name.as_bytes());
        crc.update(&(hashes.len() as u64).to_le_bytes());
        crc.update_hashes(hashes);
    }
    crc
}

fn sum_acceptance(acceptance: &Acceptance, crc: &mut BufferedCrc) {
    let (kind, named) = match &acceptance.completes {
        Completes::Nobody => (0, &[][..]),
        Completes::Unnamed => (1, &[][..]),
        Completes::Named(named) => (2, named.as_slice()),
    };
    crc.update(&[kind]);
    for (epoch, first, last) in &acceptance.losses {
        crc.update(&epoch.0.to_le_bytes());
        crc.update(&first.to_le_bytes());
        crc.update(&last.to_le_bytes());
    }
    for (name, loss) in named {
        crc.update(&(name.as_str().len() as u64).to_le_bytes());
        crc.update(name.as_str().as_bytes());
        crc.update(&loss.0.to_le_bytes());
    }
}

/// A buffered CRC-32 of many small pieces. The checksum is several times faster on long input.
struct BufferedCrc {
    crc: crc32fast::Hasher,
    buffer: Vec<u8>,
}

impl BufferedCrc {
    /// Bytes that are collected before they are added to the checksum.
    const BYTES_MAX: usize = 4096;

    fn new(items: usize) -> Self {
        /// The approximate size of an item that is alone in its group, in bytes.
        const ITEM_BYTES: usize = 40;
        let bytes = (items * ITEM_BYTES).min(Self::BYTES_MAX);
        Self {
            crc: crc32fast::Hasher::default(),
            buffer: Vec::with_capacity(bytes),
        }
    }

    fn update(&mut self, piece: &[u8]) {
        self.buffer.extend_from_slice(piece);
        if self.buffer.len() >= Self::BYTES_MAX {
            self.crc.update(&self.buffer);
            self.buffer.clear();
        }
    }

    fn update_hashes(&mut self, hashes: &[ItemHash]) {
        for hashes in hashes.chunks(Self::BYTES_MAX / ITEM_HASH_BYTES) {
            if self.buffer.len() + size_of_val(hashes) > Self::BYTES_MAX {
                self.crc.update(&self.buffer);
                self.buffer.clear();
            }
            ItemHash::append_all(hashes, &mut self.buffer);
        }
    }

    fn finish(mut self) -> u32 {
        self.crc.update(&self.buffer);
        self.crc.finalize()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{CounterName, LossId, NamedLosses};
    use headcount_model::TenantName;

    fn items(tenant: &str, ids: &[&str]) -> TenantItems {
        TenantItems {
            tenant: TenantName::new(tenant).expect("valid").into(),
            hashes: ids.iter().map(|id| ItemHash::of_id(id)).collect(),
        }
    }

    fn id(sequence: Sequence) -> BatchId {
        BatchId {
            epoch: Epoch(7),
            sequence,
        }
    }

    #[test]
    fn tenants_are_sorted_merged_and_never_empty() {
        let batch = Batch::new(
            id(1),
            5,
            vec![
                items("b", &["1"]),
                items("c", &[]),
                items("a", &["2"]),
                items("b", &["3"]),
            ],
        );
        assert_eq!(
            batch.tenants(),
            [items("a", &["2"]), items("b", &["1", "3"])]
        );
        assert_eq!(batch.item_count(), 3);
        assert!(!batch.is_barrier());
        assert!(Batch::new(id(1), 5, vec![items("c", &[])]).is_barrier());
    }

    #[test]
    fn checksum_tells_contents_apart() {
        let one = Batch::new(id(1), 5, vec![items("a", &["1"])]);
        assert_eq!(
            one.checksum(),
            Batch::new(id(1), 5, vec![items("a", &["1"])]).checksum()
        );
        assert_ne!(
            one.checksum(),
            Batch::new(id(1), 5, vec![items("a", &["2"])]).checksum()
        );
        assert_ne!(
            one.checksum(),
            Batch::new(id(1), 5, vec![items("b", &["1"])]).checksum()
        );
        assert_ne!(
            one.checksum(),
            Batch::new(id(2), 5, vec![items("a", &["1"])]).checksum()
        );
    }

    #[test]
    fn only_items_of_several_posts_need_marks() {
        let sealed = |posts: usize| {
            let post = GroupedItems::from(vec![items("a", &["1", "2"])]);
            Batch::seal(id(1), 5, vec![post; posts].into_iter()).0
        };
        assert_eq!(sealed(1).unmarked(), None);
        assert_eq!(sealed(2).unmarked(), Some(NewBits::none_of(4)));
    }

    /// Two records with the same id and checksum would be taken for one, and the second one would
    /// have no effect.
    #[test]
    fn the_checksum_tells_loss_acceptances_apart() {
        let naming = |name: &str, loss: u64| {
            let name = CounterName::new(name).expect("valid");
            Completes::Named(NamedLosses::new(vec![(name, LossId(loss))]).expect("one"))
        };
        let nothing_lost = [
            Completes::Nobody,
            Completes::Unnamed,
            naming("c1", 1),
            naming("c1", 2),
            naming("c2", 1),
        ];
        let losses = [
            (Epoch(1), 1, 4),
            (Epoch(1), 2, 4),
            (Epoch(1), 1, 5),
            (Epoch(2), 1, 4),
        ];
        let acceptances = nothing_lost.map(|completes| (Vec::new(), completes));
        let acceptances = acceptances.into_iter();
        let lost = losses.map(|loss| (vec![loss], Completes::Nobody));
        let mut checksums = BTreeSet::new();
        for (losses, completes) in acceptances.chain(lost) {
            let acceptance = Acceptance { losses, completes };
            let batch = Batch::accepting(id(1), 5, acceptance.clone());
            assert_eq!(batch.acceptance(), Some(&acceptance));
            assert!(!batch.is_barrier());
            assert!(checksums.insert(batch.checksum()), "{acceptance:?}");
        }
    }

    /// Counters compare a batch's checksum with the checksum in their position, which an earlier
    /// release may have written.
    #[test]
    fn the_checksum_of_a_large_batch_is_that_of_its_bytes_in_order() {
        let ids: Vec<String> = (0..1000).map(|id| id.to_string()).collect();
        let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
        let batch = Batch::new(id(1), 5, vec![items("a", &ids), items("b", &["1"])]);
        let mut bytes = Vec::new();
        bytes.extend(0_u16.to_le_bytes());
        bytes.extend(7_u128.to_le_bytes());
        bytes.extend(1_u64.to_le_bytes());
        bytes.extend(batch.accepted_at_ms().to_le_bytes());
        for group in batch.tenants() {
            bytes.extend(1_u64.to_le_bytes());
            bytes.extend(group.tenant.as_str().as_bytes());
            bytes.extend((group.hashes.len() as u64).to_le_bytes());
            ItemHash::append_all(&group.hashes, &mut bytes);
        }
        assert_eq!(batch.checksum(), crc32fast::hash(&bytes));
        assert_eq!(batch.accepted_at_ms(), 5);
    }
}
