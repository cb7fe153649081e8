//! Quorum queues that lack a majority of their members: they accept everything, and do nothing.
//!
//! Invariant: what such a queue holds up takes effect in its order once there is a majority. What a
//! client left behind that is gone since may be lost, from some point on.

use std::collections::BTreeSet;

use super::{Broker, ChannelId, Message, Queue};

/// A queue without a majority.
pub(super) struct Outage {
    /// Without a leader, the broker does not know how many messages and consumers there are.
    pub has_leader: bool,
    /// What it will do once it has a majority.
    pub held_up: Vec<HeldUp>,
}

#[derive(Clone)]
pub(super) enum HeldUp {
    Message(ChannelId, Message),
    /// A delivery is settled: it returns, or it was acknowledged.
    Settled {
        by: ChannelId,
        message: Message,
        returns: bool,
    },
}

/// A message that is not confirmed before its queue has a majority: the queue and the number.
pub(crate) type Unconfirmed = (String, u64);

impl HeldUp {
    fn client(&self) -> ChannelId {
        match self {
            Self::Message(by, _) | Self::Settled { by, .. } => *by,
        }
    }
}

impl Queue {
    /// The deliveries that were settled without a majority. They are still in the queue.
    pub(super) fn unsettled(&self) -> impl Iterator<Item = &Message> {
        let held_up = self.outage.iter().flat_map(|outage| &outage.held_up);
        held_up.filter_map(|entry| match entry {
            HeldUp::Message(..) => None,
            HeldUp::Settled { message, .. } => Some(message),
        })
    }

    /// The outage after a restart: the members have the first messages that were held up.
    pub(super) fn outage_on_disk(&self) -> Option<Outage> {
        let outage = self.outage.as_ref()?;
        let kept = getrandom::below(outage.held_up.len() as u64 + 1);
        let messages = outage.held_up.iter().take(kept as usize);
        let is_message = |entry: &&HeldUp| matches!(entry, HeldUp::Message(..));
        Some(Outage {
            has_leader: outage.has_leader,
            held_up: messages.filter(is_message).cloned().collect(),
        })
    }
}

impl Broker {
    pub(crate) fn lacks_majority(&self, name: &str) -> bool {
        let queue = self.queues.get(name);
        queue.is_some_and(|queue| queue.outage.is_some())
    }

    pub(crate) fn has_channel(&self, id: ChannelId) -> bool {
        self.channels.contains_key(&id)
    }

    /// Whether a queue still holds up one of these messages.
    pub(crate) fn holds_up(&self, unconfirmed: &[Unconfirmed]) -> bool {
        unconfirmed.iter().any(|(name, number)| {
            let outage = self
                .queues
                .get(name)
                .and_then(|queue| queue.outage.as_ref());
            let mut held_up = outage.into_iter().flat_map(|outage| &outage.held_up);
            held_up.any(|entry| matches!(entry, HeldUp::Message(_, held) if held.number == *number))
        })
    }

    /// Takes the majority of their members from the quorum queues with these names, or gives it
    /// back.
    pub(crate) fn set_majority(&mut self, has_majority: bool, is_meant: impl Fn(&str) -> bool) {
        let queues = self.queues.iter_mut();
        let meant = queues.filter(|(name, queue)| queue.kind.is_quorum && is_meant(name));
        let mut regained = Vec::new();
        for (name, queue) in meant {
            if !has_majority {
                queue.outage.get_or_insert_with(|| Outage {
                    has_leader: getrandom::below(2) == 0,
                    held_up: Vec::new(),
                });
            } else if let Some(outage) = queue.outage.take() {
                regained.push((name.clone(), outage.held_up));
            }
        }
        for (name, held_up) in regained {
            self.catch_up(&name, held_up);
            self.deliver(&name);
        }
    }

    fn catch_up(&mut self, name: &str, held_up: Vec<HeldUp>) {
        let mut lost = BTreeSet::new();
        for entry in held_up {
            let client = entry.client();
            // Clients that live send again what a new leader lacks.
            if !self.channels.contains_key(&client) && getrandom::below(2) == 0 {
                lost.insert(client);
            }
            let is_lost = lost.contains(&client);
            let Some(queue) = self.queues.get_mut(name) else {
                return;
            };
            match entry {
                HeldUp::Message(_, message) if !is_lost => queue.ready.push_back(message),
                HeldUp::Settled {
                    message, returns, ..
                } if returns || is_lost => queue.put_back(message),
                HeldUp::Message(..) | HeldUp::Settled { .. } => {}
            }
        }
    }
}
