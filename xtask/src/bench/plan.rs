//! The works and tables of `plan.toml`.
//!
//! Invariant: within a round, all contenders of a work run once, one after the other, so that a
//! slow phase of the machine does not affect only one of them.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::results::Results;
use crate::cluster::Size;

/// The contents of `plan.toml`, which describes the fields.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// All works, in the order in which they run.
    #[serde(rename = "work")]
    pub works: Vec<Work>,
    /// The tables of the manual.
    #[serde(rename = "table")]
    pub tables: Vec<Table>,
    /// The chart of figures by size.
    #[serde(default)]
    pub chart: Chart,
}

/// Panels that show how figures change with the number of readings.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Chart {
    /// The works, from the smallest to the largest.
    pub works: Vec<String>,
    /// The names and keys of Headcount and its peer.
    pub contenders: [(String, String); 2],
    pub panels: Vec<Panel>,
}

/// A panel of the chart.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Panel {
    pub what: String,
    pub field: String,
}

/// Figures that a page shows.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    pub name: String,
    #[serde(default)]
    pub head: String,
    #[serde(default)]
    pub ahead: bool,
    pub reference: Option<String>,
    pub baseline: Option<String>,
    pub columns: Vec<(String, String)>,
    pub lines: Vec<Line>,
}

/// A line of a table.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Line {
    pub what: String,
    of: String,
}

impl Line {
    /// The work, contender and field of the cell in the column with this key.
    pub fn of(&self, key: &str) -> String {
        self.of.replace('*', key)
    }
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
    #[serde(default = "thousand")]
    pub tenants: u32,
    pub ids: Option<u64>,
    #[serde(default)]
    pub uuids: bool,
    pub counters: Option<usize>,
    pub vary: Option<String>,
    #[serde(default)]
    pub scale: Scale,
    pub rounds: Option<u32>,
    #[serde(default)]
    pub backups: bool,
    #[serde(default)]
    pub files: bool,
    pub half: Option<String>,
    pub usage: Option<String>,
    /// The script there, if it is not `usage.py`.
    pub script: Option<String>,
    environment: Option<String>,
    #[serde(default)]
    broker: bool,
    pub contenders: BTreeMap<String, Vec<u8>>,
}

/// The sizes of runs. Each includes those before.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scale {
    /// One node against Valkey and Kvrocks.
    Headline,
    /// All figures of the manual.
    #[default]
    Full,
    /// Also what no page shows, such as the engine with a billion items.
    Extra,
}

fn one() -> u32 {
    1
}

const fn thousand() -> u32 {
    1_000
}

/// The contenders of a default run.
const HEADLINE: [&str; 3] = ["headcount", "valkey", "kvrocks"];

/// The contenders beside a cluster: a Valkey primary with two replicas, whose requests wait for one
/// of them or for none, and its broker alone.
pub const REPLICATED: &str = "valkey-replicas";
pub const ASYNCHRONOUS: &str = "valkey-async";
pub const BROKER: &str = "rabbitmq";

/// The number of counters that hold an item in a cluster whose size varies.
const REPLICAS: usize = 3;

/// The requests of a load generator.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    pub connections: u32,
    /// Items in a request.
    pub items: u32,
    pub tenants: u32,
    pub uuids: bool,
}

impl Load {
    /// What is posted to the same tenants once they are filled.
    pub fn single_items(self) -> Self {
        Self {
            connections: 64,
            items: 1,
            ..self
        }
    }
}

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
    /// The values of `--rows` that select any of its contenders.
    pub fn rows(&self) -> BTreeSet<u8> {
        self.contenders.values().flatten().copied().collect()
    }

    /// The tool whose Python runs its script.
    pub fn environment(&self) -> &str {
        self.environment.as_deref().unwrap_or("chdb")
    }

    /// Its requests.
    pub fn load(&self) -> Load {
        Load {
            connections: self.connections,
            items: self.items,
            tenants: self.tenants,
            uuids: self.uuids,
        }
    }

    /// Whether its store is killed and stays, so that the next work can open it.
    pub fn leaves_a_store(&self) -> bool {
        self.options.contains("--kill-after")
    }

    /// The cluster of a contender: each counter holds one replica of one partition.
    fn cluster(&self, contender: &str) -> Option<Size> {
        let counters = match self.vary.as_deref() {
            Some("counters") => contender.parse().ok()?,
            _ => self.counters?,
        };
        Some(Size {
            counters,
            partitions: u16::try_from(counters / REPLICAS).ok()?.max(1),
            replicas: REPLICAS,
        })
    }
}

