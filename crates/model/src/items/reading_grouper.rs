//! Names, hashes and groups the readings of a post, in whatever order they arrive.
//!
//! Invariant: the groups equal those of [`GroupName::of_reading`] and [`GroupedItems::from`].

use std::iter::repeat_n;

use super::group_name::push_reading;
use super::grouped_items::reading_weight;
use super::id_hasher::IdHasher;
use super::name_order::each_ascending;
use super::name_page::{NameLayout, Pages};
use crate::{
    CheckedTenant, GroupName, GroupedItems, ItemHash, ItemHashes, TenantItems, VersionDraft,
};

/// The most bytes of names that are copied into the order of their groups, in which all later loops
/// read them. The copy doubles their memory for a moment.
const COPIED_BYTES_MAX: usize = if cfg!(test) { 100 << 10 } else { 4 << 20 };

/// Collects valid readings, and returns them as [`GroupedItems`].
#[derive(Default)]
pub struct ReadingGrouper {
    pages: Pages,
    ids: IdHasher,
    bytes: usize,
    weight: usize,
}

impl ReadingGrouper {
    /// Adds a reading, whose `id` must be valid.
    #[inline]
    pub fn add(
        &mut self,
        tenant: CheckedTenant<'_>,
        id: &str,
        version: &VersionDraft<'_, impl AsRef<str>>,
    ) {
        let page = self.pages.open();
        let start = page.text.len();
        let (version_start, version) = push_reading(&mut page.text, tenant, Some(id), |text| {
            ((text.len() - start) as u16, version.write_to(text))
        });
        let layout = NameLayout {
            start: start as u16,
            bytes: (page.text.len() - start) as u16,
            version_start,
            version,
            hash: ItemHash([0; _]),
        };
        page.layouts.push(layout);
        self.ids.push(id);
        self.bytes += usize::from(layout.bytes);
        self.weight += reading_weight(version.meters.into(), layout.version_end());
    }

    /// The [weight](TenantItems::readings_weight) of the readings.
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// The tenant of each reading, in their order.
    pub fn tenants(&self) -> impl Iterator<Item = CheckedTenant<'_>> {
        let names = self.pages.iter();
        names.map(|(name, layout)| CheckedTenant(&name[1..usize::from(layout.version_start) - 1]))
    }

    /// Returns the groups, and the index of each reading's group.
    pub fn finish(mut self) -> (GroupedItems, Vec<usize>) {
        let count = self.ids.len();
        self.pages.set_hashes(&self.ids.finish());
        let mut arrived = (Vec::with_capacity(count), Vec::with_capacity(count));
        arrived.extend(self.pages.iter());
        let (names, layouts) = arrived;
        // A group is the index of its first reading, and the number of its readings.
        let mut groups = Vec::with_capacity(names.len());
        let mut places = vec![0; names.len()];
        each_ascending(&names, |same| {
            same.iter().for_each(|at| places[*at] = groups.len());
            groups.push((same[0], same.len()));
        });
        let mut sorted = Vec::with_capacity(groups.len());
        let mut push = |name, count| {
            let tenant = GroupName::of_paged(name);
            let hashes = tenant
                .id_hash()
                .map(|it| ItemHashes::from_iter(repeat_n(it, count)));
            let hashes = hashes.unwrap_or_default();
            sorted.push(TenantItems { tenant, hashes });
        };
        if groups.len() > 1 && self.bytes <= COPIED_BYTES_MAX {
            let mut copies = Pages::default();
            (groups.iter()).for_each(|&(first, _)| copies.copy(names[first], layouts[first]));
            (copies.into_names().zip(groups)).for_each(|(name, (_, count))| push(name, count));
        } else {
            let names = Vec::from_iter(self.pages.into_names());
            (groups.into_iter()).for_each(|(first, count)| push(names[first].clone(), count));
        }
        (GroupedItems::of_sorted(sorted), places)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::{Amount, Decimal, DecimalError, TenantName, Version};

    fn parsed<'v, T>(
        values: &'v BTreeMap<String, String>,
        parse: fn(&'v str) -> Result<T, DecimalError>,
    ) -> Vec<(&'v String, T)> {
        let parsed = |(name, text): (_, &'v String)| (name, parse(text).expect("valid"));
        values.iter().map(parsed).collect()
    }

    /// Everything that a group tells about itself.
    fn described(group: &TenantItems) -> String {
        let name = &group.tenant;
        let texts = (
            name.as_str(),
            name.tenant(),
            name.shape(),
            name.reading_texts(),
        );
        let others = (
            name.ids(),
            name.bytes(),
            name.is_extended(),
            group.readings_weight(),
        );
        format!("{texts:?} {:?} {others:?}", name.parts())
    }

    proptest! {
        /// The longest posts fill several pages, and are too long to be copied.
        #[test]
        fn paged_names_answer_as_their_texts_do(
            kinds in prop::collection::vec(
                (
                    "t[aé]?",
                    0..2_u64,
                    prop::collection::btree_map("[aé]{1,2}", "-?[0-2](\\.[05]{1,2})?", 1..4),
                    prop::collection::btree_map("[aé]{1,2}", "[,/\u{1}]|é{256}", 0..4),
                ),
                1..6,
            ),
            sent in prop::collection::vec((any::<prop::sample::Index>(), 0..40_u8), 0..300),
        ) {
            let mut grouper = ReadingGrouper::default();
            let mut expected = Vec::new();
            for (kind, id) in sent {
                let (tenant, revision, values, texts) = kind.get(&kinds);
                let tenant = TenantName::new(tenant).expect("valid");
                let id = format!("é{id}");
                let mut texts = Vec::from_iter(texts.iter().rev());
                let mut amounts = parsed(values, Amount::parse);
                let draft = VersionDraft::new((*revision, 7), &mut amounts, &mut texts);
                grouper.add(tenant.tenant(), &id, &draft.expect("valid"));
                let mut numbers = parsed(values, Decimal::value);
                let version = Version::new((*revision, 7), &mut numbers, &mut texts);
                let version = version.expect("valid");
                let name = GroupName::of_reading(tenant.tenant(), &version, Some(&id));
                expected.push(TenantItems { tenant: name, hashes: [ItemHash::of_id(&id)].into() });
            }
            let tenants = expected.iter().map(|group| group.tenant.tenant().as_str());
            prop_assert!(grouper.tenants().map(CheckedTenant::as_str).eq(tenants));
            let weight: usize = expected.iter().map(TenantItems::readings_weight).sum();
            prop_assert_eq!(grouper.weight(), weight);
            let (groups, places) = grouper.finish();
            let names = places.iter().map(|place| &groups[*place].tenant);
            prop_assert!(names.eq(expected.iter().map(|group| &group.tenant)));
            let expected = GroupedItems::from(expected);
            prop_assert_eq!(&groups, &expected);
            prop_assert!(groups.iter().map(described).eq(expected.iter().map(described)));
        }
    }
}
