//! Runs the broker's async code in virtual time. A task reaches the simulation only through its [`Runtime`].

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use raftline_executor::payload::{OutReply, Payload};
use raftline_proto::ids::GroupId;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::{Event, RequestId};

use super::requests::{RequestInfo, Requester};
use super::{Step, World};
use crate::facts::Life;

/// The unfinished tasks.
#[derive(Default)]
pub(super) struct Tasks {
    pub runtime: Runtime,
    running: BTreeMap<u64, Task>,
    last_id: u64,
}

/// A task's access to the simulation.
#[derive(Clone, Default)]
pub(super) struct Runtime(Arc<Mutex<Queues>>);

/// The sender of one value. If it is dropped instead, the receiver gets `None`.
pub(super) struct Promise<T>(Arc<Mutex<Slot<T>>>);

struct Task {
    /// The process with which the task pauses and dies.
    owner: Option<Life>,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

#[derive(Default)]
struct Queues {
    woken: BTreeSet<u64>,
    calls: Vec<Call>,
    /// The clocks of the running task's process.
    clocks: Option<Now>,
}

type Call = Box<dyn FnOnce(&mut World) + Send>;

struct TaskWaker(Runtime, u64);

struct Slot<T> {
    value: Option<T>,
    waker: Option<Waker>,
}

impl World {
    /// Starts a task.
    pub(super) fn spawn(
        &mut self,
        owner: Option<Life>,
        future: impl Future<Output = ()> + 'static,
    ) {
        let tasks = &mut self.tasks;
        let future = Box::pin(future);

        tasks.last_id += 1;
        tasks.running.insert(tasks.last_id, Task { owner, future });
        tasks.runtime.0.lock().woken.insert(tasks.last_id);
        self.heap.push(self.heap.now(), Step::Tasks(None));
    }

    /// Ends a sleep, and polls the woken tasks until all of them wait.
    pub(super) fn run_tasks(&mut self, timer: Option<Timer>) {
        drop(timer);
        let runtime = self.tasks.runtime.clone();
        let mut paused = BTreeSet::new();

        while let Some(id) = runtime.next_woken() {
            let Some(mut task) = self.tasks.running.remove(&id) else {
                continue;
            };
            let clocks = task.owner.and_then(|life| self.clocks(life));
            if task.owner.is_some() && clocks.is_none() {
                continue;
            }

            runtime.0.lock().clocks = clocks;
            let waker = Waker::from(Arc::new(TaskWaker(runtime.clone(), id)));
            let is_paused = task
                .owner
                .is_some_and(|life| self.resumes_at(life.node).is_some());
            if is_paused {
                paused.insert(id);
            }
            if is_paused
                || task
                    .future
                    .as_mut()
                    .poll(&mut Context::from_waker(&waker))
                    .is_pending()
            {
                self.tasks.running.insert(id, task);
            }

            let calls = std::mem::take(&mut runtime.0.lock().calls);
            for call in calls {
                call(self);
            }
        }

        runtime.0.lock().woken = paused;
    }

    /// Passes a shard's reply to the task that waits for it.
    pub(super) fn resume_task(&mut self, promise: Promise<OutReply>, reply: OutReply) {
        promise.send(reply);

        let delay = self.rng.around(Duration::from_micros(200));
        self.heap.push(self.heap.now() + delay, Step::Tasks(None));
    }
}

/// A task's sleep, which ends when this is dropped.
pub struct Timer {
    _promise: Promise<()>,
}

impl Runtime {
    /// Calls `act` without any time passing.
    pub async fn with<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut World) -> T + Send + 'static,
    ) -> T {
        let outcome = self.wait(|world, promise| promise.send(act(world))).await;
        outcome.expect("every call is run")
    }

    /// Calls `start`, and waits until its promise is kept or dropped.
    pub async fn wait<T: Send + 'static>(
        &self,
        start: impl FnOnce(&mut World, Promise<T>) + Send + 'static,
    ) -> Option<T> {
        let slot = Arc::new(Mutex::new(Slot {
            value: None,
            waker: None,
        }));
        let promise = Promise(Arc::clone(&slot));
        self.0
            .lock()
            .calls
            .push(Box::new(|world| start(world, promise)));

        poll_fn(|context| {
            if Arc::strong_count(&slot) == 1 {
                return Poll::Ready(slot.lock().value.take());
            }

            slot.lock().waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    pub async fn sleep(&self, duration: Duration) {
        self.wait(move |world, promise| {
            let timer = Timer { _promise: promise };
            world
                .heap
                .push(world.heap.now() + duration, Step::Tasks(Some(timer)));
        })
        .await;
    }

    /// Sleeps for a random time with this mean.
    pub async fn sleep_around(&self, mean: Duration) {
        self.wait(move |world, promise| {
            let at = world.heap.now() + world.rng.around(mean);
            world
                .heap
                .push(at, Step::Tasks(Some(Timer { _promise: promise })));
        })
        .await;
    }

    /// Sends a request, which `event` builds from its id and deadline. Returns `None` if the process dies.
    pub async fn ask(
        &self,
        life: Life,
        group: GroupId,
        event: impl FnOnce(RequestId, Monotonic) -> Event<Payload> + Send + 'static,
    ) -> Option<OutReply> {
        self.wait(move |world, promise| {
            let Some(now) = world.clocks(life) else {
                return;
            };
            let request = world.next_request();
            let deadline = now.monotonic + world.plan.load.patience;

            world.add_pending(request, Requester::Task(promise), life, RequestInfo::Other);
            world.deliver(life.node, world.shard_of(group), event(request, deadline));
        })
        .await
    }

    /// Reads the clocks of the task's process.
    pub fn now(&self) -> Now {
        self.0.lock().clocks.expect("the task has a process")
    }

    fn next_woken(&self) -> Option<u64> {
        self.0.lock().woken.pop_first()
    }
}

impl<T> Promise<T> {
    pub fn send(self, value: T) {
        self.0.lock().value = Some(value);
    }
}

impl<T> Drop for Promise<T> {
    fn drop(&mut self) {
        if let Some(waker) = self.0.lock().waker.take() {
            waker.wake();
        }
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let Self(runtime, id) = &*self;
        runtime.0.lock().woken.insert(*id);
    }
}
