//! Collects the readings of a post while it is parsed.
//!
//! Invariant: the batch equals one that got each reading from [`ReadingBatch::add`].

use super::amounts;
use crate::{CheckedTenant, ChunkRow, NO_HASH, ReadingBatch, VersionDraft};

/// Collects valid readings, and hashes their ids at the end.
#[derive(Default)]
pub struct ReadingBatchBuilder {
    batch: ReadingBatch,
    weight: usize,
    /// The shape and the dimensions of the row that is being added.
    labels: String,
    amounts: Vec<u8>,
}

impl ReadingBatchBuilder {
    /// Adds a reading, whose `id` must be valid.
    #[inline]
    pub fn add(
        &mut self,
        tenant: CheckedTenant<'_>,
        id: &str,
        version: &VersionDraft<'_, impl AsRef<str>>,
    ) {
        /// Room for the labels of most readings.
        const LABELS_BYTES: usize = 256;
        self.labels.clear();
        self.labels.reserve(LABELS_BYTES);
        let shape_bytes = version.write_labels(&mut self.labels);
        self.amounts.clear();
        for (_, value) in version.values {
            amounts::put(&mut self.amounts, *value);
        }
        let row = ChunkRow {
            id,
            shape: &self.labels[..shape_bytes],
            texts: &self.labels[shape_bytes + 1..],
            revision: version.revision,
            time_ms: version.time_ms,
            amounts: &self.amounts,
            ..ChunkRow::void(NO_HASH)
        };
        self.batch.push(tenant, &row);
        self.weight += (self.batch.size(self.batch.len() - 1, version.values.len())).weight;
    }

    /// The [weight](crate::ReadingSize::weight) of the readings.
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// The tenant of each reading, in their order.
    pub fn tenants(&self) -> impl Iterator<Item = CheckedTenant<'_>> {
        self.batch.iter().map(|(tenant, _)| tenant)
    }

    /// Returns the readings.
    pub fn finish(mut self) -> ReadingBatch {
        self.batch.chunk.hash_ids();
        self.batch
    }
}
