//! Reads of a store, with their latencies.
//!
//! Invariant: every read is of a random tenant, so with many tenants nearly all are cold.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use hdrhistogram::Histogram;
use headcount_model::TenantRange;
use headcount_store::StoreReader;
use headcount_store::disk::DiskReader;
use serde_json::{Value, json};

use crate::latency_json;
use crate::workload::{below, mix, tenant_name};

/// Interval of the reads beside insertions.
const INTERVAL: Duration = Duration::from_millis(1);

/// Duration of a sleep beside insertions.
const SLEEP: Duration = Duration::from_millis(10);

/// Tenants in a measured page.
const PAGE_TENANTS: usize = 1000;

/// Counts for each page.
const COUNTS_PER_PAGE: u32 = 100;

/// A thread that does something at a constant rate, and measures how long that takes.
pub struct Meanwhile {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Result<Histogram<u64>>>,
}

impl Meanwhile {
    /// Begins to read counts.
    pub fn reads(reader: DiskReader, tenants: u32) -> Self {
        Self::start(INTERVAL, move |draw| read_count(&reader, tenants, draw))
    }

    /// Begins to sleep. A sleep does not touch the store, so a long one shows that the whole
    /// machine stood still.
    pub fn sleeps() -> Self {
        Self::start(Duration::ZERO, |_| {
            thread::sleep(SLEEP);
            Ok(())
        })
    }

    fn start(pause: Duration, step: impl Fn(u32) -> Result<()> + Send + 'static) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let is_stopped = Arc::clone(&is_over);
        let thread = thread::spawn(move || {
            let mut latencies = Histogram::new(3)?;
            for draw in 0.. {
                if is_stopped.load(Ordering::Relaxed) {
                    break;
                }
                record(&mut latencies, || step(draw))?;
                thread::sleep(pause);
            }
            Ok(latencies)
        });
        Self { is_over, thread }
    }

    /// Returns the latencies.
    pub fn stop(self) -> Result<Value> {
        self.is_over.store(true, Ordering::Relaxed);
        let latencies = self.thread.join().ok().context("a reader panicked")??;
        Ok(latency_json(&latencies))
    }
}

/// Reads `counts` counts and some pages, then the same without any block in the system's cache.
pub fn read_all(
    reader: &DiskReader,
    tenants: u32,
    counts: u32,
    drop_cache: impl Fn() -> Result<()>,
) -> Result<Value> {
    let read = |from: u32| -> Result<[Value; 2]> {
        let mut count_us = Histogram::new(3)?;
        let mut page_us = Histogram::new(3)?;
        for draw in from..from + counts {
            record(&mut count_us, || read_count(reader, tenants, draw))?;
            if draw % COUNTS_PER_PAGE == 0 {
                record(&mut page_us, || read_page(reader, tenants, draw))?;
            }
        }
        Ok([latency_json(&count_us), latency_json(&page_us)])
    };
    // The first reads bring indexes and blocks into the caches.
    read(0)?;
    let [count_us, page_us] = read(counts)?;
    drop_cache()?;
    let [cold_count_us, cold_page_us] = read(2 * counts)?;
    Ok(json!({
        "count_us": count_us,
        "page_us": page_us,
        "cold_count_us": cold_count_us,
        "cold_page_us": cold_page_us,
    }))
}

fn record(latencies: &mut Histogram<u64>, read: impl FnOnce() -> Result<()>) -> Result<()> {
    let started = Instant::now();
    read()?;
    latencies.record(started.elapsed().as_micros() as u64)?;
    Ok(())
}

fn random_tenant(tenants: u32, draw: u32) -> u32 {
    below(mix(u64::from(draw)), u64::from(tenants)) as u32
}

fn read_count(reader: &DiskReader, tenants: u32, draw: u32) -> Result<()> {
    reader.count(&tenant_name(random_tenant(tenants, draw))?)?;
    Ok(())
}

fn read_page(reader: &DiskReader, tenants: u32, draw: u32) -> Result<()> {
    let after = tenant_name(random_tenant(tenants, draw))?;
    let range = TenantRange {
        prefix: String::new(),
        after: Some(after.as_str().to_owned()),
        limit: PAGE_TENANTS,
    };
    reader.list(&reader.committed(), &range).finish()?;
    Ok(())
}