impl<'a> Run<'a> {
    /// The names of the work and the contender, as in the results.
    pub fn key(&self) -> String {
        format!("{}/{}", self.work.name, self.contender)
    }

    /// The cluster that it shares with the works next to it. One that is filled is not shared.
    pub fn shared_cluster(&self) -> Option<Size> {
        self.cluster.filter(|_| self.work.ids.is_none())
    }

    /// Whether its script starts a cluster, and so needs an empty broker.
    pub fn needs_empty_broker(&self) -> bool {
        self.work.broker && self.contender != "postgres"
    }

    /// The tools that its work and its contender need in addition to those for building.
    fn needs(&self) -> [Option<&'a str>; 4] {
        let of_work = match self.work {
            work if work.usage.is_some() => Some(work.environment()),
            work => work.files.then_some("file-tools"),
        };
        let of_contender = match self.contender {
            "valkey" | "kvrocks" | REPLICATED | ASYNCHRONOUS => Some("peers"),
            "postgres" => Some("postgresql"),
            _ => None,
        };
        let has_broker = self.cluster.is_some() || self.needs_empty_broker();
        // The system's Erlang controls the broker.
        let [erlang, broker] = ["rabbitmq", "rabbitmq-4"].map(|it| has_broker.then_some(it));
        [erlang, broker, of_work, of_contender]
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

    /// The table with this name.
    ///
    /// # Errors
    /// There is none.
    pub fn table(&self, name: &str) -> Result<&Table, String> {
        let table = self.tables.iter().find(|table| table.name == name);
        table.ok_or_else(|| format!("plan.toml has no table {name}"))
    }

    /// What to run for `rows`, or else for all rows of `scale`.
    ///
    /// # Errors
    /// There is no such row.
    pub fn runs(&self, rows: &[u8], scale: Scale) -> Result<Vec<Run<'_>>, String> {
        let has = |row: &&u8| self.works.iter().any(|work| work.rows().contains(*row));
        if let Some(row) = rows.iter().find(|row| !has(row)) {
            return Err(format!("xtask/src/bench/plan.toml has no row {row}"));
        }
        let mut runs = Vec::new();
        for work in &self.works {
            for (contender, needed_by) in &work.contenders {
                let is_wanted = match rows {
                    [] if scale == Scale::Headline => {
                        work.scale == scale && HEADLINE.contains(&contender.as_str())
                    }
                    [] => work.scale <= scale,
                    rows => needed_by.iter().any(|row| rows.contains(row)),
                };
                runs.extend(is_wanted.then(|| Run {
                    work,
                    contender,
                    cluster: work.cluster(contender),
                }));
            }
        }
        Ok(runs)
    }
}

/// The order in which `runs` are measured, each with its round. `asked` is the number of rounds of
/// all works, if it was given.
pub fn in_rounds<'a>(runs: &[Run<'a>], asked: Option<u32>) -> Vec<(u32, Run<'a>)> {
    let mut order = Vec::new();
    for runs in runs.chunk_by(|a, b| a.work.name == b.work.name) {
        let own = runs.first().and_then(|run| run.work.rounds);
        for round in 1..=asked.or(own).unwrap_or(1) {
            let first = order.len();
            order.extend(runs.iter().map(|run| (round, *run)));
            // No contender is always the first.
            if round % 2 == 0 {
                order[first..].reverse();
            }
        }
    }
    order.sort_by_key(|(round, _)| *round);
    order
}

/// What is left of `order` after `results`. A round of a work is repeated as a whole, and so is the
/// work before it if that leaves a store to open.
pub fn remaining<'a>(order: &[(u32, Run<'a>)], results: &Results) -> Vec<(u32, Run<'a>)> {
    let rounds = order.chunk_by(|a, b| a.0 == b.0 && a.1.work.name == b.1.work.name);
    let mut left = Vec::new();
    let mut is_next_left = false;
    for runs in rounds.rev() {
        is_next_left = runs.iter().any(|(round, run)| {
            !results.has(&run.key(), *round) || (is_next_left && run.work.leaves_a_store())
        });
        if is_next_left {
            left.extend(runs.iter().rev().copied());
        }
    }
    left.reverse();
    left
}

