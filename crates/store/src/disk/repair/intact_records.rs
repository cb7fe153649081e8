//! Salvages the versions of readings from the intact blocks of a damaged run: its records, and the
//! lines that are first versions.
//!
//! Invariant: a chunk is salvaged whole or not at all. All versions are written as records.

use std::sync::Arc;

use crate::StoreError;
use crate::disk::chunk::codec::{Columns, Decoder};
use crate::disk::chunk::sharers::Sharers;
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::files::manifest::RunEntry;
use crate::disk::meters::merge::{BLOCKS_AHEAD, ChunkMerge};
use crate::disk::meters::spill::{Spill, SpillConfig};
use crate::disk::run::block::{self, BLOCK_BYTES};
use crate::disk::run::chunk_rows::StoredChunk;
use crate::disk::run::legacy_records;
use crate::disk::run::row_block::RowCursor;
use crate::disk::run::section::{Section, tenant_of};
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{self, Run, block_at};
use crate::fs::vfs::Files;
use headcount_model::{Chunk, ITEM_HASH_BYTES, Order, TenantName};

/// Whether all versions in a run can be read.
pub(super) fn has_all(files: &Arc<dyn Files>, entry: &RunEntry) -> bool {
    let read = |run: &Arc<Run>, kind| {
        let mut merge = ChunkMerge::new(kind, [run], &[], BLOCKS_AHEAD);
        let mut last = None;
        while let Some(tenant) = merge.tenant_after(last.as_ref())? {
            merge.seek(last.insert(tenant), SortKey::MIN, Order::Asc)?;
            while merge.next()?.is_some() {}
        }
        Ok::<_, StoreError>(())
    };
    let run = Run::open(Arc::clone(files), entry.number, entry.keys).map(Arc::new);
    run.is_ok_and(|run| {
        read(&run, ChunkKind::Record).is_ok()
            && (!run.has_first_versions || read(&run, ChunkKind::Line).is_ok())
    })
}

/// Joins the pieces of a chunk of records or lines, or of a record of release 0.4.
#[derive(Default)]
struct Pieces {
    stored: StoredChunk,
    count: u32,
}

impl Pieces {
    /// Takes the next intact row. Returns the chunk that it completes.
    fn push(&mut self, key: &[u8], value: &[u8]) -> Option<(ChunkKind, Sharers, Chunk)> {
        let is_legacy = Section::LegacyRecords.has(key);
        let mut kinds = [ChunkKind::Record, ChunkKind::Line].into_iter();
        let kind = kinds.find(|kind| is_legacy || kind.section().has(key))?;
        let tenant = TenantName::new(str::from_utf8(tenant_of(key)).ok()?).ok()?;
        let prefix = if is_legacy {
            Section::LegacyRecords.prefix(&[tenant.as_str()])
        } else {
            kind.prefix(tenant.as_str())
        };
        let rest = key.strip_prefix(&prefix[..]);
        let is_shared = kind.is_shared(key);
        let begins = |rest: &[u8]| {
            is_legacy && rest.len() == ITEM_HASH_BYTES || StoredChunk::begins_at(rest)
        };
        if key == StoredChunk::piece_key(&self.stored.key, self.count) {
            self.stored.value.extend_from_slice(value);
            self.count += 1;
        } else if is_shared || rest.is_some_and(begins) {
            self.stored.restart(key, value);
            self.count = 1;
        } else {
            return None;
        }
        let StoredChunk { key, value: joined } = &self.stored;
        let mut chunk = Chunk::default();
        if is_legacy {
            (value.len() < legacy_records::PIECE_BYTES).then_some(())?;
            legacy_records::push(key.get(prefix.len()..)?, joined, &mut chunk)?;
        } else if !self.stored.is_whole() {
            return None;
        } else if kind.is_shared(key) {
            let (sharers, encoded) = self.stored.split_shared()?;
            return Some((kind, sharers, Columns::Hashes.decode(encoded, kind)?));
        } else {
            (chunk, _) = (self.stored).decode(prefix.len(), kind, &Columns::Hashes)?;
        }
        Some((kind, vec![(tenant, 0..chunk.len())], chunk))
    }
}

/// Appends the intact versions of `run` to `output`. A missing run has none.
pub(super) fn copy(
    from: &dyn Files,
    run: u64,
    config: &SpillConfig<'_>,
    output: &mut RunWriter,
) -> Result<(), StoreError> {
    if !from.has(&run::name(run))? {
        return Ok(());
    }
    let file = from.open_file(&run::name(run))?;
    let mut bytes = vec![0; BLOCK_BYTES];
    let mut row = RowCursor::default();
    let mut pieces = Pieces::default();
    let mut records = Spill::default();
    for number in 0..(file.len()? / BLOCK_BYTES as u64).saturating_sub(1) {
        let is_read = file.read_at(&mut bytes, block_at(number)).is_ok();
        if !is_read || !block::is_intact(&bytes, run, number) {
            continue;
        }
        row.rewind(&bytes);
        while row.next(&bytes) == Some(true) {
            let Some((kind, sharers, chunk)) = pieces.push(&row.key, &row.value) else {
                continue;
            };
            for (tenant, rows) in sharers {
                let rows = rows.map(|at| chunk.row(at));
                for row in rows.filter(|row| kind == ChunkKind::Record || row.is_first) {
                    records.memory.keep_row(&tenant, &row);
                }
            }
            records.flush_if_full(config)?;
        }
    }
    records.write(output)
}
