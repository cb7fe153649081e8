//! Acknowledgement and requeueing of deliveries.
//!
//! Invariant: a requeued message regains its original position, and never enters a newer queue of
//! the same name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::members::HeldUp;
use super::{Broker, ChannelId, Content, Queue};

impl Broker {
    /// The messages that an acknowledgement is about, each with its queue.
    pub(crate) fn unacknowledged(
        &self,
        id: ChannelId,
        tag: u64,
        is_multiple: bool,
    ) -> Vec<(String, Arc<Content>)> {
        let first = if is_multiple { 0 } else { tag };
        let channel = self.channels.get(&id).into_iter();
        let messages = channel.flat_map(|channel| channel.unacknowledged.range(first..=tag));
        messages
            .map(|(_, (queue, _, message))| (queue.clone(), Arc::clone(&message.content)))
            .collect()
    }

    /// Acknowledges deliveries of a channel, or returns them to their queues.
    pub(crate) fn acknowledge(
        &mut self,
        id: ChannelId,
        tag: u64,
        is_multiple: bool,
        returns: bool,
    ) {
        let Some(channel) = self.channels.get_mut(&id) else {
            return;
        };
        let mut settled = BTreeMap::new();
        if is_multiple {
            let later = channel.unacknowledged.split_off(&tag.saturating_add(1));
            settled = std::mem::replace(&mut channel.unacknowledged, later);
        } else {
            settled.extend(channel.unacknowledged.remove_entry(&tag));
        }
        let mut names = BTreeSet::new();
        for (name, life, message) in settled.into_values() {
            let queue = self
                .queues
                .get_mut(&name)
                .filter(|queue| queue.life == life);
            match queue {
                Some(Queue {
                    outage: Some(outage),
                    ..
                }) => outage.held_up.push(HeldUp::Settled {
                    by: id,
                    message,
                    returns,
                }),
                Some(queue) if returns => queue.put_back(message),
                Some(_) | None => {}
            }
            names.insert(name);
        }
        names.iter().for_each(|name| self.deliver(name));
    }
}
