//! Placement: which counters hold which partitions.
//!
//! Invariant: every partition has its replicas on distinct counters, as far as there are enough,
//! and the counters' loads differ by at most one partition. A change moves little more than that
//! requires. Keeping most replicas of a partition in place takes priority over balance, so a
//! removal can leave a larger difference until the next change.

pub(crate) mod counter_history;
pub(crate) mod counter_name;
pub(crate) mod division;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::CounterName;
use headcount_model::{ItemHash, Partition, Partitioning};

/// The initial placement of a new cluster's partitions. Later changes rebalance either kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FirstPlacement {
    /// All counters hold equally many partitions, and any two counters have few in common.
    #[default]
    Balanced,
    /// Partition p is on counter p mod N and on the next ones, in the order of their names.
    Neighbours,
}

/// The counters that hold each partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// Indexed by partition.
    replicas: Vec<BTreeSet<CounterName>>,
}

impl Placement {
    /// Places partitions for the first time, each on `replicas` of `counters`, or on all if there
    /// are fewer.
    pub fn new(
        partitioning: Partitioning,
        counters: &BTreeSet<CounterName>,
        replicas: usize,
    ) -> Self {
        let nowhere = Self {
            replicas: vec![BTreeSet::new(); usize::from(partitioning.count())],
        };
        nowhere.changed(counters, replicas)
    }

    /// Places partitions for the first time, each on a counter and its next neighbours.
    pub(crate) fn on_neighbours(
        partitioning: Partitioning,
        counters: &BTreeSet<CounterName>,
        replicas: usize,
    ) -> Self {
        let holders = |partition: Partition| {
            let ring = counters.iter().cycle().skip(usize::from(partition.0));
            ring.take(replicas).cloned().collect()
        };
        Self {
            replicas: partitioning.all().map(holders).collect(),
        }
    }

    /// Derives the next placement after a change of the counters or of the replication factor.
    ///
    /// Hashes decide which partitions move, so that any two counters have few partitions in common,
    /// and all counters share the work of copying one counter's partitions.
    pub fn changed(&self, counters: &BTreeSet<CounterName>, replicas: usize) -> Self {
        let mut next = self.clone();
        for held in &mut next.replicas {
            held.retain(|counter| counters.contains(counter));
        }
        let replicas = replicas.min(counters.len());
        for partition in 0..next.replicas.len() {
            while next.replicas[partition].len() > replicas {
                next.take_from(partition);
            }
            while next.replicas[partition].len() < replicas {
                next.give_to(partition, counters);
            }
        }
        let replaced_max = (replicas.saturating_sub(1) / 2).max(1);
        while next.even_out(self, counters, replaced_max) {}
        next
    }

    /// The counters that hold a partition.
    pub fn holders(&self, partition: Partition) -> impl Iterator<Item = &CounterName> {
        let held = self.replicas.get(usize::from(partition.0));
        held.into_iter().flatten()
    }

    /// The number of partitions that a counter holds.
    pub fn load(&self, counter: &CounterName) -> usize {
        let held = self.replicas.iter();
        held.filter(|held| held.contains(counter)).count()
    }

    /// The number of replicas that `before` does not have: they have to be copied.
    pub fn added_since(&self, before: &Self) -> usize {
        let pairs = self.replicas.iter().zip(&before.replicas);
        pairs
            .map(|(next, held)| next.difference(held).count())
            .sum()
    }

    /// The distinct replica sets. The fewer there are, the fewer combinations of failures make a
    /// partition unavailable (Cidon et al., "Copysets", USENIX ATC 2013).
    pub fn sets(&self) -> BTreeSet<&BTreeSet<CounterName>> {
        self.replicas.iter().collect()
    }

    /// Takes a partition from the counter with the most partitions.
    fn take_from(&mut self, partition: usize) {
        let held = self.replicas[partition].iter().cloned();
        if let Some(counter) = held.max_by_key(|name| (self.load(name), weight(partition, name))) {
            self.replicas[partition].remove(&counter);
        }
    }

