//! A refresh gives way to clients: it goes a step at a time, each at a moment when the machine has processors to spare.
//!
//! A pause alone would not do. The runtime looks at its timers when it wakes, so under load a sleep tends to end just as a request comes in.
//! Why this is no thread of low priority: docs/decisions/0039.

use crate::clock::Clock;
use crate::limits::console::{
    LULL_BACKOFF, LULL_POLL_INTERVAL, LULL_POLLS_MAX, LULL_WAIT, PACING_MAX, STEP_PAUSE,
};
use crate::services::host::RunQueue;
use raftline_proto::time::Monotonic;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::Mutex;

/// Of all pages. One of them looks for a lull at a time, so they take one blocking thread.
#[derive(Default)]
pub(super) struct RefreshPacer(Arc<Mutex<LullWatch>>);

#[derive(Default)]
struct LullWatch {
    queue: RunQueue,
    /// When a look last found none.
    given_up: Option<Monotonic>,
}

impl RefreshPacer {
    /// What `work` gives, and how long it was held back. A step is what it does between two waits, of which `yield_now` is one.
    ///
    /// It must neither hold across a wait, nor queue for, anything that clients need.
    pub(super) async fn run<T>(&self, clock: Clock, work: impl Future<Output = T> + Unpin) -> (T, Duration) {
        in_steps(work, || self.give_way(clock)).await
    }

    /// Before one step. Tells how long that took.
    pub(super) async fn give_way(&self, clock: Clock) -> Duration {
        let began = clock.monotonic();
        tokio::time::sleep(STEP_PAUSE).await;
        let lull = async {
            let (mut watch, now) = (Arc::clone(&self.0).lock_owned().await, clock.monotonic());
            if watch.is_worth_a_look(now) {
                drop(tokio::task::spawn_blocking(move || watch.wait(now, RunQueue::is_crowded)).await);
            }
        };
        // All blocking threads may be waiting for a disk.
        drop(tokio::time::timeout(LULL_WAIT, lull).await);
        clock.monotonic().since(began)
    }
}

impl LullWatch {
    fn is_worth_a_look(&self, now: Monotonic) -> bool {
        self.given_up.is_none_or(|at| now.since(at) >= LULL_BACKOFF)
    }

    /// Blocks its thread, since the runtime's timers count whole milliseconds.
    fn wait(&mut self, now: Monotonic, mut is_crowded: impl FnMut(&RunQueue) -> bool) {
        for _ in 0..LULL_POLLS_MAX {
            std::thread::sleep(LULL_POLL_INTERVAL);
            if !is_crowded(&self.queue) {
                return;
            }
        }
        self.given_up = Some(now);
    }
}

async fn in_steps<T, Pause: Future<Output = Duration>>(
    mut work: impl Future<Output = T> + Unpin,
    give_way: impl Fn() -> Pause,
) -> (T, Duration) {
    let mut held_back = Duration::ZERO;
    while held_back < PACING_MAX {
        held_back += give_way().await;
        // Polls it once, then sleeps until it is woken. No wake-up is lost in a pause, since a poll follows each.
        let mut once = Some(std::pin::Pin::new(&mut work));
        let step = poll_fn(|context| once.take().map_or(Poll::Ready(None), |it| it.poll(context).map(Some)));
        if let Some(done) = step.await {
            return (done, held_back);
        }
    }
    (work.await, held_back)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use std::future::{pending, ready};
    use std::pin::pin;

    #[tokio::test]
    async fn a_pause_comes_before_each_step_until_they_have_taken_too_long() {
        let seen = RefCell::new(String::new());
        let work = pin!(async {
            for step in '1'..='6' {
                seen.borrow_mut().push(step);
                tokio::task::yield_now().await;
            }
        });
        let pause = || async {
            seen.borrow_mut().push('-');
            PACING_MAX / 4
        };
        assert_eq!(in_steps(work, pause).await, ((), PACING_MAX));
        assert_eq!(seen.take(), "-1-2-3-456");
    }

    #[test]
    fn work_that_waits_takes_no_further_pauses() {
        let pauses = RefCell::new(0);
        let paced = pin!(in_steps(pending::<()>(), || async {
            *pauses.borrow_mut() += 1;
            STEP_PAUSE
        }));
        assert!(paced.poll(&mut std::task::Context::from_waker(std::task::Waker::noop())).is_pending());
        assert_eq!(pauses.take(), 1);
    }

    #[tokio::test]
    async fn an_answer_that_comes_during_a_pause_is_not_missed() {
        let (sender, answer) = tokio::sync::oneshot::channel();
        let senders = RefCell::new([None, Some(sender)].into_iter());
        let work = pin!(async { tokio::join!(answer, tokio::task::yield_now()).0 });
        let pause = || async {
            if let Some(sender) = senders.borrow_mut().next().flatten() {
                sender.send(7).unwrap();
            }
            tokio::task::yield_now().await;
            STEP_PAUSE
        };
        assert_eq!(in_steps(work, pause).await, (Ok(7), 2 * STEP_PAUSE));
    }

    #[test]
    fn a_look_ends_at_the_first_lull_and_a_machine_without_any_is_left_alone() {
        for (first_lull, is_found) in [(3, true), (LULL_POLLS_MAX + 1, false)] {
            let (mut watch, now, mut polls) = (LullWatch::default(), Monotonic(5), 0);
            watch.wait(now, |_| {
                polls += 1;
                polls < first_lull
            });
            assert_eq!(polls, first_lull.min(LULL_POLLS_MAX));
            assert_eq!(watch.is_worth_a_look(now + LULL_WAIT), is_found);
            assert!(watch.is_worth_a_look(now + LULL_BACKOFF));
        }
    }

    #[tokio::test]
    async fn a_page_is_made_though_another_ones_look_never_ends() {
        let pacer = RefreshPacer::default();
        let _stuck = pacer.0.lock().await;
        let made =
            tokio::time::timeout(Duration::from_secs(60), pacer.run(Clock::start(), ready("page"))).await;
        assert_eq!(made.expect("it waits for ever").0, "page");
    }
}
