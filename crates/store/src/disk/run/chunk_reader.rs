//! Reads a run's chunks (columnar row groups of readings) of one kind.
//!
//! Invariant: a seek gives only its tenant's rows, or their range in a shared chunk. The reader
//! holds at most two chunks. Seeks may come in any order, and are cheapest if they ascend.

use std::ops::Range;
use std::sync::Arc;

use super::Run;
use super::block::BLOCK_BYTES;
use super::chunk_rows::{BEYOND, Bounds, StoredChunk, put_sort_key};
use super::row_reader::RowReader;
use super::section::{Section, past, tenant_of};
use crate::StoreError;
use crate::disk::chunk::codec::{Columns, DecodedChunk, Decoder};
use crate::disk::chunk::sharers::Sharers;
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::run::legacy_records;
use crate::util::search::partition_point_near;
use headcount_model::{ErasedTenants, TenantName};

/// A chunk, with the positions of a tenant's rows if it has other tenants' too.
pub(crate) type FoundChunk<T> = (Arc<T>, Option<Range<usize>>);

/// A shared chunk, with the positions of a tenant's rows.
type SharedRows<T> = (Arc<T>, Range<usize>);

/// The shared chunk that was read last.
struct SharedChunk<T> {
    sharers: Sharers,
    /// No tenant between this one and the first sharer has rows.
    after: Option<TenantName>,
    /// Where the last search among the sharers ended.
    hint: usize,
    encoded: Vec<u8>,
    /// `None` until a sharer's rows are needed.
    decoded: Option<Arc<T>>,
}

impl<T> SharedChunk<T> {
    /// The index of the first sharer at or after `tenant`; `None` if `tenant` may be elsewhere.
    #[inline]
    fn index_from(&mut self, tenant: &TenantName) -> Option<usize> {
        self.hint = partition_point_near(&self.sharers, self.hint, |(name, _)| name < tenant);
        let (next, _) = self.sharers.get(self.hint)?;
        let is_after = |after: &TenantName| after < tenant;
        (self.hint > 0 || next == tenant || self.after.as_ref().is_some_and(is_after))
            .then_some(self.hint)
    }
}

/// See the module documentation.
pub(crate) struct ChunkReader<'r, D: Decoder = Columns> {
    pub(crate) run: &'r Run,
    kind: ChunkKind,
    decoder: &'r D,
    rows: RowReader<'r>,
    /// No row before this key can be read without a rewind.
    passed: Vec<u8>,
    /// The tenant of the last seek, and the prefix of its keys.
    tenant: Option<TenantName>,
    prefix: Vec<u8>,
    present: Option<(Arc<D::Output>, Bounds)>,
    shared: Option<SharedChunk<D::Output>>,
    stored: StoredChunk,
}

impl<'r, D: Decoder> ChunkReader<'r, D> {
    /// Makes a reader that reads `blocks_ahead` blocks at a time.
    pub(crate) fn new(run: &'r Run, kind: ChunkKind, decoder: &'r D, blocks_ahead: u64) -> Self {
        Self {
            run,
            kind,
            decoder,
            rows: RowReader::new(run, blocks_ahead),
            passed: Vec::new(),
            tenant: None,
            prefix: Vec::new(),
            present: None,
            shared: None,
            stored: StoredChunk::default(),
        }
    }

    /// Whether it reads the records of release 0.4.
    fn is_legacy(&self) -> bool {
        self.kind == ChunkKind::Record && !self.run.has_chunks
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
        if let Some((shared, tenant)) = self.shared.as_mut().zip(tenant)
            && let Some(at) = shared.index_from(tenant)
            && let Some((next, _)) = shared.sharers[at..].iter().find(|(name, _)| name > tenant)
        {
            return Ok(Some(next.clone()));
        }
        let section = self.section();
        self.seek_row(match tenant {
            Some(tenant) => past(section.prefix(&[tenant.as_str()])),
            None => section.prefix(&[]),
        })?;
        if let Some(shared) = self.load_shared(tenant)? {
            let mut names = shared.sharers.iter().map(|(name, _)| name);
            return Ok(names.find(|name| Some(*name) > tenant).cloned());
        }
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
    ) -> Result<Option<Arc<D::Output>>, StoreError>
    where
        D::Output: DecodedChunk,
    {
        Ok(self
            .seek_rows(tenant, key)?
            .map(|(chunk, rows)| match rows {
                Some(rows) => Arc::new(chunk.part(rows)),
                None => chunk,
            }))
    }

