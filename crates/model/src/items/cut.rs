//! Cuts a large post into parts of about equal weight, which are committed one after another.
//!
//! Invariant: each item is in one part, and all readings of an id are in the same part, in their
//! order. So the parts have the new items and the misses that the whole post would have.
//!
//! Readings are cut by tenant and then by arrival, because a run stores them by tenant and time. So
//! a part of a retried post finds its readings in few chunks.

use hashbrown::HashMap;

use crate::{GroupedItems, ReadingBatch, ReadingSize, TenantItems};

impl GroupedItems {
    /// Cuts the items into parts of about `weight_max` or less, but into at most about `parts_max`.
    /// The functions return the weight of a group and of a reading. Returns at least one part.
    pub fn cut(
        self,
        weigh_group: impl Fn(&TenantItems) -> usize,
        weigh_reading: impl Fn(ReadingSize) -> usize,
        weight_max: usize,
        parts_max: usize,
    ) -> Vec<Self> {
        let of_groups = Vec::from_iter(self.groups().iter().map(weigh_group));
        let of_readings = Vec::from_iter(self.readings().sizes().map(weigh_reading));
        let total: usize = of_groups.iter().chain(&of_readings).sum();
        let count = total.div_ceil(weight_max.max(1)).min(parts_max);
        if count <= 1 {
            return vec![self];
        }
        let part_weight = total.div_ceil(count);
        let mut parts = cut_groups(self.groups(), &of_groups, part_weight);
        parts.extend(cut_readings(self.readings(), &of_readings, part_weight));
        parts
    }
}

/// Each part but the last has at least `part_weight`.
fn cut_groups(groups: &[TenantItems], weights: &[usize], part_weight: usize) -> Vec<GroupedItems> {
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut filled = 0;
    for (group, weight) in groups.iter().zip(weights) {
        let each = weight.div_ceil(group.hashes.len()).max(1);
        let mut rest = &group.hashes[..];
        while !rest.is_empty() {
            let room = (part_weight - filled).div_ceil(each);
            let (now, later) = rest.split_at(room.min(rest.len()));
            part.push(TenantItems {
                tenant: group.tenant.clone(),
                hashes: now.into(),
            });
            (filled, rest) = (filled + now.len() * each, later);
            if filled >= part_weight {
                parts.push(std::mem::take(&mut part).into());
                filled = 0;
            }
        }
    }
    parts.extend((!part.is_empty()).then(|| part.into()));
    parts
}

/// Each part but the last has at least `part_weight`.
fn cut_readings(batch: &ReadingBatch, weights: &[usize], part_weight: usize) -> Vec<GroupedItems> {
    let mut parts = Vec::<ReadingBatch>::new();
    let mut filled = part_weight;
    for (tenant, indexes) in batch.by_tenant().iter() {
        let indexes = indexes.iter().map(|index| *index as usize);
        // For each id: the weight of all its readings, and its part once that is chosen.
        let mut ids = HashMap::<_, (usize, Option<usize>)>::with_capacity(indexes.len());
        for index in indexes.clone() {
            ids.entry(batch.chunk().slots()[index].hash).or_default().0 += weights[index];
        }
        for index in indexes {
            let row = batch.chunk().row(index);
            let (weight, part) = ids.entry(row.hash).or_default();
            let part = *part.get_or_insert_with(|| {
                if filled >= part_weight {
                    parts.push(ReadingBatch::new());
                    filled = 0;
                }
                filled += *weight;
                parts.len() - 1
            });
            parts[part].push(tenant, &row);
        }
    }
    parts.into_iter().map(Into::into).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::rows::batch::tests::batches;
    use crate::{ItemHash, TenantName, Version};

    /// The versions of each id, in their order, each with its distance from the id's first part.
    fn by_id(parts: &[GroupedItems]) -> BTreeMap<(&str, ItemHash), Vec<(Version, usize)>> {
        let mut ids = BTreeMap::<_, (usize, Vec<_>)>::new();
        for (index, part) in parts.iter().enumerate() {
            for (tenant, row) in part.readings().iter() {
                let id = ids.entry((tenant.as_str(), row.hash));
                let (first, versions) = id.or_insert((index, Vec::new()));
                versions.push((row.version(), index - *first));
            }
        }
        ids.into_iter().map(|(id, (_, all))| (id, all)).collect()
    }

    fn cut(whole: &GroupedItems, weight_max: usize, parts_max: usize) -> Vec<GroupedItems> {
        (whole.clone()).cut(|group| group.hashes.len(), |_| 1, weight_max, parts_max)
    }

    proptest! {
        #[test]
        fn parts_of_readings_are_light_and_keep_each_id_whole(
            readings in batches().prop_filter("a post", |batch| !batch.is_empty()),
            weight_max in 1_usize..40,
            parts_max in prop_oneof![1_usize..4, Just(usize::MAX)],
        ) {
            let whole = [GroupedItems::from(readings)];
            let parts = cut(&whole[0], weight_max, parts_max);
            let expected = by_id(&whole);
            prop_assert_eq!(&by_id(&parts), &expected);
            prop_assert!(parts.len() <= parts_max && parts.iter().all(|part| !part.is_empty()));
            let heaviest_id = expected.values().map(Vec::len).max().unwrap_or(0);
            let is_light = |part: &GroupedItems| part.len() < weight_max + heaviest_id;
            prop_assert!(parts_max < usize::MAX || parts.iter().all(is_light));
        }

        #[test]
        fn parts_of_ids_are_light_and_have_each_id_once(
            groups in prop::collection::vec(
                ("t[a-c]", prop::collection::vec("[a-z]", 1..20)),
                1..6,
            ),
            weight_max in 1_usize..40,
            parts_max in prop_oneof![1_usize..4, Just(usize::MAX)],
        ) {
            let whole = GroupedItems::from(Vec::from_iter(groups.iter().map(|(name, ids)| {
                TenantItems {
                    tenant: TenantName::new(name).expect("valid").into(),
                    hashes: ItemHash::of_ids(ids.iter().map(String::as_str)),
                }
            })));
            let parts = cut(&whole, weight_max, parts_max);
            prop_assert!(parts.len() <= parts_max && parts.iter().all(|part| !part.is_empty()));
            prop_assert!(parts_max < usize::MAX || parts.iter().all(|it| it.len() <= weight_max));
            prop_assert_eq!(GroupedItems::merge(parts.into_iter()).0, whole);
        }
    }
}
