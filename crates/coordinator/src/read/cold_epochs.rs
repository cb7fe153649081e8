//! Long positions: how a coordinator learns the cold epochs of a counter, and how it checks a floor
//! that is too long for a query.
//!
//! Invariant: what the rest of the coordinator sees of an answer names its cold epochs like all
//! others. No request and no answer grows with the number of epochs.

use tokio::time::Instant;

use super::{CounterReport, Floor};
use crate::Coordinator;
use crate::member::Member;
use headcount_model::{EpochsDigest, Requirement};
use headcount_rpc::{
    Answer, Answers, ColdEpochs, ColdPages, Coverage, Query, QueryError, ReadRequirement, Replica,
};

/// Adds the cold epochs that an answer of `member` left out to those that it `named`. They are
/// requested unless they are exactly the other epochs of `known`.
async fn name_cold(
    member: &Member,
    named: &mut Requirement,
    digest: EpochsDigest,
    known: &Requirement,
) -> Result<(), QueryError> {
    let others = known
        .iter()
        .filter(|&(partition, epoch, _)| named.get(partition, epoch).is_none());
    let mut cold: Requirement = others.collect();
    if cold.len() as u64 != digest.epochs() || EpochsDigest::of(&cold) != digest {
        tracing::debug!(
            counter = member.name,
            "cold epochs of a counter are not known; listing them"
        );
        cold = Requirement::default();
        let mut pages = ColdPages::new(&*member.replica, digest);
        while let Some(page) = pages.next().await? {
            cold.union_with(&page);
        }
    }
    named.union_with(&cold);
    Ok(())
}

/// The counter of a report and the digest of its cold epochs, if the report leaves some out.
pub(super) type LeftOut<'m> = Option<(&'m Member, EpochsDigest)>;

impl Coordinator {
    /// Adds their cold epochs to reports. A report is left out if that fails.
    ///
    /// Only reads have a `deadline`. With one, a startup read could never succeed once there are
    /// enough epochs. Each page has a timeout in any case.
    pub(super) async fn whole_reports(
        &self,
        partial: Vec<CounterReport>,
        left_out: Vec<LeftOut<'_>>,
        deadline: Option<Instant>,
    ) -> Vec<CounterReport> {
        let floor = self.inner.session.floor().unwrap_or_default();
        let mut reports: Vec<CounterReport> = Vec::new();
        for (mut report, left_out) in partial.into_iter().zip(left_out) {
            if let Some((member, digest)) = left_out {
                let known = reports
                    .iter()
                    .map(|report| &report.holds)
                    .chain([&floor.batches]);
                let known = known
                    .max_by_key(|known| known.len())
                    .unwrap_or(&floor.batches);
                let named = async {
                    let _one = member.comparing.lock().await;
                    name_cold(member, &mut report.holds, digest, known).await
                };
                let named = match deadline {
                    Some(deadline) => tokio::time::timeout_at(deadline, named).await.ok(),
                    None => Some(named.await),
                };
                if named != Some(Ok(())) {
                    tracing::debug!(counter = member.name, ?named, "listing cold epochs failed");
                    continue;
                }
            }
            reports.push(report);
        }
        reports
    }

    /// Does what `ask_above` does, without sending the floor. It first finds out what the counter
    /// lacks of the floor, then requires that of the same incarnation.
    pub(super) async fn ask_above_long<Q: Query>(
        &self,
        member: &Member,
        query: &Q,
        requirement: &ReadRequirement,
        floor: &Floor,
        deadline: Instant,
    ) -> Result<Answer<Q::Value>, QueryError>
    where
        dyn Replica: Answers<Q>,
    {
        loop {
            let (before, lacking) = self.compare_with_floor(member, floor).await?;
            let mut requirement = ReadRequirement {
                wait: deadline.saturating_duration_since(Instant::now()),
                since: Some(before.revision()),
                whole_position: true,
                ..requirement.clone()
            };
            requirement.batches.union_with(&lacking);
            let mut answer = self.ask_once(member, query, &requirement).await?;
            let coverage = &mut answer.coverage;
            let continues = coverage.continues(before.revision());
            if !continues {
                member.forget(before.revision());
            }
            if !continues || lacking.len() > self.inner.options.floor_sent_epochs_max {
                // The counter has got everything that was required, so it may have the rest, too.
                if coverage.has_batches() && Instant::now() < deadline {
                    continue;
                }
                for (_, covers) in &mut coverage.partitions {
                    *covers = false;
                }
            }
            coverage.covered.union_with(&before.covered);
            coverage.covered = coverage.covered.beyond(&floor.batches);
            member.note(coverage, floor);
            return Ok(answer);
        }
    }

    /// A state of a counter with what it holds beyond the floor, and what it lacks of the floor: at
    /// most one epoch more than a query may carry.
    async fn compare_with_floor(
        &self,
        member: &Member,
        floor: &Floor,
    ) -> Result<(Coverage, Requirement), QueryError> {
        // A comparison needs as much memory as the floor, and all reads arrive here at once.
        let _one = member.comparing.lock().await;
        if let Some(known) = member.known().filter(|known| known.floor == floor.number) {
            let coverage = Coverage {
                life: known.revision.life,
                commits: known.revision.commits,
                covered: Requirement::clone(&known.beyond_floor),
                ..Coverage::default()
            };
            return Ok((coverage, Requirement::default()));
        }
        let whole = ReadRequirement {
            whole_position: true,
            cold: ColdEpochs::Digest,
            ..ReadRequirement::default()
        };
        let mut coverage = member.replica.coverage(&whole).await?;
        self.look_for_clone(&coverage);
        if let Some(digest) = coverage.cold.take() {
            name_cold(member, &mut coverage.covered, *digest, &floor.batches).await?;
        }
        let lacking = floor
            .batches
            .iter()
            .filter(|&(partition, epoch, required)| {
                let held = coverage.covered.get(partition, epoch);
                !held.map_or(required.last() == 0, |held| held.includes(required))
            });
        let lacking: Requirement = lacking
            .take(self.inner.options.floor_sent_epochs_max + 1)
            .collect();
        coverage.covered = coverage.covered.beyond(&floor.batches);
        if lacking.is_empty() {
            member.note(&coverage, floor);
        }
        Ok((coverage, lacking))
    }
}
