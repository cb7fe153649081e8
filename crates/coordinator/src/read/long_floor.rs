//! Checks that a counter covers a floor that is too long to send with a query.
//!
//! Invariant: no request grows with the number of epochs.

use std::sync::{Arc, Weak};

use tokio::time::Instant;

use super::Reader;
use crate::membership::floor::{Floor, FloorDifference};
use crate::membership::member::Member;
use headcount_rpc::{Answer, ListedQuery, QueryError, ReadRequirement};

impl Reader {
    /// Like `ask_above`, but without sending the floor. First determines which part of the floor
    /// the counter lacks, then requires only that part from the same incarnation.
    pub(super) async fn ask_above_long<Q: ListedQuery>(
        &self,
        member: &Member,
        query: &Q,
        requirement: &ReadRequirement,
        floor: &Arc<Floor>,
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
                kept.take_if(|(_, found)| found.revision == before.revision);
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
        floor: &Arc<Floor>,
    ) -> Result<FloorDifference, QueryError> {
        let mut kept = member.comparison.lock().await;
        let compared = Arc::downgrade(floor);
        if let Some((_, found)) = kept.as_ref().filter(|(of, _)| Weak::ptr_eq(of, &compared)) {
            return Ok(found.clone());
        }
        let whole = member.replica.coverage(&ReadRequirement::whole()).await?;
        self.check_for_clone(&whole);
        let found = FloorDifference::of(&whole, floor, self.writer.options.floor_sent_epochs_max);
        *kept = Some((compared, found.clone()));
        Ok(found)
    }
}
