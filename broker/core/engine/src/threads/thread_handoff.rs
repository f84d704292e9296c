//! Passes a shard between its two threads (docs/decisions/0032). When an iteration of the event loop needs to fsync
//! just one file, the same thread runs the fsync and then the next iteration, so neither step wakes another thread. An
//! event that arrives during the fsync wakes the second thread, so the event loop never waits for the disk.

use crate::limits;
use crate::panic_guard::AbortOnPanic;
use crate::threads::inbox_lock::InboxLock;
use parking_lot::Mutex;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Builder, Thread};
use std::time::Duration;

/// The event loop that a shard's two threads run alternately.
pub(crate) trait Turns: Send {
    /// A job that blocks on the disk, and publishes its result in the inbox without waking a thread.
    type BlockingJob: FnOnce();

    /// Runs one or more iterations of the event loop.
    fn turns(&mut self) -> NextStep<Self::BlockingJob>;

    /// Lets the shard's other thread take events from the shard's queue, like [`super::inbox::Receiver::release`].
    fn release(&self, next: Thread) -> bool;
}

/// The thread's next step after it has run the event loop. The duration is the time until the loop must run again if no
/// event arrives.
pub(crate) enum NextStep<E> {
    Wait(Duration),
    BlockingJob(E, Duration),
    End,
}

/// Runs the event loop `turns` until it stops. It runs on this thread, which must hold the inbox lock, and on a second
/// thread of the same name.
///
/// # Errors
/// Fails before the first iteration if the second thread cannot be spawned.
pub(crate) fn run<T: Turns>(turns: T, inbox_lock: &InboxLock) -> io::Result<T> {
    let state = HandoffState {
        turns,
        is_asleep_long: [false; 2],
        idle_sleeps: 0,
    };
    let relay = ThreadHandoff {
        state: Mutex::new(state),
        inbox_lock,
        has_ended: AtomicBool::new(false),
    };

    let first = thread::current();
    thread::scope(|scope| {
        let second = Builder::new()
            .name(first.name().unwrap_or_default().to_owned())
            .spawn_scoped(scope, || {
                let _guard = AbortOnPanic;
                relay.run(1, &first, false);
            })?;

        // Unwinding would block until the second thread exits.
        let _guard = AbortOnPanic;
        relay.run(0, second.thread(), true);
        io::Result::Ok(())
    })?;

    Ok(relay.state.into_inner().turns)
}

struct ThreadHandoff<'a, T> {
    /// The state that a shard's two threads share. It is locked by whichever thread is currently running the event
    /// loop.
    state: Mutex<HandoffState<T>>,
    inbox_lock: &'a InboxLock,
    has_ended: AtomicBool,
}

struct HandoffState<T> {
    turns: T,
    /// For each of the shard's two threads, whether it may sleep longer than [`limits::STANDBY_MAX`]. Such a thread
    /// would not wake in time to run the shard's timers if the other thread hung in an fsync.
    is_asleep_long: [bool; 2],
    /// How often the threads have gone to sleep since the last job that blocked on the disk.
    idle_sleeps: u32,
}

