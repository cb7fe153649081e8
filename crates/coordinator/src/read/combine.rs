//! Chooses among the answers of several counters, and combines the chosen answers.
//!
//! Invariant: the first answer that covers the requirement wins. If there is none, the result is
//! not exact: it has the highest counts among the counters that have applied the most erasures and
//! voids. A counter that missed a void or an erasure overcounts, and must not win.

use headcount_replication::Requirement;
use headcount_rpc::{Answer, Query};
use headcount_runtime::workers::off_workers_if;

/// A worker copies, merges and frees this many rows in about 0.1 ms.
const MERGED_ROWS_MAX: usize = 1_024;

/// The answers to a read that may be chosen.
pub(super) struct Candidates<T> {
    /// In order of arrival.
    answers: Vec<Answer<T>>,
    /// The index of the first answer that covers the requirement.
    winner: Option<usize>,
}

impl<T> Candidates<T> {
    pub(super) fn new() -> Self {
        Self {
            answers: Vec::with_capacity(1),
            winner: None,
        }
    }

    /// Adds an answer. Returns whether the requirement is covered now.
    pub(super) fn add(&mut self, answer: Answer<T>) -> bool {
        if answer.coverage.has_batches {
            self.winner.get_or_insert(self.answers.len());
        }
        self.answers.push(answer);
        self.is_covered()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }

    pub(super) fn is_covered(&self) -> bool {
        self.winner.is_some()
    }

    /// Everything that the winner covers. Later reads must cover it too.
    pub(super) fn covered(&self) -> Option<&Requirement> {
        Some(&self.answers[self.winner?].coverage.covered)
    }

    /// Combines the chosen answers: the winner, or else those of the counters that have taken back
    /// the most. `None` if there is no answer.
    pub(super) fn combine<Q: Query<Value = T>>(mut self, query: &Q) -> Option<T> {
        if self.answers.len() <= 1 {
            return self.answers.pop().map(|only| only.value);
        }
        let each = self.answers.iter();
        let most = each.map(|answer| answer.coverage.taken_back).max();
        let mut chosen = Vec::new();
        let mut others = Vec::new();
        for (at, Answer { coverage, value }) in self.answers.into_iter().enumerate() {
            let has_most = Some(coverage.taken_back) == most;
            if self.winner.map_or(has_most, |winner| at == winner) {
                chosen.push(value);
            } else {
                others.push(value);
            }
        }
        let is_long = are_long::<Q>(chosen.iter().chain(&others));
        // The closure also frees the answers.
        Some(off_workers_if(is_long, move || {
            query.combine(chosen, &others)
        }))
    }
}

/// Whether merging `values` takes too long for a worker.
pub(crate) fn are_long<'v, Q: Query>(values: impl Iterator<Item = &'v Q::Value>) -> bool {
    values.map(Q::rows).sum::<usize>() > MERGED_ROWS_MAX
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use headcount_model::{ItemHash, TenantName};
    use headcount_replication::Epoch;
    use headcount_rpc::{
        Contains, ContainsQuery, Counts, CountsQuery, Coverage, ListQuery, Listing, TenantRange,
    };

    fn answer(has_batches: bool, count: u64) -> Answer<Counts> {
        let mut covered = Requirement::default();
        covered.add(Epoch(1), count + 1);
        Answer {
            coverage: Coverage {
                has_batches,
                covered,
                ..Coverage::default()
            },
            value: Counts(vec![count]),
        }
    }

    fn select<T: Clone>(answers: &[Answer<T>]) -> Candidates<T> {
        let mut selection = Candidates::new();
        for answer in answers {
            selection.add(answer.clone());
        }
        selection
    }

    /// The count of one tenant, and whether it is covered.
    fn count(answers: &[Answer<Counts>]) -> (u64, bool) {
        let selection = select(answers);
        let query = CountsQuery([TenantName::new("t").expect("valid")].into());
        let is_covered = selection.is_covered();
        let Counts(counts) = selection.combine(&query).unwrap_or(Counts(vec![0]));
        assert_eq!(counts.len(), 1);
        (counts[0], is_covered)
    }

    #[test]
    fn the_first_covering_answer_wins_and_else_the_greatest() {
        let lagging = answer(false, 9);
        let covering = answer(true, 7);
        let later = answer(true, 8);
        let all = [lagging.clone(), covering.clone(), later];
        assert_eq!(count(&all), (7, true));
        assert_eq!(select(&all).covered(), Some(&covering.coverage.covered));
        let none = [answer(false, 5), lagging];
        assert_eq!(count(&none), (9, false));
        assert_eq!(count(&[]), (0, false));
    }

    #[test]
    fn deletions_hold_without_a_covering_answer() {
        let after = |erased, voids, count| {
            let mut answer = answer(false, count);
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
        assert_eq!(count(&all[..3]), (7, false));
        assert_eq!(count(&all), (0, false));
    }

    #[test]
    fn an_item_is_counted_if_the_winner_says_so_and_else_if_anybody_does() {
        let says = |counted, covers| Answer {
            coverage: answer(covers, 1).coverage,
            value: Contains {
                counted,
                voided: false,
            },
        };
        let query = ContainsQuery {
            tenant: TenantName::new("t").expect("valid"),
            hash: ItemHash::of_id("1"),
        };
        let combined = |answers: &[_]| {
            select(answers)
                .combine(&query)
                .is_some_and(|found| found.counted)
        };
        assert!(combined(&[says(false, false), says(true, false)]));
        assert!(!combined(&[says(true, false), says(false, true)]));
        assert!(!combined(&[]));
    }

    fn page(names: &[(&str, u64)], more: bool) -> Answer<Listing> {
        Answer {
            coverage: Coverage {
                barriers: true,
                has_batches: true,
                ..Coverage::default()
            },
            value: Listing {
                tenants: names
                    .iter()
                    .map(|&(name, count)| (TenantName::new(name).expect("valid"), count))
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
        let selection = select(answers);
        let Listing { tenants, more } = selection.combine(&ListQuery { range }).expect("answered");
        let names = tenants.into_iter();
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
        page.coverage.has_batches = false;
        page
    }

    /// The short page of a lagging counter must not truncate the page of the counter that covers
    /// the read.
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

    #[test]
    fn a_tenant_that_has_only_readings_is_listed() {
        let answers = [page(&[("a", 0)], false), page(&[("b", 1)], false)].map(|mut answer| {
            answer.coverage.has_batches = false;
            answer
        });
        let range = TenantRange {
            prefix: String::new(),
            after: None,
            limit: 10,
        };
        let page = select(&answers).combine(&ListQuery { range });
        let page = page.expect("answered").tenants;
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
                let counts = counts.map(|(name, count)| (name.to_string(), *count));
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
                .map(|&(covers, count)| answer(covers, count))
                .collect();
            let (merged, _) = count(&answers);
            let covers = |answer: &&Answer<Counts>| answer.coverage.has_batches;
            match answers.iter().find(covers) {
                Some(first) => prop_assert_eq!(merged, first.value.0[0]),
                None => {
                    let greatest = answers.iter().map(|answer| answer.value.0[0]).max();
                    prop_assert_eq!(merged, greatest.unwrap_or(0));
                }
            }
        }
    }
}
