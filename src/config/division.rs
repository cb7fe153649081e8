//! The settings that divide a cluster: its counters, partitions and replicas.
//!
//! Invariant: all nodes with the same settings derive the same replicas, whether the counters come
//! from the setting `counters` or from the file.

use clap::Args;
use headcount_units::whole;

use super::InvalidSetting;
use super::values::{self, FromFile, Maybe};
use headcount_model::{
    BYTE_ORDER_MARK, CounterHistory, CounterName, FirstPlacement, Holders, Partition, Partitioning,
};

/// Maximum number of partitions. A coordinator has a few connections to the broker for each.
const PARTITIONS_MAX: u64 = 64;

/// Maximum number of replicas of a partition. The broker stores each item as often.
const REPLICAS_MAX: u64 = 16;

/// Maximum size of the file with the counters, in bytes.
const COUNTERS_FILE_BYTES_MAX: u64 = 1 << 20;

/// How a cluster is divided.
#[derive(Debug, Clone, Args)]
pub struct DivisionArgs {
    /// Names of the counters that must receive every item, separated by commas; others may join.
    /// With several partitions, all nodes need the names of all counters, and later changes follow
    /// the first names, as in c1,c2,c3,+c4,-c1.
    #[arg(long, env, value_name = "NAMES", default_value = "",
          value_parser = values::counters_or_none)]
    counters: CounterHistory,
    /// File with those names, for several partitions. Running nodes follow the changes that
    /// headcount placement apply appends to it.
    #[arg(long, env, value_name = "FILE", default_value = "",
          value_parser = values::from_file(counters_file))]
    counters_file: FromFile<CounterHistory>,
    /// Into how many partitions.
    #[command(flatten)]
    pub count: PartitionsArgs,
    /// Number of counters that hold each of several partitions; the same on all nodes, and fixed
    /// like partitions.
    #[arg(long, env, value_name = "N", default_value = "3",
          value_parser = whole::<usize>(1..=REPLICAS_MAX))]
    pub replicas: usize,
    /// Where partitions lie at first: balanced, or neighbours (each on a counter and the next
    /// ones); the same on all nodes, and fixed like partitions.
    #[arg(long, env, value_name = "RULE", default_value = "balanced", value_parser = placement)]
    pub placement: FirstPlacement,
}

/// The number of partitions.
#[derive(Debug, Clone, Copy, Args)]
pub struct PartitionsArgs {
    /// Number of partitions, which share the items; fixed with the first start, and the same on all
    /// nodes. With 1, each counter of a cluster holds all items. With auto, serve keeps those of
    /// its data directory, or begins with one for two cores.
    #[arg(long, env, value_name = "N", default_value = "1", value_parser = partitions_or_auto)]
    pub partitions: Maybe<Partitioning>,
}

/// Parses a number of partitions.
///
/// # Errors
/// What the text must be.
pub fn partitions(text: &str) -> Result<Partitioning, String> {
    let count = whole(1..=PARTITIONS_MAX)(text)?;
    Partitioning::new(count).ok_or_else(|| "not a number of partitions".to_owned())
}

fn partitions_or_auto(text: &str) -> Result<Option<Partitioning>, String> {
    (text != "auto").then(|| partitions(text)).transpose()
}

fn placement(text: &str) -> values::Parsed<FirstPlacement> {
    match text {
        "balanced" => Ok(FirstPlacement::Balanced),
        "neighbours" | "neighbors" => Ok(FirstPlacement::Neighbours),
        _ => Err("it must be balanced or neighbours"),
    }
}

/// Reads the file with the counters, if `path` is not empty.
fn counters_file(path: &str) -> Result<CounterHistory, String> {
    if path.is_empty() {
        return Ok(CounterHistory::default());
    }
    let size = std::fs::metadata(path).map_err(|error| error.to_string())?;
    if size.len() > COUNTERS_FILE_BYTES_MAX {
        return Err("it is too large for names of counters".to_owned());
    }
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    counters_in(&text).ok_or_else(|| {
        "it must have the distinct names of the first counters and then each change, separated by \
         commas or lines, such as c1,c2,c3,+c4,-c1"
            .to_owned()
    })
}

