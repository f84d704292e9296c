//! The two threads of a shard (docs/decisions/0032). The one whose turn has begun a round of one file syncs it, and takes the next turn
//! as well: neither wakes anybody. What comes in meanwhile wakes the other, so no turn waits for the disk.

use crate::engine::panic_guard::AbortOnPanic;
use crate::engine::seat::Seat;
use crate::limits;
use parking_lot::Mutex;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Builder, Thread};
use std::time::Duration;

/// What the threads take turns at.
pub(super) trait Turns: Send {
    /// Work that waits for the disk, and publishes its outcome in the inbox without waking anybody.
    type Errand: FnOnce();

    /// Takes one turn or more.
    fn turns(&mut self) -> After<Self::Errand>;

    /// As [`super::inbox::Receiver::leave`].
    fn leave(&self, next: Thread) -> bool;
}

/// What follows some turns. The time is that until the next one is due though nothing comes in.
pub(super) enum After<E> {
    Wait(Duration),
    Errand(E, Duration),
    End,
}

/// Runs `turns` on this thread, which has the seat, and on one more of the same name, until they end.
///
/// # Errors
/// If that thread cannot be started. No turn was taken then.
pub(super) fn run<T: Turns>(turns: T, seat: &Seat) -> io::Result<T> {
    let baton = Baton { turns, is_asleep_long: [false; 2], calm_for: 0 };
    let relay = Relay { baton: Mutex::new(baton), seat, has_ended: AtomicBool::new(false) };
    let first = thread::current();
    thread::scope(|scope| {
        let second =
            Builder::new().name(first.name().unwrap_or_default().to_owned()).spawn_scoped(scope, || {
                let _guard = AbortOnPanic;
                relay.run(1, &first, false);
            })?;
        // Unwinding would wait for the other thread.
        let _guard = AbortOnPanic;
        relay.run(0, second.thread(), true);
        io::Result::Ok(())
    })?;
    Ok(relay.baton.into_inner().turns)
}

struct Relay<'a, T> {
    /// Locked by whoever has the seat.
    baton: Mutex<Baton<T>>,
    seat: &'a Seat,
    has_ended: AtomicBool,
}

struct Baton<T> {
    turns: T,
    /// Of each thread, whether it may sleep for longer than [`limits::STANDBY_MAX`]: it would miss deadlines while the other one's errand hangs.
    is_asleep_long: [bool; 2],
    /// How often a thread has gone to sleep since the last errand.
    calm_for: u32,
}

