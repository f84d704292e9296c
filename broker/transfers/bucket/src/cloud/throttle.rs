//! Runs fewer requests at once while the store asks for that.

use crate::limits::{THROTTLE_TIME, THROTTLED_REQUESTS_MAX};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

/// The limit that all requests to one store share. It delays nothing until the store has throttled a request.
#[derive(Debug)]
pub(super) struct Throttle {
    until: Mutex<Option<Instant>>,
    slots: Semaphore,
}

impl Throttle {
    pub(super) const fn new() -> Self {
        Self {
            until: Mutex::new(None),
            slots: Semaphore::const_new(THROTTLED_REQUESTS_MAX),
        }
    }

    /// Starts or extends the limit.
    pub(super) fn engage(&self) {
        *self.until.lock() = Some(Instant::now() + THROTTLE_TIME);
    }

    /// Waits for a slot, or until the limit has ended. The caller keeps the slot during its attempt.
    pub(super) async fn admit(&self) -> Option<SemaphorePermit<'_>> {
        loop {
            let until = (*self.until.lock())?;
            if until <= Instant::now() {
                return None;
            }

            if let Ok(slot) = timeout_at(until, self.slots.acquire()).await {
                return slot.ok();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_few_requests_run_until_the_store_stops_throttling() {
        let throttle = Throttle::new();
        assert!(throttle.admit().await.is_none());

        let began = Instant::now();
        throttle.engage();
        let mut slots = Vec::new();
        for _ in 0..THROTTLED_REQUESTS_MAX {
            slots.push(throttle.admit().await.unwrap());
        }

        assert!(throttle.admit().await.is_none());
        assert!(began.elapsed() >= THROTTLE_TIME);
    }
}
