//! A counter on a real broker that has a `StoreStatus` instead of a store.
//!
//! Invariant: a delivery changes the status before it is acknowledged, as with a real counter.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use headcount_log::{Delivered, Deliveries, Delivery, DeliveryError, StoreStatus};
use headcount_log_amqp::{
    AmqpDeliveries, AmqpOptions, Announcement, ConsumerStatus, Presence, Role,
};
use headcount_replication::Batch;
use parking_lot::Mutex;

use crate::amqp::name;
use crate::log::TEST_TIMEOUT;

/// A counter whose store is only its status.
pub struct Counter {
    pub deliveries: AmqpDeliveries,
    /// A delivery that arrived while no test waited for one.
    early: Option<Result<Option<Delivery>, DeliveryError>>,
    pub store_status: Arc<Mutex<StoreStatus>>,
    _presence: Presence,
    _following: tokio::task::JoinHandle<()>,
}

impl Counter {
    /// Starts a counter that sends announcements with the options `speaking`, and consumes with the
    /// options `consuming`.
    pub fn start(
        speaking: AmqpOptions,
        consuming: AmqpOptions,
        text: &str,
        store_status: Arc<Mutex<StoreStatus>>,
    ) -> Self {
        let started = Arc::new(Mutex::new(None));
        let announce = {
            let store_status = Arc::clone(&store_status);
            let started = Arc::clone(&started);
            let text = text.to_owned();
            move || Announcement {
                role: Role::Counter,
                name: text.clone(),
                holds_position: store_status.lock().holds_position,
                started: *started.lock(),
                ..Announcement::default()
            }
        };
        let node = format!("{text}-{:p}", Arc::as_ptr(&store_status));
        let presence = Presence::start(speaking, node, Arc::new(announce));
        let ask = {
            let store_status = Arc::clone(&store_status);
            Arc::new(move || *store_status.lock())
        };
        let deliveries = AmqpDeliveries::start(consuming, name(text), ask, presence.nodes());
        let mut status = deliveries.status();
        let following = tokio::spawn(async move {
            while status.changed().await.is_ok() {
                *started.lock() = status.borrow_and_update().started;
            }
        });
        Self {
            deliveries,
            early: None,
            store_status,
            _presence: presence,
            _following: following,
        }
    }

    /// The next delivery except generations, which this function stores and acknowledges.
    pub async fn next(&mut self) -> Result<Option<Delivery>, DeliveryError> {
        let next = tokio::time::timeout(TEST_TIMEOUT, self.following());
        next.await.expect("something in time")
    }

    async fn following(&mut self) -> Result<Option<Delivery>, DeliveryError> {
        if let Some(early) = self.early.take() {
            return early;
        }
        loop {
            match self.deliveries.next().await {
                Ok(Some(Delivery {
                    tag,
                    delivered: Delivered::Generation(kept),
                })) => {
                    self.store_status.lock().generation = Some(kept);
                    self.deliveries.acknowledge(tag).await;
                }
                other => return other,
            }
        }
    }

    /// Asserts that nothing is delivered for this time.
    pub async fn stays_quiet(&mut self, time: Duration) {
        let early = tokio::time::timeout(time, self.following()).await;
        assert!(early.is_err(), "{early:?}");
    }

    /// Applies the next delivery to the status and acknowledges it.
    pub async fn take(&mut self) -> Delivered {
        let delivery = self.next().await.expect("it goes on");
        let Delivery { tag, delivered } = delivery.expect("not the end");
        {
            let mut store_status = self.store_status.lock();
            match &delivered {
                Delivered::Batches(_) => store_status.holds_position = true,
                Delivered::HistoryComplete => store_status.complete = true,
                Delivered::PossibleLoss { .. } => store_status.complete = false,
                Delivered::Generation(kept) => store_status.generation = Some(*kept),
            }
        }
        self.deliveries.acknowledge(tag).await;
        delivered
    }

    pub async fn begins(&mut self) {
        assert_eq!(self.take().await, Delivered::HistoryComplete);
    }

    pub async fn is_told_of_loss(&mut self, why: &str) {
        let delivered = self.take().await;
        let Delivered::PossibleLoss { why: told } = &delivered else {
            panic!("{delivered:?} instead of {why}");
        };
        let told = told.as_str();
        assert!(told.contains(why), "{told} instead of {why}");
    }

    /// Takes the next delivery, which must consist of batches.
    async fn takes_some(&mut self) -> Vec<Arc<Batch>> {
        match self.take().await {
            Delivered::Batches(batches) => batches,
            other => panic!("{other:?}"),
        }
    }

    /// Takes `count` batches. Asserts that nothing else is delivered in between.
    pub async fn takes(&mut self, count: usize) -> Vec<Arc<Batch>> {
        let mut taken = Vec::new();
        while taken.len() < count {
            taken.extend(self.takes_some().await);
        }
        assert_eq!(taken.len(), count);
        taken
    }

    /// Takes `count` different batches. A batch may follow itself: it is published again if its
    /// confirm does not arrive in time, because of a cut connection or a busy machine.
    pub async fn takes_different(&mut self, count: usize) -> Vec<Arc<Batch>> {
        let mut taken = Vec::new();
        while taken.len() < count {
            taken.extend(self.takes_some().await);
            taken.dedup();
        }
        taken
    }

    /// Waits until the counter consumes. A delivery that arrives in the meantime is kept for the
    /// next call.
    pub async fn consumes(&mut self) {
        let mut status = self.deliveries.status();
        let consuming = status.wait_for(|status: &ConsumerStatus| status.consuming);
        let settled = async {
            tokio::select! {
                biased;
                waited = consuming => {
                    waited.expect("it goes on");
                }
                early = self.following() => return Some(early),
            }
            None
        };
        let waited = tokio::time::timeout(TEST_TIMEOUT, settled).await;
        self.early = waited.expect("in time");
    }

    /// Ends the counter as the end of its process would. Its store remains.
    pub async fn stop(mut self) -> Arc<Mutex<StoreStatus>> {
        assert_eq!(self.next().now_or_never(), None, "a delivery is left");
        self.deliveries.leave();
        let mut status = self.deliveries.status();
        while status.changed().await.is_ok() {}
        self.store_status
    }
}
