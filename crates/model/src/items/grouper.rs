//! Hashes and groups the items or events of a post, in whatever order they arrive.
//!
//! Invariant: a group has its hashes in the order of their arrival, and its name is built once.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use super::grouped_items::concatenated;
use super::id_hasher::IdHasher;
use super::name_order::each_ascending;
use crate::{CheckedTenant, GroupName, GroupedItems, Quarter, TenantItems};

/// The most bytes of tenants in the names of a post's groups. It allows 400,000 events, each in a
/// quarter-hour of its own, for a tenant of 125 bytes.
const NAMES_BYTES_MAX: usize = 48 << 20;
/// A tenant of this length adds little to what a group takes anyway, so it is not counted.
const SHORT_TENANT_BYTES_MAX: usize = 64;

/// Collects valid items, and returns them as [`GroupedItems`].
#[derive(Default)]
pub struct Grouper {
    /// The tenant names of all streaks, concatenated.
    names: String,
    streaks: SmallVec<Streak, 1>,
    ids: IdHasher,
    /// The bytes of the long tenants' names, once for each of `long_groups`.
    repeated_bytes: usize,
    /// The groups of long tenants: the start of the name in `names`, and the quarter-hour.
    long_groups: BTreeSet<(usize, Option<Quarter>)>,
}

/// Consecutive items of one group.
struct Streak {
    /// The range of the tenant's name in [`Grouper::names`].
    tenant: std::ops::Range<usize>,
    quarter: Option<Quarter>,
    /// The index of its first item.
    first: usize,
}

impl Grouper {
    /// Adds an item, or an event if `quarter` is given.
    pub fn add(&mut self, tenant: CheckedTenant<'_>, quarter: Option<Quarter>, id: &str) {
        let last = self.streaks.last();
        let tenant = match last.filter(|last| self.tenant(last).as_str() == tenant.as_str()) {
            Some(last) if last.quarter == quarter => return self.ids.push(id),
            Some(last) => last.tenant.clone(),
            None => {
                let begin = self.names.len();
                self.names.push_str(tenant.as_str());
                begin..self.names.len()
            }
        };
        if tenant.len() > SHORT_TENANT_BYTES_MAX && self.long_groups.insert((tenant.start, quarter))
        {
            self.repeated_bytes += tenant.len();
        }
        self.streaks.push(Streak {
            tenant,
            quarter,
            first: self.ids.len(),
        });
        self.ids.push(id);
    }

    /// Whether the names of the groups may take too much memory. A tenant that a URL names once is
    /// repeated in the name of each quarter-hour, so the size of the body does not limit them.
    pub fn is_full(&self) -> bool {
        self.repeated_bytes > NAMES_BYTES_MAX
    }

    /// Hashes the remaining ids and returns the groups.
    pub fn finish(mut self) -> GroupedItems {
        let hashes = std::mem::take(&mut self.ids).finish();
        let streaks = self.streaks.as_slice();
        if let [only] = streaks {
            let group = self.group_name(only);
            return vec![TenantItems {
                tenant: group,
                hashes,
            }]
            .into();
        }
        let hashes_of = |at: &usize| {
            let end = streaks.get(at + 1).map_or(hashes.len(), |next| next.first);
            &hashes[streaks[*at].first..end]
        };
        let names = streaks.iter().map(|streak| self.tenant(streak).as_str());
        let mut groups = Vec::new();
        each_ascending(&names.collect::<Vec<_>>(), |of_tenant| {
            let quarter = |at: &usize| streaks[*at].quarter;
            of_tenant.sort_by_key(quarter);
            for of_group in of_tenant.chunk_by(|one, next| quarter(one) == quarter(next)) {
                let hashes = concatenated(of_group.iter().map(hashes_of));
                let group = self.group_name(&streaks[of_group[0]]);
                groups.push(TenantItems {
                    tenant: group,
                    hashes,
                });
            }
        });
        groups.into()
    }

    fn tenant(&self, streak: &Streak) -> CheckedTenant<'_> {
        CheckedTenant(&self.names[streak.tenant.clone()])
    }

    fn group_name(&self, streak: &Streak) -> GroupName {
        match streak.quarter {
            Some(quarter) => GroupName::of_sightings(self.tenant(streak), quarter),
            None => self.tenant(streak).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::{ItemHash, ItemHashes, TenantName};

    #[test]
    fn a_long_tenant_fills_a_post_only_with_many_quarter_hours() {
        let tenant = TenantName::new(&"😀".repeat(256)).expect("valid");
        for (quarters, is_full) in [(1, false), (2, false), (50_000, true)] {
            let mut grouper = Grouper::default();
            for at in 0..50_000 {
                grouper.add(tenant.tenant(), Quarter::new(at % quarters), "1");
            }
            assert_eq!(grouper.is_full(), is_full);
        }
    }

    proptest! {
        #[test]
        fn grouping_matches_a_reference_map(
            items in prop::collection::vec(
                ("t(-and-a-long-name-too)?[aé]?", prop::option::of(0_u32..3), "[a-c]{1,70}"),
                0..60,
            ),
        ) {
            let mut grouper = Grouper::default();
            let mut map = BTreeMap::<_, ItemHashes>::new();
            for (tenant, quarter, id) in &items {
                let quarter = quarter.and_then(Quarter::new);
                let name = TenantName::new(tenant).expect("valid");
                grouper.add(name.tenant(), quarter, id);
                let group = quarter.map_or(name.clone().into(), |quarter| name.sightings(quarter));
                map.entry(group).or_default().push(ItemHash::of_id(id));
            }
            let groups =
                map.into_iter().map(|(group, hashes)| TenantItems { tenant: group, hashes });
            prop_assert_eq!(grouper.finish().groups().to_vec(), groups.collect::<Vec<_>>());
        }
    }
}
