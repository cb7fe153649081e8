//! The items of an engine run: cheap to generate, the same in every run, with known counts.
//!
//! Invariant: the n-th distinct item is a function of n alone, so neither duplicates nor expected
//! counts need memory while a store is measured.

use headcount_model::{ItemHash, TenantItems, TenantName};

/// The odd constant of SplitMix64 (Steele, Lea & Flood, 2014).
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// The seed that makes an item's tenant independent of its hash.
const TENANT_SEED: u64 = 0x5851_f42d_4c95_7f2d;

/// A prime that spreads tenants of one item each. Modulo any number of tenants that it does not
/// divide, each of its multiples comes once.
const SPREAD: u64 = 2_654_435_761;

/// What the names of tenants begin with.
const NAME_PREFIX: &str = "user";

/// The name of a tenant, with 12 bytes.
pub fn tenant_name(number: u32) -> anyhow::Result<TenantName> {
    Ok(TenantName::new(&format!("{NAME_PREFIX}{number:08}"))?)
}

/// The number of the tenant with this name.
pub fn tenant_number(name: &TenantName) -> Option<u32> {
    name.as_str().strip_prefix(NAME_PREFIX)?.parse().ok()
}

/// Items grouped by tenant, in ascending order of the tenants' numbers.
#[derive(Debug)]
pub struct Batch {
    /// The number of each tenant.
    pub tenants: Vec<u32>,
    /// The items of each tenant, as the decoder of a batch returns them.
    pub items: Vec<TenantItems>,
    /// Number of items that no earlier batch had.
    pub new: u64,
}

/// Generates batches and knows the expected counts.
#[derive(Debug)]
pub struct Workload {
    /// The fraction of items that repeat an earlier one.
    pub duplicates: f64,
    draws: u64,
    /// Number of tenants.
    tenants: u32,
    /// Whether every tenant gets an item before one gets a second.
    one_each: bool,
    /// Number of distinct items generated.
    pub distinct: u64,
}

impl Workload {
    /// Creates a workload over `tenants` in which the fraction `duplicates` of items is repeated.
    /// With `one_each`, every tenant gets an item before one gets a second.
    pub fn new(tenants: u32, duplicates: f64, one_each: bool) -> Self {
        Self {
            duplicates,
            draws: 0,
            tenants,
            one_each,
            distinct: 0,
        }
    }

    /// The next `items`.
    pub fn next_batch(&mut self, items: usize) -> anyhow::Result<Batch> {
        let before = self.distinct;
        let mut drawn: Vec<(u32, ItemHash)> = (0..items).map(|_| self.draw()).collect();
        drawn.sort_by_key(|(tenant, _)| *tenant);
        let groups = drawn.chunk_by(|a, b| a.0 == b.0);
        let tenants: Vec<u32> = groups.clone().map(|group| group[0].0).collect();
        let items = groups.zip(&tenants).map(|(group, tenant)| {
            Ok(TenantItems {
                tenant: tenant_name(*tenant)?.into(),
                hashes: group.iter().map(|(_, hash)| *hash).collect(),
            })
        });
        Ok(Batch {
            items: items.collect::<anyhow::Result<_>>()?,
            tenants,
            new: self.distinct - before,
        })
    }

    /// The expected count of each tenant.
    pub fn expected(&self) -> Vec<u64> {
        let mut counts = vec![0; self.tenants as usize];
        for number in 0..self.distinct {
            counts[self.tenant_of(number) as usize] += 1;
        }
        counts
    }

    fn draw(&mut self) -> (u32, ItemHash) {
        self.draws += 1;
        let draw = mix(self.draws.wrapping_mul(GOLDEN));
        if self.distinct > 0 && (draw as f64 / u64::MAX as f64) < self.duplicates {
            return self.item(below(mix(draw), self.distinct));
        }
        self.distinct += 1;
        self.item(self.distinct - 1)
    }

    fn tenant_of(&self, number: u64) -> u32 {
        if self.one_each {
            return (number.wrapping_mul(SPREAD) % u64::from(self.tenants)) as u32;
        }
        below(mix(number ^ TENANT_SEED), u64::from(self.tenants)) as u32
    }

    fn item(&self, number: u64) -> (u32, ItemHash) {
        // `mix` is a bijection on 64 bits, so no two items share a hash.
        let head = mix(number);
        let mut hash = [0; 12];
        hash[..8].copy_from_slice(&head.to_le_bytes());
        hash[8..].copy_from_slice(&mix(head).to_le_bytes()[..4]);
        (self.tenant_of(number), ItemHash(hash))
    }
}

/// The finalizer of SplitMix64.
pub fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(GOLDEN);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// A uniformly distributed number below `bound`.
pub fn below(draw: u64, bound: u64) -> u64 {
    ((u128::from(draw) * u128::from(bound)) >> 64) as u64
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use super::*;

    #[test]
    fn the_expected_counts_are_those_of_a_set() {
        let mut work = Workload::new(7, 0.3, false);
        let mut sets: HashMap<u32, HashSet<ItemHash>> = HashMap::new();
        for _ in 0..50 {
            let batch = work.next_batch(100).expect("valid names");
            let hashes = batch.items.iter().map(|items| items.hashes.len());
            assert_eq!(hashes.sum::<usize>(), 100);
            let mut new = 0;
            for (tenant, items) in batch.tenants.iter().zip(&batch.items) {
                let set = sets.entry(*tenant).or_default();
                let added = items.hashes.iter().filter(|hash| set.insert(**hash));
                new += added.count() as u64;
            }
            assert_eq!(new, batch.new);
        }
        let expected = work.expected();
        for (tenant, set) in &sets {
            assert_eq!(expected[*tenant as usize], set.len() as u64);
        }
        let share = work.distinct as f64 / 5000.0;
        assert!((0.65..0.75).contains(&share), "{share}");
    }

    #[test]
    fn a_tenant_is_found_by_its_name() {
        for number in [0, 7, 99_999_999] {
            let name = tenant_name(number).expect("a valid name");
            assert_eq!(name.as_str().len(), 12);
            assert_eq!(tenant_number(&name), Some(number));
        }
    }

    #[test]
    fn every_tenant_gets_one_item() {
        let mut work = Workload::new(1000, 0.0, true);
        work.next_batch(1000).expect("valid names");
        assert_eq!(work.expected(), [1; 1000]);
    }

    #[test]
    fn a_tenant_comes_once_in_a_batch() {
        let mut work = Workload::new(3, 0.0, false);
        let batch = work.next_batch(1000).expect("valid names");
        assert_eq!(batch.tenants, [0, 1, 2]);
    }
}
