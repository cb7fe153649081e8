//! A counter's name, which is part of the names of its queue and markers.
//!
//! Invariant: every name that exists is valid in queue names, in marker names and in file names.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use headcount_model::Partition;

/// The maximum number of characters in a counter's name.
pub(crate) const COUNTER_NAME_CHARS_MAX: usize = 64;

/// A counter's name: 1 to 64 ASCII letters, digits, `-` or `_`, starting with a letter or digit.
/// Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CounterName(Arc<str>);

impl CounterName {
    /// Makes a name; `None` if `text` is not a valid one.
    pub fn new(text: &str) -> Option<Self> {
        let first = text.bytes().next()?;
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        let allowed = first.is_ascii_alphanumeric()
            && text.len() <= COUNTER_NAME_CHARS_MAX
            && text.bytes().all(plain);
        allowed.then(|| Self(text.into()))
    }

    /// The name of this counter's replica of `partition`: `c1-p3` if the counter has held it since
    /// the cluster was founded, or `c1-p3-2` if `since` is membership change 2. Returns `None` if
    /// the name would be too long.
    pub fn in_partition(&self, partition: Partition, since: usize) -> Option<Self> {
        Self::new(&match since {
            0 => format!("{self}-p{partition}"),
            _ => format!("{self}-p{partition}-{since}"),
        })
    }

    /// Whether the name has the form that [`Self::in_partition`] produces. An ordinary counter may
    /// have such a name too.
    pub fn may_be_of_partition(&self) -> bool {
        since_in(&self.0).is_some()
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Extracts `since` from a name made by [`CounterName::in_partition`].
fn since_in(name: &str) -> Option<usize> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let (_, rest) = name.rsplit_once("-p")?;
    let (partition, since) = rest.split_once('-').unwrap_or((rest, "0"));
    (is_number(partition) && is_number(since)).then(|| since.parse().unwrap_or(usize::MAX))
}

/// Whether `replica` was created by a later membership change than `other`. A coordinator that
/// missed the change publishes only to the older replica.
pub fn is_younger_replica(replica: &str, other: &str) -> bool {
    since_in(replica).unwrap_or(0) > since_in(other).unwrap_or(0)
}

/// Whether `replica` held its partition before the moves that are still in progress. `all` lists
/// the replicas that have a queue; the oldest `replicas` of them qualify.
pub fn is_senior_replica<'n>(
    replica: &str,
    all: impl IntoIterator<Item = &'n String>,
    replicas: usize,
) -> bool {
    let older = all
        .into_iter()
        .filter(|other| is_younger_replica(replica, other));
    BTreeSet::from_iter(older).len() < replicas.max(1)
}

impl fmt::Display for CounterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for CounterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_names_are_names() {
        for good in ["c1", "C-2_x", "9"] {
            assert_eq!(CounterName::new(good).expect("allowed").as_str(), good);
        }
        for bad in ["", "-c", "a.b", "a b", "é", &"x".repeat(65)] {
            assert_eq!(CounterName::new(bad), None, "{bad}");
        }
    }
    #[test]
    fn a_replica_is_known_by_its_name() {
        let counter = CounterName::new("c-1").expect("allowed");
        for since in [0, 12] {
            let replica = counter.in_partition(Partition(3), since).expect("short");
            assert!(replica.may_be_of_partition(), "{replica}");
        }
        for other in ["c1", "c-p", "c-px", "c-p1-", "c-p1-x", "p1"] {
            let other = CounterName::new(other).expect("allowed");
            assert!(!other.may_be_of_partition(), "{other}");
        }
    }

    #[test]
    fn the_age_of_a_replica_is_that_of_its_change() {
        assert!(is_younger_replica("a-p3-10", "b-p3-9"));
        assert!(is_younger_replica("a-p1-2-p3-1", "b-p1-2-p3"));
        for (replica, other) in [("a-p3-2", "b-p3-2"), ("a-p3", "b-p3-1"), ("c9", "c1")] {
            assert!(!is_younger_replica(replica, other), "{replica} {other}");
        }
    }
}
