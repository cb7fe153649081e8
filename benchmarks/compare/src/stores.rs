//! The measured stores: Headcount's engine, and fjall in the same role.
//!
//! Invariant: all stores give the same guarantee: when `commit` returns, the keys and counts of the
//! batch are on disk together.

use std::collections::HashSet;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use fjall::config::{BloomConstructionPolicy, FilterPolicy, FilterPolicyEntry};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, OwnedWriteBatch, PersistMode};
use headcount_model::TenantRange;
use headcount_replication::{BatchId, Epoch};
use headcount_store::data_dir::{DataDir, ExpectedOwner, LOCAL_COUNTER};
use headcount_store::disk::{DiskOptions, DiskReader, DiskStore};
use headcount_store::{KEY_BYTES, Key, Store, StoreReader, TenantNumber};

use crate::workload::{Batch, tenant_number};

/// Tenants in each page of the final check.
const CHECK_PAGE_TENANTS: usize = 10_000;

/// Bits per key of fjall's filters, as many as in Headcount's.
const FILTER_BITS_PER_KEY: f32 = 12.0;

/// Time without background work after which fjall counts as settled.
const QUIET: Duration = Duration::from_millis(500);

/// Timeout for fjall to settle.
const SETTLE_LIMIT: Duration = Duration::from_secs(120);

/// A store that counts batches.
pub trait Contender {
    /// Stages a batch. Returns the number of its new items.
    fn apply(&mut self, batch: &Batch) -> Result<u64>;
    /// Commits the staged items durably.
    fn commit(&mut self) -> Result<()>;
    /// Whether a compaction is running.
    fn is_merging(&self) -> bool;
    /// Waits until no background work is left.
    fn settle(&self) -> Result<()>;
    /// The number of keys that compactions have written, if it is known.
    fn rewritten_keys(&self) -> Option<u64> {
        None
    }
    /// The counts of all tenants.
    fn counts(&self, tenants: u32) -> Result<Vec<u64>>;
    /// A reader, if reads are measured.
    fn reader(&self) -> Option<DiskReader> {
        None
    }
}

/// Headcount's engine, used as the counter uses it.
pub struct Headcount {
    store: DiskStore,
    id: BatchId,
}

impl Headcount {
    /// Opens the store in `dir`; creates it if it is missing.
    pub fn open(dir: &Path, memory_bytes: usize) -> Result<Self> {
        let since_epoch = SystemTime::UNIX_EPOCH.elapsed()?;
        let owner = ExpectedOwner {
            cluster: None,
            counter: LOCAL_COUNTER.into(),
            adopt: false,
            now_ms: since_epoch.as_millis() as u64,
        };
        let options = DiskOptions {
            memory_bytes_max: memory_bytes,
            ..DiskOptions::default()
        };
        Ok(Self {
            store: DiskStore::open(DataDir::open(dir, &owner)?, options)?,
            id: BatchId {
                epoch: Epoch(since_epoch.as_nanos()),
                sequence: 0,
            },
        })
    }

    /// Commits one batch of each of `epochs` new epochs, and closes the store.
    pub fn add_epochs(mut self, epochs: u64) -> Result<()> {
        for number in 1..=u128::from(epochs) {
            // An odd factor scatters them like random ones.
            let epoch = Epoch(number.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835));
            self.store.record(BatchId { epoch, sequence: 1 }, 0);
            if number % 1_000 == 0 {
                self.store.commit()?;
            }
        }
        self.store.commit()?;
        Ok(self.store.close()?)
    }
}

impl Contender for Headcount {
    fn apply(&mut self, batch: &Batch) -> Result<u64> {
        self.id.sequence += 1;
        let new = self.store.insert_all(&batch.items, None)?;
        self.store.record(self.id, self.id.sequence as u32);
        Ok(new)
    }

    fn commit(&mut self) -> Result<()> {
        Ok(self.store.commit()?)
    }

    fn is_merging(&self) -> bool {
        self.store.is_merging()
    }

    fn settle(&self) -> Result<()> {
        Ok(self.store.settle()?)
    }

    fn rewritten_keys(&self) -> Option<u64> {
        Some(self.store.rewritten_keys())
    }

