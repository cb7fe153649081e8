//! The settings that divide a cluster: its counters, partitions and replicas.
//!
//! Invariant: nodes with the same settings derive the same replicas, whether the counter list comes
//! from `counters`, the file or a coordinator. An explicit setting is never overridden.

use clap::Args;
use headcount_model::plural::counted;
use headcount_units::whole;

use super::InvalidSetting;
use super::values::{self, FromFile, Maybe, optional};
use headcount_model::{BYTE_ORDER_MARK, Partition, Partitioning};
use headcount_replication::{CounterHistory, CounterName, Division, FirstPlacement};

/// Maximum number of partitions. A coordinator has a few connections to the broker for each.
const PARTITIONS_MAX: u64 = 256;

/// Maximum number of replicas of a partition. The broker stores each item once per replica.
const REPLICAS_MAX: u64 = 16;

/// The number of replicas of a partition, unless it is set.
const REPLICAS_DEFAULT: usize = 3;

/// Maximum size of the file with the counters, in bytes.
const COUNTERS_FILE_BYTES_MAX: u64 = 1 << 20;

/// How a cluster is divided.
#[derive(Debug, Clone, Args)]
pub(crate) struct DivisionArgs {
    /// Comma-separated counter names. With one partition, list the counters that must receive every
    /// item; others may join. With several partitions, list all initial counters, then each
    /// addition or removal, as in c1,c2,c3,+c4,-c1. A node without this list learns it from a
    /// coordinator.
    #[arg(long, env, value_name = "NAMES", default_value = "",
          value_parser = values::counters_or_none)]
    counters: CounterHistory,
    /// File containing the list of counters, for a cluster with several partitions. Running nodes
    /// pick up the changes that headcount placement apply appends.
    #[arg(long, env, value_name = "FILE", default_value = "",
          value_parser = values::from_file(counters_file))]
    counters_file: FromFile<CounterHistory>,
    /// The partition count.
    #[command(flatten)]
    count: PartitionsArgs,
    /// Number of counters that hold each partition, if there are several partitions. Fixed at the
    /// first start. Defaults to 3, unless learned from a coordinator.
    #[arg(long, env, value_name = "N", default_value = "", value_parser = optional(replicas))]
    replicas: Maybe<usize>,
    /// How partitions are first assigned to counters: balanced, or neighbours (to counters that are
    /// adjacent by name). Fixed at the first start. Defaults to balanced, unless learned from a
    /// coordinator.
    #[arg(long, env, value_name = "RULE", default_value = "", value_parser = optional(placement))]
    placement: Maybe<FirstPlacement>,
}

/// The number of partitions.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct PartitionsArgs {
    /// Number of partitions (shards). Fixed at the first start. Defaults to 1, unless learned from
    /// a coordinator. With 1, every counter holds all items. For serve, auto gives a new data
    /// directory one partition per two cores (at most 8), and keeps an existing directory's number.
    #[arg(long, env, value_name = "N", default_value = "",
          value_parser = optional(partitions_or_auto))]
    partitions: Maybe<Option<Partitioning>>,
}

impl PartitionsArgs {
    /// The partitions; `None` if they are `auto`.
    pub(crate) fn fixed(self) -> Option<Partitioning> {
        self.partitions.unwrap_or(Some(Partitioning::SINGLE))
    }
}

/// Parses a number of partitions.
///
/// # Errors
/// The text is not a number in the allowed range.
pub(crate) fn partitions(text: &str) -> Result<Partitioning, String> {
    let count = whole(1..=PARTITIONS_MAX)(text)?;
    Partitioning::new(count).ok_or_else(|| "not a number of partitions".to_owned())
}

fn partitions_or_auto(text: &str) -> Result<Option<Partitioning>, String> {
    (text != "auto").then(|| partitions(text)).transpose()
}

fn replicas(text: &str) -> Result<usize, String> {
    whole(1..=REPLICAS_MAX)(text)
}

