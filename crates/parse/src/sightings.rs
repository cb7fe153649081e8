//! Groups events by tenant and quarter-hour.
//!
//! Invariant: the name of a group is built once, in whatever order its events arrive. Until then an
//! event is sorted by numbers, which costs a fraction of comparing names.

use headcount_model::{CheckedTenant, GroupName, ItemHash, Quarter, TenantItems};

/// Valid events, in the order of their arrival.
#[derive(Default)]
pub(crate) struct Sightings {
    /// The tenant of each run of consecutive events that have the same.
    runs: Vec<GroupName>,
    events: Vec<Sighting>,
}

struct Sighting {
    /// An index of [`Sightings::runs`].
    run: usize,
    quarter: Quarter,
    hash: ItemHash,
}

impl Sightings {
    pub(crate) fn add(&mut self, tenant: CheckedTenant<'_>, quarter: Quarter, id: &str) {
        if self.runs.last().map(GroupName::as_str) != Some(tenant.as_str()) {
            self.runs.push(tenant.into());
        }
        self.events.push(Sighting {
            run: self.runs.len() - 1,
            quarter,
            hash: ItemHash::of_id(id),
        });
    }

    /// The groups, in ascending order.
    pub(crate) fn into_groups(mut self) -> Vec<TenantItems> {
        if self.runs.len() > 1 {
            self.join_runs();
        }
        let key = |event: &Sighting| (event.run, event.quarter);
        self.events.sort_by_key(key);
        let groups = self.events.chunk_by(|one, next| key(one) == key(next));
        let group = |events: &[Sighting]| {
            let (run, quarter) = key(&events[0]);
            TenantItems {
                tenant: GroupName::of_sightings(self.runs[run].tenant(), quarter),
                hashes: events.iter().map(|event| event.hash).collect(),
            }
        };
        groups.map(group).collect()
    }

    /// Leaves one run for each tenant, in the order of their names.
    fn join_runs(&mut self) {
        let mut joined = vec![0; self.runs.len()];
        let mut sorted: Vec<_> = self.runs.drain(..).enumerate().collect();
        sorted.sort_unstable_by(|(_, one), (_, other)| one.cmp(other));
        for (run, tenant) in sorted {
            if self.runs.last() != Some(&tenant) {
                self.runs.push(tenant);
            }
            joined[run] = self.runs.len() - 1;
        }
        for event in &mut self.events {
            event.run = joined[event.run];
        }
    }
}
