//! The copies of sentinels in a counter's generation queue (docs/internals/recovery.md#sentinels).
//!
//! Invariant: an epoch's last copy stays until the store holds every batch before it. A copy is
//! encoded like any batch.

use std::collections::BTreeMap;

use crate::peers::ExpectedBatches;
use headcount_log::wire;
use headcount_replication::{Batch, BatchId};

/// The id of the sentinel that a message holds, if it does.
pub(crate) fn decode(message: &[u8]) -> Option<BatchId> {
    let batch = wire::decode(message).ok()?;
    (batch == Batch::sentinel(batch.id())).then(|| batch.id())
}

/// For each epoch, the first and the last sentinel whose predecessors the store lacks.
pub(crate) fn open(sentinels: &[BatchId], expected: &ExpectedBatches) -> Vec<[BatchId; 2]> {
    let mut open = BTreeMap::new();
    for id in sentinels
        .iter()
        .filter(|id| expected.lacks(id.epoch, id.sequence - 1))
    {
        let [first, last] = open.entry(id.epoch).or_insert([*id; 2]);
        first.sequence = first.sequence.min(id.sequence);
        last.sequence = last.sequence.max(id.sequence);
    }
    open.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_replication::Epoch;

    fn id(epoch: u128, sequence: u64) -> BatchId {
        BatchId {
            epoch: Epoch(epoch),
            sequence,
        }
    }

    #[test]
    fn only_a_sentinel_decodes() {
        // The fixture must not change, because a queue keeps a sentinel through an upgrade.
        let bytes = include_bytes!("../fixtures/sentinel.bin");
        assert_eq!(wire::encode(&Batch::sentinel(id(1, 7))), bytes);
        assert_eq!(decode(bytes), Some(id(1, 7)));
        assert_eq!(
            decode(&wire::encode(&Batch::new(id(1, 7), 0, Vec::new()))),
            None
        );
    }

    #[test]
    fn a_sentinel_is_open_until_the_store_has_its_predecessors() {
        let sentinels = [id(1, 6), id(1, 30), id(2, 6), id(1, 7), id(1, 12), id(3, 9)];
        let open = open(
            &sentinels,
            &ExpectedBatches::new(|_, sequence| sequence <= 5),
        );
        assert_eq!(open, [[id(1, 7), id(1, 30)], [id(3, 9); 2]]);
    }
}