fn placement(text: &str) -> values::ParsedSetting<FirstPlacement> {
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

/// Parses the counters file, in which `#` begins a comment.
fn counters_in(text: &str) -> Option<CounterHistory> {
    let lines = text.trim_start_matches(BYTE_ORDER_MARK).lines();
    let lines = lines.filter_map(|line| line.split('#').next());
    let words = lines.flat_map(|line| line.split(',')).map(str::trim);
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let history = values::counters_or_none(&words.join(",")).ok();
    history.filter(|_| !words.is_empty())
}

/// The flags that give `division`, for messages.
pub(crate) fn flags_of(division: &Division) -> String {
    format!(
        "--partitions {} --replicas {} --placement {} --counters {}",
        division.partitioning.count(),
        division.replicas,
        format!("{:?}", division.placement).to_lowercase(),
        division.counters
    )
}

impl DivisionArgs {
    /// The counters, and their changes.
    pub(crate) fn counters(&self) -> &CounterHistory {
        match self.counters_file() {
            Some(_) => &self.counters_file.content,
            None => &self.counters,
        }
    }

    /// The path of the counters file, if configured.
    pub(crate) fn counters_file(&self) -> Option<&str> {
        Some(self.counters_file.path.as_str()).filter(|path| !path.is_empty())
    }

    /// Rereads the counters file.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub(crate) fn read_counters_file(&self) -> Result<CounterHistory, String> {
        counters_file(&self.counters_file.path)
    }

    /// The same settings after further changes of the counters.
    ///
    /// # Errors
    /// `history` does not extend the current history, or is invalid with these settings.
    pub(crate) fn continued(&self, history: CounterHistory) -> Result<Self, String> {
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
        next.checked()
    }

    /// How the items are partitioned.
    pub(crate) fn partitioning(&self) -> Partitioning {
        self.count.fixed().unwrap_or(Partitioning::SINGLE)
    }

    /// Whether each counter holds a part of the items only.
    pub(crate) fn are_several(&self) -> bool {
        self.partitioning().only().is_none()
    }

    /// These settings, with defaults filled in.
    pub(crate) fn whole(&self) -> Division {
        Division {
            partitioning: self.partitioning(),
            replicas: self.replicas.unwrap_or(REPLICAS_DEFAULT),
            placement: self.placement.unwrap_or_default(),
            counters: self.counters().clone(),
        }
    }

    /// Whether the counters are set, by name or by a file.
    pub(crate) fn has_counters(&self) -> bool {
        *self.counters() != CounterHistory::default()
    }

    /// Whether the counters are set by name, so that they don't change while the node runs.
    pub(crate) fn has_fixed_counters(&self) -> bool {
        self.has_counters() && self.counters_file().is_none()
    }

    /// Whether the partition count is explicitly set to one.
    pub(crate) fn is_undivided(&self) -> bool {
        self.count.partitions.is_some() && !self.are_several()
    }

    /// Whether a counter needs nothing from its coordinators to start.
    pub(crate) fn is_sufficient(&self) -> bool {
        self.is_undivided() || self.are_several() && self.has_counters() && self.replicas.is_some()
    }

    /// Fills in unset settings from `cluster`.
    ///
    /// # Errors
    /// A setting conflicts with the cluster's.
    pub(crate) fn following(&self, cluster: &Division) -> Result<Self, String> {
        let count = u64::from(cluster.partitioning.count());
        if count > PARTITIONS_MAX || cluster.replicas as u64 > REPLICAS_MAX {
            return Err(
                "this cluster has more partitions or replicas than this release".to_owned(),
            );
        }
        let mut next = self.clone();
        next.count
            .partitions
            .get_or_insert(Some(cluster.partitioning));
        next.replicas.get_or_insert(cluster.replicas);
        next.placement.get_or_insert(cluster.placement);
        if !self.has_counters() {
            next.counters = cluster.counters.clone();
        }
        next.agrees_with(cluster)?;
        next.checked()
    }

    /// The settings for a restore. Unset settings are filled in from the backup's, `kept`.
    ///
    /// # Errors
    /// Which setting is missing, or does not fit.
    pub(crate) fn restoring(
        &self,
        of: Partitioning,
        kept: Option<Division>,
    ) -> Result<Self, String> {
        let mut next = self.clone();
        if *next.count.partitions.get_or_insert(Some(of)) != Some(of) {
            return Err(format!(
                "it has {}: leave out --partitions; headcount repartition changes their number",
                counted(of.count(), "partition")
            ));
        }
        if let Some(kept) = kept {
            next.replicas.get_or_insert(kept.replicas);
            next.placement.get_or_insert(kept.placement);
            if !self.has_counters() {
                next.counters = kept.counters;
            }
        }
        if next.are_several() && !next.has_counters() {
            let why = "it names no counters: set --counters and --replicas as on the coordinators";
            return Err(why.to_owned());
        }
        next.checked()
    }

    /// Checks that these settings match `cluster`. Either side may lack the latest counter changes.
    ///
    /// # Errors
    /// The settings differ. The message gives the cluster's settings.
    pub(crate) fn agrees_with(&self, cluster: &Division) -> Result<(), String> {
        let own = self.whole();
        let theirs = &cluster.counters;
        let agrees = (own.partitioning, own.replicas, own.placement)
            == (cluster.partitioning, cluster.replicas, cluster.placement)
            && (own.counters.continues(theirs) || theirs.continues(&own.counters));
        if agrees {
            Ok(())
        } else {
            Err(format!(
                "this cluster has {}: set the same, or leave them out",
                flags_of(cluster)
            ))
        }
    }

    /// The same settings in a cluster with one partition.
    ///
    /// # Errors
    /// Which setting does not fit such a cluster.
    pub(crate) fn undivided(&self) -> Result<Self, String> {
        if self.are_several() {
            Err("this cluster has one partition: leave out --partitions".to_owned())
        } else {
            self.clone().checked()
        }
    }

    /// The same settings for a counter that does not follow its cluster.
    ///
    /// # Errors
    /// Which setting is missing, or does not fit the defaults of the others.
    pub(crate) fn with_defaults(&self) -> Result<Self, String> {
        if self.are_several() && !self.has_counters() {
            Err("set counters and replicas as on the coordinators".to_owned())
        } else {
            self.clone().checked()
        }
    }

    fn checked(self) -> Result<Self, String> {
        match self.check() {
            Ok(()) => Ok(self),
            Err(InvalidSetting { key, fault }) => Err(format!("{key} does not fit: {fault}")),
        }
    }

    /// Runs the checks that need no settings learned from the cluster.
    pub(crate) fn check_own(&self) -> Result<(), InvalidSetting> {
        let invalid = |key, fault| Err(InvalidSetting { key, fault });
        if self.count.fixed().is_none() {
            return invalid("partitions", "it must be a number in a cluster, or not set");
        }
        if self.counters_file().is_some() && self.counters != CounterHistory::default() {
            return invalid("counters", "it must not be set together with counters-file");
        }
        Ok(())
    }

    /// Checks that each counter holds a partition, and that its replicas can be named.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        let invalid = |key, fault| Err(InvalidSetting { key, fault });
        self.check_own()?;
        if !self.are_several() {
            let fault = "it needs several partitions; with one, set counters";
            return self
                .counters_file()
                .map_or(Ok(()), |_| invalid("counters-file", fault));
        }
        let counters = self.counters().present();
        let holders = self.whole().holders();
        let holds = |counter| {
            holders
                .iter()
                .any(|partition| partition.present.contains_key(counter))
        };
        if !counters.iter().all(holds) {
            let fault = "it must be so large that each counter holds one: at least the number of \
                         counters, divided by replicas if the placement is balanced";
            return invalid("partitions", fault);
        }
        let last = Partition(self.partitioning().count() - 1);
        let changes = self.counters().changes().len();
        let is_short = |counter: &CounterName| counter.in_partition(last, changes).is_some();
        if counters.iter().all(is_short) {
            Ok(())
        } else {
            invalid(
                "counters",
                "with several partitions, names may have 55 characters",
            )
        }
    }
}

