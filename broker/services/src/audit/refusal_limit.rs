//! Rate-limits the audit events for rejected requests, so that one client cannot hide the rejections of others in a
//! flood of its own.

use crate::limits::{REFUSAL_SHARES, SAME_REFUSAL_EVERY};
use raftline_proto::time::Monotonic;
use std::collections::VecDeque;
use std::hash::{BuildHasher, Hash, RandomState};
use std::time::Duration;

pub(super) struct RefusalLimit {
    /// The maximum number of events per client and minute.
    per_client_max: usize,
    hasher: RandomState,
    /// The time, client hash and event hash of recent events, newest first.
    written: VecDeque<(Monotonic, u64, u64)>,
    left_out: u64,
}

impl RefusalLimit {
    pub(super) fn new(of_one_max: usize) -> Self {
        Self {
            per_client_max: of_one_max,
            hasher: RandomState::new(),
            written: VecDeque::new(),
            left_out: 0,
        }
    }

    /// Applies the rate limit to an audit event. Returns `None` if the event must be omitted, and otherwise the number
    /// of events that were omitted since the last written one.
    pub(super) fn admit(&mut self, who: impl Hash, what: impl Hash, now: Monotonic) -> Option<u64> {
        let who = self.hasher.hash_one(who);
        let what = self.hasher.hash_one(what);
        let within = |time| {
            self.written
                .partition_point(|(at, ..)| now.since(*at) < time)
        };
        let recent = within(Duration::from_mins(1));
        let remembered = within(SAME_REFUSAL_EVERY);
        self.written.truncate(remembered);

        if recent >= REFUSAL_SHARES * self.per_client_max
            || self
                .written
                .range(..recent)
                .filter(|(_, other, _)| *other == who)
                .count()
                >= self.per_client_max
            || self
                .written
                .iter()
                .any(|(_, other, said)| (*other, *said) == (who, what))
        {
            self.left_out += 1;
            return None;
        }

        self.written.push_front((now, who, what));
        Some(std::mem::take(&mut self.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_has_a_share_and_omitted_events_are_admitted_later() {
        let mut limit = RefusalLimit::new(10);
        let mut written = |who: u32, minute: u64| {
            (0..15)
                .filter(|what| {
                    limit
                        .admit(who, what, Monotonic(minute * 60_000_000))
                        .is_some()
                })
                .count()
        };
        assert_eq!(
            (0..12).map(|who| written(who, 0)).collect::<Vec<_>>(),
            [10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 0, 0]
        );
        assert_eq!([1, 2, 10].map(|minute| written(0, minute)), [5, 0, 10]);
    }
}
