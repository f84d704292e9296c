//! Read-only memory maps of segment files, and the SIGBUS handling for their lost pages. This is the only `unsafe`
//! module in storage.
//!
//! Touching a mapped page that is not resident blocks on the disk, and a failed read cannot return an error. The map
//! therefore serves bytes only if the kernel reports all their pages as resident, and other reads use `pread`. A page
//! that is lost later, while still borrowed, becomes zeros. See [`SigbusGuard`].
//!
//! Changing bytes behind a `&[u8]` is undefined behaviour. The log guarantees that appended bytes never change, and
//! [`crate::real::RealFile`] asserts that no write touches the range that it has handed out.
#![allow(unsafe_code)]

use bytes::Bytes;
use memmap2::{MmapOptions, MmapRaw};
use parking_lot::Mutex;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};
use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicPtr, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// A shared map of a file's first `len` bytes, which also sees later writes to that range.
pub(crate) struct Map {
    /// The map's protection against SIGBUS. Declared before `raw`, so that it is dropped before the memory is unmapped.
    guarded: SigbusGuard,
    /// Accessed only through pointers, so that no reference covers bytes that are still to be written.
    raw: MmapRaw,
}

impl Map {
    /// Maps the first `len` bytes of a file that is at least that long.
    pub(crate) fn new(file: &File, len: u64) -> io::Result<Arc<Self>> {
        let len = usize::try_from(len).map_err(io::Error::other)?;
        let raw = MmapOptions::new().len(len).map_raw_read_only(file)?;
        Ok(Arc::new(Self {
            guarded: SigbusGuard::new(raw.as_ptr(), raw.len())?,
            raw,
        }))
    }

    /// Returns the mapped length in bytes.
    pub(crate) fn len(&self) -> u64 {
        self.raw.len() as u64
    }

    /// Returns the bytes `[from, up_to)` if they are all resident and the map has never lost a page. The result keeps
    /// the map alive. The caller must ensure that these bytes never change.
    pub(crate) fn resident(self: &Arc<Self>, from: usize, up_to: usize) -> Option<Bytes> {
        assert!(
            from <= up_to && up_to <= self.raw.len(),
            "{from}..{up_to} of a map of {}",
            self.raw.len()
        );

        if !self.guarded.is_whole() {
            return None;
        }

        let page = rustix::param::page_size();
        let first = from / page * page;
        let pages = (up_to - first).div_ceil(page);
        let mut states = [0_u8; PAGES_MAX];
        let states = states.get_mut(..pages)?;

        // SAFETY: the range begins at a page of the map, ends within its last page, and `states` has a byte for each of its
        // pages. The call reads no memory of the range.
        let status = unsafe {
            libc::mincore(
                self.raw.as_mut_ptr().add(first).cast(),
                up_to - first,
                states.as_mut_ptr().cast(),
            )
        };
        let is_resident = status == 0 && states.iter().all(|state| state & 1 == 1);

        is_resident.then(|| {
            Bytes::from_owner(Slice {
                map: Arc::clone(self),
                from,
                len: up_to - from,
            })
        })
    }
}

/// Reads that span more pages than this use `pread`.
const PAGES_MAX: usize = 512;

/// The owner behind a [`Bytes`]. Invariant: `from + len <= map.len()`.
struct Slice {
    map: Arc<Map>,
    from: usize,
    len: usize,
}

impl AsRef<[u8]> for Slice {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: `Map::resident` checked that the range lies in the map and in memory, and the `Arc` keeps the map alive
        // for as long as this borrow. The bytes do not change while borrowed: only written ranges are handed out, and
        // `RealFile` refuses writes into the range that was handed out.
        unsafe { std::slice::from_raw_parts(self.map.raw.as_ptr().add(self.from), self.len) }
    }
}

/// Returns the number of mapped pages that were unreadable when touched, since the process started.
#[must_use]
pub fn pages_lost() -> u64 {
    PAGES_LOST.load(Ordering::Acquire)
}

static PAGES_LOST: AtomicU64 = AtomicU64::new(0);

/// The address range of one map, readable by the signal handler, which must not lock or allocate.
struct MapSlot {
    from: AtomicUsize,
    /// The end address of a memory map that the SIGBUS handler protects, or 0 while this table slot describes no map.
    up_to: AtomicUsize,
    /// The number of the map's pages that were unreadable when touched, and were replaced with zeros.
    lost: AtomicU64,
}

