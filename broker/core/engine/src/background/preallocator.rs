//! Two threads that preallocate disk space for the logs. One zero-fills segments ahead of the writes, which is slow but
//! not urgent, and monitors the free space. The other creates files and allocates the space that entries may be waiting
//! for.
//!
//! Free space is checked once a second. A fast writer fills 256 MB in less time than that, so it is also checked
//! whenever the shards have appended a quarter of the usable space: the free space above the amount that the broker
//! must keep free.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{Builder, JoinHandle};

use raftline_proto::ids::GroupId;
use raftline_shard::types::DiskSpace;
use raftline_storage::{Allocation, Disk};

use crate::limits;
use crate::panic_guard::AbortOnPanic;

/// An event that the preallocator threads report to the engine.
pub enum PreallocatorEvent<D: Disk> {
    /// A preallocation has finished.
    Allocated {
        /// The shard that requested the preallocation.
        shard: usize,
        group: GroupId,
        /// The completed request.
        allocation: Allocation<D>,
        /// The outcome of the preallocation's I/O.
        result: io::Result<()>,
    },
    /// The free disk space has crossed the reserve (the amount that the broker keeps free), or half of it.
    Space(DiskSpace),
    /// An essential write has failed for lack of disk space.
    NoRoom,
}

/// The handle of the preallocator threads.
pub struct Preallocator<D: Disk> {
    allocations: Allocations<D>,
    threads: [JoinHandle<()>; 2],
}

/// The handle through which shards ask the preallocator threads for disk space. Its queues need no limit, because each
/// open log has at most two requests pending, and at most one check of free space is pending.
pub struct Allocations<D: Disk> {
    jobs: mpsc::Sender<PreallocatorJob<D>>,
    awaited: mpsc::Sender<ShardAllocation<D>>,
    /// The bytes that all logs together may still append before free disk space is checked again.
    bytes_until_check: Arc<AtomicI64>,
}

impl<D: Disk> Clone for Allocations<D> {
    fn clone(&self) -> Self {
        let until_look = Arc::clone(&self.bytes_until_check);
        Self {
            jobs: self.jobs.clone(),
            awaited: self.awaited.clone(),
            bytes_until_check: until_look,
        }
    }
}

/// A preallocation, and the shard and group that requested it.
struct ShardAllocation<D: Disk> {
    shard: usize,
    group: GroupId,
    allocation: Allocation<D>,
}

impl<D: Disk> ShardAllocation<D> {
    fn run(self) -> PreallocatorEvent<D> {
        let Self {
            shard,
            group,
            allocation,
        } = self;
        let result = allocation.run();

        PreallocatorEvent::Allocated {
            shard,
            group,
            allocation,
            result,
        }
    }
}

enum PreallocatorJob<D: Disk> {
    Allocate(ShardAllocation<D>),
    CheckSpace,
    MakeRoom,
}

impl<D: Disk> Preallocator<D> {
    /// Starts the threads. `reserve_bytes` is the space to keep free on the file system of `dir`.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    pub fn start(
        disk: D,
        dir: PathBuf,
        reserve_bytes: u64,
        tell: impl Fn(PreallocatorEvent<D>) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel();
        let (awaited, queue_of_awaited) = mpsc::channel::<ShardAllocation<D>>();
        let tell = Arc::new(tell);
        let until_look = Arc::new(AtomicI64::new(0));
        let mut worker = Worker {
            disk,
            dir,
            queue,
            watch: SpaceWatch::new(reserve_bytes),
            bytes_until_check: Arc::clone(&until_look),
            tell: Arc::clone(&tell),
        };

        let builder = |name: &str| {
            Builder::new()
                .name(name.into())
                .stack_size(limits::SMALL_STACK_BYTES)
        };
        let filler = builder("preallocator").spawn(move || {
            let _guard = AbortOnPanic;
            worker.run();
        })?;

        let taker = builder("room").spawn(move || {
            let _guard = AbortOnPanic;
            for asked in queue_of_awaited {
                tell(asked.run());
            }
        })?;

        Ok(Self {
            allocations: Allocations {
                jobs,
                awaited,
                bytes_until_check: until_look,
            },
            threads: [filler, taker],
        })
    }

    /// Returns a new handle for submitting work.
    #[must_use]
    pub fn allocations(&self) -> Allocations<D> {
        self.allocations.clone()
    }

    /// Waits for the threads to exit, which they do once every other [`Allocations`] is dropped.
    pub fn stop(self) {
        drop(self.allocations);
        for thread in self.threads {
            drop(thread.join());
        }
    }
}

impl<D: Disk> Allocations<D> {
    /// Queues an allocation.
    pub fn submit(&self, shard: usize, group: GroupId, allocation: Allocation<D>) {
        let asked = ShardAllocation {
            shard,
            group,
            allocation,
        };

        if asked.allocation.can_wait() {
            self.send(PreallocatorJob::Allocate(asked));
        } else {
            // Sending fails only while the process is stopping.
            drop(self.awaited.send(asked));
        }
    }

    /// Reports that an essential write has failed for lack of disk space.
    pub fn report_no_space(&self) {
        self.send(PreallocatorJob::MakeRoom);
    }

    /// Counts bytes that were appended to a log. Free disk space is checked again once enough bytes have been appended.
    pub fn spent(&self, bytes: u64) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        let before = self.bytes_until_check.fetch_sub(bytes, Ordering::Relaxed);
        // Only the call that crosses zero requests a check.
        if before > 0 && before <= bytes {
            self.send(PreallocatorJob::CheckSpace);
        }
    }

    fn send(&self, job: PreallocatorJob<D>) {
        // Sending fails only while the process is stopping, when the job no longer matters.
        drop(self.jobs.send(job));
    }
}

