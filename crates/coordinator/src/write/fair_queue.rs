//! Orders the posts that did not fit into a batch, so that each sender gets an equal part of the
//! next batches' bytes (self-clocked fair queuing). Does no I/O.
//!
//! Invariant: a sender's posts leave in the order of their arrival. A post without a sender, such
//! as an erasure, overtakes nothing.

use std::collections::BTreeMap;

use super::admission::Sender;

/// Admission limits the number of posts.
pub(super) struct FairQueue<T> {
    /// The posts by their virtual finish time, in bytes, and then by their arrival.
    posts: BTreeMap<(u64, u64), (Option<Sender>, T)>,
    /// The key of the last post of each sender that has one in `posts`.
    last: BTreeMap<Sender, (u64, u64)>,
    /// The finish time of the post that left last.
    now: u64,
    arrivals: u64,
}

impl<T> FairQueue<T> {
    pub(super) fn new() -> Self {
        Self {
            posts: BTreeMap::new(),
            last: BTreeMap::new(),
            now: 0,
            arrivals: 0,
        }
    }

    pub(super) fn push(&mut self, sender: Option<Sender>, bytes: usize, post: T) {
        let previous = match sender {
            Some(sender) => self.last.get(&sender),
            None => self.posts.keys().next_back(),
        };
        let start = previous.map_or(self.now, |(finish, _)| *finish);
        let key = (start + bytes as u64, self.arrivals);
        self.arrivals += 1;
        self.last.extend(sender.map(|sender| (sender, key)));
        self.posts.insert(key, (sender, post));
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<T> {
        if self.posts.is_empty() {
            return None;
        }
        let (key, (sender, post)) = self.posts.pop_first()?;
        self.now = key.0;
        if let Some(sender) = sender.filter(|sender| self.last.get(sender) == Some(&key)) {
            self.last.remove(&sender);
        }
        Some(post)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_get_equal_bytes_and_a_post_without_one_overtakes_nothing() {
        let [large, small] = [1, 2].map(|id| Some(Sender::new(id)));
        let mut queue = FairQueue::new();
        "ABCD".chars().for_each(|post| queue.push(large, 10, post));
        assert_eq!(queue.pop(), Some('A'));
        queue.push(None, 0, '!');
        "abcde".chars().for_each(|post| queue.push(small, 4, post));
        let order = String::from_iter(std::iter::from_fn(|| queue.pop()));
        assert_eq!(order, "abBcdCeD!");
        assert!(queue.last.is_empty());
    }
}
