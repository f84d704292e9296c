//! Waiting for less than a millisecond. The runtime's own timer rounds up to the next one, and a record's latency counts from when it
//! was due: half of it would be the bench's own.

use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use std::io;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;

/// A timer of the kernel, which is read as a pipe is.
pub struct Timer(Receiver);

impl Timer {
    /// # Errors
    /// No descriptor is left.
    pub fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags)?;
        Receiver::from_owned_fd_unchecked(timer).map(Self)
    }

    /// Returns once that much time has passed.
    ///
    /// # Errors
    /// The time is longer than the kernel counts.
    pub async fn sleep(&mut self, time: Duration) -> io::Result<()> {
        // Zero would switch it off.
        let it_value = Timespec::try_from(time.max(Duration::from_nanos(1))).map_err(io::Error::other)?;
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        rustix::time::timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
        self.0.read_u64().await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_rings_each_time_and_never_early() {
        let mut timer = Timer::new().unwrap();
        for micros in [0, 300, 1, 2500] {
            let (began, time) = (crate::clock::monotonic(), Duration::from_micros(micros));
            timer.sleep(time).await.unwrap();
            assert!(crate::clock::monotonic() - began >= time);
        }
    }
}
