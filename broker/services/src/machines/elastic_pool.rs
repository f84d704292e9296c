//! Threads for tasks that may block. A few threads share one queue, and another starts whenever a task has waited too
//! long. Tokio's scheduler cannot do this, and a thread for each task would cost a context switch for each event.

use crate::limits::{APPLICATION_THREAD_WAIT, APPLICATION_THREADS_MAX};
use async_task::{Runnable, Task};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};

/// A handle to the pool. Tasks run only while [`ElasticPool::supervise`] does.
#[derive(Clone)]
pub(crate) struct ElasticPool(Arc<SharedPool>);

struct SharedPool {
    thread_name: &'static str,
    /// The number of threads that stay when there is no work.
    idle_max: usize,
    queue: Mutex<Queue>,
    work: Condvar,
    /// Wakes the supervisor when a task may have to wait.
    backlog: Notify,
    /// Each task holds a receiver, which counts the tasks.
    tasks: watch::Sender<()>,
}

#[derive(Default)]
struct Queue {
    runnables: VecDeque<Runnable>,
    /// The number of runnables that were taken so far.
    taken: u64,
    threads: usize,
    idle: usize,
    is_closed: bool,
}

impl ElasticPool {
    pub(crate) fn new(thread_name: &'static str, idle_max: usize) -> Self {
        Self(Arc::new(SharedPool {
            thread_name,
            idle_max,
            queue: Mutex::default(),
            work: Condvar::new(),
            backlog: Notify::new(),
            tasks: watch::Sender::new(()),
        }))
    }

    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> Task<()> {
        let counted = self.0.tasks.subscribe();
        let future = async move {
            future.await;
            drop(counted);
        };

        let pool = self.clone();
        let (runnable, task) = async_task::spawn(future, move |runnable| pool.schedule(runnable));
        runnable.schedule();

        task
    }

    /// Waits until all tasks are dropped.
    pub(crate) async fn emptied(&self) {
        self.0.tasks.closed().await;
    }

    /// Runs the pool until `stopped` completes and no task remains. The tasks use the timers of the caller's runtime,
    /// which must therefore outlive a task that is still blocked.
    pub(crate) async fn supervise(self, stopped: impl Future<Output = ()>) {
        for _ in 0..self.0.idle_max {
            self.add_thread();
        }

        let ended = async {
            stopped.await;
            self.emptied().await;
        };
        tokio::select! {
            () = ended => {}
            () = self.grow_as_needed() => {}
        }

        self.0.queue.lock().is_closed = true;
        self.0.work.notify_all();
    }

    async fn grow_as_needed(&self) {
        loop {
            self.0.backlog.notified().await;
            let queued = {
                let queue = self.0.queue.lock();
                queue.taken + queue.runnables.len() as u64
            };

            loop {
                tokio::time::sleep(APPLICATION_THREAD_WAIT).await;
                if self.0.queue.lock().taken >= queued {
                    break;
                }
                self.add_thread();
            }
        }
    }

    fn schedule(&self, runnable: Runnable) {
        let mut queue = self.0.queue.lock();
        queue.runnables.push_back(runnable);
        let must_wait = queue.runnables.len() > queue.idle;
        drop(queue);

        self.0.work.notify_one();
        if must_wait {
            self.0.backlog.notify_one();
        }
    }

    fn add_thread(&self) {
        let mut queue = self.0.queue.lock();
        if queue.threads >= APPLICATION_THREADS_MAX {
            return;
        }

        let pool = self.clone();
        let timers = Handle::current();
        let started = std::thread::Builder::new()
            .name(self.0.thread_name.to_owned())
            .spawn(move || {
                let _timers = timers.enter();
                while let Some(runnable) = pool.next() {
                    runnable.run();
                }
            });

        // After a failure, the supervisor tries again for as long as tasks wait.
        queue.threads += usize::from(started.is_ok());
    }

    /// Waits for a task. Returns `None` if the calling thread is no longer needed.
    fn next(&self) -> Option<Runnable> {
        let mut queue = self.0.queue.lock();

        loop {
            if let Some(runnable) = queue.runnables.pop_front() {
                queue.taken += 1;
                return Some(runnable);
            }
            if queue.is_closed || queue.idle >= self.0.idle_max {
                queue.threads -= 1;
                return None;
            }

            queue.idle += 1;
            self.0.work.wait(&mut queue);
            queue.idle -= 1;
        }
    }
}
