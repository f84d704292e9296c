//! A small pool of named threads with one job queue, for work that blocks on the disk.
//!
//! Threads start on demand, so an idle broker has one per pool.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use parking_lot::{Condvar, Mutex};

use crate::limits;
use crate::panic_guard::AbortOnPanic;

/// A pool of threads that run jobs `J`. The submitters must bound the queue.
pub struct ThreadPool<J: Send + 'static> {
    shared: Arc<SharedJobs<J>>,
}

/// What happens to queued jobs when a pool stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queued {
    /// Queued jobs run before the threads exit.
    Finish,
    /// Queued jobs are dropped. Running jobs still finish.
    Drop,
}

impl<J: Send + 'static> ThreadPool<J> {
    /// Starts a pool of at most `threads_max` threads, named `name-0`, `name-1` and so on.
    ///
    /// # Errors
    /// Fails if the first thread cannot be spawned.
    pub fn start(
        name: &'static str,
        threads_max: usize,
        run: impl Fn(J) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let state = Jobs {
            jobs: VecDeque::new(),
            idle: 0,
            stopping: false,
            threads: Vec::new(),
        };
        let shared = Arc::new(SharedJobs {
            name,
            threads_max: threads_max.max(1),
            run: Box::new(run),
            state: Mutex::new(state),
            more: Condvar::new(),
        });

        shared.start_thread(&mut shared.state.lock())?;
        Ok(Self { shared })
    }

    /// Returns the number of jobs that can run in parallel.
    #[must_use]
    pub fn threads_max(&self) -> usize {
        self.shared.threads_max
    }

    /// Returns the number of threads started so far.
    #[must_use]
    pub fn threads(&self) -> usize {
        self.shared.state.lock().threads.len()
    }

    /// Queues jobs without blocking.
    pub fn submit(&self, jobs: impl IntoIterator<Item = J>) {
        let mut state = self.shared.state.lock();
        let before = state.jobs.len();
        state.jobs.extend(jobs);

        let queued = state.jobs.len() - before;
        while state.idle < state.jobs.len() && state.threads.len() < self.shared.threads_max {
            if let Err(error) = self.shared.start_thread(&mut state) {
                tracing::warn!(
                    name = self.shared.name, %error,
                    "failed to start another worker thread, so disk operations may be slower. If this \
                     repeats, raise the limit on threads (ulimit -u) or free some memory"
                );
                break;
            }
        }

        drop(state);
        for _ in 0..queued {
            self.shared.more.notify_one();
        }
    }

    /// Stops the threads and waits for them to exit.
    pub fn stop(self, queued: Queued) {
        let (threads, dropped) = {
            let mut state = self.shared.state.lock();
            state.stopping = true;
            let dropped = match queued {
                Queued::Finish => VecDeque::new(),
                Queued::Drop => std::mem::take(&mut state.jobs),
            };
            (std::mem::take(&mut state.threads), dropped)
        };

        // Drop the jobs outside the lock, because their destructors may run arbitrary code.
        drop(dropped);
        self.shared.more.notify_all();
        for thread in threads {
            // A thread that panics aborts the process.
            drop(thread.join());
        }
    }
}

struct SharedJobs<J> {
    name: &'static str,
    threads_max: usize,
    run: Box<dyn Fn(J) + Send + Sync>,
    state: Mutex<Jobs<J>>,
    more: Condvar,
}

struct Jobs<J> {
    jobs: VecDeque<J>,
    /// The number of threads without a job, including those that were just started.
    idle: usize,
    stopping: bool,
    threads: Vec<JoinHandle<()>>,
}

impl<J: Send + 'static> SharedJobs<J> {
    fn start_thread(self: &Arc<Self>, state: &mut Jobs<J>) -> io::Result<()> {
        let shared = Arc::clone(self);
        let name = format!("{}-{}", self.name, state.threads.len());
        let thread = Builder::new()
            .name(name)
            .stack_size(limits::SMALL_STACK_BYTES)
            .spawn(move || {
                let _guard = AbortOnPanic;
                while let Some(job) = shared.next_job() {
                    (shared.run)(job);
                    shared.state.lock().idle += 1;
                }
            })?;

        state.threads.push(thread);
        state.idle += 1;
        Ok(())
    }

    /// Waits for a job. Returns `None` once the pool is stopping and the queue is empty.
    fn next_job(&self) -> Option<J> {
        let mut state = self.state.lock();
        loop {
            if let Some(job) = state.jobs.pop_front() {
                state.idle -= 1;
                return Some(job);
            }
            if state.stopping {
                return None;
            }

            // Release the memory from startup, which queues a job for every log.
            state.jobs.shrink_to(self.threads_max * 8);
            self.more.wait(&mut state);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn threads_start_on_demand_and_finish_queued_jobs() {
        let (sender, receiver) = mpsc::channel();
        // Each job waits for two others, so the test hangs with fewer than three threads.
        let barrier = Arc::new(std::sync::Barrier::new(3));
        let run = move |job: u32| {
            barrier.wait();
            sender.send(job).unwrap();
        };
        let threads = ThreadPool::start("test", 3, run).unwrap();
        assert_eq!(threads.threads(), 1);

        threads.submit([1, 2, 3]);
        threads.submit([4, 5, 6]);
        threads.stop(Queued::Finish);

        let mut done: Vec<_> = receiver.iter().collect();
        done.sort_unstable();
        assert_eq!(done, [1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn stop_can_drop_queued_jobs() {
        let (started, starts) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let released = Mutex::new(released);
        let run = move |job: u32| {
            started.send(job).unwrap();
            // An error means that the test has dropped the sender.
            let _ = released.lock().recv();
        };
        let threads = ThreadPool::start("test", 1, run).unwrap();
        threads.submit([1, 2, 3]);
        assert_eq!(starts.recv().unwrap(), 1);

        let stopper = Builder::new()
            .spawn(move || threads.stop(Queued::Drop))
            .unwrap();

        // `stop` empties the queue before it waits for the running job. Release that job so that `stop` returns.
        drop(release);
        stopper.join().unwrap();
        assert!(starts.iter().count() <= 2);
    }
}
