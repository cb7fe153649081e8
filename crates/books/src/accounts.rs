//! What the earlier closings have of each tenant: a checksum of each period's totals, and where the
//! entries are.
//!
//! Invariant: a checksum is linear in sums and counts. So the totals of all closings add up to that
//! of the service's answer, in 16 bytes however many groups there are.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::ops::{AddAssign, Range};

use headcount_model::{DECIMALS, Decimal};

use crate::entries::{self, Indexed};
use crate::error::{At, Error};
use crate::folder::{Closing, ENTRIES};
use crate::totals::{Group, Total};

/// What a closing keeps of a meter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Measure {
    Sum,
    Count,
}

impl Measure {
    pub(crate) const ALL: [Self; 2] = [Self::Count, Self::Sum];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Sum => "sum",
            Self::Count => "count",
        }
    }
}

/// The sum of amounts, each times a hash of what it measures, modulo 2^128.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Checksum(u128);

impl Checksum {
    pub(crate) fn of(meter: &str, group: &Group, measure: Measure, amount: Decimal) -> Self {
        let key = serde_json::to_vec(&(meter, group, measure.as_str())).unwrap_or_default();
        let hash = blake3::hash(&key);
        let weight = u128::from_le_bytes(*hash.as_bytes().first_chunk().unwrap_or(&[0; 16]));
        let (whole, fraction) = amount.parts();
        let units = whole.wrapping_mul(10_i128.pow(DECIMALS as u32));
        let units = units.wrapping_add(fraction.into()).cast_unsigned();
        // An odd weight is invertible, so a single difference is never missed.
        Self((weight | 1).wrapping_mul(units))
    }

    fn of_total(total: &Total, group: &Group) -> Self {
        let mut sum = Self::of(&total.meter, group, Measure::Sum, total.value);
        sum += Self::of(&total.meter, group, Measure::Count, total.count.into());
        sum
    }
}

impl AddAssign for Checksum {
    fn add_assign(&mut self, other: Self) {
        self.0 = self.0.wrapping_add(other.0);
    }
}

/// The checksums of a tenant's totals.
#[derive(Debug, Clone, Default)]
pub(crate) struct Checksums {
    /// By the number of each period that has totals, with their groups.
    pub periods: BTreeMap<usize, Checksum>,
    /// Of all periods together, without groups.
    pub overall: Checksum,
}

impl Checksums {
    pub(crate) fn add(&mut self, period: usize, total: &Total) {
        *self.periods.entry(period).or_default() += Checksum::of_total(total, &total.dimensions);
        self.overall += Checksum::of_total(total, &Group::new());
    }

    pub(crate) fn of_period(&self, period: usize) -> Checksum {
        self.periods.get(&period).copied().unwrap_or_default()
    }
}

/// Where some entries of a tenant are.
#[derive(Debug)]
pub(crate) struct Block {
    /// The number of the closing that has them.
    pub closing: usize,
    pub range: Range<u64>,
    pub period: usize,
    pub has_voids: bool,
}

/// What the books have of one tenant, apart from its final periods.
#[derive(Debug, Default)]
pub(crate) struct Account {
    /// The number of periods that are final, because the tenant was erased.
    pub final_periods: usize,
    pub checksums: Checksums,
    /// In the order in which they were written.
    pub blocks: Vec<Block>,
}

pub(crate) type Accounts = BTreeMap<String, Account>;

/// Reads the accounts of closings that are verified.
pub(crate) fn read(closings: &[Closing]) -> Result<Accounts, Error> {
    let (mut accounts, mut periods) = (Accounts::new(), HashMap::new());
    for (number, Closing { manifest, .. }) in closings.iter().enumerate() {
        periods.insert(&manifest.period.from, number);
        for tenant in &manifest.erased {
            accounts.entry(tenant.clone()).or_default().final_periods = number + 1;
        }
    }
    for (number, closing) in closings.iter().enumerate() {
        for total in closing.totals()? {
            let total = total?;
            let unknown = || Error::damaged(&closing.dir, "a total is of no period of this folder");
            let period = *periods.get(&total.from).ok_or_else(unknown)?;
            let account = accounts.entry(total.tenant.clone()).or_default();
            if period >= account.final_periods {
                account.checksums.add(period, &total);
            }
        }
        let path = &closing.dir.join(ENTRIES);
        let add = |Indexed { header, range }: Indexed<'_>| {
            // The block that ends the file has no tenant.
            if !header.tenant.is_empty() {
                let account = accounts.entry(header.tenant.to_owned()).or_default();
                let block = Block {
                    closing: number,
                    range,
                    period: header.period,
                    has_voids: header.has_voids,
                };
                (account.blocks).extend((block.period >= account.final_periods).then_some(block));
            }
        };
        entries::index(File::open(path).at(path)?, add).at(path)?;
    }
    Ok(accounts)
}
