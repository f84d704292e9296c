//! Records the time that each user's costly Redis commands take on this broker, and decides when they must wait.

use super::limits::{ACTIVE_USER_TIME, TIME_SHARE_BURST, TIME_SHARE_DIVISOR};
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_proto::time::Monotonic;
use raftline_tables::redis::TimeShares;
use std::collections::HashMap;
use std::time::Duration;

/// The record that all regions of a broker share.
#[derive(Debug)]
pub(super) struct TimeLedger {
    clock: Clock,
    accounts: Mutex<Accounts>,
}

#[derive(Debug, Default)]
struct Accounts {
    /// The last two users who sent a request, with the time of each one's latest. The most recent comes first.
    arrivals: [Option<(u64, Monotonic)>; 2],
    /// For each user, the time at which its share will have covered its costly steps so far.
    covered_at: HashMap<u64, Monotonic>,
}

impl TimeLedger {
    pub fn new(clock: Clock) -> Self {
        Self {
            clock,
            accounts: Mutex::default(),
        }
    }

    /// Notes a request before it is queued, because it may have to wait behind many costly ones. Ignores the user 0.
    pub fn note_arrival(&self, user: u64) {
        if user != 0 {
            let now = self.clock.monotonic();
            self.accounts.lock().note_arrival(user, now);
        }
    }
}

impl TimeShares for TimeLedger {
    fn now(&self) -> Monotonic {
        self.clock.monotonic()
    }

    fn delay(&self, user: u64) -> Option<Duration> {
        let now = self.now();
        self.accounts.lock().delay(user, now)
    }

    fn charge(&self, user: u64, began: Monotonic) {
        let now = self.now();
        self.accounts.lock().charge(user, began, now);
    }
}

impl Accounts {
    fn note_arrival(&mut self, user: u64, now: Monotonic) {
        if self.arrivals[0].is_some_and(|(latest, _)| latest != user) {
            self.arrivals[1] = self.arrivals[0];
        }
        self.arrivals[0] = Some((user, now));
    }

    fn delay(&self, user: u64, now: Monotonic) -> Option<Duration> {
        let debt = self.covered_at.get(&user)?.since(now);
        if debt > TIME_SHARE_BURST {
            Some(debt)
        } else {
            None
        }
    }

    /// Charges a user, unless no other user is active. Time that nobody else wants is free.
    fn charge(&mut self, user: u64, began: Monotonic, now: Monotonic) {
        let mut arrivals = self.arrivals.into_iter().flatten();
        if !arrivals.any(|(other, at)| other != user && now.since(at) < ACTIVE_USER_TIME) {
            return;
        }

        self.covered_at.retain(|_, covered_at| *covered_at > began);
        let covered_at = self.covered_at.entry(user).or_insert(began);
        *covered_at = *covered_at + now.since(began) * TIME_SHARE_DIVISOR;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCRIPT_TIME: Duration = Duration::from_secs(2);

    /// Runs user 1's scripts for 800 s, and returns their number. The user `other` sends a request during each.
    fn scripts_beside(other: u64) -> u32 {
        let mut accounts = Accounts::default();
        let mut now = Monotonic::ZERO;
        let mut scripts = 0;

        while now < Monotonic::ZERO + 400 * SCRIPT_TIME {
            accounts.note_arrival(1, now);
            assert_eq!(accounts.delay(other, now), None);
            if let Some(delay) = accounts.delay(1, now) {
                now = now + delay;
                continue;
            }

            accounts.note_arrival(other, now);
            accounts.note_arrival(1, now);
            accounts.charge(1, now, now + SCRIPT_TIME);
            now = now + SCRIPT_TIME;
            scripts += 1;
        }

        scripts
    }

    #[test]
    fn a_user_gets_a_quarter_of_the_time_beside_another_and_all_of_it_alone() {
        assert_eq!([scripts_beside(3), scripts_beside(1)], [100, 400]);
    }

    #[test]
    fn a_user_who_has_become_idle_limits_nobody() {
        let mut accounts = Accounts::default();
        let later = Monotonic::ZERO + ACTIVE_USER_TIME;
        accounts.note_arrival(3, Monotonic::ZERO);
        accounts.note_arrival(1, later);

        accounts.charge(1, later, later + SCRIPT_TIME);
        assert_eq!(accounts.delay(1, later + SCRIPT_TIME), None);
    }
}
