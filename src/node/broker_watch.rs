//! Polls RabbitMQ's management API for the placement of the counters' queues and the spend lock,
//! and warns of problems.
//!
//! Invariant: counting and answering never depend on it. One request to the API is in flight at a
//! time; information that is no longer known is no longer reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::MissedTickBehavior;

use super::NodeError;
use headcount_coordinator::{Coordinator, QueuePlacement};
use headcount_log_amqp::AmqpOptions;
use headcount_log_amqp::management::{
    Look, ManagementClient, ManagementError, ManagementUrl, QueueState, spend_lock_to_watch,
};
use headcount_replication::CounterName;

/// Polling interval.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of counters per poll.
const COUNTERS_MAX: usize = 64;

/// Polls the management API.
pub(super) struct BrokerWatch {
    client: ManagementClient,
    amqp: AmqpOptions,
    /// The last warning logged for each counter.
    warned: BTreeMap<String, String>,
    /// The error of the last poll, if it failed.
    failed: Option<ManagementError>,
    /// Whether the last poll could not read the policies.
    lacks_policies: bool,
}

impl BrokerWatch {
    /// Prepares the polling of the management API at `urls`; `None` if there are none.
    pub(super) fn prepare(
        urls: Vec<ManagementUrl>,
        amqp: &AmqpOptions,
    ) -> Result<Option<Self>, NodeError> {
        if urls.is_empty() {
            return Ok(None);
        }
        let client = ManagementClient::new(urls, amqp.authorities.as_deref());
        let client = client.map_err(|error| NodeError::Setting {
            key: "management-url",
            detail: error.to_string(),
        })?;
        Ok(Some(Self {
            client,
            amqp: amqp.clone(),
            warned: BTreeMap::new(),
            failed: None,
            lacks_policies: false,
        }))
    }

    /// Polls for as long as the node runs, and reports the results to `coordinator`.
    pub(super) async fn run(mut self, coordinator: Coordinator) -> ! {
        let mut ticks = tokio::time::interval(LOOK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.look(&coordinator).await;
        }
    }

    async fn look(&mut self, coordinator: &Coordinator) {
        let names = coordinator.counter_names();
        let counters = names.iter().filter_map(|name| CounterName::new(name));
        let counters: Vec<CounterName> = counters.take(COUNTERS_MAX).collect();
        let queues: Vec<Vec<String>> = counters
            .iter()
            .map(|counter| self.amqp.queues(counter))
            .collect();
        let vhost = &self.amqp.vhost().to_owned();
        let mut all = queues.concat();
        let lock = spend_lock_to_watch(&self.amqp);
        all.extend(lock.clone());
        let looked = self.client.look(vhost, &all).await;
        let placement = match looked {
            Ok(look) => {
                if self.failed.take().is_some() {
                    tracing::info!("management API answers again");
                }
                self.note_policies(&look);
                placement(vhost, &queues, lock, look)
            }
            Err(error) => {
                if self.failed.as_ref() != Some(&error) {
                    tracing::warn!(%error, "management API request failed; placement of queues \
                        unknown");
                    self.failed = Some(error);
                }
                vec![None; counters.len()]
            }
        };
        for (counter, placement) in counters.iter().zip(placement) {
            let name = counter.as_str();
            if let Some(placement) = &placement {
                self.warn(name, placement);
            }
            coordinator.note_reported_state(name, |state| state.placement = placement);
        }
    }

    /// Logs when policies can no longer be checked.
    fn note_policies(&mut self, look: &Look) {
        let lacks = look
            .queues
            .iter()
            .flatten()
            .any(|queue| queue.policy.is_null());
        if lacks && !self.lacks_policies {
            tracing::warn!(
                "management API does not report the policies of queues; check that none drops \
                 messages: rabbitmqctl list_policies, and list_operator_policies"
            );
        }
        self.lacks_policies = lacks;
    }

    /// Logs a warning if it changed.
    fn warn(&mut self, counter: &str, placement: &QueuePlacement) {
        match placement.warning(counter) {
            Some(warning) if self.warned.get(counter) != Some(&warning) => {
                tracing::warn!(
                    counter,
                    warning,
                    "queue of the counter is not set up as required"
                );
                self.warned.insert(counter.to_owned(), warning);
            }
            Some(_) => {}
            None => {
                if self.warned.remove(counter).is_some() {
                    tracing::info!(counter, "queue of the counter is set up as required");
                }
            }
        }
    }
}

