//! Reads all records of some places.
//!
//! Invariant: each id comes once, ascending by tenant and hash, with the versions that count. So
//! two stores with the same readings give the same, in whichever order they got them.

use std::sync::Arc;

use crate::disk::memtable::meters::{Excerpt, Fact};
use crate::disk::run::Run;
use crate::disk::run::meter_row::{Section, add_versions, record_id};
use crate::disk::run::row_merge::{RowBuffer, RowMerge};
use crate::{AllItems, StoreError};
use headcount_model::{GroupName, ItemHash, TenantItems, TenantName, Versions};

/// About the most bytes of records that are read at once.
const BYTES_AT_ONCE: usize = 1 << 20;

/// The versions of an id.
pub(crate) struct Record {
    pub(crate) tenant: TenantName,
    pub(crate) hash: ItemHash,
    pub(crate) versions: Versions,
}

impl Record {
    /// `None` if the row is none.
    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        let ((tenant, hash), mut versions) = (record_id(key)?, Versions::default());
        add_versions(value, &mut versions).map(|()| Self {
            tenant,
            hash,
            versions,
        })
    }

    pub(crate) fn facts(&self) -> impl Iterator<Item = Fact> {
        self.versions.all().into_iter().map(|version| Fact {
            tenant: self.tenant.clone(),
            hash: self.hash,
            version: version.clone(),
        })
    }
}

/// The records, some at a time. An error ends them.
pub(crate) struct Records {
    runs: Vec<Arc<Run>>,
    /// They become `memory` when the first records are read.
    excerpts: Vec<Excerpt>,
    memory: Vec<RowBuffer>,
    /// The key of the next record.
    next: Option<Vec<u8>>,
}

impl Records {
    pub(crate) fn new(runs: Vec<Arc<Run>>, excerpts: Vec<Excerpt>) -> Self {
        Self {
            runs,
            excerpts,
            memory: Vec::new(),
            next: Some(Section::Record.prefix(&[])),
        }
    }

    /// A group for each version.
    pub(crate) fn into_groups(self) -> AllItems {
        let group = |fact: Fact| TenantItems {
            tenant: GroupName::of_readings(fact.tenant.tenant(), &fact.version),
            hashes: [fact.hash].into(),
        };
        Box::new(self.flat_map(move |records| match records {
            Ok(records) => {
                Vec::from_iter(records.iter().flat_map(Record::facts).map(group).map(Ok))
            }
            Err(error) => vec![Err(error)],
        }))
    }

    fn read(&mut self, from: &[u8]) -> Result<Vec<Record>, StoreError> {
        self.memory
            .extend(self.excerpts.drain(..).flat_map(Excerpt::into_rows));
        let mut rows = RowMerge::from(from, &self.runs, &self.memory)?;
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some((key, value)) = rows
            .row()
            .filter(|it| Section::of(it.0) == Some(Section::Record))
        {
            if bytes >= BYTES_AT_ONCE {
                self.next = Some(key.to_vec());
                break;
            }
            bytes += size_of::<Record>() + key.len() + value.len();
            records.push(Record::decode(key, value).ok_or_else(|| rows.bad_row())?);
            rows.advance()?;
        }
        Ok(records)
    }
}

impl Iterator for Records {
    type Item = Result<Vec<Record>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next.take().map(|from| self.read(&from))
    }
}
