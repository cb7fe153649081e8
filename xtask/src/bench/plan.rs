//! The works and the goals of `plan.toml`.
//!
//! Invariant: within a round, all contenders of a work run once, one after the other or in
//! turns, so that a slow phase of the machine does not affect only one of them.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::cluster::Size;

/// The contents of `plan.toml`, which describes the fields.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// All goals.
    #[serde(rename = "goal")]
    pub goals: Vec<Goal>,
    /// All works, in the order in which they run.
    #[serde(rename = "work")]
    pub works: Vec<Work>,
}

/// A measured number, and its bound if it has one.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Goal {
    pub row: u8,
    pub what: String,
    pub unit: String,
    pub least: Option<f64>,
    pub most: Option<f64>,
    pub of: String,
    #[serde(default)]
    pub to: Vec<String>,
    pub minus: Option<String>,
}

/// The same measurement of several contenders.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Work {
    pub name: String,
    pub title: String,
    #[serde(default)]
    pub options: String,
    #[serde(default)]
    pub connections: u32,
    #[serde(default = "one")]
    pub items: u32,
    pub counters: Option<usize>,
    pub partitions: Option<u16>,
    pub replicas: Option<usize>,
    pub vary: Option<String>,
    #[serde(default)]
    pub scale: Scale,
    pub rounds: Option<u32>,
    pub seconds: Option<f64>,
    #[serde(default)]
    pub only_against: bool,
    #[serde(default)]
    pub fill: bool,
    #[serde(default)]
    pub turns: bool,
    pub half: Option<String>,
    pub usage: Option<String>,
    pub contenders: BTreeMap<String, Vec<u8>>,
}

/// The sizes of works. Each includes those before.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scale {
    /// Seconds, at most a minute.
    #[default]
    Usual,
    /// 100 million items.
    Full,
    /// A billion items.
    Billion,
}

fn one() -> u32 {
    1
}

/// The contender that is the program of an earlier commit.
pub const BEFORE: &str = "before";

/// A work of one contender.
#[derive(Debug, Clone, Copy)]
pub struct Run<'a> {
    /// The work.
    pub work: &'a Work,
    /// The contender.
    pub contender: &'a str,
    /// The cluster that it needs.
    pub cluster: Option<Size>,
}

impl Work {
    /// The cluster of a contender.
    fn cluster(&self, contender: &str) -> Option<Size> {
        let varied = |option| Some(contender).filter(|_| self.vary.as_deref() == Some(option));
        let counters = varied("counters").and_then(|it| it.parse().ok());
        let partitions = varied("partitions").and_then(|it| it.parse().ok());
        let counters = counters.or(self.counters)?;
        Some(Size {
            counters,
            partitions: partitions.or(self.partitions).unwrap_or(1),
            replicas: self.replicas.unwrap_or(counters),
        })
    }
}

impl Run<'_> {
    /// The names of the work and the contender, as in the results.
    pub fn key(&self) -> String {
        format!("{}/{}", self.work.name, self.contender)
    }

    /// Whether it measures the program of the earlier commit.
    pub fn is_before(&self) -> bool {
        self.contender == BEFORE
    }

    /// Whether the next run is measured in the same rounds, so that their clusters run at the same
    /// time: it needs the same one, or both vary the same setting of it in rounds.
    pub fn is_beside(&self, next: &Self) -> bool {
        let varies = |run: &Self| run.cluster.is_some() && run.work.rounds.is_some();
        match (&self.work.vary, &next.work.vary) {
            (Some(one), Some(other)) if varies(self) && varies(next) => one == other,
            _ => self.cluster == next.cluster,
        }
    }

    /// The tool that it needs in addition to those for building.
    fn needs(&self) -> Option<&'static str> {
        match self.contender {
            _ if self.cluster.is_some() => Some("rabbitmq"),
            _ if self.work.usage.is_some() => Some("chdb"),
            name if name.starts_with("redis") => Some("redis"),
            "postgres" => Some("postgresql"),
            _ => None,
        }
    }
}

impl Plan {
    /// The plan of this program.
    ///
    /// # Errors
    /// The file is wrong.
    pub fn read() -> Result<Self, String> {
        toml::from_str(include_str!("plan.toml")).map_err(|why| why.to_string())
    }

    /// What to run for `rows`; no rows are all. With `against`, an earlier commit is a contender.
    pub fn runs(&self, rows: &[u8], scale: Scale, against: bool) -> Vec<Run<'_>> {
        let mut runs = self.all_runs(rows, scale);
        runs.retain(|run| against || !(run.is_before() || run.work.only_against));
        runs
    }

    fn all_runs(&self, rows: &[u8], scale: Scale) -> Vec<Run<'_>> {
        let mut runs = Vec::new();
        for work in self.works.iter().filter(|work| work.scale <= scale) {
            for (contender, needed_by) in &work.contenders {
                if rows.is_empty() || needed_by.iter().any(|row| rows.contains(row)) {
                    runs.push(Run {
                        work,
                        contender,
                        cluster: work.cluster(contender),
                    });
                }
            }
        }
        runs
    }
}

