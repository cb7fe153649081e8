//! A block of memory for random reads.
//!
//! Invariant: the block is initially zero and never moves or grows.
//!
//! With pages of 4 KiB, nearly every random read in a few dozen megabytes misses the TLB of the
//! processor, and waits for the page walk before it waits for the memory. Therefore large blocks
//! request huge pages.

use std::io;
use std::ops::{Deref, DerefMut};

use memmap2::MmapMut;

/// Size in bytes from which on a block has pages of its own, and thus begins at a cache line.
const LARGE_BYTES_MIN: usize = 256 << 10;
/// Size of the smallest pages in bytes.
const PAGE_BYTES: usize = 4096;
/// Size of a huge page in bytes. Linux aligns a mapping to it if its length is a multiple.
const HUGE_PAGE_BYTES: usize = 2 << 20;

/// See the module documentation.
pub(crate) enum HugePages {
    Small(Box<[u8]>),
    /// A mapping, and how many of its bytes are used.
    Large(MmapMut, usize),
}

impl HugePages {
    /// Allocates a block of zeros.
    pub(crate) fn zeroed(bytes: usize) -> Self {
        match large(bytes) {
            Ok(Some(pages)) => Self::Large(pages, bytes),
            // Without huge pages reads are slower, but correct.
            Ok(None) | Err(_) => Self::Small(vec![0; bytes].into_boxed_slice()),
        }
    }

    /// Makes the system provide the pages of a block of zeros now, instead of at their first use.
    pub(crate) fn populate(&mut self) {
        if let Self::Large(..) = self {
            let first_bytes = self.iter_mut().step_by(PAGE_BYTES);
            first_bytes.for_each(|byte| *byte = std::hint::black_box(0));
        }
    }
}

fn large(bytes: usize) -> io::Result<Option<MmapMut>> {
    if bytes < LARGE_BYTES_MIN {
        return Ok(None);
    }
    let pages = MmapMut::map_anon(bytes.next_multiple_of(HUGE_PAGE_BYTES))?;
    // The rest stays in small pages, so that the unused ones take no memory.
    #[cfg(target_os = "linux")]
    {
        pages.advise(memmap2::Advice::NoHugePage)?;
        pages.advise_range(
            memmap2::Advice::HugePage,
            0,
            bytes - bytes % HUGE_PAGE_BYTES,
        )?;
    }
    Ok(Some(pages))
}

impl Deref for HugePages {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Small(bytes) => bytes,
            Self::Large(pages, bytes) => &pages[..*bytes],
        }
    }
}

impl DerefMut for HugePages {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Small(bytes) => bytes,
            Self::Large(pages, bytes) => &mut pages[..*bytes],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_and_large_blocks_start_as_zeros_and_keep_what_is_written() {
        for bytes in [
            1,
            LARGE_BYTES_MIN - 1,
            LARGE_BYTES_MIN + 1,
            HUGE_PAGE_BYTES + 1,
        ] {
            let mut pages = HugePages::zeroed(bytes);
            pages.populate();
            assert_eq!(pages.len(), bytes);
            assert!(pages.iter().all(|byte| *byte == 0));
            pages[bytes - 1] = 7;
            assert_eq!(pages.last(), Some(&7));
        }
    }
}
