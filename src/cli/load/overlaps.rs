//! Notices exports whose rows count twice with `--id-from-row`, because a cell was restated.
//!
//! Invariant: exports with different rows for the same tenant and time cause only a warning,
//! because they may as well be two sources' usage.

use std::hash::BuildHasher;
use std::io;

use hashbrown::DefaultHashBuilder;
use headcount_import::{StringSorter, sorter};

use super::sorting::SortedFields;

/// Records of a tenant's hash and a time, the argument, and the hash of the row's id.
pub(super) struct Overlaps {
    rows: StringSorter,
    hasher: DefaultHashBuilder,
}

/// The times at which arguments differ.
pub(super) struct Differing {
    pub times: u64,
    /// In Unix milliseconds.
    pub first: i64,
    /// The later argument at that time.
    pub argument: u32,
}

impl Overlaps {
    pub(super) fn new() -> Self {
        Self {
            rows: sorter(),
            hasher: DefaultHashBuilder::default(),
        }
    }

    pub(super) fn add(
        &mut self,
        argument: u32,
        tenant: &str,
        time_ms: i64,
        id: &str,
    ) -> io::Result<()> {
        let [tenant, id] = [tenant, id].map(|text| self.hasher.hash_one(text).to_be_bytes());
        (self.rows).push(&[
            &tenant,
            &time_ms.to_be_bytes(),
            &argument.to_be_bytes(),
            &id,
        ])
    }

    pub(super) fn finish(self) -> io::Result<Option<Differing>> {
        let mut differing = None;
        // For each argument that has the present instant, the sum of its ids' hashes.
        let mut instant = [[0; 8]; 2];
        let mut sums = Vec::<(u32, u64)>::new();
        let mut end_instant = |[_, time]: [[u8; 8]; 2], sums: &mut Vec<(u32, u64)>| {
            if let Some(&(argument, _)) = sums.iter().find(|(_, sum)| *sum != sums[0].1) {
                let first = i64::from_be_bytes(time);
                let all = differing.get_or_insert(Differing {
                    times: 0,
                    first,
                    argument,
                });
                all.times += 1;
                if first < all.first {
                    (all.first, all.argument) = (first, argument);
                }
            }
            sums.clear();
        };
        for record in self.rows.finish()? {
            let record = record?;
            let mut fields = SortedFields(&record);
            let own = [fields.array()?, fields.array()?];
            if own != instant {
                end_instant(std::mem::replace(&mut instant, own), &mut sums);
            }
            let argument = u32::from_be_bytes(fields.array()?);
            let id = u64::from_be_bytes(fields.array()?);
            match sums.last_mut().filter(|(last, _)| *last == argument) {
                Some((_, sum)) => *sum = sum.wrapping_add(id),
                None => sums.push((argument, id)),
            }
        }
        end_instant(instant, &mut sums);
        Ok(differing)
    }
}
