//! Limits the freed memory that glibc's allocator keeps. Requests move between threads, so each
//! arena grows to its own peak, and a process would need more memory on a larger host.
//!
//! Invariant: the limits depend neither on the number of cores nor on the environment.
//!
//! With 32 workers and 32 senders of large posts of readings, a node peaked at 277 MiB with these
//! limits, at 592 with 256 arenas, at 351 with mimalloc, and at 713 with jemalloc. In return, a
//! backfill takes about a fifth more CPU time. A single arena saves little more memory, and is
//! slower. The contention for the arenas was measured only on two cores.

/// Sets the limits for the whole process. Call this first in `main`, because glibc fixes the number
/// of arenas once several threads have allocated. Does nothing with another C library.
pub fn limit_retained_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    for (parameter, value) in [
        // An arena keeps much of its own peak, and the default is eight arenas for each core.
        (libc::M_ARENA_MAX, 4),
        // A block of this size goes back to the system when it is freed. By default, the threshold
        // rises to the largest block that was freed, up to 32 MiB.
        (libc::M_MMAP_THRESHOLD, 1 << 20),
        // With the default of 128 KiB, an arena would shrink and grow again for each bulk post.
        (libc::M_TRIM_THRESHOLD, 2 << 20),
    ] {
        // SAFETY: `mallopt` takes two integers, and holds the allocator's lock while it sets the
        // parameter. If it rejects a value, the default stays.
        #[expect(unsafe_code, reason = "the standard library does not wrap mallopt")]
        unsafe {
            libc::mallopt(parameter, value);
        }
    }
}
