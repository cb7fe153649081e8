//! Asks the counters of a partition whether they have applied a coordinator's batches.
//!
//! Invariant: a counter counts towards the majority only while it answers, is complete, and keeps
//! committing. Only ordinary queries are sent, so counters of every release can answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use super::backlog::MilestoneProgress;
use crate::Coordinator;
use crate::membership::member::Member;
use headcount_replication::{Requirement, Sequence};
use headcount_rpc::{CountsQuery, Coverage, QueryError, ReadRequirement, Revision};

/// How long a counter may wait for the batches before it answers.
pub(super) const PROBE_WAIT: Duration = Duration::from_millis(250);

/// How long a counter may be silent before it counts as down.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a counter that lacks batches may commit nothing before it counts as stalled. The
/// largest post takes about a second.
pub(crate) const COMMIT_GAP_MAX: Duration = Duration::from_secs(2);

/// What the counters have answered since a majority was last up to date.
#[derive(Default)]
pub(super) struct LastCommits {
    /// When a counter first answered that it is behind.
    behind_since: Option<Instant>,
    /// The last commit of each counter that is behind, and since when that commit is known.
    by_counter: BTreeMap<String, (Revision, Instant)>,
}

impl LastCommits {
    /// Judges one counter by its answer.
    fn progress(&mut self, name: &str, coverage: &Coverage, now: Instant) -> MilestoneProgress {
        if coverage.has_batches {
            return MilestoneProgress::Applied;
        }
        // A probe ends with a majority, so a counter's first answer may come much later.
        let first = (coverage.revision(), *self.behind_since.get_or_insert(now));
        let (revision, since) = self.by_counter.entry(name.to_owned()).or_insert(first);
        if *revision != coverage.revision() {
            (*revision, *since) = (coverage.revision(), now);
        }
        let is_whole = coverage.loss.is_none() && !coverage.covered.has_holes();
        if is_whole && now - *since < COMMIT_GAP_MAX {
            MilestoneProgress::Behind
        } else {
            MilestoneProgress::Stalled
        }
    }
}

/// The progress of a majority of `part`'s counters towards its batch `sequence`. Does not wait for
/// the other counters.
pub(super) async fn probe(
    part: &Coordinator,
    sequence: Sequence,
    commits: &mut LastCommits,
) -> MilestoneProgress {
    let members = part.inner.members.member_set();
    let others = part.inner.members.neighbours.lock().named();
    let consuming = members.iter().filter(|member| !member.is_halted());
    let ask = async |member| (member, coverage(part, member, sequence).await);
    let mut asked: FuturesUnordered<_> = consuming.map(ask).collect();
    let mut applied = BTreeSet::new();
    let mut working = BTreeSet::new();
    while let Some((member, coverage)) = asked.next().await {
        let (name, Some(coverage)) = (member.name.as_str(), coverage) else {
            continue;
        };
        let progress = commits.progress(name, &coverage, Instant::now());
        applied.extend((progress == MilestoneProgress::Applied).then_some(name));
        working.extend((progress != MilestoneProgress::Stalled).then_some(name));
        if members.has_majority(&applied, &others) {
            // The counters may now be idle for long, which is no stall.
            *commits = LastCommits::default();
            return MilestoneProgress::Applied;
        }
        if members.has_majority(&working, &others) {
            return MilestoneProgress::Behind;
        }
    }
    MilestoneProgress::Stalled
}

async fn coverage(part: &Coordinator, member: &Member, sequence: Sequence) -> Option<Coverage> {
    let mut batches = Requirement::default();
    batches.add(part.inner.writer.epoch, sequence);
    let reader = &part.inner.reader;
    let nothing = CountsQuery(Arc::new([]));
    let ask = async |wait| {
        let requirement = ReadRequirement {
            batches: batches.clone(),
            wait,
            ..ReadRequirement::default()
        };
        let deadline = Instant::now() + wait;
        reader
            .ask(member, &nothing, &requirement, None, deadline)
            .await
    };
    let answer = async {
        match ask(PROBE_WAIT).await {
            // The reads that wait for a backlog have taken all places, but the counter works.
            Err(QueryError::Busy) => ask(Duration::ZERO).await,
            answer => answer,
        }
    };
    Some(timeout(PROBE_TIMEOUT, answer).await.ok()?.ok()?.coverage)
}
