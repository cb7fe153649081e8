//! Admission: limits the posts that wait for a batch, which bounds memory here and the backlog in
//! the log.
//!
//! Invariant: the bytes and posts that are admitted and not released never exceed the limits,
//! except for a single post that alone exceeds the byte limit. Nothing is admitted while the log
//! does not accept appends.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use crate::WriteError;
use headcount_log::Agreement;
use headcount_model::{ITEM_HASH_BYTES, TenantItems};

/// Limits on admitted posts that are not durable yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdmissionLimits {
    /// Maximum memory of the waiting items, in bytes.
    pub waiting_bytes_max: usize,
    /// Maximum number of waiting posts.
    pub waiting_posts_max: usize,
}

/// The state of the log, as far as admission and readiness depend on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogState {
    /// Whether the log is reachable. If not, posts wait for it, up to the limits.
    pub connected: bool,
    /// Whether the log accepts appends. It does not while its broker is short of memory or disk.
    pub writable: bool,
    /// The counter with the longest queue, if that queue exceeds its limit.
    pub lagging: Option<String>,
}

impl Default for LogState {
    fn default() -> Self {
        Self {
            connected: true,
            writable: true,
            lagging: None,
        }
    }
}

/// Decides whether a post is admitted. Does no I/O.
#[derive(Debug)]
pub(crate) struct Admission {
    limits: AdmissionLimits,
    /// The bytes of admitted posts that are not released.
    pub bytes: usize,
    /// The number of admitted posts that are not released.
    pub posts: usize,
    /// `false` once the process shuts down: everything is rejected.
    pub is_open: bool,
    pub log: LogState,
    pub agreement: Agreement,
}

impl Admission {
    /// Creates an admission that has admitted nothing yet.
    pub(crate) fn new(limits: AdmissionLimits) -> Self {
        Self {
            limits,
            bytes: 0,
            posts: 0,
            is_open: true,
            log: LogState::default(),
            agreement: Agreement::COMPLETE,
        }
    }

    /// Checks whether any append is allowed.
    pub(crate) fn check_open(&self) -> Result<(), WriteError> {
        if !self.is_open {
            return Err(WriteError::Closed);
        }
        if !self.log.writable {
            return Err(WriteError::LogBlocked);
        }
        Ok(())
    }

    /// Checks whether the log may carry batches of this format.
    pub(crate) fn check_format(&self, needed: u8) -> Result<(), WriteError> {
        let Agreement { version, awaited } = &self.agreement;
        match (needed <= *version, awaited.is_empty()) {
            (true, _) => Ok(()),
            (false, true) => Err(WriteError::FormatUnknown),
            (false, false) => Err(WriteError::OlderCounter(awaited.join(", "))),
        }
    }

    /// Admits a post of `bytes`, which must be released later, or rejects it without a change.
    fn admit(&mut self, bytes: usize) -> Result<(), WriteError> {
        self.check_open()?;
        if let Some(name) = &self.log.lagging {
            return Err(WriteError::CountersLag(name.clone()));
        }
        let fits = self.bytes.saturating_add(bytes) <= self.limits.waiting_bytes_max;
        if self.posts >= self.limits.waiting_posts_max || (self.posts > 0 && !fits) {
            return Err(WriteError::Overloaded);
        }
        self.bytes += bytes;
        self.posts += 1;
        Ok(())
    }

    /// Releases an admitted post of `bytes`.
    fn release(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.posts = self.posts.saturating_sub(1);
    }
}

/// An admitted post's share of the limits. It is released on drop.
pub(crate) struct Ticket {
    admission: Arc<Mutex<Admission>>,
    bytes: usize,
    /// The post's permit from the limit that all partitions share.
    permit: Option<Arc<OwnedSemaphorePermit>>,
}

impl Ticket {
    /// Admits a post of `bytes`, or rejects it.
    pub(crate) fn new(admission: &Arc<Mutex<Admission>>, bytes: usize) -> Result<Self, WriteError> {
        admission.lock().admit(bytes)?;
        Ok(Self {
            admission: Arc::clone(admission),
            bytes,
            permit: None,
        })
    }

    /// Whether at least half of each limit is still free.
    pub(crate) fn leaves_half(&self) -> bool {
        let admission = self.admission.lock();
        admission.bytes <= admission.limits.waiting_bytes_max / 2
            && admission.posts <= admission.limits.waiting_posts_max / 2
    }

