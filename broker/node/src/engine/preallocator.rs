//! Two threads that make room for the logs. One zero-fills segments ahead, which is slow and can wait, and watches the free
//! space. The other makes new files and takes room that entries may be waiting for.
//!
//! Space is looked at once a second, and whenever the shards have appended a good part of what was left above the
//! reserve: a fast writer fills a quarter of a gigabyte in less than a second.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{Builder, JoinHandle};

use raftline_proto::ids::GroupId;
use raftline_shard::types::DiskSpace;
use raftline_storage::{Allocation, Disk};

use crate::engine::panic_guard::AbortOnPanic;
use crate::limits;

/// What the thread tells the shards.
pub enum Finding<D: Disk> {
    /// An allocation was run.
    Allocated {
        /// The shard that asked.
        shard: usize,
        group: GroupId,
        /// What was asked.
        allocation: Allocation<D>,
        /// How it went.
        result: io::Result<()>,
    },
    /// Free space crossed the reserve.
    Space(DiskSpace),
    /// What has to be written finds no room.
    NoRoom,
}

/// The handle of the threads.
pub struct Preallocator<D: Disk> {
    allocations: Allocations<D>,
    threads: [JoinHandle<()>; 2],
}

/// How the shards reach the threads. There are at most two allocations a group and one look at once, so the queues are
/// bounded by what is open.
pub struct Allocations<D: Disk> {
    jobs: mpsc::Sender<PreallocatorJob<D>>,
    awaited: mpsc::Sender<ShardAllocation<D>>,
    /// What may still be appended before free space is looked at again.
    until_look: Arc<AtomicI64>,
}

impl<D: Disk> Clone for Allocations<D> {
    fn clone(&self) -> Self {
        let until_look = Arc::clone(&self.until_look);
        Self { jobs: self.jobs.clone(), awaited: self.awaited.clone(), until_look }
    }
}

/// An allocation, and who asked for it.
struct ShardAllocation<D: Disk> {
    shard: usize,
    group: GroupId,
    allocation: Allocation<D>,
}

impl<D: Disk> ShardAllocation<D> {
    fn run(self) -> Finding<D> {
        let Self { shard, group, allocation } = self;
        let result = allocation.run();
        Finding::Allocated { shard, group, allocation, result }
    }
}

enum PreallocatorJob<D: Disk> {
    Allocate(ShardAllocation<D>),
    Look,
    MakeRoom,
}

impl<D: Disk> Preallocator<D> {
    /// Starts the threads. `reserve_bytes` are to be kept free where `dir` is.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn start(
        disk: D,
        dir: PathBuf,
        reserve_bytes: u64,
        tell: impl Fn(Finding<D>) + Send + Sync + 'static,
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
            until_look: Arc::clone(&until_look),
            tell: Arc::clone(&tell),
        };
        let builder = |name: &str| Builder::new().name(name.into()).stack_size(limits::SMALL_STACK_BYTES);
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
        Ok(Self { allocations: Allocations { jobs, awaited, until_look }, threads: [filler, taker] })
    }

    /// A way to the threads.
    #[must_use]
    pub fn allocations(&self) -> Allocations<D> {
        self.allocations.clone()
    }

    /// Waits for the threads to end, once every other [`Allocations`] is gone.
    pub fn stop(self) {
        drop(self.allocations);
        self.threads.into_iter().for_each(|thread| drop(thread.join()));
    }
}

impl<D: Disk> Allocations<D> {
    /// Queues an allocation.
    pub fn submit(&self, shard: usize, group: GroupId, allocation: Allocation<D>) {
        let asked = ShardAllocation { shard, group, allocation };
        if asked.allocation.can_wait() {
            self.send(PreallocatorJob::Allocate(asked));
        } else {
            // As in `send`.
            drop(self.awaited.send(asked));
        }
    }

    /// What has to be written finds no room.
    pub fn make_room(&self) {
        self.send(PreallocatorJob::MakeRoom);
    }

    /// So many bytes were appended.
    pub fn spent(&self, bytes: u64) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        let before = self.until_look.fetch_sub(bytes, Ordering::Relaxed);
        // Only whoever crosses zero asks for a look.
        if before > 0 && before <= bytes {
            self.send(PreallocatorJob::Look);
        }
    }

    fn send(&self, job: PreallocatorJob<D>) {
        // When the thread has ended the process is stopping: then nothing has to be done.
        drop(self.jobs.send(job));
    }
}

