//! Limits the freed memory that glibc's allocator keeps (docs/adr/0029-the-allocator.md).
//!
//! Invariant: the limits depend neither on the number of cores nor on the environment.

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
