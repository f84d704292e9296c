//! Rate limits for log lines that clients or peers can trigger at will.

use raftline_proto::time::Monotonic;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// A limit on the number of log lines per period, which counts the suppressed lines.
#[derive(Debug)]
pub struct LogLimit {
    lines: u32,
    period: Duration,
    state: Mutex<Recent>,
}

#[derive(Debug, Default)]
struct Recent {
    /// The start of the current period.
    begun: Option<Monotonic>,
    /// The lines logged in the current period.
    logged: u32,
    /// The lines suppressed since the last logged one.
    suppressed: u64,
}

impl LogLimit {
    pub fn new(per_second: u32) -> Self {
        Self {
            lines: per_second,
            period: Duration::from_secs(1),
            state: Mutex::default(),
        }
    }

    /// Creates a limit of one line per `period`.
    pub fn once_in(period: Duration) -> Self {
        Self {
            lines: 1,
            period,
            state: Mutex::default(),
        }
    }

    /// Returns `None` if the log line must be suppressed. Otherwise returns how many lines were suppressed since the
    /// last logged one, so that the caller can mention them.
    pub fn admit(&self, now: Monotonic) -> Option<u64> {
        // The counters are consistent after every step, so a poisoned lock is harmless.
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.begun.is_none_or(|begun| now >= begun + self.period) {
            state.begun = Some(now);
            state.logged = 0;
        }

        if state.logged == self.lines {
            state.suppressed += 1;
            return None;
        }

        state.logged += 1;
        Some(std::mem::take(&mut state.suppressed))
    }
}

/// A limit of one log line per name and period.
#[derive(Debug)]
pub struct KeyedLogLimit {
    period: Duration,
    last_logged: Mutex<Vec<(String, Monotonic)>>,
}

impl KeyedLogLimit {
    pub const fn new(period: Duration) -> Self {
        Self {
            period,
            last_logged: Mutex::new(Vec::new()),
        }
    }

    /// Returns whether a line about `name` may be logged now.
    pub fn admit(&self, name: &str, now: Monotonic) -> bool {
        let mut told = self
            .last_logged
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        told.retain(|(_, since)| now < *since + self.period);
        if told.iter().any(|(known, _)| known == name) || told.len() == NAMES_MAX {
            return false;
        }
        told.push((name.to_owned(), now));
        true
    }
}

/// The maximum number of distinct names that are logged per period. Nobody would read more lines than that.
const NAMES_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_limited_separately() {
        let lines = KeyedLogLimit::new(Duration::from_secs(60));
        let at = |seconds: u64| Monotonic(seconds * 1_000_000);
        assert!(lines.admit("a", at(5)) && lines.admit("b", at(6)));
        assert!(!lines.admit("a", at(64)) && lines.admit("a", at(65)) && !lines.admit("b", at(65)));
        for name in 0..1000 {
            lines.admit(&name.to_string(), at(65));
        }
        assert_eq!(lines.last_logged.lock().unwrap().len(), NAMES_MAX);
    }

    #[test]
    fn lines_over_the_limit_are_suppressed_and_counted() {
        let limit = LogLimit::new(2);
        let at = |millis: u64| Monotonic(millis * 1000);
        assert_eq!(limit.admit(at(5)), Some(0));
        assert_eq!(limit.admit(at(5)), Some(0));
        assert_eq!(limit.admit(at(900)), None);
        assert_eq!(limit.admit(at(1004)), None);
        assert_eq!(
            limit.admit(at(1005)),
            Some(2),
            "the next period reports both"
        );
        assert_eq!(limit.admit(at(1005)), Some(0));
        assert_eq!(limit.admit(at(1900)), None);
        assert_eq!(limit.admit(at(9000)), Some(1));
    }
}
