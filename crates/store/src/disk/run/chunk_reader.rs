//! Reads a run's chunks (columnar row groups of readings) of one kind.
//!
//! Invariant: the reader holds one chunk at a time. Seeks may come in any order, and are cheapest
//! if they ascend.

use std::sync::Arc;

use super::Run;
use super::block::BLOCK_BYTES;
use super::chunk_rows::{BEYOND, Bounds, StoredChunk, put_sort_key};
use super::row_reader::RowReader;
use super::section::{Section, past, tenant_of};
use crate::StoreError;
use crate::disk::chunk::codec::{Columns, Decoder};
use crate::disk::chunk::{Kind, SortKey};
use crate::disk::run::legacy_records;
use headcount_model::TenantName;

/// See the module documentation.
pub(crate) struct ChunkReader<'r, D: Decoder = Columns> {
    pub(crate) run: &'r Run,
    kind: Kind,
    decoder: &'r D,
    rows: RowReader<'r>,
    /// No row before this key can be read without a rewind.
    passed: Vec<u8>,
    /// The tenant of the last seek, and the prefix of its keys.
    tenant: Option<TenantName>,
    prefix: Vec<u8>,
    present: Option<(Arc<D::Output>, Bounds)>,
    stored: StoredChunk,
}

impl<'r, D: Decoder> ChunkReader<'r, D> {
    /// Makes a reader that reads `blocks_ahead` blocks at a time.
    pub(crate) fn new(run: &'r Run, kind: Kind, decoder: &'r D, blocks_ahead: u64) -> Self {
        Self {
            run,
            kind,
            decoder,
            rows: RowReader::new(run, blocks_ahead),
            passed: Vec::new(),
            tenant: None,
            prefix: Vec::new(),
            present: None,
            stored: StoredChunk::default(),
        }
    }

    /// Whether it reads the records of release 0.4.
    fn is_legacy(&self) -> bool {
        self.kind == Kind::Record && !self.run.has_chunks
    }

    fn section(&self) -> Section {
        if self.is_legacy() {
            Section::LegacyRecords
        } else {
            self.kind.section()
        }
    }

    fn seek_row(&mut self, key: Vec<u8>) -> Result<(), StoreError> {
        if key < self.passed {
            self.rows.rewind();
        }
        self.passed = key;
        self.rows.seek(&self.passed)
    }

    /// The first tenant with chunks after `tenant`, or the very first for `None`.
    pub(crate) fn tenant_after(
        &mut self,
        tenant: Option<&TenantName>,
    ) -> Result<Option<TenantName>, StoreError> {
        let section = self.section();
        self.seek_row(match tenant {
            Some(tenant) => past(section.prefix(&[tenant.as_str()])),
            None => section.prefix(&[]),
        })?;
        let name = |key| TenantName::new(str::from_utf8(tenant_of(key)).ok()?).ok();
        let row = self.rows.bytes().filter(|(key, _)| section.has(key));
        row.map(|(key, _)| name(key).ok_or_else(|| self.rows.bad_row()))
            .transpose()
    }

    /// The tenant's chunk whose bounds contain `key`; `None` if the tenant has no chunks.
    pub(crate) fn seek(
        &mut self,
        tenant: &TenantName,
        key: SortKey,
    ) -> Result<Option<Arc<D::Output>>, StoreError> {
        if self.tenant.as_ref() != Some(tenant) {
            (self.tenant, self.present) = (Some(tenant.clone()), None);
            self.prefix = if self.is_legacy() {
                Section::LegacyRecords.prefix(&[tenant.as_str()])
            } else {
                self.kind.prefix(tenant.as_str())
            };
        }
        match &self.present {
            Some((chunk, bounds)) if bounds.contains(key) && !self.is_legacy() => {
                Ok(Some(Arc::clone(chunk)))
            }
            _ => self.load(self.row_key(key)),
        }
    }

    /// Whether the tenant has no chunk besides the current one.
    pub(crate) fn is_at_only_chunk(&self) -> bool {
        (self.present.as_ref()).is_some_and(|(_, bounds)| bounds.after.or(bounds.last).is_none())
    }

    /// The tenant's chunk after the current chunk.
    pub(crate) fn next(&mut self) -> Result<Option<Arc<D::Output>>, StoreError> {
        let Some(last) = self.present.as_ref().and_then(|(_, bounds)| bounds.last) else {
            return Ok(None);
        };
        let mut key = self.row_key(last);
        key.push(BEYOND);
        self.load(key)
    }

    /// The tenant's chunk before the current chunk.
    pub(crate) fn previous(&mut self) -> Result<Option<Arc<D::Output>>, StoreError> {
        let Some(key) = self.present.as_ref().and_then(|(_, bounds)| bounds.after) else {
            return Ok(None);
        };
        let chunk = self.load(self.row_key(key))?;
        if self.present.as_ref().and_then(|(_, bounds)| bounds.last) == Some(key) {
            Ok(chunk)
        } else {
            Err(self.rows.bad_row())
        }
    }

    fn row_key(&self, key: SortKey) -> Vec<u8> {
        let mut row_key = Vec::with_capacity(self.prefix.len() + size_of::<SortKey>());
        row_key.extend_from_slice(&self.prefix);
        if self.is_legacy() {
            row_key.extend_from_slice(&key.hash.0);
        } else {
            put_sort_key(&mut row_key, key);
        }
        row_key
    }

    /// Reads the tenant's first chunk whose row key is at or after `key`.
    fn load(&mut self, key: Vec<u8>) -> Result<Option<Arc<D::Output>>, StoreError> {
        self.present = None;
        self.seek_row(key)?;
        let row = self.rows.bytes();
        let Some((key, value)) = row.filter(|(key, _)| key.starts_with(&self.prefix)) else {
            return Ok(None);
        };
        self.stored.restart(key, value);
        let (chunk, bounds) = if self.is_legacy() {
            let (chunk, bounds) = legacy_records::read_chunk(&mut self.rows, &self.prefix)?;
            (self.decoder.convert(chunk, self.kind), bounds)
        } else {
            self.read_pieces()?
        };
        self.passed.clone_from(&self.stored.key);
        if let Some(last) = bounds.last.filter(|_| self.is_legacy()) {
            self.passed = self.row_key(last);
        }
        self.passed.push(BEYOND);
        let chunk = Arc::new(chunk);
        self.present = Some((Arc::clone(&chunk), bounds));
        Ok(Some(chunk))
    }

    fn read_pieces(&mut self) -> Result<(D::Output, Bounds), StoreError> {
        while !self.stored.is_whole() {
            self.rows.advance()?;
            let piece = self.rows.bytes();
            let piece = piece.filter(|(key, _)| key.starts_with(&self.stored.key));
            let (_, value) = piece.ok_or_else(|| self.rows.bad_row())?;
            self.stored.value.extend_from_slice(value);
        }
        let decoded = (self.stored).decode(self.prefix.len(), self.kind, self.decoder);
        decoded.ok_or_else(|| self.rows.bad_row())
    }

    /// The error for a chunk whose rows are malformed or out of order.
    #[cold]
    pub(crate) fn bad_chunk(&self) -> StoreError {
        self.rows.bad_row()
    }
}

impl Run {
    /// About how many bytes its chunks take. Reads only the index.
    pub(crate) fn chunk_bytes(&self) -> u64 {
        let first = self.rows.block_of(&[Section::Records as u8]);
        (self.rows.blocks() - first) * BLOCK_BYTES as u64
    }
}