    /// Attaches the post's cross-partition permit, which is held until the ticket is dropped.
    pub(crate) fn with_permit(mut self, permit: &Arc<OwnedSemaphorePermit>) -> Self {
        self.permit = Some(Arc::clone(permit));
        self
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.admission.lock().release(self.bytes);
    }
}

/// Approximate memory of a tenant's items while they wait, in bytes.
pub(crate) fn waiting_bytes(items: &TenantItems) -> usize {
    /// Overhead per group: the headers of the name and the list, allocator rounding, and the
    /// group's entry in the batch.
    const GROUP_BYTES: usize = 160;
    GROUP_BYTES + items.tenant.as_str().len() + items.hashes.capacity() * ITEM_HASH_BYTES
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use headcount_model::TenantName;

    const LIMITS: AdmissionLimits = AdmissionLimits {
        waiting_bytes_max: 100,
        waiting_posts_max: 4,
    };

    #[test]
    fn a_blocked_log_and_a_counter_that_lags_refuse_posts_until_they_recover() {
        let mut admission = Admission::new(LIMITS);
        let lagging = LogState {
            lagging: Some("c2".into()),
            ..LogState::default()
        };
        admission.log = lagging.clone();
        assert_eq!(
            admission.admit(1),
            Err(WriteError::CountersLag("c2".into()))
        );
        assert_eq!(admission.check_open(), Ok(()));
        admission.log = LogState {
            writable: false,
            ..lagging
        };
        assert_eq!(admission.admit(1), Err(WriteError::LogBlocked));
        assert_eq!(admission.check_open(), Err(WriteError::LogBlocked));
        admission.log = LogState {
            connected: false,
            ..LogState::default()
        };
        assert_eq!(
            admission.admit(1),
            Ok(()),
            "posts may wait for an unreachable log"
        );
    }

    #[test]
    fn a_dropped_ticket_gives_its_share_back() {
        let admission = Arc::new(Mutex::new(Admission::new(LIMITS)));
        let ticket = |bytes| Ticket::new(&admission, bytes);
        let held = [ticket(60), ticket(40)];
        assert!(held.iter().all(Result::is_ok));
        assert_eq!(ticket(1).err(), Some(WriteError::Overloaded));
        drop(held);
        assert!(ticket(100).is_ok());
    }

    /// The limit would not bound memory if it ignored the spare capacity of lists.
    #[test]
    fn waiting_items_count_as_much_as_the_memory_that_they_take() {
        for (chars, capacity) in [(1, 0), (60, 0), (60, 1), (1, 1_000)] {
            let items = TenantItems {
                tenant: TenantName::new(&"t".repeat(chars)).expect("valid").into(),
                hashes: Vec::with_capacity(capacity).into(),
            };
            let memory = size_of::<TenantItems>() + chars + capacity * ITEM_HASH_BYTES;
            let bytes = waiting_bytes(&items);
            assert!((memory..memory + 160).contains(&bytes), "{bytes}, {memory}");
        }
    }

    proptest! {
        #[test]
        fn waiting_posts_are_bounded_and_release_their_capacity(
            posts in prop::collection::vec(0_usize..150, 1..40),
        ) {
            let mut admission = Admission::new(LIMITS);
            let mut waiting: Vec<usize> = Vec::new();
            for bytes in posts {
                match admission.admit(bytes) {
                    Ok(()) => waiting.push(bytes),
                    Err(refusal) => {
                        prop_assert_eq!(refusal, WriteError::Overloaded);
                        let held: usize = waiting.iter().sum();
                        prop_assert!(waiting.len() == 4 || held + bytes > 100);
                        admission.release(waiting.remove(0));
                    }
                }
                prop_assert!(waiting.len() <= 4);
                prop_assert!(waiting.len() <= 1 || waiting.iter().sum::<usize>() <= 100);
            }
            for bytes in waiting {
                admission.release(bytes);
            }
            prop_assert_eq!(admission.admit(1_000), Ok(()), "alone, even a huge post is admitted");
            admission.is_open = false;
            prop_assert_eq!(admission.admit(0), Err(WriteError::Closed));
        }
    }
}