/// What the thread works with.
struct Worker<D: Disk, F> {
    disk: D,
    dir: PathBuf,
    queue: mpsc::Receiver<PreallocatorJob<D>>,
    watch: SpaceWatch,
    until_look: Arc<AtomicI64>,
    tell: Arc<F>,
}

impl<D: Disk, F: Fn(Finding<D>)> Worker<D, F> {
    fn run(&mut self) {
        loop {
            self.look();
            match self.queue.recv_timeout(limits::DISK_SPACE_INTERVAL) {
                Ok(PreallocatorJob::Allocate(asked)) => (self.tell)(asked.run()),
                Ok(PreallocatorJob::MakeRoom) => (self.tell)(Finding::NoRoom),
                Ok(PreallocatorJob::Look) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn look(&mut self) {
        match self.disk.free_bytes(&self.dir) {
            Ok(free_bytes) => {
                let until_look = self.watch.until_look(free_bytes);
                self.until_look.store(until_look, Ordering::Relaxed);
                if let Some(space) = self.watch.observe(free_bytes) {
                    (self.tell)(Finding::Space(space));
                }
            }
            Err(error) => tracing::warn!(dir = %self.dir.display(), %error, "free space is not known"),
        }
    }
}

/// Tells when free space crosses the reserve, and half of it. There is a gap between the thresholds of either way, so that a
/// disk that is just full does not flicker.
#[derive(Debug)]
pub struct SpaceWatch {
    reserve_bytes: u64,
    level: Level,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Enough,
    /// Below the reserve.
    Low,
    /// Below half of it.
    Half,
}

impl SpaceWatch {
    /// A watch that starts out believing that there is enough.
    #[must_use]
    pub const fn new(reserve_bytes: u64) -> Self {
        Self { reserve_bytes, level: Level::Enough }
    }

    /// Takes a reading; gives the news, if it is any.
    pub fn observe(&mut self, free_bytes: u64) -> Option<DiskSpace> {
        let reserve_bytes = self.reserve_bytes;
        let (half, gap) = (reserve_bytes / 2, reserve_bytes / 8);
        let level = match self.level {
            Level::Low | Level::Half if free_bytes >= reserve_bytes.saturating_add(gap) => Level::Enough,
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
            Level::Low | Level::Half => DiskSpace::Low { free_bytes, reserve_bytes },
        })
    }

    /// How much may be appended before the next look: a part of what is left, since segments grow by more than what
    /// is written into them.
    #[must_use]
    pub fn until_look(&self, free_bytes: u64) -> i64 {
        let left = free_bytes.saturating_sub(self.reserve_bytes) / 4;
        i64::try_from(left.max(limits::DISK_LOOK_BYTES_MIN)).unwrap_or(i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_storage::SimDisk;

    #[test]
    fn crossings_are_told_once_and_do_not_flicker() {
        let mut watch = SpaceWatch::new(800);
        assert_eq!(watch.observe(801), None);
        let low = |free_bytes| Some(DiskSpace::Low { free_bytes, reserve_bytes: 800 });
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
    fn a_fast_writer_is_looked_after_before_the_next_second() {
        const MIB: u64 = 1 << 20;
        let disk = SimDisk::new();
        disk.set_capacity(Some(100 * MIB));
        let (sender, findings) = mpsc::channel();
        let tell = move |finding| {
            if let Finding::Space(space) = finding {
                sender.send(space).unwrap();
            }
        };
        let preallocator = Preallocator::start(disk.clone(), "/".into(), 10 * MIB, tell).unwrap();
        let allocations = preallocator.allocations();
        // The first look is the thread's own.
        while allocations.until_look.load(Ordering::Relaxed) <= 0 {
            std::thread::yield_now();
        }
        assert_eq!(allocations.until_look.load(Ordering::Relaxed), 90 * (1 << 20) / 4);
        disk.set_capacity(Some(5 * MIB));
        allocations.spent(30 * MIB);
        let low = DiskSpace::Low { free_bytes: 5 * MIB, reserve_bytes: 10 * MIB };
        assert_eq!(findings.recv().unwrap(), low);
        drop(allocations);
        preallocator.stop();
    }
}
