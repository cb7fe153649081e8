//! Requests about erased tenants to the counters of one partition.
//!
//! Invariant: a counter that does not answer is reported, never assumed to have finished.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::member::Member;
use super::members::Members;
use headcount_model::{ErasedTenants, PurgeProgress, TenantName};
use headcount_replication::BatchId;
use headcount_rpc::{AllEpochs, ErasureRequest, QueryError, ReadRequirement, erased_tenants};

/// How long a counter may take to list its erased tenants.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a purge waits for a counter to read its queue.
const BARRIER_WAIT: Duration = Duration::from_secs(5);

impl Members {
    /// Fetches the erased tenants of each counter whose last answer had an unknown digest.
    pub(crate) async fn learn_erased(&self) {
        let members = self.member_set();
        let known = Arc::clone(&self.erased.lock());
        for member in members.iter() {
            if known.lacks_some_of(member) {
                // Boxed, so that this rare path does not enlarge the future of a read.
                let learnt = tokio::time::timeout(LIST_TIMEOUT, known.learn_from(member));
                if !matches!(Box::pin(learnt).await, Ok(Ok(()))) {
                    tracing::debug!(counter = member.name, "erased tenants were not listed");
                }
            }
        }
    }

    /// The digest of the erased tenants of each counter that answers.
    pub(crate) async fn erased_digests(&self) -> Vec<u64> {
        let members = self.member_set();
        let nothing = &ReadRequirement::default();
        let asked = Vec::from_iter(
            members
                .iter()
                .map(|member| member.replica.coverage(nothing)),
        );
        let mut digests = Vec::new();
        for (coverage, member) in join_all(asked).await.into_iter().zip(members.iter()) {
            if let Ok(coverage) = coverage {
                member.note_erased(&coverage);
                digests.push(coverage.taken_back.digest);
            }
        }
        digests
    }

    /// The tenants whose mark any counter lists.
    pub(crate) async fn marks(&self) -> ErasedTenants {
        let members = self.member_set();
        let mut marks = ErasedTenants::default();
        for member in members.iter() {
            let listed = tokio::time::timeout(LIST_TIMEOUT, erased_tenants(&*member.replica));
            if let Ok(Ok(listed)) = listed.await {
                marks.extend(listed.iter().cloned());
            }
        }
        marks
    }

    /// Whether any counter has the tenant's mark or fails to answer.
    pub(crate) async fn may_have_mark(&self, tenant: &TenantName) -> bool {
        let members = self.member_set();
        let asked = members
            .iter()
            .map(|member| erased_tenants(&*member.replica));
        let mut lists = join_all(asked).await.into_iter();
        !lists.all(|list| list.is_ok_and(|erased| !erased.contains(tenant.as_str())))
    }

    /// Sends a request to each known counter, once that counter has applied `barriers`.
    pub(crate) async fn ask_all(
        &self,
        request: &ErasureRequest,
        barriers: Vec<BatchId>,
    ) -> Vec<(String, PurgeProgress)> {
        let members = self.member_set();
        let requirement = ReadRequirement {
            barriers,
            wait: BARRIER_WAIT,
            all_epochs: AllEpochs::Omitted,
            ..ReadRequirement::default()
        };
        let members = &members;
        let requirement = &requirement;
        let names = Vec::from_iter(members.names().into_iter().map(str::to_owned));
        let asked = names.into_iter().map(|name| async move {
            let member = members.iter().find(|member| member.name == name);
            let progress = match member {
                Some(member) => ask(member, request, requirement).await,
                None => Err(QueryError::Unreachable("it was never heard".to_owned())),
            };
            let progress = progress.unwrap_or_else(|why| PurgeProgress::failed(why.to_string()));
            (name, progress)
        });
        join_all(asked).await
    }
}

async fn ask(
    member: &Member,
    request: &ErasureRequest,
    requirement: &ReadRequirement,
) -> Result<PurgeProgress, QueryError> {
    if !requirement.barriers.is_empty() {
        let has_read = member.replica.coverage(requirement).await?.is_full();
        let status = member.replica.status().await?;
        if let Some(problem) = status.problem.as_ref().filter(|_| !has_read) {
            // Purge anyway: the erasures that the counter already knows may free the disk space
            // that it is waiting for.
            member.replica.erasure(request.clone()).await?;
            return Ok(PurgeProgress::failed(format!(
                "it takes nothing from its queue, and may not know all erased tenants: {problem}"
            )));
        }
        if !has_read || !status.is_whole() {
            let why = "it is behind or catching up, and may not know all erased tenants and voids";
            return Ok(PurgeProgress::failed(why.to_owned()));
        }
    }
    Ok(member.replica.erasure(request.clone()).await?.purge)
}
