//! The erased tenants, as far as a coordinator knows them. All its partitions share them.
//!
//! Invariant: a name is here only if its mark may be durable in some partition. Counts never depend
//! on this knowledge: counters drop the items of an erased tenant whoever accepted them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};

use super::member::Member;
use headcount_model::{ErasedTenants, TenantName};
use headcount_rpc::{QueryError, erased_tenants};

/// The most digests that are remembered. A set whose digest is forgotten is only listed again.
const DIGESTS_MAX: usize = 1_024;

/// See the module documentation.
#[derive(Default)]
pub(crate) struct KnownErased {
    /// Spares the posts of a service without erasures the lock.
    has_any: AtomicBool,
    tenants: RwLock<Arc<ErasedTenants>>,
    /// Those of `tenants` whose mark no log has acknowledged and no counter has shown.
    doubtful: Mutex<BTreeSet<TenantName>>,
    /// The digests of sets that `tenants` includes without doubt, the latest first.
    included: Mutex<VecDeque<u64>>,
    /// Held while a counter's list is read, and while a name is removed.
    listing: tokio::sync::Mutex<()>,
    /// The names that are being reopened, or whose marks are being completed.
    pub reopening: Mutex<BTreeSet<TenantName>>,
    /// Grows before a reopening drops its first mark, and after it has dropped its last.
    pub reopenings: AtomicU64,
}

impl KnownErased {
    /// The tenants; `None` if there never was one.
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

    /// Removes a name of which no store has a mark any more.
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

    /// Adds these tenants. If that fails or is dropped, the counter is not asked again before its
    /// next answer, so that one which has died delays one read only.
    pub(crate) async fn learn_from(&self, member: &Member) -> Result<(), QueryError> {
        let _listing = self.listing.lock().await;
        if !self.lacks_some_of(member) {
            return Ok(());
        }
        let _asked = Asked(member, member.erased_digest.load(Ordering::Relaxed));
        let listed = erased_tenants(&*member.replica).await?;
        self.add(listed.iter().cloned().collect());
        self.note_included(listed.digest());
        Ok(())
    }
}

/// Forgets the digest of a counter when it is dropped, unless an answer has brought another one.
struct Asked<'a>(&'a Member, u64);

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        let Self(member, digest) = *self;
        let relaxed = Ordering::Relaxed;
        let _ = member
            .erased_digest
            .compare_exchange(digest, 0, relaxed, relaxed);
    }
}