/// Picks, for each counter, the queue with the fewest online members; `None` if none of its queues
/// exists. The first placement also gets the queue `lock`, whose state is the last in `look`.
fn placement(
    vhost: &str,
    queues: &[Vec<String>],
    lock: Option<String>,
    look: Look,
) -> Vec<Option<QueuePlacement>> {
    let nodes: BTreeSet<String> = look.nodes.iter().map(|node| node.name.clone()).collect();
    let running = look.nodes.iter().filter(|node| node.running);
    let running: BTreeSet<String> = running.map(|node| node.name.clone()).collect();
    let place = |queue: &String, queues, harmful_settings, state: QueueState| QueuePlacement {
        queue: queue.clone(),
        vhost: vhost.to_owned(),
        queues,
        harmful_settings,
        quorum: state.kind == "quorum",
        members: state.members.into_iter().collect(),
        online: state.online.into_iter().collect(),
        nodes: nodes.clone(),
        running: running.clone(),
        spend_lock: None,
    };
    let mut states = look.queues.into_iter();
    let mut lock = lock.and_then(|queue| {
        let state = states.next_back()??;
        let harmful = state.settings_harmful_to_spend_lock();
        let both = vec![
            queue.clone(),
            headcount_log_amqp::SpendLock::journal_of(&queue),
        ];
        Some(Box::new(place(&queue, both, harmful, state)))
    });
    let of_counter = |names: &Vec<String>| {
        let each = names.iter().zip(states.by_ref());
        // Missing queues are reported elsewhere.
        let there = each.filter_map(|(queue, state)| Some((queue, state?)));
        let there: Vec<(&String, QueueState)> = there.collect();
        let harmful = there.iter().flat_map(|(_, state)| state.harmful_settings());
        let harmful: BTreeSet<String> = harmful.collect();
        let health = |(_, state): &(_, QueueState)| (state.online.len(), state.members.len());
        let (queue, state) = there.into_iter().min_by_key(health)?;
        Some(QueuePlacement {
            spend_lock: lock.take(),
            ..place(queue, names.clone(), harmful.into_iter().collect(), state)
        })
    };
    queues.iter().map(of_counter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_log_amqp::management::NodeState;

    fn node(name: &str, running: bool) -> NodeState {
        NodeState {
            name: name.to_owned(),
            running,
        }
    }

    fn queue(members: &[&str], online: &[&str]) -> QueueState {
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        QueueState {
            kind: "quorum".to_owned(),
            members: owned(members),
            online: owned(online),
            policy: serde_json::Value::Null,
        }
    }

    #[test]
    fn each_counter_reports_its_worst_placed_queue() {
        let names = |prefix: &str| vec![format!("{prefix}.0"), format!("{prefix}.1")];
        let look = Look {
            nodes: vec![node("r@a", true), node("r@b", false)],
            queues: vec![
                Some(QueueState {
                    policy: serde_json::json!({"expires": 1}),
                    ..queue(&["r@a", "r@b"], &["r@a", "r@b"])
                }),
                Some(queue(&["r@a", "r@b"], &["r@a"])),
                Some(queue(&["r@a"], &["r@a"])),
                None,
                Some(queue(&["r@b"], &[])),
            ],
        };
        let told = placement("/", &[names("c1"), names("c2")], Some("lock".into()), look);
        let first = told[0].as_ref().expect("both are there");
        assert_eq!(first.queue, "c1.1");
        assert_eq!(first.harmful_settings, ["expires"], "of its other queue");
        assert_eq!(first.online.len(), 1);
        assert_eq!((first.nodes.len(), first.running.len()), (2, 1));
        let second = told[1].as_ref().expect("one is there");
        assert_eq!(second.queue, "c2.0");
        assert_eq!(second.queues, names("c2"));
        let lock = first.spend_lock.as_ref().expect("at the first counter");
        assert_eq!((lock.queue.as_str(), lock.online.len()), ("lock", 0));
        assert_eq!(second.spend_lock, None);
    }
}
