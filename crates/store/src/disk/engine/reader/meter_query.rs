//! Answers queries about readings.
//!
//! Invariant: a query reads more than [`SHORT_ROWS_MAX`] rows only with the caller's permission.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::StoreError;
use crate::disk::engine::shared::{Background, SharedEngine, Version};
use crate::disk::meters::answer::Begun;
use crate::disk::meters::page::THREADS_MAX;
use crate::usage::{MayContinue, Scan};
use crate::util::threads::PROCESSORS;
use headcount_model::MeterAnswer;

/// The most rows that a query reads without queuing as a long scan: up to a quarter of a second.
/// Tests reach both paths.
const SHORT_ROWS_MAX: u64 = if cfg!(test) { 4_000 } else { 2_000_000 };

impl SharedEngine {
    /// Answers a query that reads few rows or may continue; otherwise returns a long scan.
    pub(super) fn answer(
        self: Arc<Self>,
        mut begun: Begun,
        version: Arc<Version>,
        may_continue: &MayContinue,
    ) -> Result<Scan<MeterAnswer>, StoreError> {
        // Another thread would make a simulation depend on its timing.
        let has_threads = self.background == Background::Threads;
        begun.threads = if has_threads {
            THREADS_MAX.min(*PROCESSORS)
        } else {
            0
        };
        let gives_up = |rows| rows > SHORT_ROWS_MAX && !may_continue();
        if !(has_threads && begun.is_large())
            && let Some(found) = begun.finish(&version.runs, &gives_up)?
        {
            return Ok(Scan::Done(found));
        }
        Ok(Scan::Long {
            sightings: 0,
            run: Box::new(move |is_cancelled| {
                let found = begun.finish(&version.runs, &|_| is_cancelled.load(Ordering::Relaxed));
                found.inspect_err(|error| self.fail(error.clone()))
            }),
        })
    }
}
