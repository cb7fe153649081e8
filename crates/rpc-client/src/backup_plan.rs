//! Finds a usable backup plan among the coordinators behind one host name.
//!
//! Invariant: a plan from an alternative address names the URL of every store. Later requests to
//! the host name may reach another node, so they must not be needed for that plan.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::address::{Address, OutgoingRequest};
use crate::backup::{BackupClient, PLAN_TIMEOUT};
use crate::failure::BackupFailure;
use crate::pool::ConnectionPool;
use headcount_auth::ClusterSecret;
use headcount_client::{ClientError, NodeUrl};
use headcount_rpc::messages::{BACKUP_PLAN_PATH, BackupPlan};

/// How long the first address may stay silent before the other addresses are asked too.
const HEDGE_DELAY: Duration = Duration::from_secs(2);

/// Timeout for resolving the host name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of addresses that are asked.
const ADDRESSES_MAX: usize = 64;

type Answer = Result<BackupPlan, BackupFailure>;

impl BackupClient<'_> {
    /// Like [`Self::plan`], but asks every address of the host name if the first node fails, stays
    /// silent or lacks a partition. Returns the plan that covers the most partitions.
    ///
    /// # Errors
    /// No address has a plan. The error is the first address's.
    pub async fn find_plan(self) -> Answer {
        let Self { url, secret } = self;
        let first = self.plan().shared();
        if let Ok(answer) = timeout(HEDGE_DELAY, first.clone()).await
            && is_final(&answer)
        {
            return answer;
        }
        let node = NodeUrl::parse(url)?;
        let (Some(host), None) = (node.base.domain(), &node.socket) else {
            return first.await;
        };
        let others = stream::once(alternatives(host))
            .flat_map(stream::iter)
            .map(|address| coordinator_plan(url, secret, host, address))
            .buffer_unordered(ADDRESSES_MAX)
            .filter_map(async |plan| plan.map(Ok));
        let mut answers = pin!(stream::select(first.clone().into_stream(), others));
        let mut partial = Vec::new();
        while let Some(answer) = answers.next().await {
            if is_final(&answer) {
                return answer;
            }
            partial.extend(answer);
        }
        match partial.into_iter().max_by_key(covered_partitions) {
            Some(plan) => Ok(plan),
            None => first.await,
        }
    }
}

/// Whether no other address could give a better answer.
fn is_final(answer: &Answer) -> bool {
    match answer {
        Ok(plan) => {
            has_own_stores(plan) || covered_partitions(plan) == usize::from(plan.partitions)
        }
        Err(failure) => matches!(failure.error, ClientError::PasswordWithSecret),
    }
}

fn has_own_stores(plan: &BackupPlan) -> bool {
    plan.stores.iter().any(|store| store.url.is_none())
}

fn covered_partitions(plan: &BackupPlan) -> usize {
    let partitions: BTreeSet<_> = plan.stores.iter().map(|store| store.partition).collect();
    partitions.len()
}

/// The addresses of `host`, if there are several. Their port is 0, so the URL's port applies.
async fn alternatives(host: &str) -> BTreeSet<SocketAddr> {
    let Ok(Ok(found)) = timeout(LOOKUP_TIMEOUT, lookup_host((host, 0))).await else {
        return BTreeSet::new();
    };
    let found: BTreeSet<_> = found.take(ADDRESSES_MAX).collect();
    if found.len() > 1 {
        found
    } else {
        BTreeSet::new()
    }
}

/// The plan of the node at `address`, if that node answers and is a coordinator.
async fn coordinator_plan(
    url: &str,
    secret: Option<&ClusterSecret>,
    host: &str,
    address: SocketAddr,
) -> Option<BackupPlan> {
    let pool = ConnectionPool::pinned(host, address).ok()?;
    let node = Address::of(None, url, secret.cloned(), &pool).ok()?;
    let plan = node
        .ask(BACKUP_PLAN_PATH, OutgoingRequest::Get, PLAN_TIMEOUT)
        .await;
    plan.ok().filter(|plan| !has_own_stores(plan))
}
