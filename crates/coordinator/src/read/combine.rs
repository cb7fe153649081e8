//! Chooses among the answers of several counters, and combines the chosen answers.
//!
//! Invariant: in each partition, the first answer that covers the requirement wins. If some
//! partition has no such answer, the result is not exact: it has the highest counts among the
//! counters that have applied the most erasures and voids. A counter that missed a void or an
//! erasure overcounts, and must not win.

use std::collections::BTreeSet;

use headcount_model::{
    FoundItems, MeterAnswer, Partition, PartitionCounts, Partitioning, Requirement, TenantName,
};
use headcount_rpc::{
    Answer, ContainsQuery, CountsQuery, ItemsQuery, ListQuery, Listing, MeterQuery, Query, Scanned,
    UsageQuery,
};
use headcount_runtime::workers::off_workers_if;

/// The answers to a read, in order of arrival.
pub struct Selection<T> {
    partitioning: Partitioning,
    answers: Vec<Answer<T>>,
    /// Whether every partition has an answer that covers it.
    is_covered: bool,
}

impl<T> Selection<T> {
    pub(super) fn new(partitioning: Partitioning) -> Self {
        Self {
            partitioning,
            answers: Vec::with_capacity(1),
            is_covered: false,
        }
    }

    /// Adds an answer. Returns whether every partition is covered now.
    pub(super) fn add(&mut self, answer: Answer<T>) -> bool {
        self.answers.push(answer);
        let mut partitions = self.partitioning.all();
        self.is_covered = partitions.all(|partition| self.winner(partition).is_some());
        self.is_covered
    }

    pub(super) fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }

    pub(super) fn is_covered(&self) -> bool {
        self.is_covered
    }

    /// Everything that the chosen answers cover. Later reads must cover it too.
    pub(super) fn covered(&self) -> Requirement {
        let mut covered = Requirement::default();
        for answer in self.chosen() {
            covered.union_with(&answer.coverage.covered);
        }
        covered
    }

    /// The value of the only answer, if it has exactly the partitions of the cluster: the usual
    /// case, in which nothing has to be compared.
    fn only(&self) -> Option<&T> {
        let [answer] = &*self.answers else {
            return None;
        };
        let held = answer.coverage.partitions.iter().map(|(of, _)| *of);
        held.eq(self.partitioning.all()).then_some(&answer.value)
    }

    /// The index of the first answer that covers a partition.
    fn winner(&self, partition: Partition) -> Option<usize> {
        let covers = |answer: &Answer<T>| answer.coverage.partitions.contains(&(partition, true));
        self.answers.iter().position(covers)
    }

    /// The answers chosen for a partition.
    fn chosen_for(&self, partition: Partition) -> impl Iterator<Item = &Answer<T>> {
        let answers = match self.winner(partition) {
            Some(winner) if self.is_covered => &self.answers[winner..=winner],
            _ => &self.answers,
        };
        let most = answers
            .iter()
            .map(|answer| answer.coverage.taken_back)
            .max();
        answers
            .iter()
            .filter(move |answer| Some(answer.coverage.taken_back) == most)
    }

    /// The answers chosen for any partition, possibly with duplicates.
    fn chosen(&self) -> impl Iterator<Item = &Answer<T>> {
        let partitions = self.partitioning.all();
        partitions.flat_map(|partition| self.chosen_for(partition))
    }

    /// Sums a count over all partitions. `counts` extracts the per-partition counts from an answer.
    fn total(&self, counts: impl Fn(&T) -> Option<&PartitionCounts>) -> u64 {
        let greatest = |partition| {
            let counts = self.chosen_for(partition).filter_map(|answer| {
                let mut held = answer.coverage.partitions.iter();
                let at = held.position(|&(of, _)| of == partition)?;
                counts(&answer.value)?.get(at).copied()
            });
            counts.max().unwrap_or(0)
        };
        self.partitioning.all().map(greatest).sum()
    }
}

/// A query whose answers can be combined.
pub trait Combine: Query {
    /// The answer to a read.
    type Output;

