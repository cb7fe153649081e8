//! The messages by which an operator sees and accepts losses.
//!
//! Invariant: a request accepts only the losses that it names explicitly.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use headcount_model::Partition;
use headcount_replication::{CounterName, Epoch, LossId, Sequence};

/// Batches that no reachable counter holds: a range of sequences of one epoch and partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The partition of the batches.
    pub partition: Partition,
    /// The coordinator's incarnation that appended the batches.
    pub epoch: Epoch,
    /// The first sequence.
    pub first: Sequence,
    /// The last sequence.
    pub last: Sequence,
}

/// A batch that no reachable counter holds, and that may still arrive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotLost {
    /// The partition of the batch.
    pub partition: Partition,
    /// The coordinator's incarnation that appended the batch.
    pub epoch: Epoch,
    /// The last sequence of the epoch, as far as known.
    pub sequence: Sequence,
    /// Why the batch may still arrive, and what the operator can do.
    pub why: String,
}

/// The losses that can be accepted now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossPlan {
    /// Batches that were acknowledged or shown and that no reachable counter holds, in ascending
    /// order.
    pub missing: Vec<Loss>,
    /// The names of the counters that may not have everything, in order.
    pub incomplete: Vec<String>,
    /// The acceptable loss ID of each incomplete counter.
    #[serde(default)]
    pub loss_ids: BTreeMap<String, LossId>,
    /// Known counters that did not confirm a new barrier, and may hold the missing batches.
    #[serde(default)]
    pub silent: Vec<String>,
    /// Batches that no reachable counter holds either, but that are not lost yet.
    #[serde(default)]
    pub not_lost: Vec<NotLost>,
    /// Incomplete counters whose loss can't be accepted yet, each with the reason and a remedy.
    #[serde(default)]
    pub not_yet: BTreeMap<String, String>,
}

/// What an operator accepts. As JSON:
///
/// ```json
/// {"missing": [], "complete": true, "loss_ids": {"c1": "00f3…"}}
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossRequest {
    /// Sequences to give up, as named in the plan.
    pub missing: Vec<Loss>,
    /// Whether counters that are not complete become complete with what they hold. A request of the
    /// previous release names none of them, and is rejected.
    pub complete: bool,
    /// The counters to mark complete, each with its loss ID from the plan.
    #[serde(default, rename = "loss_ids")]
    pub counters: BTreeMap<CounterName, LossId>,
}

/// The outcome of a [`LossRequest`] that was accepted as a whole. The previous release reads the
/// request in it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossReceipt {
    /// What was accepted.
    #[serde(flatten)]
    pub accepted: LossRequest,
    /// Counters that are complete now.
    #[serde(default)]
    pub now_complete: Vec<String>,
    /// Counters that are still not complete, each with the reason and what the operator can do.
    #[serde(default)]
    pub still_incomplete: Vec<(String, String)>,
    /// Counters in an unknown state: they did not answer in time.
    #[serde(default)]
    pub not_heard: Vec<String>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::messages::Message;

    fn there_and_back<M: Message>(message: &M) -> M {
        M::decode(&message.encode()).expect("just encoded")
    }

    proptest! {
        #[test]
        fn losses_survive_the_round_trip(
            missing in prop::collection::vec(
                (any::<u16>(), any::<u128>(), any::<u64>(), any::<u64>()),
                0..4,
            ),
            complete: bool,
            named in prop::collection::btree_map("[a-z0-9]{1,8}", any::<Option<u64>>(), 0..4),
            why: String,
        ) {
            let loss = |(partition, epoch, first, last)| {
                Loss { partition: Partition(partition), epoch: Epoch(epoch), first, last }
            };
            let missing: Vec<Loss> = missing.into_iter().map(loss).collect();
            let not_lost = missing.iter().map(|loss| NotLost {
                partition: loss.partition, epoch: loss.epoch, sequence: loss.last,
                why: why.clone(),
            });
            let ids = named
                .iter()
                .filter_map(|(name, loss)| Some((name.clone(), LossId((*loss)?))));
            let not_yet = named.iter().filter(|(_, loss)| loss.is_none());
            let plan = LossPlan {
                missing: missing.clone(), incomplete: named.keys().cloned().collect(),
                loss_ids: ids.collect(), silent: vec!["c2".into()], not_lost: not_lost.collect(),
                not_yet: not_yet.map(|(name, _)| (name.clone(), why.clone())).collect(),
            };
            prop_assert_eq!(there_and_back(&plan), plan);
            let counters = named.iter().map(|(name, loss)| {
                (CounterName::new(name).expect("a name"), LossId(loss.unwrap_or(7)))
            });
            let request = LossRequest { missing, complete, counters: counters.collect() };
            prop_assert_eq!(&there_and_back(&request), &request);
            let receipt = LossReceipt {
                accepted: request, now_complete: vec![why.clone()], not_heard: vec![why.clone()],
                still_incomplete: vec![("c1".into(), why)],
            };
            prop_assert_eq!(there_and_back(&receipt), receipt);
        }
    }

    /// This release reads the plan, request and receipt of the previous release, which reads ours.
    #[test]
    fn loss_messages_are_compatible_with_the_older_format() {
        let plan = r#"{"missing":[],"incomplete":["c1"],"silent":["c2"]}"#;
        let plan = LossPlan::decode(plan.as_bytes()).expect("read");
        assert_eq!(plan.incomplete, ["c1"]);
        assert!(plan.loss_ids.is_empty() && plan.not_yet.is_empty());
        let request = r#"{"missing":[],"complete":true}"#;
        let request = LossRequest::decode(request.as_bytes()).expect("read");
        assert!(request.complete && request.counters.is_empty());
        let receipt = LossReceipt::decode(&request.encode()).expect("read");
        assert_eq!(receipt.accepted, request);

        /// The types as that release declares them.
        #[derive(serde::Deserialize)]
        struct OldLossPlan {
            missing: Vec<serde_json::Value>,
            incomplete: Vec<String>,
        }
        #[derive(serde::Deserialize)]
        struct OldLossRequest {
            missing: Vec<serde_json::Value>,
            complete: bool,
        }
        let plan = LossPlan {
            incomplete: vec!["c1".into()],
            loss_ids: [("c1".into(), LossId(0xab))].into(),
            ..LossPlan::default()
        };
        let text = String::from_utf8(plan.encode()).expect("UTF-8");
        assert!(
            text.contains(r#""loss_ids":{"c1":"00000000000000ab"}"#),
            "{text}"
        );
        let plan: OldLossPlan = serde_json::from_str(&text).expect("read");
        assert_eq!(
            (plan.missing.len(), plan.incomplete),
            (0, vec!["c1".into()])
        );
        let request = LossRequest {
            complete: true,
            counters: [(CounterName::new("c1").expect("a name"), LossId(0xab))].into(),
            ..LossRequest::default()
        };
        let receipt = LossReceipt {
            accepted: request.clone(),
            ..LossReceipt::default()
        };
        for bytes in [request.encode(), receipt.encode()] {
            let read: OldLossRequest = serde_json::from_slice(&bytes).expect("read");
            assert!(read.missing.is_empty() && read.complete);
        }
    }
}
