//! Cuts a large post into parts of about equal weight, which are committed one after another.
//!
//! Invariant: each item is in one part, and all readings of an id are in the same part, in their
//! order. So the parts have the new items and the misses that the whole post would have.
//!
//! A tenant's readings are cut by their hashes, because a store looks ids up in that order.

use std::ops::Range;

use crate::{GroupKind, GroupedItems, ItemHash, TenantItems};

/// Where a part begins: among the items of `groups`, at the [`head`] of a hash.
struct Boundary {
    groups: Range<usize>,
    head: u64,
}

/// The first bits of a hash, which compare faster than all of it.
fn head(hash: &ItemHash) -> u64 {
    let [head @ .., _, _, _, _] = hash.0;
    u64::from_be_bytes(head)
}

impl Boundary {
    /// Whether an item of the group with this index is in the boundary's part, or in a later one.
    fn precedes(&self, group: usize, hash: &ItemHash) -> bool {
        self.groups.end <= group || self.groups.start <= group && self.head <= head(hash)
    }
}

impl GroupedItems {
    /// Cuts the items into parts of about `weight_max` or less, but into at most `parts_max`.
    /// `weigh` returns the weight of a group. Returns at least one part.
    pub fn cut(
        self,
        weigh: impl Fn(&TenantItems) -> usize,
        weight_max: usize,
        parts_max: usize,
    ) -> Vec<Self> {
        let weights = Vec::from_iter(self.iter().map(weigh));
        let total: usize = weights.iter().sum();
        let count = total.div_ceil(weight_max.max(1)).min(parts_max);
        if count <= 1 {
            return vec![self];
        }
        let boundaries = boundaries(&self, &weights, total.div_ceil(count));
        let part = |_| Vec::<TenantItems>::with_capacity(self.len().div_ceil(count));
        let mut parts = Vec::from_iter((0..=boundaries.len()).map(part));
        for (index, group) in self.into_groups().into_iter().enumerate() {
            let part_of = |hash: &_| boundaries.partition_point(|it| it.precedes(index, hash));
            let first = group.hashes.first().map_or(0, part_of);
            if (group.hashes.iter().skip(1)).all(|hash| part_of(hash) == first) {
                parts[first].push(group);
                continue;
            }
            for hash in &group.hashes {
                let part = &mut parts[part_of(hash)];
                match part.last_mut() {
                    Some(last) if last.tenant == group.tenant => last.hashes.push(*hash),
                    _ => part.push(TenantItems {
                        tenant: group.tenant.clone(),
                        hashes: [*hash].into(),
                    }),
                }
            }
        }
        parts.retain(|part| !part.is_empty());
        parts.into_iter().map(Self::of_sorted).collect()
    }
}

/// Whether two neighbouring groups may have versions of the same id.
fn share_ids(one: &TenantItems, next: &TenantItems) -> bool {
    [one.kind(), next.kind()] == [GroupKind::Readings; 2]
        && one.tenant.tenant().as_str() == next.tenant.tenant().as_str()
}

/// The boundaries, ascending, between parts that each have at least `part_weight`, except the last.
fn boundaries(groups: &[TenantItems], weights: &[usize], part_weight: usize) -> Vec<Boundary> {
    let mut found = Vec::new();
    let mut filled = 0;
    let mut end = 0;
    for alike in groups.chunk_by(share_ids) {
        let range = end..end + alike.len();
        end = range.end;
        let weights = &weights[range.clone()];
        let weight: usize = weights.iter().sum();
        if filled + weight <= part_weight {
            filled += weight;
            continue;
        }
        let mut items = Vec::new();
        for (group, weight) in alike.iter().zip(weights) {
            let each = weight / group.hashes.len();
            items.extend(group.hashes.iter().map(|hash| (head(hash), each)));
        }
        items.sort_unstable_by_key(|(head, _)| *head);
        for of_id in items.chunk_by(|one, next| one.0 == next.0) {
            if filled >= part_weight {
                let groups = range.clone();
                let (head, _) = of_id[0];
                found.push(Boundary { groups, head });
                filled = 0;
            }
            filled += of_id.iter().map(|(_, weight)| weight).sum::<usize>();
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::reading::tests::version;
    use crate::{GroupName, TenantName, item_count};

    /// Ids for an even `kind`, and otherwise readings with that revision.
    fn group((tenant, kind, ids): &(u8, u64, Vec<u8>)) -> TenantItems {
        let tenant = TenantName::new(&format!("t{tenant}")).expect("valid");
        let readings =
            GroupName::of_readings(tenant.tenant(), &version((*kind, 0), &[("m", 1)], &[]));
        let hashes = ids.iter().map(|id| ItemHash::of_id(&id.to_string()));
        TenantItems {
            tenant: if kind % 2 == 0 {
                tenant.into()
            } else {
                readings
            },
            hashes: hashes.collect(),
        }
    }

    /// The groups of each id, in their order, each with the index of its part.
    fn by_id(parts: &[GroupedItems]) -> BTreeMap<(GroupName, ItemHash), Vec<(GroupName, usize)>> {
        let mut ids = BTreeMap::<_, Vec<_>>::new();
        for (index, part) in parts.iter().enumerate() {
            for group in part.iter() {
                for hash in &group.hashes {
                    let of_id = ids.entry((group.tenant.ids(), *hash)).or_default();
                    of_id.push((group.tenant.clone(), index));
                }
            }
        }
        ids
    }

    proptest! {
        #[test]
        fn parts_are_light_and_keep_each_id_whole(
            groups in prop::collection::vec(
                (0_u8..3, 0_u64..6, prop::collection::vec(0_u8..40, 1..20)),
                1..12,
            ),
            weight_max in 1_usize..40,
            parts_max in prop_oneof![1_usize..4, Just(usize::MAX)],
        ) {
            let whole = GroupedItems::from(Vec::from_iter(groups.iter().map(group)));
            let parts = whole.clone().cut(|group| group.hashes.len(), weight_max, parts_max);
            let mut found = by_id(&parts);
            let expected = by_id(&[whole]);
            for of_id in found.values_mut() {
                let first = of_id[0].1;
                of_id.iter_mut().for_each(|(_, part)| *part = part.abs_diff(first));
            }
            prop_assert_eq!(&found, &expected);
            prop_assert!(parts.len() <= parts_max && parts.iter().all(|part| !part.is_empty()));
            let heaviest_id = expected.values().map(Vec::len).max().unwrap_or(0);
            let is_light = |part: &GroupedItems| item_count(part) < weight_max + heaviest_id;
            prop_assert!(parts_max < usize::MAX || parts.iter().all(is_light));
        }
    }
}
