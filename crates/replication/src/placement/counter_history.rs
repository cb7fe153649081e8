//! The membership history of a partitioned cluster, and the replicas that follow from it.
//!
//! Invariant: nodes with the same history derive the same replicas. A replica keeps its name as
//! long as its counter holds the partition, and the name is never reused.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::{CounterName, FirstPlacement, Placement};
use headcount_model::Partitioning;

/// A counter that joins a cluster after its founding, or leaves it. As text: `+c4` or `-c1`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CounterChange {
    /// The counter joins.
    Joins(CounterName),
    /// The counter leaves.
    Leaves(CounterName),
}

/// The counters of a cluster since its founding. As text: `c1,c2,c3,+c4,-c1`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CounterHistory {
    founding: BTreeSet<CounterName>,
    changes: Vec<CounterChange>,
}

/// The current and former holders of a partition. Each counter is paired with the number of the
/// change that gave it the partition; 0 is the founding of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holders {
    /// The counters that hold the partition now.
    pub present: BTreeMap<CounterName, usize>,
    /// The counters that held the partition earlier.
    pub former: BTreeSet<(CounterName, usize)>,
}

impl CounterHistory {
    /// Parses the text form. Returns `None` if a name is invalid, a member is added again, a
    /// non-member leaves, or no counter would be left.
    pub fn parse(text: &str) -> Option<Self> {
        let mut history = Self::default();
        let mut present = BTreeSet::new();
        for word in text.split(',').map(str::trim) {
            let name = CounterName::new(word.trim_start_matches(['+', '-']))?;
            let is_allowed = match word.as_bytes().first()? {
                b'-' => present.remove(&name) && !present.is_empty(),
                _ => present.insert(name.clone()),
            };
            match word.as_bytes().first()? {
                _ if !is_allowed => return None,
                b'-' => history.changes.push(CounterChange::Leaves(name)),
                b'+' => history.changes.push(CounterChange::Joins(name)),
                _ if history.changes.is_empty() => {
                    history.founding.insert(name);
                }
                _ => return None,
            }
        }
        Some(history)
    }

    /// The counters that the cluster was founded with, as text.
    pub fn founding(&self) -> String {
        let names: Vec<&str> = self.founding.iter().map(CounterName::as_str).collect();
        names.join(",")
    }

    /// The changes since the founding, in order.
    pub fn changes(&self) -> &[CounterChange] {
        &self.changes
    }

    /// The history after one more change; `None` if [`parse`](Self::parse) would refuse it.
    pub fn with(&self, change: &CounterChange) -> Option<Self> {
        Self::parse(&format!("{self},{change}"))
    }

    /// The history as it was after the first `changes`.
    pub fn after(&self, changes: usize) -> Self {
        let mut earlier = self.clone();
        earlier.changes.truncate(changes);
        earlier
    }

    /// Whether `earlier` is a prefix of this history, or equal to it.
    pub fn continues(&self, earlier: &Self) -> bool {
        self.founding == earlier.founding && self.changes.starts_with(&earlier.changes)
    }

    /// Whether the counter belongs to the cluster, or has belonged to it.
    pub fn knows(&self, counter: &CounterName) -> bool {
        let joined = |change: &CounterChange| *change == CounterChange::Joins(counter.clone());
        self.founding.contains(counter) || self.changes.iter().any(joined)
    }

    /// The counters after all changes.
    pub fn present(&self) -> BTreeSet<CounterName> {
        let mut counters = self.founding.clone();
        self.changes
            .iter()
            .for_each(|change| change.apply(&mut counters));
        counters
    }

    /// The holders of each partition, for a replication factor of `replicas`.
    pub fn holders(
        &self,
        partitioning: Partitioning,
        replicas: usize,
        first: FirstPlacement,
    ) -> Vec<Holders> {
        let mut counters = self.founding.clone();
        let mut placement = match first {
            FirstPlacement::Balanced => Placement::new(partitioning, &counters, replicas),
            FirstPlacement::Neighbours => {
                Placement::on_neighbours(partitioning, &counters, replicas)
            }
        };
        let mut all = vec![Holders::default(); usize::from(partitioning.count())];
        for number in 0..=self.changes.len() {
            if let Some(change) = number.checked_sub(1).map(|at| &self.changes[at]) {
                change.apply(&mut counters);
                placement = placement.changed(&counters, replicas);
            }
            for (partition, holders) in partitioning.all().zip(&mut all) {
                let next: BTreeSet<_> = placement.holders(partition).cloned().collect();
                let before = std::mem::take(&mut holders.present);
                for (counter, since) in before {
                    if next.contains(&counter) {
                        holders.present.insert(counter, since);
                    } else {
                        holders.former.insert((counter, since));
                    }
                }
                for counter in next {
                    holders.present.entry(counter).or_insert(number);
                }
            }
        }
        all
    }
}

impl fmt::Display for CounterHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.founding())?;
        let mut changes = self.changes.iter();
        changes.try_for_each(|change| write!(f, ",{change}"))
    }
}

impl fmt::Display for CounterChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Joins(name) => write!(f, "+{name}"),
            Self::Leaves(name) => write!(f, "-{name}"),
        }
    }
}

impl CounterChange {
    /// The change that undoes this change.
    pub fn opposite(&self) -> Self {
        match self {
            Self::Joins(name) => Self::Leaves(name.clone()),
            Self::Leaves(name) => Self::Joins(name.clone()),
        }
    }

    fn apply(&self, counters: &mut BTreeSet<CounterName>) {
        match self {
            Self::Joins(name) => counters.insert(name.clone()),
            Self::Leaves(name) => counters.remove(name),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        let history = CounterHistory::parse(text).expect("valid");
        history.present().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_history_ends_with_the_present_counters() {
        assert_eq!(names("c2, c1"), ["c1", "c2"]);
        assert_eq!(names("c1,c2,+c3,-c1,+c1,-c2"), ["c1", "c3"]);
        for bad in [
            "",
            "c1,c1",
            "c1,+c1",
            "c1,-c2",
            "c1,-c1",
            "c1,+c2,c3",
            "c1,+",
            "+c1,c2",
            "c1,",
        ] {
            assert_eq!(CounterHistory::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_replica_keeps_its_name_and_a_later_one_gets_another() {
        let partitioning = Partitioning::new(12).expect("valid");
        let holders = |text| {
            let history = CounterHistory::parse(text).expect("valid");
            history.holders(partitioning, 2, FirstPlacement::Balanced)
        };
        let before = holders("c1,c2,c3,c4");
        let after = holders("c1,c2,c3,c4,+c5");
        let back = holders("c1,c2,c3,c4,+c5,-c5");
        let mut moved = 0;
        for ((before, after), back) in before.iter().zip(&after).zip(&back) {
            assert!(before.former.is_empty() && before.present.values().all(|since| *since == 0));
            for (counter, since) in &after.present {
                assert_eq!(*since, usize::from(!before.present.contains_key(counter)));
            }
            moved += after.former.len();
            let former: Vec<_> = back.former.iter().collect();
            let again = back
                .present
                .iter()
                .map(|(name, since)| (name.clone(), *since));
            assert!(again.into_iter().all(|replica| !former.contains(&&replica)));
        }
        assert!((4..=5).contains(&moved), "a fifth of 24 replicas: {moved}");
    }
}
