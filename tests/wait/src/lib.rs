//! Waiting for a condition in a test.
//!
//! A probe returns a `bool`, an `Option` or a `Result`. Prefer a `Result` whose error is the
//! observed state, because a timeout prints the last error.
#![forbid(unsafe_code)]

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// The longest wait for one condition. It is generous, so that a busy machine fails no test.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of one probe.
pub trait Observation {
    /// The value that the wait returns.
    type Value;

    /// Returns the awaited value, or else a description of the observed state.
    fn into_result(self) -> Result<Self::Value, String>;
}

/// Calls `probe`, with pauses, until it succeeds. `condition` completes the phrase "waited for".
///
/// # Panics
/// Panics after [`TEST_TIMEOUT`].
#[track_caller]
pub fn eventually<O: Observation>(condition: &str, mut probe: impl FnMut() -> O) -> O::Value {
    let wait = Wait::start(condition, TEST_TIMEOUT);

    loop {
        match probe().into_result() {
            Ok(value) => return value,
            Err(state) => std::thread::sleep(wait.next_pause(&state)),
        }
    }
}

/// Waits like [`eventually`], without blocking the runtime.
///
/// # Panics
/// Panics after [`TEST_TIMEOUT`], also if a probe hangs.
pub async fn eventually_async<O: Observation>(
    condition: &str,
    mut probe: impl AsyncFnMut() -> O,
) -> O::Value {
    let wait = Wait::start(condition, TEST_TIMEOUT);

    loop {
        let Ok(observation) = tokio::time::timeout(TEST_TIMEOUT, probe()).await else {
            panic!("waited {TEST_TIMEOUT:?} for {condition}; the probe did not return");
        };

        match observation.into_result() {
            Ok(value) => return value,
            Err(state) => tokio::time::sleep(wait.next_pause(&state)).await,
        }
    }
}

impl Observation for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).ok_or_else(|| "false".to_owned())
    }
}

impl<T> Observation for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(|| "None".to_owned())
    }
}

impl<T, E: Debug> Observation for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|state| format!("{state:?}"))
    }
}

struct Wait<'a> {
    condition: &'a str,
    start: Instant,
    timeout: Duration,
}

impl<'a> Wait<'a> {
    #[allow(clippy::disallowed_methods, reason = "tests wait in real time")]
    fn start(condition: &'a str, timeout: Duration) -> Self {
        Self {
            condition,
            start: Instant::now(),
            timeout,
        }
    }

    /// Returns the pause after a failed probe. It grows with the wait, because many probes start
    /// a process, and would take the CPU from the brokers that they wait for.
    #[track_caller]
    fn next_pause(&self, state: &str) -> Duration {
        let elapsed = self.start.elapsed();
        assert!(
            elapsed < self.timeout,
            "waited {:?} for {}; last saw {state}",
            self.timeout,
            self.condition
        );

        (elapsed / 4).clamp(PAUSE_MIN, PAUSE_MAX)
    }
}

const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_success_is_returned() {
        let mut states = [None, None, Some(3), Some(4)].into_iter();

        assert_eq!(eventually("a number", || states.next().flatten()), 3);
    }

    #[test]
    #[should_panic(expected = "for a leader; last saw an election")]
    fn a_timeout_names_the_condition_and_the_last_state() {
        Wait::start("a leader", Duration::ZERO).next_pause("an election");
    }
}
