//! Runs a scan on several threads of lower priority.
//!
//! Invariant: all threads have ended when the call returns.

use std::num::NonZero;
use std::sync::LazyLock;
use std::thread;

/// The number of processors. Cached, because asking reads several files.
pub(crate) static PROCESSORS: LazyLock<usize> =
    LazyLock::new(|| thread::available_parallelism().map_or(1, NonZero::get));

/// Runs `work` on each of `threads` new threads, or on the calling thread if none starts.
pub(crate) fn on_threads<E: Send>(
    threads: usize,
    work: impl Fn() -> Result<(), E> + Sync,
) -> Result<(), E> {
    thread::scope(|scope| {
        let start = |_| {
            let thread = thread::Builder::new().name("scan".to_owned());
            let work = || {
                give_way();
                work()
            };
            thread.spawn_scoped(scope, work).ok()
        };
        let started = Vec::from_iter((0..threads).filter_map(start));
        if started.is_empty() {
            return work();
        }
        started.into_iter().try_for_each(|thread| {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    })
}

/// Lowers this thread's priority, so that posts and counts get three quarters of a shared core. At
/// a still lower priority, commits would stall behind a scan preempted with a memtable locked.
fn give_way() {
    // On other systems, `nice` affects the whole process.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::nice(5);
}