#[cfg(test)]
impl DivisionArgs {
    pub(crate) fn of_flags(flags: &str) -> Self {
        let words = ["x"].into_iter().chain(flags.split_whitespace());
        let matches = Self::augment_args(clap::Command::new("x")).get_matches_from(words);
        clap::FromArgMatches::from_arg_matches(&matches).expect("valid")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_settings_are_learned_from_the_cluster() {
        let args = DivisionArgs::of_flags;
        let all = "--partitions 8 --replicas 2 --placement neighbours --counters c1,c2,+c3";
        let cluster = args(all).whole();
        let following = |flags| {
            args(flags)
                .following(&cluster)
                .map(|division| division.whole())
        };
        for flags in [
            "",
            "--partitions 8",
            "--replicas 2 --counters c2,c1,+c3",
            all,
        ] {
            assert_eq!(following(flags).as_ref(), Ok(&cluster), "{flags}");
        }
        for own in ["--counters c1,c2", "--counters c1,c2,+c3,-c1"] {
            let counters = following(own).map(|division| division.counters);
            assert_eq!(counters.as_ref(), Ok(args(own).counters()));
        }
        for other in [
            "--partitions 4",
            "--replicas 3",
            "--placement balanced",
            "--counters c1,c2,+c4",
        ] {
            assert!(
                following(other).is_err_and(|why| why.contains(all)),
                "{other}"
            );
        }
    }

    #[test]
    fn a_file_of_counters_may_have_lines_and_comments() {
        let text = "\u{feff}# founded\r\nc1, c2,\r\nc3\r\n\r\n+c4 # more items\r\n-c1";
        assert_eq!(counters_in(text), CounterHistory::parse("c1,c2,c3,+c4,-c1"));
        for invalid in ["", "# c1\n", "c1 c2", "c1\n-c2", "local"] {
            assert_eq!(counters_in(invalid), None, "{invalid}");
        }
    }
}