/// The state of the thread that zero-fills segments and monitors free space.
struct Worker<D: Disk, F> {
    disk: D,
    dir: PathBuf,
    queue: mpsc::Receiver<PreallocatorJob<D>>,
    watch: SpaceWatch,
    bytes_until_check: Arc<AtomicI64>,
    tell: Arc<F>,
}

impl<D: Disk, F: Fn(PreallocatorEvent<D>)> Worker<D, F> {
    fn run(&mut self) {
        loop {
            self.check_space();
            match self.queue.recv_timeout(limits::DISK_SPACE_INTERVAL) {
                Ok(PreallocatorJob::Allocate(asked)) => (self.tell)(asked.run()),
                Ok(PreallocatorJob::MakeRoom) => (self.tell)(PreallocatorEvent::NoRoom),
                Ok(PreallocatorJob::CheckSpace) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn check_space(&mut self) {
        match self.disk.free_bytes(&self.dir) {
            Ok(free_bytes) => {
                let until_look = self.watch.bytes_until_check(free_bytes);
                self.bytes_until_check.store(until_look, Ordering::Relaxed);
                if let Some(space) = self.watch.observe(free_bytes) {
                    (self.tell)(PreallocatorEvent::Space(space));
                }
            }
            Err(error) => {
                tracing::warn!(dir = %self.dir.display(), %error, "failed to read the free disk space, so \
                    the broker may not notice that the disk is filling up: check the disk")
            }
        }
    }
}

/// A detector for the free disk space crossing the reserve (the amount that the broker keeps free), or half of the
/// reserve. The thresholds have hysteresis, so that a nearly full disk does not flap.
#[derive(Debug)]
pub struct SpaceWatch {
    reserve_bytes: u64,
    level: Level,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Enough,
    /// Free disk space is below the amount that the broker is configured to keep free.
    Low,
    /// Free disk space is below half of the amount that the broker is configured to keep free.
    Half,
}

impl SpaceWatch {
    /// Creates a detector for free disk space falling below `reserve_bytes`. It initially assumes enough free space.
    #[must_use]
    pub const fn new(reserve_bytes: u64) -> Self {
        Self {
            reserve_bytes,
            level: Level::Enough,
        }
    }

    /// Records a reading, and returns the new state if a threshold was crossed.
    pub fn observe(&mut self, free_bytes: u64) -> Option<DiskSpace> {
        let reserve_bytes = self.reserve_bytes;
        let half = reserve_bytes / 2;
        let gap = reserve_bytes / 8;
        let level = match self.level {
            Level::Low | Level::Half if free_bytes >= reserve_bytes.saturating_add(gap) => {
                Level::Enough
            }
            Level::Enough if free_bytes >= reserve_bytes => Level::Enough,
            Level::Half if free_bytes < half + gap => Level::Half,
            Level::Enough | Level::Low if free_bytes < half => Level::Half,
            Level::Enough | Level::Low | Level::Half => Level::Low,
        };

        if std::mem::replace(&mut self.level, level) == level {
            return None;
        }

        Some(match level {
            Level::Enough => DiskSpace::Enough,
            Level::Low | Level::Half => DiskSpace::Low {
                free_bytes,
                reserve_bytes,
            },
        })
    }

    /// Returns how many bytes may be appended before free disk space must be checked again. The result is only a
    /// fraction of the free space, because preallocated segments take more space than their data.
    #[must_use]
    pub fn bytes_until_check(&self, free_bytes: u64) -> i64 {
        let left = free_bytes.saturating_sub(self.reserve_bytes) / 4;
        i64::try_from(left.max(limits::DISK_CHECK_BYTES_MIN)).unwrap_or(i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_storage::SimDisk;

    #[test]
    fn threshold_crossings_are_reported_once_without_flapping() {
        let mut watch = SpaceWatch::new(800);
        assert_eq!(watch.observe(801), None);

        let low = |free_bytes| {
            Some(DiskSpace::Low {
                free_bytes,
                reserve_bytes: 800,
            })
        };
        assert_eq!(watch.observe(799), low(799));
        assert_eq!(watch.observe(400), None);
        assert_eq!(watch.observe(399), low(399), "half of it is gone");
        assert_eq!(watch.observe(0), None);
        assert_eq!(watch.observe(499), None);
        assert_eq!(watch.observe(500), low(500));
        assert_eq!(watch.observe(899), None);
        assert_eq!(watch.observe(900), Some(DiskSpace::Enough));
        assert_eq!(watch.observe(800), None);
        assert_eq!(watch.observe(10), low(10));
        assert_eq!(watch.observe(900), Some(DiskSpace::Enough));
    }

    #[test]
    fn fast_writer_triggers_an_early_space_check() {
        const MIB: u64 = 1 << 20;

        let disk = SimDisk::new();
        disk.set_capacity(Some(100 * MIB));
        let (sender, findings) = mpsc::channel();
        let tell = move |finding| {
            if let PreallocatorEvent::Space(space) = finding {
                sender.send(space).unwrap();
            }
        };
        let preallocator = Preallocator::start(disk.clone(), "/".into(), 10 * MIB, tell).unwrap();
        let allocations = preallocator.allocations();

        // Wait for the thread's initial check.
        while allocations.bytes_until_check.load(Ordering::Relaxed) <= 0 {
            std::thread::yield_now();
        }

        assert_eq!(
            allocations.bytes_until_check.load(Ordering::Relaxed),
            90 * (1 << 20) / 4
        );

        disk.set_capacity(Some(5 * MIB));
        allocations.spent(30 * MIB);
        let low = DiskSpace::Low {
            free_bytes: 5 * MIB,
            reserve_bytes: 10 * MIB,
        };
        assert_eq!(findings.recv().unwrap(), low);

        drop(allocations);
        preallocator.stop();
    }
}
