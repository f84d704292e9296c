//! Slows down consumers that read from disk while producers are writing, so that their reads do not delay fsyncs.
//!
//! The pacer delays the fetch's response, and so the consumer's next fetch. A delayed response occupies no reader thread,
//! so consumers of cached data do not wait behind it.

use std::collections::VecDeque;

use raftline_proto::time::Monotonic;

use crate::limits;

/// A background read that missed the page cache.
#[derive(Clone, Copy, Debug)]
pub struct ColdRead {
    pub(crate) bytes: u64,
    pub(crate) began: Monotonic,
    pub(crate) ended: Monotonic,
}

/// The pacing state of one shard, and its delayed responses of type `R`.
pub(crate) struct ColdReadPacer<R> {
    last_append: Option<Monotonic>,
    /// The bytes that may be read without a delay. Appends add to it, so that a consumer can always catch up.
    allowance: u64,
    /// The end of the last cold read. Reads that overlap count once.
    busy_until: Monotonic,
    resume_at: Monotonic,
    /// Invariant: ascending in time.
    delayed: VecDeque<(Monotonic, R)>,
}

impl<R> ColdReadPacer<R> {
    pub(crate) const fn new() -> Self {
        Self {
            last_append: None,
            allowance: 0,
            busy_until: Monotonic::ZERO,
            resume_at: Monotonic::ZERO,
            delayed: VecDeque::new(),
        }
    }

    pub(crate) fn appended(&mut self, now: Monotonic, bytes: u64) {
        self.last_append = Some(now);
        self.allowance = (self.allowance + 2 * bytes).min(limits::COLD_READ_ALLOWANCE_MAX);
    }

    /// Accounts for a read, and returns whether its response must go through [`ColdReadPacer::delay`].
    pub(crate) fn charge(
        &mut self,
        ColdRead {
            bytes,
            began,
            ended,
        }: ColdRead,
    ) -> bool {
        let took = ended.since(began.max(self.busy_until));
        self.busy_until = self.busy_until.max(ended);
        if self
            .last_append
            .is_none_or(|at| ended >= at + limits::FLOW_MEMORY)
        {
            return false;
        }

        if let Some(left) = self.allowance.checked_sub(bytes) {
            self.allowance = left;
            return false;
        }

        let resume_at = self.resume_at.max(began) + took * (limits::COLD_READ_PAUSE_FACTOR + 1);
        self.resume_at = resume_at.min(self.busy_until + limits::COLD_READ_PAUSE_MAX);
        true
    }

    pub(crate) fn delay(&mut self, response: R) {
        self.delayed.push_back((self.resume_at, response));
    }

    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        self.delayed.front().map(|(due, _)| *due)
    }

    /// Takes a response whose delay has ended.
    pub(crate) fn pop_due(&mut self, now: Monotonic) -> Option<R> {
        self.delayed
            .pop_front_if(|(due, _)| *due <= now)
            .map(|(_, response)| response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at(millis: u64) -> Monotonic {
        Monotonic::ZERO + Duration::from_millis(millis)
    }

    fn read(began: u64, ended: u64) -> ColdRead {
        ColdRead {
            bytes: 1000,
            began: at(began),
            ended: at(ended),
        }
    }

    #[test]
    fn reads_are_free_without_producers_and_up_to_twice_the_appended_bytes() {
        let mut pacer = ColdReadPacer::<()>::new();
        assert!(!pacer.charge(read(0, 10)));
        pacer.appended(at(10), 1000);
        assert_eq!(
            [20, 30, 40, 2000].map(|began| pacer.charge(read(began, began + 5))),
            [false, false, true, false]
        );
    }

    #[test]
    fn parallel_reads_share_one_pause_which_is_bounded() {
        let mut pacer = ColdReadPacer::new();
        pacer.appended(at(100), 1);
        assert!(pacer.charge(read(100, 110)) && pacer.charge(read(100, 110)));

        pacer.delay("first");
        assert_eq!(
            pacer.deadline(),
            Some(at(110) + Duration::from_millis(10) * limits::COLD_READ_PAUSE_FACTOR)
        );
        assert!(pacer.charge(read(200, 900)));

        pacer.delay("second");
        assert_eq!(
            [pacer.pop_due(at(900)), pacer.pop_due(at(900))],
            [Some("first"), None]
        );
        assert_eq!(
            pacer.deadline(),
            Some(at(900) + limits::COLD_READ_PAUSE_MAX)
        );
    }
}
