//! The pool of fsync threads, which keeps shard threads from waiting for the disk.
//!
//! A shard submits its fsyncs in batches, called sync rounds, and the files of a round are spread over the threads. A
//! few parallel fsyncs take about as long as the slowest one, whereas sequential ones add up.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use raftline_storage::{Disk, SyncPart};

use crate::background::thread_pool::{Queued, ThreadPool};
use raftline_executor::SyncRound;

/// The most threads that fsync journals. The broker's budget of fsyncs keeps about ten busy on a disk that takes 10 ms.
const JOURNAL_THREADS_MAX: usize = 32;

/// The most threads that fsync the new segments of many logs. They write little, and mostly wait for the disk.
const DIRECTORY_THREADS_MAX: usize = 64;

/// A round uses those threads if it has new segments of at least this many logs.
const MANY_DIRECTORIES: usize = 32;

/// The fsync threads that a broker's shards share. A log has at most one fsync of its own files in flight, and a
/// journal a few, which bounds the queue.
pub struct SyncPool<D: Disk> {
    threads: ThreadPool<SyncJob<D>>,
    /// The threads for overlapping fsyncs of journals, which must not wait behind large appends.
    journal_threads: ThreadPool<SyncJob<D>>,
    /// The threads for rounds that follow a request for many partitions, such as their creation.
    directory_threads: ThreadPool<SyncJob<D>>,
    done: Arc<RoundDone<D>>,
}

/// The callback for a finished batch of fsyncs. It receives the shard number, the batch and its result.
pub type RoundDone<D> = dyn Fn(usize, SyncRound<D>, io::Result<()>) + Send + Sync;

impl<D: Disk> SyncPool<D> {
    /// Starts a pool of at most `threads` threads.
    ///
    /// # Errors
    /// Fails if the first thread cannot be spawned.
    pub fn start(threads: usize, done: Arc<RoundDone<D>>) -> io::Result<Self> {
        let start = |name, threads| {
            let done = Arc::clone(&done);
            ThreadPool::start(name, threads, move |job: SyncJob<D>| job.run(&*done))
        };

        Ok(Self {
            threads: start("sync", threads)?,
            journal_threads: start("journal", JOURNAL_THREADS_MAX)?,
            directory_threads: start("sync-dirs", DIRECTORY_THREADS_MAX)?,
            done,
        })
    }

    /// Queues a shard's batch of fsyncs without blocking.
    pub fn submit(&self, shard: usize, round: SyncRound<D>) {
        let threads = if round.journaled() > 0 && round.is_one_sync() {
            &self.journal_threads
        } else if round.changed_directories() >= MANY_DIRECTORIES {
            &self.directory_threads
        } else {
            &self.threads
        };

        let parts = round.split(threads.threads_max());
        if parts.is_empty() {
            (self.done)(shard, round, Ok(()));
            return;
        }

        let flight = Arc::new(RoundUnderWay {
            shard,
            parts_left: AtomicUsize::new(parts.len()),
            error: Mutex::new(None),
            round: Mutex::new(Some(round)),
        });

        threads.submit(parts.into_iter().map(|part| SyncJob {
            part,
            flight: Arc::clone(&flight),
        }));
    }

    /// Finishes the queued fsyncs and waits for the threads to exit.
    pub fn stop(self) {
        self.threads.stop(Queued::Finish);
        self.journal_threads.stop(Queued::Finish);
        self.directory_threads.stop(Queued::Finish);
    }
}

struct SyncJob<D: Disk> {
    part: SyncPart<D>,
    flight: Arc<RoundUnderWay<D>>,
}

/// A batch of fsyncs that is spread over several threads, with the number of threads' shares that have not finished
/// yet.
struct RoundUnderWay<D: Disk> {
    shard: usize,
    parts_left: AtomicUsize,
    /// The first error from any fsync of the batch.
    error: Mutex<Option<io::Error>>,
    /// The batch of fsyncs, taken by the thread that finishes last.
    round: Mutex<Option<SyncRound<D>>>,
}

impl<D: Disk> SyncJob<D> {
    fn run(&self, done: &RoundDone<D>) {
        let flight = &self.flight;
        if let Err(error) = self.part.run() {
            flight.error.lock().get_or_insert(error);
        }
        if flight.parts_left.fetch_sub(1, Ordering::AcqRel) == 1
            && let Some(round) = flight.round.lock().take()
        {
            let result = flight.error.lock().take().map_or(Ok(()), Err);
            done(flight.shard, round, result);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_rounds::rounds;
    use std::sync::mpsc;

    #[test]
    fn every_round_completes_once_with_its_shard_number() {
        let (sender, receiver) = mpsc::channel();
        let done = move |shard, round: SyncRound<_>, result: io::Result<()>| {
            sender
                .send((shard, round.groups().count(), result.is_ok()))
                .unwrap();
        };
        let pool = SyncPool::start(3, Arc::new(done)).unwrap();
        let disk = raftline_storage::SimDisk::new();

        for (shard, groups) in [(0, 1), (1, 5), (2, 20)] {
            pool.submit(shard, rounds(&disk, shard, groups));
        }

        let mut back: Vec<_> = (0..3).map(|_| receiver.recv().unwrap()).collect();
        back.sort_unstable();
        assert_eq!(back, [(0, 1, true), (1, 5, true), (2, 20, true)]);

        let round = rounds(&disk, 7, 4);
        disk.fail_next_sync();
        pool.submit(7, round);
        assert_eq!(receiver.recv().unwrap(), (7, 4, false));

        pool.stop();
        assert!(receiver.recv().is_err(), "the threads have ended");
    }
}