/// The tools that `runs` need.
pub fn needed<'a>(runs: &[Run<'a>]) -> Vec<&'a str> {
    ["cc"]
        .into_iter()
        .chain(runs.iter().flat_map(Run::needs).flatten())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(plan: &Plan, rows: &[u8], scale: Scale) -> Vec<String> {
        let runs = plan.runs(rows, scale).expect("rows");
        runs.iter().map(Run::key).collect()
    }

    fn key(of: &str) -> String {
        of.split(' ').next().expect("a key").to_owned()
    }

    #[test]
    fn no_key_comes_twice_and_an_unknown_row_is_an_error() {
        let plan = Plan::read().expect("a plan");
        let keys = keys(&plan, &[], Scale::Extra);
        assert_eq!(keys.iter().collect::<BTreeSet<_>>().len(), keys.len());
        assert!(plan.runs(&[200], Scale::Full).is_err());
    }

    #[test]
    fn a_full_run_measures_the_first_column_of_every_table() {
        let plan = Plan::read().expect("a plan");
        let keys = keys(&plan, &[], Scale::Full);
        for table in &plan.tables {
            for line in &table.lines {
                let of = line.of(&table.columns[0].1);
                assert!(keys.contains(&key(&of)), "{}: {of}", table.name);
            }
        }
    }

    #[test]
    fn a_full_run_measures_nothing_that_no_page_shows() {
        let plan = Plan::read().expect("a plan");
        let lines = Vec::from_iter(plan.tables.iter().flat_map(|table| &table.lines));
        for run in plan.runs(&[], Scale::Full).expect("rows") {
            let work = format!("{}/", run.work.name);
            assert!(
                lines.iter().any(|line| line.of.starts_with(&work)),
                "{work}"
            );
        }
    }

    #[test]
    fn contenders_alternate() {
        let plan = Plan::read().expect("a plan");
        let order = in_rounds(&plan.runs(&[20], Scale::Full).expect("a row"), Some(2));
        let order = order.iter().map(|(round, run)| (*round, run.contender));
        let expected = [(1, "12"), (1, "3"), (1, "6"), (2, "6"), (2, "3"), (2, "12")];
        assert_eq!(order.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_resumed_run_repeats_whole_rounds_and_the_store_that_one_opens() {
        let plan = Plan::read().expect("a plan");
        let order = in_rounds(&plan.runs(&[1], Scale::Full).expect("a row"), None);
        let all: Vec<String> = order.iter().map(|(_, run)| run.key()).collect();
        assert_eq!(all[2..], ["engine-100m/headcount", "open-100m/headcount"]);
        let mut results = Results::default();
        for (key, first_left) in all.iter().zip([0, 2, 2, 4]) {
            results.add(key, 1, serde_json::Value::Null);
            let left = remaining(&order, &results);
            let left: Vec<String> = left.iter().map(|(_, run)| run.key()).collect();
            assert_eq!(left, all[first_left..], "after {key}");
        }
    }

    #[test]
    fn each_cluster_of_the_capacity_row_is_new_and_has_three_replicas() {
        let plan = Plan::read().expect("a plan");
        let runs = plan.runs(&[20], Scale::Full).expect("a row");
        assert!(runs.iter().all(|run| run.shared_cluster().is_none()));
        let sizes = runs.iter().filter_map(|run| run.cluster);
        let sizes = sizes.map(|size| (size.counters, size.partitions, size.replicas));
        let expected = [(3, 1, 3), (6, 2, 3), (12, 4, 3)];
        assert_eq!(sizes.collect::<BTreeSet<_>>(), expected.into());
    }

    #[test]
    fn only_what_the_rows_compare_with_is_needed() {
        let plan = Plan::read().expect("a plan");
        let tools = ["cc", "peers", "postgresql", "rabbitmq"];
        let needs = |rows: &[u8], scale| {
            let needed = needed(&plan.runs(rows, scale).expect("rows"));
            tools.map(|tool| needed.contains(&tool))
        };
        assert_eq!(needs(&[], Scale::Full), [true, true, true, true]);
        assert_eq!(needs(&[], Scale::Headline), [true, true, false, false]);
        assert_eq!(needs(&[1, 3], Scale::Headline), [true, false, false, false]);
        assert_eq!(needs(&[8], Scale::Headline), [true, false, false, true]);
        assert_eq!(needs(&[28], Scale::Headline), [true, false, true, false]);
        assert_eq!(needs(&[29], Scale::Headline), [true, true, false, true]);
        let script_on_cluster = plan.runs(&[33], Scale::Headline).expect("a row");
        let tools = BTreeSet::from_iter(needed(&script_on_cluster));
        assert_eq!(
            tools,
            ["cc", "rabbitmq", "rabbitmq-4", "chdb", "postgresql"].into()
        );
        let billing = plan.runs(&[36], Scale::Headline).expect("a row");
        let tools = BTreeSet::from_iter(needed(&billing));
        assert_eq!(tools, ["cc", "billing", "postgresql"].into());
    }
}
