//! The growing pauses between the attempts of a task that never gives up.

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use std::time::Duration;

/// Pauses that double, up to a limit.
#[derive(Debug)]
pub struct Backoff(ExponentialBackoff);

impl Backoff {
    #[must_use]
    pub fn new(first: Duration, longest: Duration) -> Self {
        let builder = ExponentialBuilder::new()
            .with_min_delay(first)
            .with_max_delay(longest);
        Self(builder.without_max_times().build())
    }

    /// Returns the pause before the next attempt.
    pub fn next_pause(&mut self) -> Duration {
        self.0.next().expect("the attempts have no limit")
    }
}