    /// Gives a partition to the counter with the fewest partitions.
    fn give_to(&mut self, partition: usize, counters: &BTreeSet<CounterName>) {
        let others = counters.difference(&self.replicas[partition]).cloned();
        if let Some(counter) = others.min_by_key(|name| (self.load(name), weight(partition, name)))
        {
            self.replicas[partition].insert(counter);
        }
    }

    /// Moves one partition from a more loaded to a less loaded counter. Returns `false` if all
    /// loads differ by at most one, or if no partition is [movable](Self::movable).
    fn even_out(
        &mut self,
        before: &Self,
        counters: &BTreeSet<CounterName>,
        replaced_max: usize,
    ) -> bool {
        let loads = counters.iter().map(|counter| (self.load(counter), counter));
        let mut loads: Vec<_> = loads.collect();
        loads.sort_unstable();
        for &(many, from) in loads.iter().rev() {
            for &(_, to) in loads.iter().take_while(|(few, _)| few + 1 < many) {
                if let Some(partition) = self.movable(before, from, to, replaced_max) {
                    self.replicas[partition].remove(from);
                    self.replicas[partition].insert(to.clone());
                    return true;
                }
            }
        }
        false
    }

    /// Picks a partition that can move from `from` to `to`. A partition that has gained
    /// `replaced_max` new replicas since `before` gets no more, or a majority of its replicas would
    /// be new at once.
    fn movable(
        &self,
        before: &Self,
        from: &CounterName,
        to: &CounterName,
        replaced_max: usize,
    ) -> Option<usize> {
        let both = self.replicas.iter().zip(&before.replicas).enumerate();
        let movable = both.filter_map(|(partition, (held, held_before))| {
            let is_new = |counter| usize::from(!held_before.contains(counter));
            let new = held.difference(held_before).count();
            let new_then = new + is_new(to) - is_new(from).min(new);
            let can_move = held.contains(from) && !held.contains(to);
            let may_move = new_then <= replaced_max.max(new);
            (can_move && may_move).then_some((new_then, partition))
        });
        let chosen = movable.min_by_key(|&(new, partition)| (new, weight(partition, to)));
        chosen.map(|(_, partition)| partition)
    }
}

