//! Salvages records (the versions of each reading) from the intact blocks of a damaged run.
//!
//! Invariant: a record is copied whole or not at all, and in ascending order.

use std::sync::Arc;

use crate::StoreError;
use crate::disk::chunk::codec::Columns;
use crate::disk::chunk::{Chunk, Kind, SortKey};
use crate::disk::files::manifest::RunEntry;
use crate::disk::meters::chunk_writer::ChunkWriter;
use crate::disk::meters::records::Records;
use crate::disk::run::block::{self, BLOCK_BYTES};
use crate::disk::run::chunk_rows::StoredChunk;
use crate::disk::run::legacy_records;
use crate::disk::run::row_block::RowCursor;
use crate::disk::run::section::{Section, tenant_of};
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{self, Run, block_at};
use crate::fs::vfs::Files;
use headcount_model::{ITEM_HASH_BYTES, TenantName};

/// Whether all records of a run can be read.
pub(super) fn has_all(files: &Arc<dyn Files>, entry: &RunEntry) -> bool {
    let run = Run::open(Arc::clone(files), entry.number, entry.keys);
    run.is_ok_and(|run| {
        Records::new(vec![Arc::new(run)], Vec::new()).all(|records| records.is_ok())
    })
}

/// Joins the pieces of a chunk of records, or of a record of release 0.4.
#[derive(Default)]
struct Pieces {
    stored: StoredChunk,
    count: u32,
}

impl Pieces {
    /// Takes the next intact row. Returns the records that it completes.
    fn push(&mut self, key: &[u8], value: &[u8]) -> Option<(TenantName, Chunk)> {
        let is_legacy = Section::LegacyRecords.has(key);
        (is_legacy || Section::Records.has(key)).then_some(())?;
        let tenant = TenantName::new(str::from_utf8(tenant_of(key)).ok()?).ok()?;
        let prefix = if is_legacy {
            Section::LegacyRecords.prefix(&[tenant.as_str()])
        } else {
            Kind::Record.prefix(tenant.as_str())
        };
        let rest = key.strip_prefix(&prefix[..])?;
        if key == StoredChunk::piece_key(&self.stored.key, self.count) {
            self.stored.value.extend_from_slice(value);
            self.count += 1;
        } else if is_legacy && rest.len() == ITEM_HASH_BYTES || StoredChunk::begins_at(rest) {
            self.stored.restart(key, value);
            self.count = 1;
        } else {
            return None;
        }
        let (StoredChunk { key, value: joined }, mut chunk) = (&self.stored, Chunk::default());
        if is_legacy && value.len() < legacy_records::PIECE_BYTES {
            legacy_records::push(key.get(prefix.len()..)?, joined, &mut chunk)?;
        } else if !is_legacy && self.stored.is_whole() {
            (chunk, _) = (self.stored).decode(prefix.len(), Kind::Record, &Columns::Hashes)?;
        }
        (!chunk.is_empty() && chunk.is_sorted(Kind::Record)).then_some((tenant, chunk))
    }
}

/// Appends the intact records of `run` to `output`. A missing run has none.
pub(super) fn copy(from: &dyn Files, run: u64, output: &mut RunWriter) -> Result<(), StoreError> {
    if !from.has(&run::name(run))? {
        return Ok(());
    }
    let file = from.open_file(&run::name(run))?;
    let (mut bytes, mut row) = (vec![0; BLOCK_BYTES], RowCursor::default());
    let (mut pieces, mut writer) = (Pieces::default(), ChunkWriter::new(output, Kind::Record));
    let mut last: Option<(TenantName, SortKey)> = None;
    for number in 0..(file.len()? / BLOCK_BYTES as u64).saturating_sub(1) {
        let is_read = file.read_at(&mut bytes, block_at(number)).is_ok();
        if !is_read || !block::is_intact(&bytes, run, number) {
            continue;
        }
        row.rewind(&bytes);
        while row.next(&bytes) == Some(true) {
            let Some((tenant, chunk)) = pieces.push(&row.key, &row.value) else {
                continue;
            };
            let key = |at| Some((tenant.clone(), chunk.key(Kind::Record, at)));
            if key(0) <= last {
                continue;
            }
            if let Some((before, _)) = last.filter(|(before, _)| *before != tenant) {
                writer.end_tenant(&before)?;
            }
            chunk
                .rows()
                .try_for_each(|row| writer.push(&tenant, &row))?;
            last = key(chunk.len() - 1);
        }
    }
    last.map_or(Ok(()), |(tenant, _)| writer.end_tenant(&tenant))
}
