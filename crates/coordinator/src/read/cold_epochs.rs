//! Long positions: how a coordinator learns the cold epochs of a counter, and how it checks a floor
//! that is too long for a query.
//!
//! Invariant: what the rest of the coordinator sees of an answer names its cold epochs like all
//! others. No request and no answer grows with the number of epochs.

use tokio::time::Instant;

use super::{CounterReport, Reader};
use crate::membership::floor::{Comparison, Difference, Floor};
use crate::membership::member::Member;
use headcount_model::{EpochsDigest, Requirement};
use headcount_rpc::{Answer, ColdEpochs, ColdPages, QueryError, ReadRequirement, ReplicaQuery};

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
        let mut pages = ColdPages::new(digest);
        while let Some(page) = pages.next(&*member.replica).await? {
            cold.union_with(&page);
        }
    }
    named.union_with(&cold);
    Ok(())
}

/// Lets reports do without their cold epochs if the others are `enough`, so that a read does not
/// wait for the pages of one counter. They do not count towards a majority then.
pub(super) fn do_without_pages(
    reports: &mut [CounterReport],
    left_out: &mut [LeftOut<'_>],
    enough: impl Fn(&[CounterReport]) -> bool,
) {
    if left_out.iter().all(Option::is_none) {
        return;
    }
    let mut reduced = reports.to_vec();
    for (report, left_out) in reduced.iter_mut().zip(&*left_out) {
        report.complete &= left_out.is_none();
    }
    if enough(&reduced) {
        reports.swap_with_slice(&mut reduced);
        left_out.fill(None);
    }
}

/// The counter of a report and the digest of its cold epochs, if the report leaves some out.
pub(super) type LeftOut<'m> = Option<(&'m Member, EpochsDigest)>;

impl Reader {
    /// Adds their cold epochs to reports. A report is left out if that fails.
    ///
    /// Only reads have a `deadline`, and their reports may leave out what the floor has. With one,
    /// a startup read could never succeed once there are enough epochs. Each page has a timeout in
    /// any case.
    pub(super) async fn whole_reports(
        &self,
        partial: Vec<CounterReport>,
        left_out: Vec<LeftOut<'_>>,
        deadline: Option<Instant>,
    ) -> Vec<CounterReport> {
        let floor = self.session.floor().unwrap_or_default();
        let mut reports: Vec<CounterReport> = Vec::new();
        for (mut report, left_out) in partial.into_iter().zip(left_out) {
            if let Some((member, digest)) = left_out
                && (deadline.is_none() || floor.digest_without(&report.holds) != digest)
            {
                let known = reports
                    .iter()
                    .map(|report| &report.holds)
                    .chain([&floor.batches]);
                let known = known
                    .max_by_key(|known| known.len())
                    .unwrap_or(&floor.batches);
                let named = async {
                    let _one = member.comparison.lock().await;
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
    pub(super) async fn ask_above_long<Q: ReplicaQuery>(
        &self,
        member: &Member,
        query: &Q,
        requirement: &ReadRequirement,
        floor: &Floor,
        deadline: Instant,
    ) -> Result<Answer<Q::Value>, QueryError> {
        let mut is_first = true;
        loop {
            let before = self.compare_with_floor(member, floor).await?;
            let mut requirement = ReadRequirement {
                wait: deadline.saturating_duration_since(Instant::now()),
                since: Some(before.revision),
                whole_position: true,
                ..requirement.clone()
            };
            requirement.batches.union_with(&before.lacking);
            let mut answer = self.ask_once(member, query, &requirement).await?;
            let coverage = &mut answer.coverage;
            let continues = coverage.continues(before.revision);
            // A counter that has got everything that was required may have the rest, too.
            if !continues || before.lacks_more && coverage.has_batches() {
                let mut kept = member.comparison.lock().await;
                kept.take_if(|kept| kept.found.revision == before.revision);
                if std::mem::take(&mut is_first) || Instant::now() < deadline {
                    continue;
                }
            }
            if !continues || before.lacks_more {
                for (_, covers) in &mut coverage.partitions {
                    *covers = false;
                }
            }
            coverage.covered.union_with(&before.beyond);
            coverage.covered = coverage.covered.beyond(&floor.batches);
            member.note(coverage, floor);
            return Ok(answer);
        }
    }

    /// How some state of a counter differs from the floor. The state may be an old one.
    async fn compare_with_floor(
        &self,
        member: &Member,
        floor: &Floor,
    ) -> Result<Difference, QueryError> {
        let mut kept = member.comparison.lock().await;
        let comparison = match kept.take().filter(|kept| kept.floor == floor.digest()) {
            Some(comparison) => kept.insert(comparison),
            None => {
                let whole = ReadRequirement {
                    whole_position: true,
                    cold: ColdEpochs::Digest,
                    ..ReadRequirement::default()
                };
                let whole = member.replica.coverage(&whole).await?;
                self.check_for_clone(&whole);
                kept.insert(Comparison::new(
                    whole,
                    floor,
                    self.writer.options.floor_sent_epochs_max,
                ))
            }
        };
        while let Some(pages) = &mut comparison.pages {
            match pages.next(&*member.replica).await {
                Ok(page) => comparison.add(page, floor),
                Err(error) => {
                    *kept = None;
                    return Err(error);
                }
            }
        }
        Ok(comparison.found.clone())
    }
}
