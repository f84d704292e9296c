//! A timer with sub-millisecond precision. Tokio's timer rounds up to a millisecond. Since latency counts from a
//! record's scheduled time, that delay would make up half of the measured latency.

use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use std::io;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;

/// A Linux `timerfd`, which Tokio reads like a pipe.
pub struct Timer(Receiver);

impl Timer {
    /// Creates an unarmed timer.
    ///
    /// # Errors
    /// No file descriptor is available.
    pub fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags)?;
        Receiver::from_owned_fd_unchecked(timer).map(Self)
    }

    /// Waits for `time`.
    ///
    /// # Errors
    /// The duration exceeds the kernel's range.
    pub async fn sleep(&mut self, time: Duration) -> io::Result<()> {
        // A zero duration would disarm the timer.
        let it_value =
            Timespec::try_from(time.max(Duration::from_nanos(1))).map_err(io::Error::other)?;
        let once = Itimerspec {
            it_interval: Timespec::default(),
            it_value,
        };
        rustix::time::timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
        self.0.read_u64().await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn fires_every_time_and_never_early() {
        let mut timer = Timer::new().unwrap();
        for micros in [0, 300, 1, 2500] {
            let began = crate::clock::monotonic();
            let time = Duration::from_micros(micros);
            timer.sleep(time).await.unwrap();
            assert!(crate::clock::monotonic() - began >= time);
        }
    }
}