impl<T: Turns> Relay<'_, T> {
    fn run(&self, own: usize, other: &Thread, mut is_seated: bool) {
        while !self.has_ended.load(Ordering::Acquire) {
            if is_seated {
                self.sit(own, other);
            } else {
                thread::park_timeout(limits::STANDBY_MAX);
            }
            is_seated = self.seat.take();
        }
    }

    /// Takes turns, gives the seat up, and sleeps or runs an errand.
    fn sit(&self, own: usize, other: &Thread) {
        let mut baton = self.baton.lock();
        match baton.turns.turns() {
            After::Wait(Duration::ZERO) => drop(baton.turns.leave(thread::current())),
            After::Wait(wait) => {
                baton.calm_for = baton.calm_for.saturating_add(1);
                // Errands come in rows: to be woken for each would cost what they save.
                let is_calm = baton.calm_for > limits::STANDBY_SLEEPS;
                let wait = if is_calm { wait } else { wait.min(limits::STANDBY_MAX) };
                baton.is_asleep_long[own] = wait > limits::STANDBY_MAX;
                let has_work = baton.turns.leave(thread::current());
                drop(baton);
                if !has_work {
                    thread::park_timeout(wait);
                }
            }
            After::Errand(errand, wait) => {
                (baton.calm_for, baton.is_asleep_long[own]) = (0, false);
                let is_unwatched = std::mem::take(&mut baton.is_asleep_long[1 - own]);
                let has_work = baton.turns.leave(other.clone());
                drop(baton);
                if has_work || is_unwatched || wait.is_zero() {
                    self.seat.call();
                }
                errand();
            }
            After::End => {
                self.has_ended.store(true, Ordering::Release);
                other.unpark();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::inbox::{self, Class, InboxBounds, Receiver, Sender};
    use std::sync::mpsc;

    const HOUR: Duration = Duration::from_secs(3600);

    type Errand = Box<dyn FnOnce() + Send>;

    /// Each turn is given the values that have come, and how many errands have ended.
    struct Scripted<F> {
        inbox: Receiver<u64, ()>,
        turn: F,
    }

    impl<F: FnMut(Vec<u64>, usize) -> After<Errand> + Send> Turns for Scripted<F> {
        type Errand = Errand;

        fn turns(&mut self) -> After<Errand> {
            let (mut values, mut ended) = (Vec::new(), Vec::new());
            self.inbox.take(3, &mut values, &mut ended);
            (self.turn)(values, ended.len())
        }

        fn leave(&self, next: Thread) -> bool {
            self.inbox.leave(next)
        }
    }

    fn start<F: FnMut(Vec<u64>, usize) -> After<Errand> + Send + 'static>(
        script: impl FnOnce(Sender<u64, ()>) -> F,
    ) -> (Sender<u64, ()>, thread::JoinHandle<()>) {
        let (sender, inbox) = inbox::inbox(InboxBounds::default());
        let (seat, turn) = (inbox.seat(), script(sender.clone()));
        let threads = Builder::new().spawn(move || drop(run(Scripted { inbox, turn }, &seat).unwrap()));
        (sender, threads.unwrap())
    }

    /// An errand that goes on until it is released.
    fn hanging(sender: &Sender<u64, ()>) -> (Option<Errand>, mpsc::Sender<()>) {
        let ((release, released), sender) = (mpsc::channel(), sender.clone());
        let errand = move || {
            released.recv().unwrap();
            sender.note(());
        };
        (Some(Box::new(errand)), release)
    }

    #[test]
    fn nothing_is_left_in_the_inbox_whoever_has_the_seat() {
        const VALUES: u64 = 20_000;
        let (took, taken) = mpsc::channel();
        let (sender, threads) = start(|sender| {
            let (mut next, mut is_out, mut is_owed) = (0, false, false);
            move |values: Vec<u64>, ended: usize| {
                is_out &= ended == 0;
                for value in values {
                    assert_eq!(value, next);
                    (next, is_owed) = (next + 1, is_owed || value % 3 == 0);
                    took.send(()).unwrap();
                }
                if !is_out && is_owed {
                    (is_out, is_owed) = (true, false);
                    let sender = sender.clone();
                    return After::Errand(Box::new(move || sender.note(())) as Errand, HOUR);
                }
                if next == VALUES && !is_out { After::End } else { After::Wait(HOUR) }
            }
        });
        for value in 0..VALUES {
            sender.push(value, 0, Class::Peer).unwrap();
            // A wake-up that was lost is made up for by the standby alone, which would take a quarter of an hour for them all.
            taken.recv().unwrap();
        }
        threads.join().unwrap();
    }

    #[test]
    fn turns_go_on_while_an_errand_hangs() {
        let (sender, threads) = start(|sender| {
            let (mut errand, release) = hanging(&sender);
            move |values: Vec<u64>, ended: usize| {
                if let Some(errand) = errand.take() {
                    sender.push(7, 0, Class::Peer).unwrap();
                    return After::Errand(errand, HOUR);
                }
                if values == [7] {
                    release.send(()).unwrap();
                }
                if ended > 0 { After::End } else { After::Wait(HOUR) }
            }
        });
        threads.join().unwrap();
        assert!(sender.is_closed());
    }

    #[test]
    fn deadlines_are_kept_while_an_errand_hangs_after_a_long_calm() {
        let (_sender, threads) = start(|sender| {
            let (mut errand, release) = hanging(&sender);
            let (mut first, mut turns_of_first) = (None, 0);
            move |_: Vec<u64>, ended: usize| {
                let is_first = *first.get_or_insert(thread::current().id()) == thread::current().id();
                match (&errand, is_first) {
                    // The second thread is to go to sleep for an hour, once it is calm.
                    (Some(_), true) if turns_of_first != u32::MAX => {
                        turns_of_first += 1;
                        After::Wait(Duration::from_millis(1))
                    }
                    (Some(_), false) if turns_of_first <= limits::STANDBY_SLEEPS => {
                        After::Wait(limits::STANDBY_MAX)
                    }
                    (Some(_), false) => {
                        turns_of_first = u32::MAX;
                        After::Wait(HOUR)
                    }
                    (Some(_), true) => After::Errand(errand.take().unwrap(), Duration::from_millis(1)),
                    (None, _) if ended > 0 => After::End,
                    (None, _) => {
                        let _ = release.send(());
                        After::Wait(HOUR)
                    }
                }
            }
        });
        threads.join().unwrap();
    }
}
