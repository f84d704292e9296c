//! Spaces the requests to a registry that has a rate limit.

use crate::limits::{REGISTRY_PAUSE_MIN, REGISTRY_SPACING_MAX, REGISTRY_SPACING_MIN, THROTTLE_MAX};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The schedule that concurrent requests share. It delays nothing until the registry has refused a request.
#[derive(Debug, Default)]
pub(crate) struct Pacer(Mutex<Schedule>);

#[derive(Debug, Default)]
struct Schedule {
    /// The time between two requests.
    spacing: Duration,
    next_request: Option<Instant>,
    /// The end of the pause that the registry last asked for.
    paused_until: Option<Instant>,
}

impl Pacer {
    /// Waits until a request may be sent.
    pub(super) async fn wait(&self) {
        loop {
            let admission = self.0.lock().admit(Instant::now());
            match admission {
                Ok(()) => return,
                Err(time) => sleep_until(time).await,
            }
        }
    }

    /// Pauses all requests after a refusal, and slows down the later ones.
    pub(super) fn refused(&self, retry_after: Duration) {
        self.0.lock().refused(retry_after, Instant::now());
    }

    /// Pauses all requests while the registry is unavailable.
    pub(super) fn pause(&self, retry_after: Duration) {
        self.0.lock().pause(retry_after, Instant::now());
    }
}

impl Schedule {
    /// Counts a request, or returns the time at which to ask again.
    fn admit(&mut self, now: Instant) -> Result<(), Instant> {
        if let Some(time) = self.next_request.max(self.paused_until)
            && time > now
        {
            return Err(time);
        }

        self.next_request = Some(now + self.spacing);

        // The rate recovers, but stays limited. The source's own clients probably share the registry's limit.
        if self.spacing > REGISTRY_SPACING_MIN {
            self.spacing = REGISTRY_SPACING_MIN.max(self.spacing - self.spacing / RECOVERY_DIVISOR);
        }
        Ok(())
    }

    fn refused(&mut self, retry_after: Duration, now: Instant) {
        // The requests that were in flight together count as one refusal.
        if self.paused_until.is_none_or(|time| time <= now) {
            self.spacing = (self.spacing * 2).clamp(REGISTRY_SPACING_MIN, REGISTRY_SPACING_MAX);
        }

        self.pause(retry_after, now);
    }

    fn pause(&mut self, retry_after: Duration, now: Instant) {
        let pause = retry_after.clamp(REGISTRY_PAUSE_MIN, THROTTLE_MAX);
        self.paused_until = self.paused_until.max(Some(now + pause));
    }
}

/// Each request shortens the spacing by this fraction.
const RECOVERY_DIVISOR: u32 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_pauses_all_requests_and_spaces_the_later_ones() {
        let start = Instant::now();
        let resumed = start + Duration::from_secs(3);
        let mut schedule = Schedule::default();
        assert_eq!([schedule.admit(start), schedule.admit(start)], [Ok(()); 2]);

        for _ in 0..16 {
            schedule.refused(Duration::from_secs(3), start);
        }
        assert_eq!(schedule.admit(start), Err(resumed));
        assert_eq!(schedule.admit(resumed), Ok(()));
        assert_eq!(schedule.admit(resumed), Err(resumed + REGISTRY_SPACING_MIN));

        schedule.refused(Duration::MAX, resumed);
        assert_eq!(schedule.admit(resumed), Err(resumed + THROTTLE_MAX));
        assert_eq!(schedule.spacing, REGISTRY_SPACING_MIN * 2);

        for second in 0..100 {
            let now = resumed + THROTTLE_MAX + Duration::from_secs(second);
            assert_eq!(schedule.admit(now), Ok(()));
        }
        assert_eq!(schedule.spacing, REGISTRY_SPACING_MIN);
    }
}
