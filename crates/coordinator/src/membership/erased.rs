//! A coordinator's cache of erased tenants, shared by all partitions.
//!
//! Invariant: a name is cached only if its mark (tombstone) may be durable in some partition.
//! Counts never depend on the cache: counters drop the items of an erased tenant, whichever
//! coordinator accepted them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};

use super::member::Member;
use headcount_model::{ErasedTenants, TenantName};
use headcount_rpc::{QueryError, erased_tenants};

/// Maximum number of cached digests. Evicting a digest only costs fetching its set again.
const DIGESTS_MAX: usize = 1_024;

/// The tenants that this coordinator knows or suspects to be erased.
#[derive(Default)]
pub(crate) struct KnownErased {
    /// Lets posts skip the lock if no tenant was ever erased.
    has_any: AtomicBool,
    tenants: RwLock<Arc<ErasedTenants>>,
    /// The subset of `tenants` whose mark is unconfirmed: no log has acknowledged it and no counter
    /// has reported it.
    doubtful: Mutex<BTreeSet<TenantName>>,
    /// Digests of tenant sets that are known to be confirmed subsets of `tenants`, newest first.
    included: Mutex<VecDeque<u64>>,
    /// Held while a counter's list is read, and while a name is removed.
    listing: tokio::sync::Mutex<()>,
    /// The names that are being reopened, or whose marks are being completed.
    pub reopening: Mutex<BTreeSet<TenantName>>,
    /// Incremented before a reopening drops its first mark, and again after it drops the last.
    pub reopenings: AtomicU64,
}

impl KnownErased {
    /// The erased tenants, confirmed or not; `None` if no tenant was ever erased.
    #[inline]
    pub(crate) fn get(&self) -> Option<Arc<ErasedTenants>> {
        let has_any = self.has_any.load(Ordering::Acquire);
        has_any.then(|| Arc::clone(&self.tenants.read()))
    }

    /// Whether the mark of a tenant is known to be durable.
    pub(crate) fn is_certain(&self, name: &str) -> bool {
        let tenants = self.tenants.read();
        tenants.contains(name) && !self.doubtful.lock().contains(name)
    }

    /// The tenants whose marks are known to be durable.
    pub(crate) fn certain(&self) -> Arc<ErasedTenants> {
        let tenants = self.tenants.read();
        let mut certain = Arc::clone(&tenants);
        for name in &*self.doubtful.lock() {
            Arc::make_mut(&mut certain).remove(name);
        }
        certain
    }

    /// Adds a tenant whose mark may be durable, or may never have been sent.
    pub(crate) fn add_doubtful(&self, name: &TenantName) {
        let mut tenants = self.tenants.write();
        if !tenants.contains(name.as_str()) {
            self.doubtful.lock().insert(name.clone());
            Arc::make_mut(&mut tenants).insert(name.clone());
            self.has_any.store(true, Ordering::Release);
        }
    }

    pub(crate) fn add(&self, names: Vec<TenantName>) {
        let mut tenants = self.tenants.write();
        let mut doubtful = self.doubtful.lock();
        for name in &names {
            doubtful.remove(name);
        }
        if names.iter().any(|name| !tenants.contains(name.as_str())) {
            Arc::make_mut(&mut tenants).extend(names);
            self.has_any.store(true, Ordering::Release);
            if doubtful.is_empty() {
                self.note_included(tenants.digest());
            }
        }
    }

    /// Removes a name once no store has its mark any more.
    pub(crate) async fn remove(&self, name: &TenantName) {
        let _listing = self.listing.lock().await;
        Arc::make_mut(&mut self.tenants.write()).remove(name);
        self.doubtful.lock().remove(name);
        self.included.lock().clear();
    }

    fn note_included(&self, digest: u64) {
        let mut included = self.included.lock();
        included.push_front(digest);
        included.truncate(DIGESTS_MAX);
    }

    /// Whether the last answer of a counter showed erased tenants that may be missing here.
    pub(crate) fn lacks_some_of(&self, member: &Member) -> bool {
        let digest = member.erased_digest.load(Ordering::Relaxed);
        digest != 0 && !self.included.lock().contains(&digest)
    }

    /// Fetches the erased tenants of `member` and adds them to the cache. After a failure or a
    /// cancellation there is no retry until the counter's next answer, so that a dead counter
    /// delays only one read.
    pub(crate) async fn learn_from(&self, member: &Member) -> Result<(), QueryError> {
        let _listing = self.listing.lock().await;
        if !self.lacks_some_of(member) {
            return Ok(());
        }
        let _clear_digest = ClearDigestOnDrop(member, member.erased_digest.load(Ordering::Relaxed));
        let listed = erased_tenants(&*member.replica).await?;
        self.add(listed.iter().cloned().collect());
        self.note_included(listed.digest());
        Ok(())
    }
}

/// Clears a counter's `erased_digest` on drop, unless an answer has changed it meanwhile.
struct ClearDigestOnDrop<'a>(&'a Member, u64);

impl Drop for ClearDigestOnDrop<'_> {
    fn drop(&mut self) {
        let Self(member, digest) = *self;
        let relaxed = Ordering::Relaxed;
        let _ = member
            .erased_digest
            .compare_exchange(digest, 0, relaxed, relaxed);
    }
}
