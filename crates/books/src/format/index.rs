//! `index.ndjson`: summarizes a closing's entries, so that later closings need not read them.
//!
//! Invariant: over all closings, the digests of a tenant's stretch add up to the digests of the
//! entries that its last listing kept. They are computed here, never copied from the service.
//!
//! Each line is a [`StretchRecord`]. Closings of version 1 have no index, so the first later
//! closing begins its index with their records.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;

use headcount_model::{Decimal, Digest, EntryHasher, ItemHash};
use serde::{Deserialize, Serialize};

use super::entries::{self, Indexed};
use super::line::Line;

/// A digest for each meter. Digests of 0 are left out, so that equal contents compare equal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digests(BTreeMap<String, Digest>);

impl Digests {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, meter: &str) -> Digest {
        self.0.get(meter).copied().unwrap_or_default()
    }

    pub(crate) fn sum(&self) -> Digest {
        self.0
            .values()
            .fold(Digest::default(), |sum, digest| sum + *digest)
    }

    pub(crate) fn add(&mut self, meter: &str, digest: Digest) {
        let sum = match self.0.get_mut(meter) {
            Some(sum) => sum,
            None => self.0.entry(meter.to_owned()).or_default(),
        };
        *sum += digest;
        if *sum == Digest::default() {
            self.0.remove(meter);
        }
    }

    pub(crate) fn subtract_all(&mut self, other: &Self) {
        for (meter, digest) in &other.0 {
            self.add(meter, -*digest);
        }
    }

    pub(crate) fn add_all(&mut self, other: &Self) {
        other
            .0
            .iter()
            .for_each(|(meter, digest)| self.add(meter, *digest));
    }
}

/// What a closing adds to one stretch of one tenant. There is a record for each block of entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StretchRecord {
    pub tenant: String,
    /// The numbers of the closing and of the period, from 0.
    pub closing: usize,
    pub period: usize,
    /// The start of the stretch in Unix milliseconds, or `None` for the whole period. Releases up
    /// to 0.8 ignore this field, and add up the same digests for the period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stretch: Option<u64>,
    /// The block's byte range in the closing's entries file. Empty if only a digest has changed, as
    /// when an entry has gained its id.
    pub block: Range<u64>,
    /// The byte range of the period's rows in the closing's `totals.ndjson`. Only one record of a
    /// period with several stretches has it.
    #[serde(skip_serializing_if = "Range::is_empty")]
    pub totals: Range<u64>,
    pub digests: Digests,
    /// What is billed for each charge other than a sum, in the whole period.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub measures: BTreeMap<String, Decimal>,
    /// The hashes of the ids that are refunded as voided.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub voided: Vec<ItemHash>,
    /// The hashes of the ids whose lost voids `--refund-missing` has accepted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unvoided: Vec<ItemHash>,
}

impl StretchRecord {
    pub(crate) fn write(&self, index: &mut impl Write) -> io::Result<()> {
        serde_json::to_writer(&mut *index, self)?;
        index.write_all(b"\n")
    }
}

/// Computes the records of a version 1 closing from its entries. `missing` lists the tenants whose
/// losses that closing accepted.
pub(crate) fn of_version_1(
    closing: usize,
    path: &Path,
    missing: &[String],
) -> io::Result<impl Iterator<Item = io::Result<StretchRecord>>> {
    let mut records = Vec::new();
    let mut hasher = EntryHasher::default();
    entries::index(File::open(path)?, |Indexed { header, range }| {
        let tenant = header.tenant.to_owned();
        let period = header.period;
        records.push(StretchRecord {
            tenant,
            closing,
            period,
            block: range,
            ..StretchRecord::default()
        });
    })?;
    // The block that ends the file has no tenant.
    records.retain(|record| !record.tenant.is_empty());
    Ok(records.into_iter().map(move |mut record| {
        let has_losses = missing.contains(&record.tenant);
        for line in entries::read_block(path, &record.block) {
            let line = Line::decode(&line?).map_err(io::Error::other)?;
            let parts = line.version.parts();
            let id = line.id.as_deref();
            hasher.start(
                id.unwrap_or_default(),
                (parts.revision, parts.time_ms),
                parts.dimensions(),
            );
            for (meter, value) in parts.values() {
                record
                    .digests
                    .add(meter, hasher.digest(value).signed(line.sign.into()));
            }
            if line.voided {
                record.voided.extend(id.map(ItemHash::of_id));
            } else if has_losses && line.sign > 0 {
                record.unvoided.extend(id.map(ItemHash::of_id));
            }
        }
        Ok(record)
    }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_record_is_one_line_and_is_read_again(
            (tenant, meter, number) in (".{1,9}|\n", ".{1,9}", any::<i64>()),
            hashes in prop::collection::vec(any::<[u8; 12]>().prop_map(ItemHash), 0..3),
        ) {
            let empty = StretchRecord::default();
            let mut record = StretchRecord { tenant, block: 3..9, voided: hashes, ..empty };
            record.stretch = number.try_into().ok();
            record.digests.add(&meter, Decimal::from(number).into());
            record.measures.insert(meter, number.into());
            let mut line = Vec::new();
            record.write(&mut line)?;
            prop_assert_eq!(line.iter().filter(|byte| **byte == b'\n').count(), 1);
            prop_assert_eq!(serde_json::from_slice::<StretchRecord>(&line)?, record);
        }
    }
}
