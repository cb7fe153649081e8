//! Sorts the keys of a memtable, or of an ingest, into the order of a run.
//!
//! Invariant: the result has each key once, and no tenant without keys.
//!
//! A counting sort groups the hashes by tenant, so that comparisons are only within a tenant.

use crate::Key;
use crate::disk::run::block::{DecodedKeys, number};
use crate::disk::run::name_heads::{common_prefix, head};
use headcount_model::{GroupName, ItemHash};

/// Sorts keys. Their tenant numbers are indexes into `tenants`, which may repeat a name.
pub(crate) fn sort_keys(tenants: &[GroupName], keys: &[Key]) -> DecodedKeys {
    // Per tenant: first its key count, later the output position of its next key.
    let mut places = vec![0_u32; tenants.len()];
    for key in keys {
        places[key.tenant().0 as usize] += 1;
    }
    let mut ends: Vec<(GroupName, usize)> = Vec::with_capacity(tenants.len());
    let mut end = 0;
    for at in ascending(tenants) {
        let count = std::mem::replace(&mut places[at], end);
        end += count;
        match ends.last_mut() {
            Some((last, of_last)) if *last == tenants[at] => *of_last = end as usize,
            _ if count == 0 => {}
            _ => ends.push((tenants[at].clone(), end as usize)),
        }
    }
    let mut hashes = vec![ItemHash([0; _]); keys.len()];
    for key in keys {
        let place = &mut places[key.tenant().0 as usize];
        hashes[*place as usize] = key.hash();
        *place += 1;
    }
    sort_groups(DecodedKeys { ends, hashes })
}

/// The indexes of the tenants, in the order of their names.
fn ascending(tenants: &[GroupName]) -> impl Iterator<Item = usize> {
    let skipped = common_prefix(tenants).len();
    let heads = tenants.iter().map(|name| head(name.as_str(), skipped));
    let mut order: Vec<(u64, usize)> = heads.zip(0..).collect();
    order.sort_unstable_by_key(|(head, _)| *head);
    for alike in order.chunk_by_mut(|(one, _), (next, _)| one == next) {
        alike.sort_unstable_by_key(|(_, at)| &tenants[*at]);
    }
    order.into_iter().map(|(_, at)| at)
}

/// Sorts the hashes of each tenant, and removes repeated ones.
fn sort_groups(mut keys: DecodedKeys) -> DecodedKeys {
    let hashes = &mut keys.hashes;
    let mut first = 0;
    let mut kept = 0;
    for (_, end) in &mut keys.ends {
        hashes[first..*end].sort_unstable_by_key(|hash| number(*hash));
        for at in first..*end {
            if at == first || hashes[at] != hashes[kept - 1] {
                hashes[kept] = hashes[at];
                kept += 1;
            }
        }
        first = std::mem::replace(end, kept);
    }
    hashes.truncate(kept);
    keys
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::TenantNumber;
    use crate::disk::run::name_heads::tests::name;

    proptest! {
        #[test]
        fn keys_are_sorted_like_a_plain_set(
            tenants in prop::collection::vec(name(), 1..20),
            keys in prop::collection::vec((0_usize..20, 0_u8..4), 1..60),
        ) {
            let keys = keys.iter().map(|(at, byte)| (at % tenants.len(), ItemHash([*byte; _])));
            let set: BTreeSet<_> = keys.clone().map(|(at, hash)| (&tenants[at], hash)).collect();
            let keys = keys.map(|(at, hash)| Key::new(TenantNumber(at as u32), &hash));
            let sorted = sort_keys(&tenants, &keys.collect::<Vec<_>>());
            prop_assert!(sorted.follow(None));
            let mut all = Vec::new();
            for (group, hashes) in sorted.groups() {
                prop_assert!(!hashes.is_empty());
                all.extend(hashes.iter().map(|hash| (group, *hash)));
            }
            prop_assert_eq!(all, Vec::from_iter(set));
        }
    }
}