    /// Whether the query lists tenants, which takes a counter much longer than other queries.
    const IS_LISTING: bool = false;

    /// Whether an answer may be so large that it should be fetched from only one counter.
    fn is_large(&self) -> bool {
        false
    }

    /// Whether a query that may scan is normally answered at once.
    fn is_quick(&self) -> bool {
        false
    }

    /// Combines the answers of several counters.
    fn combine(&self, selection: &Selection<Self::Value>) -> Self::Output;

    /// Like [`Self::combine`], but may move a large answer instead of cloning the answer.
    fn combine_owned(&self, selection: Selection<Self::Value>) -> Self::Output {
        self.combine(&selection)
    }

    /// Whether the answers show that the queried id is voided.
    fn is_voided(&self, _: &Selection<Self::Value>) -> bool {
        false
    }
}

impl Combine for CountsQuery {
    /// For each requested tenant, its count.
    type Output = Vec<u64>;

    fn combine(&self, selection: &Selection<Self::Value>) -> Vec<u64> {
        if let Some(counts) = selection.only() {
            return counts.iter().map(|counts| counts.iter().sum()).collect();
        }
        let count = |tenant| selection.total(|counts| counts.get(tenant));
        (0..self.0.len()).map(count).collect()
    }
}

impl Combine for ContainsQuery {
    /// Whether the item is counted, as far as the answers show.
    type Output = bool;

    fn combine(&self, selection: &Selection<Self::Value>) -> bool {
        selection.chosen().any(|answer| answer.value.counted) && !self.is_voided(selection)
    }

    fn is_voided(&self, selection: &Selection<Self::Value>) -> bool {
        selection.chosen().any(|answer| answer.value.voided)
    }
}

impl Combine for ItemsQuery {
    type Output = FoundItems;

    fn combine(&self, selection: &Selection<FoundItems>) -> FoundItems {
        let answers = selection.chosen().map(|answer| &answer.value);
        answers.fold(FoundItems::default(), FoundItems::merged)
    }
}

impl Combine for UsageQuery {
    type Output = Scanned;

    /// Picks one answer as a whole: per-bucket maxima might not match any real set of events.
    fn combine(&self, selection: &Selection<Scanned>) -> Scanned {
        let sightings = |scanned: &&Scanned| match scanned {
            Scanned::Usage(each) => each.iter().map(|usage| usage.sightings).sum(),
            Scanned::TooLarge { sightings, .. } => *sightings,
        };
        let answers = selection.chosen().map(|answer| &answer.value);
        let fullest = answers.max_by_key(sightings).cloned();
        fullest.unwrap_or_else(|| self.nothing())
    }
}

impl Combine for MeterQuery {
    type Output = MeterAnswer;

    fn is_large(&self) -> bool {
        self.question.is_large()
    }

    fn is_quick(&self) -> bool {
        MeterQuery::is_quick(self)
    }

    /// Picks the answer with the most ids, not the highest sum: a correction may lower a sum.
    fn combine(&self, selection: &Selection<MeterAnswer>) -> MeterAnswer {
        let answers = selection.chosen().map(|answer| &answer.value);
        let fullest = answers.max_by_key(|metered| (metered.ids, metered.horizon));
        let horizons = selection.answers.iter().map(|answer| answer.value.horizon);
        MeterAnswer {
            horizon: horizons.max().unwrap_or_default(),
            ..fullest.cloned().unwrap_or_default()
        }
    }

    fn combine_owned(&self, mut selection: Selection<MeterAnswer>) -> MeterAnswer {
        match &mut selection.answers[..] {
            [only] => std::mem::take(&mut only.value),
            answers => {
                let is_long = has_many_names(answers.iter().map(|answer| &answer.value));
                // The closure also frees the answers.
                off_workers_if(is_long, move || self.combine(&selection))
            }
        }
    }
}

