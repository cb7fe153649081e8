//! Subtracts the lines that a purge drops from the shapes (line counts per meter and dimension
//! names), which a run has before its lines.
//!
//! Invariant: memory is bounded. The expired lines of a tenant with very many shapes are read once
//! for each batch of shapes.

use std::sync::Arc;

use hashbrown::HashMap;

use crate::StoreError;
use crate::disk::chunk::codec::Columns;
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::meters::merge::BLOCKS_AHEAD;
use crate::disk::run::Run;
use crate::disk::run::chunk_reader::ChunkReader;
use crate::disk::run::section::{shape_keys, tenant_of};
use headcount_model::{Horizon, TenantName};

/// The key and the count of a shape row.
pub(super) type ShapeRow = (Vec<u8>, i64);

/// The most shapes of a batch: at most a few megabytes. Tests reach several batches.
pub(super) const SHAPES_MAX: usize = if cfg!(test) { 5 } else { 4_096 };

/// Reads the lines before a horizon.
pub(super) struct ExpiredLines<'r> {
    readers: Vec<ChunkReader<'r>>,
    horizon: Horizon,
}

impl<'r> ExpiredLines<'r> {
    pub(super) fn new(runs: &'r [Arc<Run>], horizon: Horizon) -> Self {
        let runs = (runs.iter())
            .filter(|run| !horizon.is_none() && run.may_have_lines(&(0..horizon.ms())));
        let reader = |run: &'r Arc<Run>| {
            ChunkReader::new(run, ChunkKind::Line, &Columns::Versions, BLOCKS_AHEAD)
        };
        Self {
            readers: runs.map(reader).collect(),
            horizon,
        }
    }

    /// Subtracts from ascending `shapes`. Stops when `count_row` returns `false`, and returns
    /// whether it finished.
    pub(super) fn subtract_from(
        &mut self,
        shapes: &mut [ShapeRow],
        count_row: &mut dyn FnMut() -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        let end_ms = self.horizon.ms();
        for reader in &mut self.readers {
            for own in shapes.chunk_by_mut(|one, next| tenant_of(&one.0) == tenant_of(&next.0)) {
                let tenant = TenantName::new(&String::from_utf8_lossy(tenant_of(&own[0].0)));
                let tenant = tenant.map_err(|_| reader.bad_chunk())?;
                let mut next = reader.seek(&tenant, SortKey::MIN)?;
                while let Some(chunk) = next.take() {
                    let mut counts = HashMap::<_, i64>::new();
                    for line in chunk.rows().take_while(|line| line.time_ms < end_ms) {
                        let count = counts.entry(line.shape).or_default();
                        *count = count.wrapping_add(line.count);
                        if !count_row()? {
                            return Ok(false);
                        }
                    }
                    subtract(own, &tenant, counts);
                    if (chunk.slots().last()).is_some_and(|last| last.time_ms < end_ms) {
                        next = reader.next()?;
                    }
                }
            }
        }
        Ok(true)
    }
}

fn subtract(shapes: &mut [ShapeRow], tenant: &TenantName, counts: HashMap<&str, i64>) {
    for (shape, count) in counts {
        for key in shape_keys(tenant.as_str(), shape) {
            if let Ok(at) = shapes.binary_search_by_key(&&key, |(key, _)| key) {
                shapes[at].1 = shapes[at].1.wrapping_sub(count);
            }
        }
    }
}