/// Parses the text of that file, in which `#` begins a comment.
fn counters_in(text: &str) -> Option<CounterHistory> {
    let lines = text.trim_start_matches(BYTE_ORDER_MARK).lines();
    let lines = lines.filter_map(|line| line.split('#').next());
    let words = lines.flat_map(|line| line.split(',')).map(str::trim);
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let history = values::counters_or_none(&words.join(",")).ok();
    history.filter(|_| !words.is_empty())
}

impl DivisionArgs {
    /// The counters, and their changes.
    #[must_use]
    pub fn counters(&self) -> &CounterHistory {
        match self.counters_file() {
            Some(_) => &self.counters_file.content,
            None => &self.counters,
        }
    }

    /// The path of the file with the counters, if they are in one.
    #[must_use]
    pub fn counters_file(&self) -> Option<&str> {
        Some(self.counters_file.path.as_str()).filter(|path| !path.is_empty())
    }

    /// What that file has now.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read_counters_file(&self) -> Result<CounterHistory, String> {
        counters_file(&self.counters_file.path)
    }

    /// The same settings after further changes of the counters.
    ///
    /// # Errors
    /// Why a cluster with these settings can't have that history.
    pub fn continued(&self, history: CounterHistory) -> Result<Self, String> {
        if !history.continues(self.counters()) {
            return Err(format!(
                "the counters were {} and are {history} now: put back what was there, and only \
                 append to it",
                self.counters()
            ));
        }
        let mut next = self.clone();
        match self.counters_file() {
            Some(_) => next.counters_file.content = history,
            None => next.counters = history,
        }
        match next.check() {
            Ok(()) => Ok(next),
            Err(InvalidSetting { key, fault }) => Err(format!("{key} does not fit: {fault}")),
        }
    }

    /// How the items are partitioned.
    #[must_use]
    pub fn partitioning(&self) -> Partitioning {
        self.count.partitions.unwrap_or(Partitioning::SINGLE)
    }

    /// Whether each counter holds a part of the items only.
    #[must_use]
    pub fn are_several(&self) -> bool {
        self.partitioning().only().is_none()
    }

    /// Who holds each of several partitions, and who did before.
    #[must_use]
    pub fn holders(&self) -> Vec<Holders> {
        let history = self.counters();
        history.holders(self.partitioning(), self.replicas, self.placement)
    }

    /// Checks that each counter holds a partition, and that its replicas can be named.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        let invalid = |key, fault| Err(InvalidSetting { key, fault });
        if self.count.partitions.is_none() {
            let fault = "it must be a number in a cluster, the same on all nodes";
            return invalid("partitions", fault);
        }
        if self.counters_file().is_some() && self.counters != CounterHistory::default() {
            return invalid("counters", "it must not be set together with counters-file");
        }
        if !self.are_several() {
            let fault = "it needs several partitions; with one, set counters";
            return self
                .counters_file()
                .map_or(Ok(()), |_| invalid("counters-file", fault));
        }
        let (counters, holders) = (self.counters().present(), self.holders());
        let holds = |counter| holders.iter().any(|it| it.present.contains_key(counter));
        if !counters.iter().all(holds) {
            let fault = "it must be so large that each counter holds one: at least the number of \
                         counters, divided by replicas if the placement is balanced";
            return invalid("partitions", fault);
        }
        let last = Partition(self.partitioning().count() - 1);
        let changes = self.counters().changes().len();
        let is_short = |counter: &CounterName| counter.in_partition(last, changes).is_some();
        match counters.iter().all(is_short) {
            true => Ok(()),
            false => invalid(
                "counters",
                "with several partitions, names may have 55 characters",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_counters_may_have_lines_and_comments() {
        let text = "\u{feff}# founded\r\nc1, c2,\r\nc3\r\n\r\n+c4 # more items\r\n-c1";
        assert_eq!(counters_in(text), CounterHistory::parse("c1,c2,c3,+c4,-c1"));
        for invalid in ["", "# c1\n", "c1 c2", "c1\n-c2", "local"] {
            assert_eq!(counters_in(invalid), None, "{invalid}");
        }
    }
}