/// A block of the table in which the SIGBUS handler looks up the address ranges of memory maps. Blocks form a linked
/// list and are never freed.
struct Row {
    places: [MapSlot; ROW],
    next: AtomicPtr<Row>,
}

const ROW: usize = 256;

impl Row {
    const fn new() -> Self {
        let next = AtomicPtr::new(null_mut());
        Self {
            places: [const { MapSlot::free() }; ROW],
            next,
        }
    }
}

impl MapSlot {
    const fn free() -> Self {
        Self {
            from: AtomicUsize::new(0),
            up_to: AtomicUsize::new(0),
            lost: AtomicU64::new(0),
        }
    }
}

static FIRST: Row = Row::new();

/// The unused slots of the signal handler's table of memory maps, and the table's last block. `None` before the first
/// map is created.
static FREE: Mutex<Option<(Vec<&'static MapSlot>, &'static Row)>> = Mutex::new(None);

/// Protects a memory map against lost pages, which occur if the file is shortened or an evicted page has a bad sector.
/// Touching such a page raises SIGBUS, which by default ends the process.
///
/// A signal handler replaces the page with zeros and counts it. The reader continues and finds a checksum mismatch,
/// which takes one replica offline. The file is read with `pread` from then on. A signal for an address outside our
/// maps is left to the previous handler.
struct SigbusGuard(&'static MapSlot);

impl SigbusGuard {
    /// Guards `len` bytes at `from`, which must stay mapped until the guard is dropped.
    ///
    /// # Errors
    /// Fails if the signal handler cannot be installed.
    fn new(from: *const u8, len: usize) -> io::Result<Self> {
        handle_signal()?;
        let mut free = FREE.lock();
        let (free_slots, last) =
            free.get_or_insert_with(|| (FIRST.places.iter().collect(), &FIRST));
        if free_slots.is_empty() {
            let row: &'static Row = Box::leak(Box::new(Row::new()));
            last.next
                .store((&raw const *row).cast_mut(), Ordering::Release);
            free_slots.extend(&row.places);
            *last = row;
        }

        let Some(slot) = free_slots.pop() else {
            return Err(io::ErrorKind::OutOfMemory.into());
        };

        slot.lost.store(0, Ordering::Relaxed);
        slot.from.store(from.addr(), Ordering::Release);
        slot.up_to.store(from.addr() + len, Ordering::Release);
        Ok(Self(slot))
    }

    /// Returns true if none of the map's pages has been found unreadable so far.
    fn is_whole(&self) -> bool {
        self.0.lost.load(Ordering::Acquire) == 0
    }
}

impl Drop for SigbusGuard {
    fn drop(&mut self) {
        self.0.up_to.store(0, Ordering::Release);
        if let Some((free_slots, _)) = &mut *FREE.lock() {
            free_slots.push(self.0);
        }
    }
}

/// The previous SIGBUS action and the page size, or `None` if the handler could not be installed.
static BEFORE: OnceLock<Option<(libc::sigaction, usize)>> = OnceLock::new();

fn handle_signal() -> io::Result<()> {
    let previous = BEFORE.get_or_init(|| {
        let handler: extern "C" fn(c_int, *mut libc::siginfo_t, *mut libc::c_void) = on_signal;
        // SAFETY: all zeros is a valid `sigaction`: no handler, no flags, an empty mask.
        let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
        let mut previous = action;
        action.sa_sigaction = handler as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        // SAFETY: the handler has the signature that SA_SIGINFO requires, and is async-signal-safe.
        let status = unsafe { libc::sigaction(libc::SIGBUS, &raw const action, &raw mut previous) };
        (status == 0).then(|| (previous, rustix::param::page_size()))
    });

    if previous.is_some() {
        Ok(())
    } else {
        Err(io::Error::other(
            "the broker is not allowed to install the SIGBUS handler that it needs to read log files. \
             Allow the sigaction system call in its seccomp profile, and restart the broker",
        ))
    }
}

/// Handles SIGBUS on the faulting thread. The faulting instruction is retried after it returns.
extern "C" fn on_signal(_: c_int, info: *mut libc::siginfo_t, _: *mut libc::c_void) {
    // SAFETY: the kernel gives a valid `info` to a handler that was set with SA_SIGINFO.
    let address = unsafe { (*info).si_addr() }.addr();

    // Installation has not finished. The instruction is retried and raises the signal again.
    let Some(Some((before, page))) = BEFORE.get() else {
        return;
    };

    if let Some(slot) = slot_of(address) {
        let flags = MapFlags::PRIVATE | MapFlags::FIXED;
        let first = std::ptr::with_exposed_provenance_mut(address / page * page);
        // SAFETY: the page is in a map that is only read through pointers, and that is alive because it was just
        // accessed. The system call takes no lock and does not change `errno`.
        if unsafe { mmap_anonymous(first, *page, ProtFlags::READ, flags) }.is_ok() {
            slot.lost.fetch_add(1, Ordering::Release);
            PAGES_LOST.fetch_add(1, Ordering::Release);
            return;
        }
    }

    // SAFETY: `before` came from the kernel. It handles the signal when the instruction is retried.
    unsafe { libc::sigaction(libc::SIGBUS, before, null_mut()) };
}

fn slot_of(address: usize) -> Option<&'static MapSlot> {
    let mut row = &FIRST;
    loop {
        let contains_address = |slot: &&MapSlot| {
            let up_to = slot.up_to.load(Ordering::Acquire);
            let inside = slot.from.load(Ordering::Acquire) <= address && address < up_to;
            // Check again, because another map may have taken the slot meanwhile.
            inside && slot.up_to.load(Ordering::Acquire) == up_to
        };
        if let Some(slot) = row.places.iter().find(contains_address) {
            return Some(slot);
        }

        // SAFETY: a row that was published is never freed.
        row = unsafe { row.next.load(Ordering::Acquire).as_ref() }?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, Output};

    const PAGES: usize = 8;

    /// The environment variable that marks a child of [`run_in_own_process`].
    const CHILD: &str = "RAFTLINE_TEST_TOUCHES_A_LOST_PAGE";

    fn run_in_own_process(test: &str) -> Output {
        Command::new(std::env::current_exe().unwrap())
            .args(["--exact", &format!("map::tests::{test}")])
            .env(CHILD, "1")
            .output()
            .unwrap()
    }

    fn file_of_ones() -> std::fs::File {
        let file = tempfile::tempfile().unwrap();
        std::os::unix::fs::FileExt::write_all_at(
            &file,
            &vec![1; PAGES * rustix::param::page_size()],
            0,
        )
        .unwrap();
        file
    }

    #[test]
    fn mapped_bytes_become_zeros_when_the_file_is_shortened() {
        // The maps of other tests would take slots from the free list that this test counts.
        if std::env::var_os(CHILD).is_none() {
            let output = run_in_own_process("mapped_bytes_become_zeros_when_the_file_is_shortened");
            let report = String::from_utf8_lossy(&output.stdout);
            assert!(report.contains(" 1 passed"), "{output:?}");
            return;
        }

        let page = rustix::param::page_size();
        let file = file_of_ones();
        let maps: Vec<_> = (0..2 * ROW)
            .map(|_| Map::new(&file, (PAGES * page) as u64).unwrap())
            .collect();

        for map in [&maps[0], &maps[2 * ROW - 1]] {
            let before = pages_lost();
            let bytes = map.resident(0, PAGES * page).expect("it was just written");
            file.set_len(2 * page as u64).unwrap();
            assert!(bytes[..2 * page].iter().all(|byte| *byte == 1));
            assert!(bytes[2 * page..].iter().all(|byte| *byte == 0));
            assert!(pages_lost() >= before + PAGES as u64 - 2);
            assert!(
                map.resident(0, page).is_none(),
                "the file is to be read instead"
            );

            file.set_len(0).unwrap();
            std::os::unix::fs::FileExt::write_all_at(&file, &vec![1; PAGES * page], 0).unwrap();
        }

        drop(maps);
        let places = FREE
            .lock()
            .as_ref()
            .map(|(places, _)| places.len())
            .unwrap();
        assert!(places >= 2 * ROW, "places are used again: {places}");
    }

    #[test]
    fn sigbus_outside_our_maps_still_ends_the_process() {
        if std::env::var_os(CHILD).is_some() {
            let page = rustix::param::page_size();
            let file = file_of_ones();
            let _ours = Map::new(&file, page as u64).unwrap();
            let foreign = MmapOptions::new()
                .len(PAGES * page)
                .map_raw_read_only(&file)
                .unwrap();

            file.set_len(0).unwrap();

            // SAFETY: the byte is mapped. The test relies on the read raising SIGBUS.
            std::process::exit(i32::from(unsafe { foreign.as_ptr().read_volatile() }));
        }

        let status = run_in_own_process("sigbus_outside_our_maps_still_ends_the_process").status;
        assert_eq!(status.signal(), Some(libc::SIGBUS), "{status}");
    }
}
