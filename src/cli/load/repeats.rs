//! Finds the readings of a load that share an id, by sorting all of them on disk.
//!
//! Invariant: of one id and meter, the reading counts that the service would keep. Memory grows
//! only with the meters of one id.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::io;

use hashbrown::DefaultHashBuilder;
use headcount_import::{ImportedReading, StringSorter, sorter};
use headcount_model::{Decimal, Version};

use super::amounts::{LoadAmounts, values};
use super::sorting::{RowPlace, SortedFields, amount_bytes};
use crate::cli::void_check::OTHER_TIME_MS;

/// Records of the hash of tenant and id, the id, the revision, the place, the hash of the
/// dimensions, the time, and each meter with its value. Only a repeat needs these as a version.
pub(super) struct Repeats {
    rows: StringSorter,
    hasher: DefaultHashBuilder,
    /// The meters and values of the latest record.
    values: Vec<u8>,
}

/// A sorted record.
struct Row<'r> {
    id: &'r str,
    place: RowPlace,
    /// Dimensions only break ties, so their hash is enough.
    dimensions: [u8; 8],
    /// Without dimensions.
    version: Version,
}

/// The winning version of a value.
struct Kept {
    version: Version,
    dimensions: [u8; 8],
    /// The last row that had it.
    place: RowPlace,
}

/// An id, and two rows that have it with the same meter and revision: the later and the earlier.
pub(super) type Repeat = (String, [RowPlace; 2]);

/// The first copy in the files, and the first repeat whose rows differ.
#[derive(Default)]
pub(super) struct Firsts {
    pub copy: Option<Repeat>,
    pub differing: Option<Repeat>,
}

impl<'r> Row<'r> {
    fn read(record: &'r [u8]) -> io::Result<Self> {
        let mut fields = SortedFields(record);
        let (_, id) = (fields.array::<8>()?, fields.text()?);
        let revision = u64::from_be_bytes(fields.array()?);
        let place = fields.place()?;
        let dimensions = fields.array()?;
        let time_ms = u64::from_be_bytes(fields.array()?);
        let mut values = Vec::new();
        while !fields.0.is_empty() {
            values.push((fields.text()?, fields.amount()?));
        }
        let version = Version::new((revision, time_ms), &mut values, &mut [("", ""); 0]);
        Ok(Self {
            id,
            place,
            dimensions,
            version: version.map_err(io::Error::other)?,
        })
    }
}

/// The start of a record that all rows of its id share.
fn key(record: &[u8]) -> &[u8] {
    let id_bytes = record.iter().skip(8).take_while(|byte| **byte != 0).count();
    record.get(..8 + id_bytes).unwrap_or(record)
}

impl Repeats {
    pub(super) fn new() -> Self {
        Self {
            rows: sorter(),
            hasher: DefaultHashBuilder::default(),
            values: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, reading: &ImportedReading<'_>, place: RowPlace) -> io::Result<()> {
        self.values.clear();
        for (meter, value) in values(reading) {
            self.values.extend_from_slice(meter.as_bytes());
            self.values.push(0);
            self.values.extend(amount_bytes(value));
        }
        // A post may list its dimensions in any order.
        let names = reading.columns.dimensions.iter().map(|column| &column.name);
        let dimensions = names
            .zip(reading.dimensions)
            .filter(|(_, text)| !text.is_empty());
        let dimensions = dimensions.fold(0, |sum, pair| sum ^ self.hasher.hash_one(pair));
        self.rows.push(&[
            &self
                .hasher
                .hash_one((reading.tenant, reading.id))
                .to_be_bytes(),
            reading.id.as_bytes(),
            b"\0",
            &reading.revision.to_be_bytes(),
            &place.to_bytes(),
            &dimensions.to_be_bytes(),
            &reading.time_ms.unwrap_or(0).unsigned_abs().to_be_bytes(),
            &self.values,
        ])
    }

    /// Takes the values that do not count out of `amounts`. Gives up when `is_stopped`.
    pub(super) fn finish(
        self,
        amounts: &mut LoadAmounts,
        is_stopped: impl Fn() -> bool,
    ) -> io::Result<Option<Firsts>> {
        let mut firsts = Firsts::default();
        let mut kept = HashMap::new();
        let mut first = Vec::new();
        for record in self.rows.finish()? {
            let record = record?;
            if is_stopped() {
                return Ok(None);
            } else if key(&record) != key(&first) {
                // Most ids have one row, which is never parsed.
                if !kept.is_empty() {
                    kept = HashMap::new();
                }
                first = record;
                continue;
            } else if kept.is_empty() {
                meet(&Row::read(&first)?, &mut kept, amounts, &mut firsts);
            }
            meet(&Row::read(&record)?, &mut kept, amounts, &mut firsts);
        }
        Ok(Some(firsts))
    }
}

/// Compares a row with the `kept` values of its id, none of which has a greater revision.
fn meet(
    row: &Row<'_>,
    kept: &mut HashMap<String, Kept>,
    amounts: &mut LoadAmounts,
    firsts: &mut Firsts,
) {
    let mut is_shared = false;
    let mut is_repeat = false;
    let mut is_revised = false;
    let own = || Kept {
        version: row.version.clone(),
        dimensions: row.dimensions,
        place: row.place,
    };
    for (meter, value) in row.version.parts().values() {
        let Some(other) = kept.get_mut(meter) else {
            kept.insert(meter.to_owned(), own());
            continue;
        };
        let [parts, others] = [&row.version, &other.version].map(Version::parts);
        let other_value = others.value(meter).unwrap_or(Decimal::ZERO);
        let is_rival = parts.revision == others.revision;
        // A sender that retries may date the reading again.
        let is_copy = is_rival
            && (value, row.dimensions) == (other_value, other.dimensions)
            && parts.time_ms.abs_diff(others.time_ms) < OTHER_TIME_MS;
        let is_of_other_export = is_copy && row.place.argument != other.place.argument;
        let first = if is_copy {
            &mut firsts.copy
        } else {
            &mut firsts.differing
        };
        if is_rival
            && !is_of_other_export
            && first.as_ref().is_none_or(|(_, [at, _])| row.place < *at)
        {
            *first = Some((row.id.to_owned(), [row.place, other.place]));
        }
        let is_winner = row.version < other.version;
        amounts.take_out(
            meter,
            if is_winner { other_value } else { value },
            is_rival && !is_of_other_export,
        );
        if is_winner {
            *other = own();
        } else if is_copy {
            other.place = row.place;
        }
        is_shared |= is_of_other_export;
        is_repeat |= is_rival && !is_of_other_export;
        is_revised |= !is_rival;
    }
    amounts.shared += u64::from(is_shared && !is_repeat);
    amounts.repeated += u64::from(is_repeat);
    amounts.met_again += u64::from(is_shared || is_repeat || is_revised);
    amounts.has_rivals |= is_revised || firsts.differing.is_some();
}
