//! Adapts the broker's lock to the `Lock` trait that serializes spend decisions.
//!
//! Invariant: a process has one lock, however many partitions the cluster has.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use headcount_coordinator::PartitionedCoordinator;
use headcount_coordinator::spend::{Holder, Lock};
use headcount_log_amqp::{Announcement, SpendLock};
use headcount_model::{GroupedItems, TenantName};

pub(crate) struct BrokerLock {
    pub(crate) lock: SpendLock,
    /// This coordinator.
    pub(crate) own: Holder,
}

pub(crate) fn holder(node: &Announcement) -> Holder {
    Holder {
        name: node.name.clone(),
        url: node.url.clone(),
    }
}

impl Lock for BrokerLock {
    fn append_through(&self, coordinator: PartitionedCoordinator) {
        self.lock.append_with(Box::new(move |readings| {
            let coordinator = coordinator.clone();
            async move {
                let written = coordinator.write_turn(None, readings).await;
                written.map(drop).map_err(|error| error.to_string())
            }
            .boxed()
        }));
    }

    fn pledge(&self, tenure: u64, tenant: &TenantName, readings: Option<GroupedItems>) {
        self.lock.pledge(tenure, tenant, readings);
    }

    fn request(&self) {
        self.lock.request();
    }

    fn tenure(&self) -> Option<u64> {
        self.lock.tenure()
    }

    fn recent_tenure(&self) -> Option<u64> {
        self.lock.recent_tenure()
    }

    fn confirm(&self) -> BoxFuture<'_, Option<u64>> {
        self.lock.confirm().boxed()
    }

    fn holder(&self) -> Option<Holder> {
        match self.tenure() {
            Some(_) => Some(self.own.clone()),
            None => self.lock.other_holder().as_deref().map(holder),
        }
    }

    fn resign(&self) {
        self.lock.resign();
    }

    fn obstacle(&self) -> Option<String> {
        self.lock.obstacle()
    }

    fn report(&self, failure: Option<String>) {
        self.lock.report(failure);
    }

    fn outage(&self) -> Option<String> {
        self.lock.outage()
    }

    fn release(&self) -> BoxFuture<'_, ()> {
        self.lock.release().boxed()
    }
}
