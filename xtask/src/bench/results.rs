//! The measurements, as stored in `results.json`, and their medians and spreads.
//!
//! Invariant: all contenders of a work are from the same run, so that they can be compared.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Version of the file format.
pub const VERSION: u32 = 1;

/// The value of a fact about the machine that is unknown, such as a missing tool's version.
pub const ABSENT: &str = "not there";

/// All measurements of one run of the command.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Results {
    /// Version of the file format.
    pub version: u32,
    /// Description of the machine and its software: names and values in order.
    pub machine: Vec<(String, String)>,
    /// The measured commit.
    pub commit: String,
    /// The command line of the run.
    pub command: String,
    /// Start time in UTC.
    pub started: String,
    /// Duration in seconds, without building.
    pub seconds: u64,
    /// For each work that was measured again later: by which command, at which commit, and
    /// how that run's machine differed from `machine`.
    #[serde(default)]
    pub updates: BTreeMap<String, String>,
    /// All measurements.
    pub runs: Vec<Measured>,
}

/// One measurement.
#[derive(Debug, Serialize, Deserialize)]
pub struct Measured {
    /// The work and the contender, such as `one-64/valkey`.
    pub key: String,
    /// Round, from 1.
    pub round: u32,
    /// Output of the measuring program.
    pub result: Value,
}

impl Measured {
    /// The name of the work, such as `one-64`.
    pub fn work(&self) -> &str {
        self.key.split('/').next().unwrap_or_default()
    }
}

/// One number for each round that has it.
pub type Series = BTreeMap<u32, f64>;

/// What stands in a table for a series.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Summary {
    /// The middle one, or the mean of the two in the middle.
    pub median: f64,
    /// The least.
    pub min: f64,
    /// The greatest.
    pub max: f64,
}

impl Summary {
    /// The median, with the range if its ends read differently.
    pub fn written(self, median: impl Fn(f64) -> String, end: impl Fn(f64) -> String) -> String {
        let median = median(self.median);
        let min = end(self.min);
        let max = end(self.max);
        if min == max {
            median
        } else {
            format!("{median} ({min}–{max})")
        }
    }
}

impl Results {
    /// Replaces the works that a `later` run has repeated with all their contenders.
    pub fn updated(mut self, later: Self) -> Self {
        let Self {
            machine,
            command,
            commit,
            mut runs,
            ..
        } = later;
        let is_repeated = |old: &Measured| runs.iter().any(|new| new.key == old.key);
        let kept = self.runs.iter().filter(|old| !is_repeated(old));
        let kept = Vec::from_iter(kept.map(|old| old.work().to_owned()));
        let is_kept = |run: &Measured| kept.iter().any(|work| work == run.work());
        self.runs.retain(is_kept);
        runs.retain(|new| !is_kept(new));
        let mut origin = format!("`{command}` at commit `{commit}`");
        // A tool that the later run lacked had no part in its figures.
        let differs = |fact: &&(String, String)| fact.1 != ABSENT && !self.machine.contains(fact);
        let differences = list_facts(machine.iter().filter(differs));
        if !differences.is_empty() {
            origin += &format!(", with {differences}");
        }
        for new in &runs {
            self.updates.insert(new.work().to_owned(), origin.clone());
        }
        self.runs.extend(runs);
        self
    }

    /// Reads a file that [`Self::write`] wrote.
    ///
    /// # Errors
    /// It can't be read or has another version.
    pub fn read(path: &Path) -> Result<Self, String> {
        let text = fs::read_to_string(path).map_err(|why| why.to_string());
        let results = text
            .and_then(|text| serde_json::from_str::<Self>(&text).map_err(|why| why.to_string()));
        match results {
            Ok(results) if results.version == VERSION => Ok(results),
            Ok(results) => Err(format!(
                "{} has version {}",
                path.display(),
                results.version
            )),
            Err(why) => Err(format!("can't read {}: {why}", path.display())),
        }
    }