/// A deterministic pseudo-random tie-breaker for a pair of partition and counter.
fn weight(partition: usize, counter: &CounterName) -> ItemHash {
    ItemHash::of_id(&format!("{partition} {counter}"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names(numbers: impl IntoIterator<Item = u8>) -> BTreeSet<CounterName> {
        let name = |number| CounterName::new(&format!("c{number}")).expect("valid");
        numbers.into_iter().map(name).collect()
    }

    fn check(placement: &Placement, counters: &BTreeSet<CounterName>, replicas: usize) {
        check_after(placement, placement, counters, replicas);
    }

    /// Checks that two loads differ by two only if every partition that could even them out already
    /// has a new replica since `before`.
    fn check_after(
        placement: &Placement,
        before: &Placement,
        counters: &BTreeSet<CounterName>,
        replicas: usize,
    ) {
        let loads = counters
            .iter()
            .map(|counter| (placement.load(counter), counter));
        let (few, to) = loads.clone().min().expect("a counter");
        let (many, from) = loads.max().expect("a counter");
        for (held, held_before) in placement.replicas.iter().zip(&before.replicas) {
            assert_eq!(held.len(), replicas.min(counters.len()));
            assert!(held.is_subset(counters));
            if many > few + 1 && held.contains(from) && !held.contains(to) {
                assert_eq!(many, few + 2);
                assert!(held_before.contains(from) && !held.is_subset(held_before));
            }
        }
    }

    /// Some replicas of each partition stay where they are; of three or more, a majority does.
    fn check_overlap(placement: &Placement, before: &Placement) {
        for (next, held) in placement.replicas.iter().zip(&before.replicas) {
            let new = next.difference(held).count();
            let added = next.len().saturating_sub(held.len());
            assert!(
                new <= (next.len().saturating_sub(1) / 2).max(1).max(added),
                "{held:?}, {next:?}"
            );
        }
    }

    #[test]
    fn neighbours_hold_a_partition_until_a_change_balances_them() {
        let partitioning = Partitioning::new(5).expect("valid");
        let ring = Placement::on_neighbours(partitioning, &names(1..5), 2);
        let expected = [[1, 2], [2, 3], [3, 4], [4, 1], [1, 2]].map(names);
        assert_eq!(ring.replicas, expected);
        let grown = ring.changed(&names(1..6), 2);
        check(&grown, &names(1..6), 2);
        assert_eq!(grown.added_since(&ring), 2);
    }

    /// `c3` leaves: partition 0 must not move to two counters at once.
    #[test]
    fn a_change_leaves_a_majority_of_the_replicas_where_they_are() {
        let partitioning = Partitioning::new(8).expect("valid");
        let before = Placement::new(partitioning, &names(1..6), 3);
        check_overlap(&before.changed(&names([1, 2, 4, 5]), 3), &before);
    }

    /// Every node recomputes the placement from the history, so improving the algorithm would move
    /// data.
    #[test]
    fn a_removal_may_leave_a_difference_of_two_until_the_next_change() {
        let mut counters = names(0..3);
        let mut placement = Placement::new(Partitioning::new(6).expect("valid"), &counters, 4);
        for number in [6, 1, 7, 10, 4, 9, 0] {
            counters = &counters ^ &names([number]);
            let next = placement.changed(&counters, 4);
            check_after(&next, &placement, &counters, 4);
            placement = next;
        }
        let loads = Vec::from_iter(counters.iter().map(|counter| placement.load(counter)));
        assert_eq!(loads, [4, 5, 4, 3, 4, 4]);
        check(&placement.changed(&counters, 4), &counters, 4);
    }

    proptest! {
        /// After any joins and leaves, the loads are about equal, and few replicas move.
        #[test]
        fn changes_keep_the_balance_and_move_little(
            partitions in 1_u16..100,
            replicas in 1_usize..5,
            toggled in prop::collection::vec(0_u8..12, 1..12),
        ) {
            let partitioning = Partitioning::new(partitions).expect("valid");
            let mut counters = names(0..3);
            let mut placement = Placement::new(partitioning, &counters, replicas);
            check(&placement, &counters, replicas);
            for number in toggled {
                let before = placement.clone();
                let [name] = Vec::from_iter(names([number])).try_into().expect("one");
                let lost = placement.load(&name);
                if !counters.remove(&name) {
                    counters.insert(name.clone());
                } else if counters.is_empty() {
                    counters.insert(name);
                    continue;
                }
                placement = before.changed(&counters, replicas);
                if counters.contains(&name) {
                    check(&placement, &counters, replicas);
                } else {
                    check_after(&placement, &before, &counters, replicas);
                }
                check_overlap(&placement, &before);
                let all = placement.replicas.iter().map(BTreeSet::len).sum::<usize>();
                let share = all.div_ceil(counters.len());
                prop_assert!(placement.added_since(&before) <= share.max(lost) * 3 / 2 + replicas);
            }
        }
    }

    #[test]
    fn a_lost_counter_is_copied_from_and_to_all_others() {
        let partitioning = Partitioning::new(256).expect("valid");
        let mut counters = names(0..10);
        let before = Placement::new(partitioning, &counters, 2);
        let lost = counters.pop_first().expect("ten");
        let held = || {
            partitioning
                .all()
                .filter(|of| before.holders(*of).any(|holder| *holder == lost))
        };
        let sources: BTreeSet<_> = held().flat_map(|of| before.holders(of)).collect();
        assert_eq!(sources.len(), 10);
        let after = before.changed(&counters, 2);
        assert_eq!(after.added_since(&before), before.load(&lost));
        let targets: BTreeSet<_> = held().flat_map(|of| after.holders(of)).collect();
        assert_eq!(targets.len(), 9);
    }
}
