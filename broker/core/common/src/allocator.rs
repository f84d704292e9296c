//! Tunes how much freed memory the system allocator keeps for reuse, and returns free memory to the kernel.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// The number of calls to [`trim`] so far.
static TRIMS: AtomicU32 = AtomicU32::new(0);

/// Whether [`trim`] has any effect.
static MAY_TRIM: AtomicBool = AtomicBool::new(false);

/// Turns [`trim`] on for the whole process. A library node does not call this, because the heap belongs to its host.
pub fn allow_trimming() {
    MAY_TRIM.store(true, Ordering::Relaxed);
}

/// Makes glibc keep up to 8 MiB of free memory at the top of each arena. Buffers over 4 MiB are still unmapped
/// individually.
///
/// A fetch response uses buffers of 1 to 3 MiB. By default glibc releases them after each response, so every page must
/// be mapped and zeroed again for the next. Other C libraries have no such options. Call this before starting a second
/// thread.
///
/// Also turns off glibc's fast bins. Every allocation of 1 KiB or more, such as a batch, would first merge all of them.
pub fn keep_large_buffers() {
    #[cfg(target_env = "gnu")]
    for (option, bytes) in [
        (libc::M_MMAP_THRESHOLD, 4 << 20),
        (libc::M_TRIM_THRESHOLD, 8 << 20),
        (libc::M_MXFAST, 0),
    ] {
        // SAFETY: `mallopt` stores a number in the allocator's state, which no other thread uses yet: `main` calls this first.
        let stored = unsafe { libc::mallopt(option, bytes) };
        debug_assert_eq!(
            stored, 1,
            "mallopt rejected the value {bytes} for option {option}"
        );
    }
}

/// Returns the free pages of all arenas to the kernel. Locks each arena in turn, for a few milliseconds after a large
/// burst. Does nothing before [`allow_trimming`].
pub fn trim() {
    if !MAY_TRIM.load(Ordering::Relaxed) {
        return;
    }

    TRIMS.fetch_add(1, Ordering::Relaxed);
    trim_thread_arena();

    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` may be called by any thread at any time, and touches only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Returns the free memory at the top of this thread's glibc arena to the kernel, at most once after each [`trim`].
/// `malloc_trim` skips that memory. glibc releases it only when it exceeds the trim threshold, so this function
/// allocates and frees enough untouched buffers to exceed the threshold.
pub fn trim_thread_arena() {
    thread_local!(static SEEN: Cell<u32> = const { Cell::new(0) });
    let trims = TRIMS.load(Ordering::Relaxed);
    if SEEN.replace(trims) != trims {
        drop(std::hint::black_box(
            [(); 6].map(|()| Vec::<u8>::with_capacity(3 << 20)),
        ));
    }
}