    /// Writes the results to `path`.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn write(&self, path: &Path) -> Result<(), String> {
        let text = serde_json::to_string_pretty(self).map_err(|why| why.to_string())?;
        // An interruption must not cost the earlier content.
        let new = path.with_extension("new");
        let written = fs::write(&new, text + "\n").and_then(|()| fs::rename(&new, path));
        written.map_err(|why| format!("can't write {}: {why}", path.display()))
    }

    /// Whether a round of `key` is measured.
    pub fn has(&self, key: &str, round: u32) -> bool {
        (self.runs.iter()).any(|run| run.key == key && run.round == round)
    }

    /// Notes a measurement, in place of an earlier one of that round.
    pub fn add(&mut self, key: &str, round: u32, result: Value) {
        self.runs.retain(|run| run.key != key || run.round != round);
        let key = key.to_owned();
        self.runs.push(Measured { key, round, result });
    }

    /// The number of every round of `of`: a key and a field, `items_per_s` if there is none.
    pub fn series(&self, of: &str) -> Series {
        let (key, field) = of.split_once(' ').unwrap_or((of, "items_per_s"));
        let runs = self.runs.iter().filter(|run| run.key == key);
        let number = |run: &Measured| run.result.pointer(&format!("/{field}"))?.as_f64();
        runs.filter_map(|run| Some((run.round, number(run)?)))
            .collect()
    }

    /// The text that `of`, a key and a field, has in the first round, if the field is a text.
    pub fn text(&self, of: &str) -> Option<&str> {
        let (key, field) = of.split_once(' ')?;
        let run = self.runs.iter().find(|run| run.key == key)?;
        run.result.pointer(&format!("/{field}"))?.as_str()
    }
}

/// Facts about a machine as text, such as `cores 2, Rust 1.95.0`.
pub fn list_facts<'a>(facts: impl Iterator<Item = &'a (String, String)>) -> String {
    Vec::from_iter(facts.map(|(name, value)| format!("{name} {value}"))).join(", ")
}

/// Sums up a series; none is of no rounds.
pub fn summary(series: &Series) -> Option<Summary> {
    let mut values: Vec<f64> = series.values().copied().collect();
    values.sort_by(f64::total_cmp);
    let last = values.len().checked_sub(1)?;
    let middle = values.len() / 2;
    Some(Summary {
        median: f64::midpoint(values[last / 2], values[middle]),
        min: values[0],
        max: values[last],
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_works_that_were_repeated_whole_are_replaced() {
        let [old, new] =
            [(1, &["a/us", "a/peer", "b/us"][..]), (2, &["a/us", "b/us"])].map(|(value, keys)| {
                let mut results = Results::default();
                keys.iter()
                    .for_each(|key| results.add(key, 1, value.into()));
                results
            });
        let updated = old.updated(new);
        let runs = updated
            .runs
            .iter()
            .map(|run| format!("{} {}", run.key, run.result));
        assert_eq!(Vec::from_iter(runs), ["a/us 1", "a/peer 1", "b/us 2"]);
        assert!(updated.updates.keys().eq(["b"]));
    }

    #[test]
    fn a_later_run_names_how_its_machine_differs() {
        let run = |processor: &str, valkey: &str| {
            let facts = [("processor", processor), ("cores", "2"), ("Valkey", valkey)];
            let mut results = Results {
                machine: facts
                    .map(|(name, value)| (name.into(), value.into()))
                    .into(),
                commit: "abc".into(),
                ..Results::default()
            };
            results.add("a/us", 1, 1.into());
            results
        };
        for (later, end) in [
            (run("Xeon", "9"), "`abc`"),
            (run("Xeon", ABSENT), "`abc`"),
            (run("EPYC", "10"), "`abc`, with processor EPYC, Valkey 10"),
        ] {
            let origin = &run("Xeon", "9").updated(later).updates["a"];
            assert!(origin.ends_with(end), "{origin}");
        }
    }

    fn series(values: &[f64]) -> Series {
        (1..).zip(values.iter().copied()).collect()
    }

    #[test]
    fn a_series_has_a_number_for_each_round() {
        let mut results = Results::default();
        results.add("a/x", 1, json!({"latency_us": {"p99": 7}}));
        results.add("a/x", 2, json!({"latency_us": null}));
        results.add("a/y", 1, json!({"latency_us": {"p99": 9}}));
        assert_eq!(
            results.series("a/x latency_us/p99"),
            Series::from([(1, 7.0)])
        );
    }

    #[test]
    fn the_median_is_in_the_middle() {
        let odd = summary(&series(&[3.0, 1.0, 2.0])).expect("three");
        assert_eq!((odd.median, odd.min, odd.max), (2.0, 1.0, 3.0));
        let even = summary(&series(&[4.0, 1.0, 2.0, 3.0])).expect("four");
        assert_eq!(even.median, 2.5);
        assert_eq!(summary(&series(&[])), None);
    }
}
