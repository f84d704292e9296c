//! A timer with sub-millisecond precision. Tokio's timer rounds up to a millisecond. Since latency counts from a
//! record's scheduled time, that delay would make up half of the measured latency.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;

/// A Linux `timerfd`, which Tokio reads like a pipe. Other systems fall back to Tokio's timer.
pub struct Timer(Option<Receiver>);

impl Timer {
    /// Creates an unarmed timer.
    ///
    /// # Errors
    /// No file descriptor is available.
    pub fn new() -> io::Result<Self> {
        let timer = raftline_platform::create_timer()?;
        timer
            .map(Receiver::from_owned_fd_unchecked)
            .transpose()
            .map(Self)
    }

    /// Waits for `time`.
    ///
    /// # Errors
    /// The duration exceeds the kernel's range.
    pub async fn sleep(&mut self, time: Duration) -> io::Result<()> {
        let Some(timer) = &mut self.0 else {
            tokio::time::sleep(time).await;
            return Ok(());
        };

        raftline_platform::arm_timer(timer.as_fd(), time)?;
        timer.read_u64().await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn fires_every_time_and_never_early() {
        for mut timer in [Timer::new().unwrap(), Timer(None)] {
            for micros in [0, 300, 1, 2500] {
                let began = crate::support::clock::monotonic();
                let time = Duration::from_micros(micros);
                timer.sleep(time).await.unwrap();
                assert!(crate::support::clock::monotonic() - began >= time);
            }
        }
    }
}
