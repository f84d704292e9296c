//! Bounds the operations that a node has in flight for one group.
//!
//! Every operation in flight has timers, and retries when a queue is full. Without a bound, these take all of the
//! caller's time during a large burst, and no operation finishes.

use crate::Error;
use crate::context::Retries;
use crate::limits::IN_FLIGHT_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::unconstrained;
use tokio::time::timeout;

/// One window for each kind of operation, because each kind can stall while the others succeed.
#[derive(Default)]
pub(crate) struct Windows {
    pub commands: Window,
    pub linearizable_queries: Window,
    pub local_queries: Window,
}

pub(crate) struct Window(Semaphore);

impl Window {
    /// Waits for a place in the window, in the order of arrival, until the operation's deadline.
    pub async fn enter(&self, retries: &Retries<'_>) -> Result<SemaphorePermit<'_>, Error> {
        if let Ok(permit) = self.0.try_acquire() {
            return Ok(permit);
        }

        // Once a task has used its budget, tokio would poll each of its waiting operations again instead of queueing it.
        let waiting = unconstrained(timeout(retries.time_left(), self.0.acquire()));
        let acquired = waiting.await.or(Err(Error::Timeout))?;
        retries.check()?;

        acquired.or(Err(Error::Stopped))
    }
}

impl Default for Window {
    fn default() -> Self {
        Self(Semaphore::new(IN_FLIGHT_MAX))
    }
}
