//! What the earlier closings have billed each tenant, read from their indexes.
//!
//! Invariant: memory does not grow with the number of closings. All tenants have a
//! [`DigestBalance`], which sums their periods. An [`Account`] has each period, and exists only
//! while its tenant is being closed.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::iter::Peekable;
use std::mem::take;
use std::ops::Range;
use std::path::{Path, PathBuf};

use headcount_model::{Decimal, Digest, ItemHash};
use headcount_runtime::sort::{RecordSorter, SORT_BYTES_MAX, Sorted};
use serde::Deserialize;

use crate::error::{At, Error};
use crate::format::index::{Digests, StretchRecord};
use crate::format::manifest::ClosingManifest;
use crate::schedule::periods::Periods;

/// A tenant's digests, summed over its open periods.
#[derive(Debug, Default)]
pub(crate) struct DigestBalance {
    /// The number of periods that are final for this tenant, because it was erased.
    pub erased_periods: usize,
    /// The digests of the erased periods. `digests` covers the later periods.
    pub erased: Digests,
    pub digests: Digests,
    /// Whether the tenant was billed in any period, open or final, after the erased periods.
    pub is_billed: bool,
    /// The sum of all digests in the final periods after the erased and the expired periods.
    final_digest: Digest,
}

impl DigestBalance {
    /// Whether final periods have usage that is not refunded, erased or expired.
    pub(crate) fn has_final_usage(&self) -> bool {
        self.final_digest != Digest::default()
    }
}

pub(crate) type Balances = BTreeMap<String, DigestBalance>;

/// What has been billed for one period of a tenant.
#[derive(Debug, Default)]
pub(crate) struct Booked {
    pub digests: Digests,
    pub measures: BTreeMap<String, Decimal>,
    /// Oldest first, and without their voids and measures.
    pub records: Vec<StretchRecord>,
}

/// What has been billed for each of a tenant's open periods.
#[derive(Debug, Default)]
pub(crate) struct Account {
    pub periods: BTreeMap<usize, Booked>,
    /// The ids that were refunded as voided, and so must never count again.
    pub voided: HashSet<ItemHash>,
}

impl Account {
    /// Adds up the lines that [`Accounts::take`] returned.
    pub(crate) fn read(lines: Vec<u8>, open: &Range<usize>) -> io::Result<Self> {
        let mut account = Self::default();
        for record in serde_json::Deserializer::from_slice(&lines).into_iter() {
            account.add(record?, open);
        }
        Ok(account)
    }

    fn add(&mut self, mut record: StretchRecord, open: &Range<usize>) {
        for hash in take(&mut record.unvoided) {
            self.voided.remove(&hash);
        }
        if open.contains(&record.period) {
            self.voided.extend(take(&mut record.voided));
            let booked = self.periods.entry(record.period).or_default();
            booked.digests.add_all(&record.digests);
            for (charge, value) in take(&mut record.measures) {
                let billed = booked.measures.entry(charge).or_default();
                *billed = *billed + value;
            }
            booked.records.push(record);
        }
    }
}

fn each_line(
    indexes: &[PathBuf],
    mut visit: impl FnMut(&str, &Path) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut line = String::new();
    for path in indexes {
        let mut file = BufReader::new(File::open(path).at(path)?);
        while file.read_line(&mut line).at(path)? > 0 {
            visit(&line, path)?;
            line.clear();
        }
    }
    Ok(())
}

/// Reads all tenants' balances, and passes each record to `visit`. The indexes must have been
/// verified.
pub(crate) fn balances(
    closed: &[&ClosingManifest],
    indexes: &[PathBuf],
    periods: &Periods,
    mut visit: impl FnMut(&StretchRecord),
) -> Result<Balances, Error> {
    let mut balances = Balances::new();
    for (number, manifest) in closed.iter().enumerate() {
        for tenant in &manifest.erased {
            balances.entry(tenant.clone()).or_default().erased_periods = number + 1;
        }
    }
    each_line(indexes, |line, path| {
        let record: StretchRecord = serde_json::from_str(line).at(path)?;
        if record.closing >= closed.len() || record.period > record.closing {
            return Err(Error::damaged(
                path,
                "a line is of no period of this folder",
            ));
        }
        visit(&record);
        let balance = balances.entry(record.tenant).or_default();
        let is_erased = record.period < balance.erased_periods;
        balance.is_billed |= !is_erased;
        if periods.open.contains(&record.period) {
            let sum = if is_erased {
                &mut balance.erased
            } else {
                &mut balance.digests
            };
            sum.add_all(&record.digests);
        } else if !is_erased && record.period >= periods.expired {
            balance.final_digest += record.digests.sum();
        }
        Ok(())
    })?;
    Ok(balances)
}

/// Index records, sorted by tenant. Each sort record consists of the tenant's name, a zero byte, a
/// sequence number and the index line.
pub(crate) struct Accounts(Peekable<Sorted>);

impl Accounts {
    pub(crate) fn sort(
        indexes: &[PathBuf],
        is_wanted: impl Fn(&str) -> bool,
        scratch: &Path,
    ) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct Named<'a> {
            #[serde(borrow)]
            tenant: Cow<'a, str>,
        }
        let mut sorter = RecordSorter::new(scratch, SORT_BYTES_MAX);
        let mut sequence = 0_u64;
        each_line(indexes, |line, path| {
            let Named { tenant } = serde_json::from_str(line).at(path)?;
            sequence += 1;
            if is_wanted(&tenant) {
                let fields = [
                    tenant.as_bytes(),
                    &[0],
                    &sequence.to_be_bytes(),
                    line.as_bytes(),
                ];
                sorter.push(&fields).at(scratch)?;
            }
            Ok(())
        })?;
        Ok(Self(sorter.finish().at(scratch)?.peekable()))
    }

    /// Returns a tenant's index lines. Must be called for every wanted tenant, in name order.
    pub(crate) fn take(&mut self, tenant: &str) -> io::Result<Vec<u8>> {
        let mut lines = Vec::new();
        let prefix = [tenant.as_bytes(), &[0]].concat();
        let is_later =
            |next: &io::Result<Vec<u8>>| next.as_ref().is_ok_and(|next| !next.starts_with(&prefix));
        while let Some(sorted) = self.0.next_if(|next| !is_later(next)).transpose()? {
            lines.extend_from_slice(&sorted[prefix.len() + size_of::<u64>()..]);
        }
        Ok(lines)
    }
}