/// Whether copying, merging or freeing the names in `answers` takes too long for a worker.
pub(crate) fn has_many_names<'a>(answers: impl Iterator<Item = &'a MeterAnswer>) -> bool {
    /// A worker copies and frees this many names in about 0.1 ms.
    const SHORT_NAMES_MAX: usize = 1_024;
    let meters = answers.flat_map(|answer| &answer.names);
    let mut names = meters.flat_map(|(meter, dimensions)| [meter].into_iter().chain(dimensions));
    names.nth(SHORT_NAMES_MAX).is_some()
}

fn counts_in<'l>(list: &'l Listing, name: &TenantName) -> Option<&'l PartitionCounts> {
    let at = list.tenants.binary_search_by(|(of, _)| of.cmp(name));
    at.ok().map(|at| &list.tenants[at].1)
}

impl Combine for ListQuery {
    /// A page of tenants with their counts, and whether more tenants follow.
    type Output = (Vec<(TenantName, u64)>, bool);

    const IS_LISTING: bool = true;

    fn combine(&self, selection: &Selection<Self::Value>) -> Self::Output {
        if let Some(list) = selection.only() {
            let counted = list.tenants.iter();
            let counted = counted.map(|(name, counts)| (name.clone(), counts.iter().sum()));
            return (counted.collect(), list.more);
        }
        let lists = || selection.chosen().map(|answer| &answer.value);
        // A truncated list shows nothing about names after its last one.
        let truncated = lists().filter(|list| list.more);
        let last_names = truncated.filter_map(|list| list.tenants.last().map(|(name, _)| name));
        let horizon = last_names.min();
        let names = lists().flat_map(|list| list.tenants.iter().map(|(name, _)| name));
        let names: BTreeSet<&TenantName> = names
            .filter(|&name| horizon.is_none_or(|horizon| name <= horizon))
            .collect();
        let has_only_readings = |name: &TenantName| {
            let mut listed = lists().filter_map(|list| counts_in(list, name));
            listed.any(|counts| counts.iter().all(|count| *count == 0))
        };
        let count = |name: &TenantName| selection.total(|list| counts_in(list, name));
        let counts = names.into_iter().map(|name| (name.clone(), count(name)));
        let shown = counts.filter(|(name, count)| *count > 0 || has_only_readings(name));
        let mut page: Vec<_> = shown.collect();
        let more = horizon.is_some() || page.len() > self.range.limit;
        page.truncate(self.range.limit);
        (page, more)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use headcount_model::{Epoch, ItemHash};
    use headcount_rpc::{Contains, Coverage, Listing, TenantRange};

    type Counts = Answer<Vec<PartitionCounts>>;

    fn answer(held: &[(u16, bool)], counts: &[&[u64]]) -> Counts {
        let mut covered = Requirement::default();
        for &(partition, _) in held {
            covered.add(Partition(partition), Epoch(1), counts[0][0] + 1);
        }
        let partitions = held.iter().map(|&(p, covers)| (Partition(p), covers));
        Answer {
            coverage: Coverage {
                partitions: partitions.collect(),
                covered,
                ..Coverage::default()
            },
            value: counts.iter().map(|counts| (*counts).into()).collect(),
        }
    }

    fn select<T: Clone>(partitioning: Partitioning, answers: &[Answer<T>]) -> Selection<T> {
        let mut selection = Selection::new(partitioning);
        for answer in answers {
            selection.add(answer.clone());
        }
        selection
    }

    /// The count of one tenant, and whether it is covered.
    fn count(partitioning: Partitioning, answers: &[Counts]) -> (u64, bool) {
        let selection = select(partitioning, answers);
        let query = CountsQuery([TenantName::new("t").expect("valid")].into());
        let counts = query.combine(&selection);
        assert_eq!(counts.len(), 1);
        (counts[0], selection.is_covered())
    }

    #[test]
    fn the_first_covering_answer_wins_and_else_the_greatest() {
        let one = Partitioning::SINGLE;
        let lagging = answer(&[(0, false)], &[&[9]]);
        let covering = answer(&[(0, true)], &[&[7]]);
        let later = answer(&[(0, true)], &[&[8]]);
        let all = [lagging.clone(), covering.clone(), later];
        assert_eq!(count(one, &all), (7, true));
        assert_eq!(select(one, &all).covered(), covering.coverage.covered);
        let none = [answer(&[(0, false)], &[&[5]]), lagging];
        assert_eq!(count(one, &none), (9, false));
        assert_eq!(count(one, &[]), (0, false));
    }

    #[test]
    fn deletions_hold_without_a_covering_answer() {
        let after = |erased, voids, count| {
            let mut answer = answer(&[(0, false)], &[&[count]]);
            answer.coverage.taken_back.erased = erased;
            answer.coverage.taken_back.voids = voids;
            answer
        };
        let all = [
            after(0, 0, 9),
            after(0, 2, 6),
            after(0, 2, 7),
            after(1, 0, 0),
        ];
        assert_eq!(count(Partitioning::SINGLE, &all[..3]), (7, false));
        assert_eq!(count(Partitioning::SINGLE, &all), (0, false));
    }

    #[test]
    fn partitions_add_up_from_different_counters() {
        let two = Partitioning::new(2).expect("valid");
        let left = answer(&[(0, true), (1, false)], &[&[3, 100]]);
        let right = answer(&[(1, true)], &[&[4]]);
        assert_eq!(count(two, std::slice::from_ref(&left)), (103, false));
        assert_eq!(count(two, &[left.clone(), right]), (7, true));
        let ahead = answer(&[(0, false)], &[&[5]]);
        let greatest = count(two, &[left, ahead]);
        assert_eq!(
            greatest,
            (105, false),
            "of all answers, until all is covered"
        );
    }

    #[test]
    fn an_item_is_counted_if_the_winner_says_so_and_else_if_anybody_does() {
        let says = |counted, covers| Answer {
            coverage: answer(&[(0, covers)], &[&[1]]).coverage,
            value: Contains {
                counted,
                voided: false,
            },
        };
        let query = ContainsQuery {
            tenant: TenantName::new("t").expect("valid"),
            hash: ItemHash::of_id("1"),
        };
        let combined = |answers: &[_]| query.combine(&select(Partitioning::SINGLE, answers));
        assert!(combined(&[says(false, false), says(true, false)]));
        assert!(!combined(&[says(true, false), says(false, true)]));
        assert!(!combined(&[]));
    }

    fn page(names: &[(&str, u64)], more: bool) -> Answer<Listing> {
        Answer {
            coverage: Coverage {
                barriers: true,
                partitions: vec![(Partition(0), true)],
                ..Coverage::default()
            },
            value: Listing {
                tenants: names
                    .iter()
                    .map(|&(name, count)| (TenantName::new(name).expect("valid"), [count].into()))
                    .collect(),
                more,
            },
        }
    }

    fn combined(limit: usize, answers: &[Answer<Listing>]) -> (Vec<(String, u64)>, bool) {
        let range = TenantRange {
            prefix: String::new(),
            after: None,
            limit,
        };
        let selection = select(Partitioning::SINGLE, answers);
        let (names, more) = ListQuery { range }.combine(&selection);
        let names = names.into_iter();
        let names = names.map(|(name, count)| (name.to_string(), count));
        (names.collect(), more)
    }

    #[test]
    fn a_truncated_page_hides_later_tenants() {
        let cut = page(&[("a", 1), ("b", 2)], true);
        let whole = page(&[("a", 1), ("b", 2), ("c", 3)], false);
        let expected = vec![("a".to_owned(), 1), ("b".to_owned(), 2)];
        assert_eq!(combined(10, &[cut, whole]), (expected, true));
    }

    fn not_covering(mut page: Answer<Listing>) -> Answer<Listing> {
        page.coverage.partitions = vec![(Partition(0), false)];
        page
    }

    #[test]
    fn an_exact_page_is_the_winner_s_alone() {
        let behind = not_covering(page(&[("a", 1)], true));
        let winner = page(&[("b", 1)], false);
        let exact = (vec![("b".to_owned(), 1)], false);
        assert_eq!(combined(1, &[behind.clone(), winner.clone()]), exact);
        assert_eq!(combined(1, &[winner, behind]), exact);
    }

    #[test]
    fn an_uncovered_page_merges_all_answers() {
        let one = not_covering(page(&[("a", 3), ("b", 1)], true));
        let other = not_covering(page(&[("b", 2), ("c", 1)], false));
        let all = (vec![("a".to_owned(), 3), ("b".to_owned(), 2)], true);
        assert_eq!(combined(10, &[one, other]), all);
    }

    /// The first counter has the tenant's items, but only in a partition that the second wins.
    #[test]
    fn a_tenant_without_items_in_the_answers_that_count_is_not_listed() {
        let mut first = page(&[("a", 0)], false);
        first.value.tenants[0].1.push(5);
        first.coverage.partitions = vec![(Partition(0), true), (Partition(1), false)];
        let mut second = page(&[], false);
        second.coverage.partitions = vec![(Partition(1), true)];
        let selection = select(Partitioning::new(2).expect("valid"), &[first, second]);
        let range = TenantRange {
            prefix: String::new(),
            after: None,
            limit: 10,
        };
        let page = ListQuery { range }.combine(&selection);
        assert_eq!(page, (Vec::new(), false));
    }

    #[test]
    fn a_tenant_that_has_only_readings_is_listed() {
        let answers = [page(&[("a", 0)], false), page(&[("b", 1)], false)].map(|mut answer| {
            answer.coverage.partitions = vec![(Partition(0), false)];
            answer
        });
        let range = TenantRange {
            prefix: String::new(),
            after: None,
            limit: 10,
        };
        let (page, _) = ListQuery { range }.combine(&select(Partitioning::SINGLE, &answers));
        assert_eq!(Vec::from_iter(page.iter().map(|listed| listed.1)), [0, 1]);
    }

    proptest! {
        /// A page never ends a listing early: if more names follow, the page has a name after which
        /// the next page starts. A covered page comes from the first covering answer.
        #[test]
        fn a_page_with_more_after_it_is_not_empty(
            answers in prop::collection::vec(
                (
                    any::<bool>(),
                    any::<bool>(),
                    prop::collection::btree_map("[a-e]", 1_u64..9, 1..4),
                ),
                1..4,
            ),
        ) {
            let answers: Vec<_> = answers
                .iter()
                .map(|(covers, more, names)| {
                    let names = names.iter().map(|(name, &count)| (name.as_str(), count));
                    let names: Vec<_> = names.collect();
                    let page = page(&names, *more);
                    if *covers { page } else { not_covering(page) }
                })
                .collect();
            let (names, more) = combined(10, &answers);
            prop_assert!(!more || !names.is_empty());
            if let Some(winner) = answers.iter().find(|answer| answer.coverage.is_full()) {
                let counts = winner.value.tenants.iter();
                let counts = counts.map(|(name, counts)| (name.to_string(), counts[0]));
                prop_assert_eq!(names, counts.collect::<Vec<_>>());
                prop_assert_eq!(more, winner.value.more);
            }
        }

        /// In any order of answers, an exact count comes from a covering counter, and an inexact
        /// count is the greatest of all answers.
        #[test]
        fn combined_counts_are_somebodys(
            answers in prop::collection::vec((any::<bool>(), 0_u64..50), 0..6),
        ) {
            let answers: Vec<_> = answers
                .iter()
                .map(|&(covers, count)| answer(&[(0, covers)], &[&[count]]))
                .collect();
            let (merged, _) = count(Partitioning::SINGLE, &answers);
            let covers = |answer: &&Counts| answer.coverage.partitions[0].1;
            match answers.iter().find(covers) {
                Some(first) => prop_assert_eq!(merged, first.value[0][0]),
                None => {
                    let greatest = answers.iter().map(|answer| answer.value[0][0]).max();
                    prop_assert_eq!(merged, greatest.unwrap_or(0));
                }
            }
        }
    }
}
