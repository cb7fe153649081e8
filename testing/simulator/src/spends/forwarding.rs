//! Carries forwarded spends between coordinators, over a network that delays and loses them.
//!
//! Invariant: a spend arrives at most once, and may arrive after its sender has given up.

use std::future::ready;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, stream};

use crate::cluster::{SimCluster, coordinator_name};
use headcount_rpc::messages::{ForwardedSpend, Message, SpendAnswer};
use headcount_rpc::{ForwardError, SpendForwarder};

const URL_PREFIX: &str = "http://k";

/// The address of a coordinator, which stays the same across restarts.
pub(crate) fn coordinator_url(number: usize) -> String {
    format!("{URL_PREFIX}{number}")
}

/// One coordinator's client of the other coordinators.
pub(crate) struct Forwarder {
    pub cluster: Weak<SimCluster>,
    pub from: usize,
}

impl SpendForwarder for Forwarder {
    fn forward<'a>(
        &'a self,
        url: &'a str,
        spend: &'a ForwardedSpend,
    ) -> BoxFuture<'a, Result<SpendAnswer, ForwardError>> {
        async move {
            let to = url.strip_prefix(URL_PREFIX).and_then(|to| to.parse().ok());
            let (cluster, to) = self.cluster.upgrade().zip(to).ok_or_else(refused)?;
            let delivery = deliver(cluster, self.from, to, spend.clone());
            tokio::spawn(delivery)
                .await
                .expect("no panic at the holder")
        }
        .boxed()
    }
}

fn refused() -> ForwardError {
    ForwardError::NotTaken("connection refused".to_owned())
}

async fn deliver(
    cluster: Arc<SimCluster>,
    from: usize,
    to: usize,
    spend: ForwardedSpend,
) -> Result<SpendAnswer, ForwardError> {
    let world = &cluster.world;
    let network = &cluster.network;
    let node = cluster.coordinator(to).ok_or_else(refused)?;
    let from = coordinator_name(from);
    let to = coordinator_name(to);
    network.travel(world, &from, &to).await;
    node.life.check().await;
    let target = spend.target();
    let body = Bytes::from(spend.encode());
    let request = node.routes.post(&target, stream::once(ready(Ok(body))));
    let (status, body) = node.run(request).await;
    if node.life.is_over() {
        return Err(ForwardError::Unknown("connection reset".to_owned()));
    }
    network.travel(world, &to, &from).await;
    let answer = SpendAnswer::decode(&body).ok().filter(|_| status == 200);
    answer.ok_or_else(|| {
        world.violated(format_args!("a forwarded spend gets {status} {body:?}"));
        ForwardError::Unknown("no valid answer".to_owned())
    })
}
