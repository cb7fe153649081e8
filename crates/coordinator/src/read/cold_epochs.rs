//! Long positions: how a coordinator learns the cold epochs of a counter, and how it checks a floor
//! that is too long for a query.
//!
//! Invariant: the rest of the coordinator sees cold epochs in an answer like any other epochs. No
//! request or answer grows with the number of epochs.

use tokio::time::Instant;

use super::{CounterReport, Reader};
use crate::membership::floor::{Comparison, Difference, Floor};
use crate::membership::member::Member;
use headcount_replication::{EpochsDigest, Requirement};
use headcount_rpc::{Answer, ColdEpochs, ColdPages, ListedQuery, QueryError, ReadRequirement};

/// Adds to `named` the cold epochs that an answer of `member` summarized as `digest`. Fetches them
/// only if the remaining epochs of `known` do not match the digest.
async fn add_cold_epochs(
    member: &Member,
    named: &mut Requirement,
    digest: EpochsDigest,
    known: &Requirement,
) -> Result<(), QueryError> {
    let others = known
        .iter()
        .filter(|&(epoch, _)| named.get(epoch).is_none());
    let mut cold: Requirement = others.collect();
    if cold.len() as u64 != digest.epochs() || EpochsDigest::of(&cold) != digest {
        tracing::debug!(
            counter = member.name,
            "cold epochs of a counter are not known; listing them"
        );
        // Both lists can be long, so the wrong guess is freed first.
        drop(cold);
        cold = ColdPages::new(digest).read_all(&*member.replica).await?;
    }
    named.union_with(&cold);
    Ok(())
}

/// Skips fetching cold epochs if the other reports are `enough` for a quorum, so that a read does
/// not wait for one counter's pages. The skipped reports do not count towards the quorum.
pub(super) fn skip_cold_epochs_if_enough(
    reports: &mut [CounterReport],
    omitted: &mut [OmittedEpochs<'_>],
    enough: impl Fn(&[CounterReport]) -> bool,
) {
    if omitted.iter().all(Option::is_none) {
        return;
    }
    let mut reduced = reports.to_vec();
    for (report, omitted) in reduced.iter_mut().zip(&*omitted) {
        report.complete &= omitted.is_none();
    }
    if enough(&reduced) {
        reports.swap_with_slice(&mut reduced);
        omitted.fill(None);
    }
}

/// For a report that omits cold epochs: the counter, and the digest of the omitted epochs.
pub(super) type OmittedEpochs<'m> = Option<(&'m Member, EpochsDigest)>;

impl Reader {
    /// Completes each report with its cold epochs. Drops a report if fetching them fails.
    ///
    /// Only client reads pass a `deadline`, and their reports may omit what the floor has. The
    /// startup read has no deadline, because with enough epochs it would always time out. Each page
    /// has its own timeout in any case.
    pub(super) async fn with_cold_epochs(
        &self,
        partial: Vec<CounterReport>,
        omitted: Vec<OmittedEpochs<'_>>,
        deadline: Option<Instant>,
    ) -> Vec<CounterReport> {
        let floor = self.session.floor().unwrap_or_default();
        let mut reports: Vec<CounterReport> = Vec::new();
        for (mut report, omitted) in partial.into_iter().zip(omitted) {
            if let Some((member, digest)) = omitted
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
                    add_cold_epochs(member, &mut report.holds, digest, known).await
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

    /// Like `ask_above`, but without sending the floor. First determines which part of the floor
    /// the counter lacks, then requires only that part from the same incarnation.
    pub(super) async fn ask_above_long<Q: ListedQuery>(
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
            // Compare again if the revision is obsolete, or if the counter now has all of a
            // truncated `lacking` set: it may have the rest of the floor too.
            if !continues || before.lacks_more && coverage.has_batches {
                let mut kept = member.comparison.lock().await;
                kept.take_if(|kept| kept.found.revision == before.revision);
                if std::mem::take(&mut is_first) || Instant::now() < deadline {
                    continue;
                }
            }
            if !continues || before.lacks_more {
                coverage.has_batches = false;
            }
            coverage.covered.union_with(&before.beyond);
            coverage.covered = coverage.covered.beyond(&floor.batches);
            member.note(coverage, floor);
            return Ok(answer);
        }
    }

    /// Compares a counter with the floor. The result may be cached, and describe an old revision.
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
