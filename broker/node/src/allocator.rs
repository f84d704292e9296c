//! How much freed memory the system's allocator keeps for the next large buffer.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};

/// How often [`trim`] was called.
static TRIMS: AtomicU32 = AtomicU32::new(0);

/// Keeps the free end of each arena as long as it is smaller than 8 MiB; buffers of more than 4 MiB are still given back one
/// by one. An answer to a consumer takes buffers of one to three MiB, and the GNU library would give them back after each
/// answer, to have every page of them mapped and cleared again for the next. Other C libraries have no such options. Call it
/// before there is a second thread.
pub fn keep_large_buffers() {
    #[cfg(target_env = "gnu")]
    for (option, bytes) in [(libc::M_MMAP_THRESHOLD, 4 << 20), (libc::M_TRIM_THRESHOLD, 8 << 20)] {
        // SAFETY: `mallopt` stores a number in the allocator's state, which no other thread uses yet: `main` calls this first.
        let stored = unsafe { libc::mallopt(option, bytes) };
        debug_assert_eq!(stored, 1, "the allocator refuses {bytes} bytes for its option {option}");
    }
}

/// Gives the free pages of all arenas back to the system. Holds each arena's lock in turn, for some milliseconds after a large burst.
pub(crate) fn trim() {
    TRIMS.fetch_add(1, Ordering::Relaxed);
    trim_own_end();

    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` may be called by any thread at any time, and touches free memory alone.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Once after each [`trim`], gives the free end of this thread's arena back, which `malloc_trim` leaves alone. That goes when it outgrows
/// the threshold, so it is made to, by buffers that are never touched.
pub(crate) fn trim_own_end() {
    thread_local!(static SEEN: Cell<u32> = const { Cell::new(0) });
    let trims = TRIMS.load(Ordering::Relaxed);
    if SEEN.replace(trims) != trims {
        drop(std::hint::black_box([(); 6].map(|()| Vec::<u8>::with_capacity(3 << 20))));
    }
}