impl<T: Turns> ThreadHandoff<'_, T> {
    fn run(&self, own: usize, other: &Thread, mut holds_lock: bool) {
        while !self.has_ended.load(Ordering::Acquire) {
            if holds_lock {
                self.run_turns(own, other);
            } else {
                thread::park_timeout(limits::STANDBY_MAX);
            }
            holds_lock = self.inbox_lock.take();
        }
    }

    /// Runs the shard's event loop, makes it available to the shard's other thread, and then sleeps or runs a job that
    /// blocks on the disk.
    fn run_turns(&self, own: usize, other: &Thread) {
        let mut state = self.state.lock();
        match state.turns.turns() {
            NextStep::Wait(Duration::ZERO) => drop(state.turns.release(thread::current())),
            NextStep::Wait(wait) => {
                state.idle_sleeps = state.idle_sleeps.saturating_add(1);

                // Blocking jobs come in bursts. Keep sleeps short during one, because a wake-up per job would cancel
                // the saving.
                let is_calm = state.idle_sleeps > limits::STANDBY_SLEEPS;
                let wait = if is_calm {
                    wait
                } else {
                    wait.min(limits::STANDBY_MAX)
                };
                state.is_asleep_long[own] = wait > limits::STANDBY_MAX;

                let has_work = state.turns.release(thread::current());
                drop(state);
                if !has_work {
                    thread::park_timeout(wait);
                }
            }
            NextStep::BlockingJob(job, wait) => {
                (state.idle_sleeps, state.is_asleep_long[own]) = (0, false);
                let is_unwatched = std::mem::take(&mut state.is_asleep_long[1 - own]);
                let has_work = state.turns.release(other.clone());
                drop(state);
                if has_work || is_unwatched || wait.is_zero() {
                    self.inbox_lock.wake();
                }
                job();
            }
            NextStep::End => {
                self.has_ended.store(true, Ordering::Release);
                other.unpark();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::threads::inbox::{self, Class, InboxBounds, Receiver, Sender};
    use std::sync::mpsc;

    const HOUR: Duration = Duration::from_secs(3600);

    type BlockingJob = Box<dyn FnOnce() + Send>;

    /// A scripted event loop for tests. Each iteration receives the new values and the number of finished jobs.
    struct Scripted<F> {
        inbox: Receiver<u64, ()>,
        turn: F,
    }

    impl<F: FnMut(Vec<u64>, usize) -> NextStep<BlockingJob> + Send> Turns for Scripted<F> {
        type BlockingJob = BlockingJob;

        fn turns(&mut self) -> NextStep<BlockingJob> {
            let mut values = Vec::new();
            let mut ended = Vec::new();
            self.inbox.take(3, &mut values, &mut ended);
            (self.turn)(values, ended.len())
        }

        fn release(&self, next: Thread) -> bool {
            self.inbox.release(next)
        }
    }

    fn start<F: FnMut(Vec<u64>, usize) -> NextStep<BlockingJob> + Send + 'static>(
        script: impl FnOnce(Sender<u64, ()>) -> F,
    ) -> (Sender<u64, ()>, thread::JoinHandle<()>) {
        let (sender, inbox) = inbox::inbox(InboxBounds::default());
        let inbox_lock = inbox.consumer_lock();
        let turn = script(sender.clone());
        let threads =
            Builder::new().spawn(move || drop(run(Scripted { inbox, turn }, &inbox_lock).unwrap()));
        (sender, threads.unwrap())
    }

    /// Returns a job that blocks until it is released.
    fn hanging(sender: &Sender<u64, ()>) -> (Option<BlockingJob>, mpsc::Sender<()>) {
        let (release, released) = mpsc::channel();
        let sender = sender.clone();
        let job = move || {
            released.recv().unwrap();
            sender.notify_without_wake(());
        };
        (Some(Box::new(job)), release)
    }

    #[test]
    fn no_wake_up_is_lost_during_handoffs() {
        const VALUES: u64 = 20_000;

        let (took, taken) = mpsc::channel();
        let (sender, threads) = start(|sender| {
            let mut next = 0;
            let mut is_out = false;
            let mut is_owed = false;
            move |values: Vec<u64>, ended: usize| {
                is_out &= ended == 0;
                for value in values {
                    assert_eq!(value, next);
                    next += 1;
                    is_owed = is_owed || value % 3 == 0;
                    took.send(()).unwrap();
                }

                if !is_out && is_owed {
                    is_out = true;
                    is_owed = false;
                    let sender = sender.clone();
                    return NextStep::BlockingJob(
                        Box::new(move || sender.notify_without_wake(())) as BlockingJob,
                        HOUR,
                    );
                }

                if next == VALUES && !is_out {
                    NextStep::End
                } else {
                    NextStep::Wait(HOUR)
                }
            }
        });

        for value in 0..VALUES {
            sender.push(value, 0, Class::Peer).unwrap();
            // Only the standby timeout makes up for a lost wake-up, which would take a quarter of an hour for all
            // values.
            taken.recv().unwrap();
        }

        threads.join().unwrap();
    }

    #[test]
    fn turns_continue_while_a_blocking_job_hangs() {
        let (sender, threads) = start(|sender| {
            let (mut job, release) = hanging(&sender);
            move |values: Vec<u64>, ended: usize| {
                if let Some(job) = job.take() {
                    sender.push(7, 0, Class::Peer).unwrap();
                    return NextStep::BlockingJob(job, HOUR);
                }

                if values == [7] {
                    release.send(()).unwrap();
                }

                if ended > 0 {
                    NextStep::End
                } else {
                    NextStep::Wait(HOUR)
                }
            }
        });

        threads.join().unwrap();
        assert!(sender.is_closed());
    }

    #[test]
    fn deadlines_are_met_while_a_job_hangs_after_a_long_idle_period() {
        let (_sender, threads) = start(|sender| {
            let (mut job, release) = hanging(&sender);
            let mut first = None;
            let mut turns_of_first = 0;
            move |_: Vec<u64>, ended: usize| {
                let is_first =
                    *first.get_or_insert(thread::current().id()) == thread::current().id();
                match (&job, is_first) {
                    // Get the second thread to sleep for an hour, once the shard counts as idle.
                    (Some(_), true) if turns_of_first != u32::MAX => {
                        turns_of_first += 1;
                        NextStep::Wait(Duration::from_millis(1))
                    }
                    (Some(_), false) if turns_of_first <= limits::STANDBY_SLEEPS => {
                        NextStep::Wait(limits::STANDBY_MAX)
                    }
                    (Some(_), false) => {
                        turns_of_first = u32::MAX;
                        NextStep::Wait(HOUR)
                    }
                    (Some(_), true) => {
                        NextStep::BlockingJob(job.take().unwrap(), Duration::from_millis(1))
                    }
                    (None, _) if ended > 0 => NextStep::End,
                    (None, _) => {
                        let _ = release.send(());
                        NextStep::Wait(HOUR)
                    }
                }
            }
        });

        threads.join().unwrap();
    }
}