/// The order in which `runs` are measured, each with its round. `usual` is the number of rounds of
/// a work that has none of its own.
pub fn in_rounds<'a>(runs: &[Run<'a>], usual: u32) -> Vec<(u32, Run<'a>)> {
    let mut order = Vec::new();
    for runs in runs.chunk_by(|a, b| a.work.name == b.work.name) {
        let Some(Run { work, .. }) = runs.first() else {
            continue;
        };
        let unset = if work.vary.is_some() { 1 } else { usual };
        for round in 1..=work.rounds.unwrap_or(unset) {
            let first = order.len();
            order.extend(runs.iter().map(|run| (round, *run)));
            // Such works look for small differences, which being the first could cause too.
            if work.rounds.is_some() && round % 2 == 0 {
                order[first..].reverse();
            }
        }
    }
    order.sort_by_key(|(round, _)| *round);
    order
}

/// The tools that `runs` need.
pub fn needed(runs: &[Run<'_>]) -> Vec<&'static str> {
    ["cc"]
        .into_iter()
        .chain(runs.iter().filter_map(Run::needs))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_row_has_works_and_no_key_comes_twice() {
        let plan = Plan::read().expect("a plan");
        let rows = plan
            .works
            .iter()
            .flat_map(|work| work.contenders.values().flatten());
        assert_eq!(rows.copied().collect::<BTreeSet<u8>>(), (1..=22).collect());
        let keys: Vec<String> = plan
            .runs(&[], Scale::Billion, true)
            .iter()
            .map(Run::key)
            .collect();
        assert_eq!(keys.iter().collect::<BTreeSet<_>>().len(), keys.len());
    }

    #[test]
    fn every_row_with_a_number_has_a_goal_and_measures_what_it_compares() {
        let plan = Plan::read().expect("a plan");
        for row in (1..=9).chain(11..=15).chain(17..=20) {
            assert!(plan.goals.iter().any(|goal| goal.row == row), "{row}");
        }
        for goal in &plan.goals {
            assert!(goal.least.is_none() || goal.most.is_none(), "{}", goal.what);
            let keys: Vec<String> = plan
                .runs(&[goal.row], Scale::Billion, true)
                .iter()
                .map(Run::key)
                .collect();
            for of in goal.to.iter().chain(&goal.minus).chain([&goal.of]) {
                let key = of.split(' ').next().expect("a key").to_owned();
                assert!(keys.contains(&key), "{}: {key}", goal.what);
            }
        }
    }

    #[test]
    fn an_earlier_commit_runs_beside_this_one_if_it_is_asked_for() {
        let plan = Plan::read().expect("a plan");
        let keys = |row, against| -> Vec<String> {
            let runs = plan.runs(&[row], Scale::Usual, against);
            runs.iter().map(Run::key).collect()
        };
        let (before, ours) = (
            "cluster-thousand-16/before",
            "cluster-thousand-16/headcount",
        );
        assert_eq!(keys(7, true), [before, ours]);
        assert_eq!(keys(7, false), [ours]);
        assert_eq!(keys(19, false), ["one-64/headcount"]);
    }

    #[test]
    fn a_work_with_its_own_rounds_alternates_its_contenders() {
        let plan = Plan::read().expect("a plan");
        let rounds = |row| -> Vec<(u32, &str)> {
            let order = in_rounds(&plan.runs(&[row], Scale::Full, false), 2);
            let order = order.iter().map(|(round, run)| (*round, run.contender));
            order.collect()
        };
        let (one, many) = ("1", "1000000");
        assert_eq!(rounds(14)[..4], [(1, one), (1, many), (2, many), (2, one)]);
        assert_eq!(rounds(14).len(), 40);
        assert_eq!(rounds(15), [(1, "headcount")]);
        assert_eq!(rounds(7), [(1, "headcount"), (2, "headcount")]);
    }

    #[test]
    fn no_cluster_takes_turns() {
        let plan = Plan::read().expect("a plan");
        for run in plan.runs(&[], Scale::Billion, true) {
            assert!(!run.work.turns || run.cluster.is_none(), "{}", run.key());
        }
    }

    #[test]
    fn clusters_that_are_compared_run_at_the_same_time() {
        let plan = Plan::read().expect("a plan");
        let runs = plan.runs(&[20], Scale::Full, false);
        let sizes = |runs: &[Run<'_>]| -> BTreeSet<_> {
            let sizes = runs.iter().filter_map(|run| run.cluster);
            let sizes = sizes.map(|it| (it.counters, it.partitions, it.replicas));
            sizes.collect()
        };
        let together: Vec<_> = runs.chunk_by(Run::is_beside).map(sizes).collect();
        let by_counters = [(2, 16, 2), (4, 16, 2), (8, 16, 2)].into();
        assert_eq!(together, [by_counters, [(3, 1, 3), (3, 16, 3)].into()]);
    }

    #[test]
    fn only_what_the_rows_compare_with_is_needed() {
        let plan = Plan::read().expect("a plan");
        let tools = ["cc", "redis", "postgresql", "rabbitmq"];
        let needs = |rows: &[u8]| {
            let needed = needed(&plan.runs(rows, Scale::Full, false));
            tools.map(|tool| needed.contains(&tool))
        };
        assert_eq!(needs(&[]), [true, true, true, true]);
        assert_eq!(needs(&[1, 3]), [true, false, false, false]);
        assert_eq!(needs(&[1, 5]), [true, true, true, false]);
        assert_eq!(needs(&[8]), [true, false, false, true]);
    }
}