    fn counts(&self, tenants: u32) -> Result<Vec<u64>> {
        let reader = self.store.reader();
        let mut all = vec![0; tenants as usize];
        let mut range = TenantRange {
            prefix: String::new(),
            after: None,
            limit: CHECK_PAGE_TENANTS,
        };
        loop {
            let page = reader.list(&reader.committed(), &range).finish()?;
            let Some((last, _)) = page.last() else {
                return Ok(all);
            };
            range.after = Some(last.as_str().to_owned());
            for (name, listed) in page {
                let number = tenant_number(&name).context("a tenant that was never there")?;
                let count = all.get_mut(number as usize).context("a tenant too many")?;
                *count += listed;
            }
        }
    }

    fn reader(&self) -> Option<DiskReader> {
        Some(self.store.reader())
    }
}

/// fjall with the same keys, a second keyspace for the counts, and one atomic batch per commit.
pub struct Fjall {
    database: Database,
    items: Keyspace,
    counts: Keyspace,
    /// The counts are kept in memory and only written, which saves fjall the reads.
    known: Vec<u64>,
    staged: Vec<[u8; KEY_BYTES]>,
    staged_set: HashSet<[u8; KEY_BYTES]>,
    touched: Vec<u32>,
}

impl Fjall {
    /// Opens the database in `dir`; creates it if it is missing. The cache has the size of
    /// Headcount's memory, filters have as many bits as Headcount's, and compression is off because
    /// keys are random; everything else is fjall's default.
    pub fn open(dir: &Path, tenants: u32, memory_bytes: usize) -> Result<Self> {
        let database = Database::builder(dir)
            .cache_size(memory_bytes as u64)
            .manual_journal_persist(true)
            .open()?;
        let filters =
            FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(FILTER_BITS_PER_KEY));
        let items = database.keyspace("items", || {
            KeyspaceCreateOptions::default().filter_policy(FilterPolicy::all(filters))
        })?;
        let counts = database.keyspace("counts", KeyspaceCreateOptions::default)?;
        Ok(Self {
            database,
            items,
            known: stored(&counts, tenants)?,
            counts,
            staged: Vec::new(),
            staged_set: HashSet::new(),
            touched: Vec::new(),
        })
    }
}

/// The counts of the first `tenants` on disk.
fn stored(counts: &Keyspace, tenants: u32) -> Result<Vec<u64>> {
    let count = |tenant: u32| {
        let bytes = counts.get(tenant.to_be_bytes())?;
        let bytes = bytes.and_then(|bytes| bytes.as_ref().try_into().ok());
        Ok(bytes.map_or(0, u64::from_le_bytes))
    };
    (0..tenants).map(count).collect()
}

impl Contender for Fjall {
    fn apply(&mut self, batch: &Batch) -> Result<u64> {
        let mut new = 0;
        for (&tenant, items) in batch.tenants.iter().zip(&batch.items) {
            let before = new;
            for hash in &items.hashes {
                let key = Key::new(TenantNumber(tenant), hash).0;
                if !self.staged_set.contains(&key) && !self.items.contains_key(key)? {
                    self.staged_set.insert(key);
                    self.staged.push(key);
                    new += 1;
                }
            }
            if new > before {
                self.touched.push(tenant);
                self.known[tenant as usize] += new - before;
            }
        }
        Ok(new)
    }

    fn commit(&mut self) -> Result<()> {
        let size = self.staged.len() + self.touched.len();
        let mut batch = OwnedWriteBatch::with_capacity(self.database.clone(), size)
            .durability(Some(PersistMode::SyncData));
        for key in self.staged.drain(..) {
            batch.insert(&self.items, key, []);
        }
        for tenant in self.touched.drain(..) {
            let count = self.known[tenant as usize].to_le_bytes();
            batch.insert(&self.counts, tenant.to_be_bytes(), count);
        }
        self.staged_set.clear();
        Ok(batch.commit()?)
    }

    fn is_merging(&self) -> bool {
        self.database.active_compactions() > 0
    }

    fn settle(&self) -> Result<()> {
        let started = Instant::now();
        let mut quiet = Instant::now();
        while quiet.elapsed() < QUIET && started.elapsed() < SETTLE_LIMIT {
            if self.is_merging() || self.database.outstanding_flushes() > 0 {
                quiet = Instant::now();
            }
            thread::sleep(QUIET / 10);
        }
        Ok(())
    }

    fn counts(&self, tenants: u32) -> Result<Vec<u64>> {
        stored(&self.counts, tenants)
    }
}