    /// Like [`Self::seek`], but does not copy the tenant's rows out of a shared chunk.
    pub(crate) fn seek_rows(
        &mut self,
        tenant: &TenantName,
        key: SortKey,
    ) -> Result<Option<FoundChunk<D::Output>>, StoreError> {
        if !self.is_among_sharers(tenant) {
            if let Some(own) = self.seek_own(tenant, key)? {
                return Ok(Some((own, None)));
            }
            self.load_shared(Some(tenant))?;
        }
        let found = self.shared_rows(tenant)?;
        Ok(found.map(|(chunk, rows)| (chunk, Some(rows))))
    }

    /// The tenant's rows in a shared chunk; `None` if it has none, or chunks of its own.
    pub(crate) fn seek_shared(
        &mut self,
        tenant: &TenantName,
    ) -> Result<Option<SharedRows<D::Output>>, StoreError> {
        if !self.is_among_sharers(tenant) {
            self.seek_row(self.section().prefix(&[tenant.as_str()]))?;
            self.load_shared(Some(tenant))?;
        }
        self.shared_rows(tenant)
    }

    /// Whether the last shared chunk has the tenant's rows, if there are any.
    fn is_among_sharers(&mut self, tenant: &TenantName) -> bool {
        (self.shared.as_mut()).is_some_and(|shared| shared.index_from(tenant).is_some())
    }

    fn shared_rows(
        &mut self,
        tenant: &TenantName,
    ) -> Result<Option<SharedRows<D::Output>>, StoreError> {
        self.present = None;
        let Some(shared) = &mut self.shared else {
            return Ok(None);
        };
        let sharer = shared.index_from(tenant).map(|at| &shared.sharers[at]);
        let Some((_, rows)) = sharer.filter(|(name, _)| name == tenant) else {
            return Ok(None);
        };
        if shared.decoded.is_none() {
            let decoded = self.decoder.decode(&shared.encoded, self.kind);
            shared.decoded = Some(Arc::new(decoded.ok_or_else(|| self.rows.bad_row())?));
        }
        Ok(shared.decoded.clone().map(|chunk| (chunk, rows.clone())))
    }

    /// Reads the current row if it begins a shared chunk. No tenant between `after` and that row
    /// may have rows.
    fn load_shared(
        &mut self,
        after: Option<&TenantName>,
    ) -> Result<Option<&SharedChunk<D::Output>>, StoreError> {
        let row = self.rows.bytes();
        let Some((key, value)) = row.filter(|(key, _)| self.kind.is_shared(key)) else {
            return Ok(None);
        };
        self.stored.restart(key, value);
        self.read_pieces()?;
        let (sharers, encoded) = (self.stored.split_shared()).ok_or_else(|| self.rows.bad_row())?;
        Ok(Some(self.shared.insert(SharedChunk {
            sharers,
            after: after.cloned(),
            hint: 0,
            encoded: encoded.to_vec(),
            decoded: None,
        })))
    }

    fn seek_own(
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

    /// The bounds of the current chunk, unless that is shared.
    pub(crate) fn bounds(&self) -> Option<Bounds> {
        self.present.as_ref().map(|(_, bounds)| *bounds)
    }

    /// Whether the tenant has no chunk besides the current one.
    pub(crate) fn is_at_only_chunk(&self) -> bool {
        (self.bounds()).is_none_or(|bounds| bounds.after.or(bounds.last).is_none())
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
            if let Some(last) = bounds.last {
                self.passed = self.row_key(last);
            }
            self.passed.push(BEYOND);
            (self.decoder.convert(chunk, self.kind), bounds)
        } else {
            self.read_pieces()?;
            let decoded = (self.stored).decode(self.prefix.len(), self.kind, self.decoder);
            decoded.ok_or_else(|| self.rows.bad_row())?
        };
        let chunk = Arc::new(chunk);
        self.present = Some((Arc::clone(&chunk), bounds));
        Ok(Some(chunk))
    }

    /// Completes `stored` from the following rows.
    fn read_pieces(&mut self) -> Result<(), StoreError> {
        self.passed.clone_from(&self.stored.key);
        self.passed.push(BEYOND);
        while !self.stored.is_whole() {
            self.rows.advance()?;
            let piece = self.rows.bytes();
            let piece = piece.filter(|(key, _)| key.starts_with(&self.stored.key));
            let (_, value) = piece.ok_or_else(|| self.rows.bad_row())?;
            self.stored.value.extend_from_slice(value);
        }
        Ok(())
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

    /// Whether a shared chunk has rows of a tenant in `erased`. No key need have its name.
    pub(crate) fn shares_with_any(&self, erased: &ErasedTenants) -> Result<bool, StoreError> {
        for kind in [ChunkKind::Record, ChunkKind::Line] {
            let mut reader = ChunkReader::new(self, kind, &Columns::Versions, 1);
            for tenant in erased.iter().take_while(|_| self.has_first_versions) {
                if reader.seek_shared(tenant)?.is_some() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
