//! Learns the partition settings from the coordinators, for a node that has not configured them.
//!
//! Invariant: the node behaves as if started with a coordinator's settings, and accepts a counter
//! history only if it extends the current history. Nothing is learned before the cluster's
//! bootstrap.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::counters_file::CountersFile;
use crate::config::DivisionArgs;
use crate::node::NodeError;
use headcount_cluster::partitions::SchemeWatch;
use headcount_log_amqp::{AmqpOptions, Heard};
use headcount_replication::Division;

/// How long a starting node waits for other coordinators, which may know a later change. Slightly
/// longer than the announcement interval.
const OTHERS_WAIT: Duration = Duration::from_millis(1_200);

/// Where the changes of the counters come from.
pub(crate) enum Changes {
    /// From the node's own file, if it has one.
    File(CountersFile),
    /// From the coordinators.
    Coordinators(Follower),
}

/// Follows the announcements of coordinators.
pub(crate) struct Follower {
    division: DivisionArgs,
    watch: SchemeWatch,
}

impl Changes {
    /// The changes after `division`, for a node with its `own` settings.
    pub(crate) fn since(division: DivisionArgs, own: &DivisionArgs, amqp: &AmqpOptions) -> Self {
        Self::heard_by(division, own, || SchemeWatch::start(amqp))
    }

    fn heard_by(
        division: DivisionArgs,
        own: &DivisionArgs,
        watch: impl FnOnce() -> SchemeWatch,
    ) -> Self {
        if division.are_several() && !own.has_counters() {
            Self::Coordinators(Follower {
                division,
                watch: watch(),
            })
        } else {
            Self::File(CountersFile::new(division))
        }
    }

    /// Waits for a coordinator to announce the partition settings that `own` lacks. Returns the
    /// complete settings and the source of later changes.
    ///
    /// # Errors
    /// The configured settings conflict with the cluster's.
    pub(crate) async fn learn(
        own: &DivisionArgs,
        amqp: &AmqpOptions,
    ) -> Result<(DivisionArgs, Self), NodeError> {
        tracing::info!("waiting to learn the partitions of the cluster from a coordinator");
        let mut watch = SchemeWatch::start(amqp);
        let mut division = match watch.heard().await {
            Heard::One => own.undivided(),
            Heard::Several(cluster) => own.following(&cluster),
        }
        .map_err(NodeError::Conflict)?;
        let mut changes = Self::heard_by(division.clone(), own, || watch);
        if let Self::Coordinators(follower) = &mut changes {
            let until = Instant::now() + OTHERS_WAIT;
            while let Ok(later) = timeout_at(until, follower.changed()).await {
                division = later;
            }
        }
        log(&division.whole());
        Ok((division, changes))
    }

    /// Waits for the next change; forever if there can be none. Cancel safe.
    pub(crate) async fn next(&mut self) -> DivisionArgs {
        let division = match self {
            Self::File(file) => file.changed().await,
            Self::Coordinators(follower) => follower.changed().await,
        };
        let counters = division.counters();
        tracing::info!(%counters, "counters have changed; partitions move");
        division
    }
}

fn log(division: &Division) {
    match division.partitioning.only() {
        Some(_) => tracing::info!("the cluster has one partition: each counter holds all items"),
        None => tracing::info!(
            partitions = division.partitioning.count(),
            replicas = division.replicas,
            placement = ?division.placement,
            counters = %division.counters,
            "following the settings of the cluster"
        ),
    }
}

impl Follower {
    async fn changed(&mut self) -> DivisionArgs {
        let own = &self.division;
        self.division = self.watch.changed(|cluster| later(own, cluster)).await;
        self.division.clone()
    }
}

/// Applies the counter changes that `cluster` has and `own` lacks; `None` if there are none.
fn later(own: &DivisionArgs, cluster: &Division) -> Result<Option<DivisionArgs>, String> {
    if own.counters().continues(&cluster.counters) {
        return own.agrees_with(cluster).map(|()| None);
    }
    let next = own.continued(cluster.counters.clone())?;
    next.agrees_with(cluster).map(|()| Some(next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_extension_of_the_history_is_followed() {
        let of = |flags| DivisionArgs::of_flags(&format!("--partitions 4 {flags}"));
        let own = of("--counters c1,c2,+c3");
        let follows = |flags| {
            let next = later(&own, &of(flags).whole()).ok();
            next.map(|next| next.map(|next| next.counters().to_string()))
        };
        assert_eq!(follows("--counters c1,c2"), Some(None));
        assert_eq!(follows("--counters c1,c2,+c3"), Some(None));
        let next = follows("--counters c1,c2,+c3,-c1");
        assert_eq!(next.flatten().as_deref(), Some("c1,c2,+c3,-c1"));
        assert_eq!(follows("--counters c1,c2,+c4,+c5"), None);
        assert_eq!(follows("--counters c1,c2,+c3,-c1 --replicas 2"), None);
    }
}
