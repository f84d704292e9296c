//! The counters that a broker reports to its peers at each startup, with which they detect that its disk was rolled
//! back.
//!
//! A start count alone cannot detect a rollback, for example to a block device snapshot. A snapshot taken during start
//! 5 and restored later reports start 6, just as the current disk would. A directory therefore also reports how many
//! state file records it has written, and peers remember the highest count.

use raftline_proto::ids::BootId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The counters that identify one startup of a broker on a data directory. Peers compare them with earlier ones to
/// detect a disk rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartStamp {
    /// The number of starts on the directory, including this one.
    pub number: u64,
    pub boot: BootId,
    /// The number of records fsynced to the files of Raft terms and votes since the directory was formatted.
    pub recorded: u64,
}

/// The evidence that a peer's directory is older than it was at the last contact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollback {
    /// The peer's start count is lower than before, or two different processes have reported the same count.
    Started {
        /// The peer's number of starts when this broker last saw it.
        known: u64,
        /// The number of starts that the peer reports now.
        found: u64,
    },
    /// The peer reports fewer fsynced Raft state records (terms, votes and log positions) than it did before.
    Recorded {
        /// The highest count of fsynced Raft state records that the peer had reported before.
        known: u64,
        /// The lower count of fsynced Raft state records that the peer reports now.
        found: u64,
    },
}

impl StartStamp {
    /// Checks that the counters of this startup are consistent with those of `last`, an earlier startup on the same
    /// data directory.
    ///
    /// # Errors
    /// Returns the evidence that the directory was rolled back.
    pub fn follows(&self, last: &Self) -> Result<(), Rollback> {
        if self.number == last.number && self.boot == last.boot {
            // The same process: this report may have been delayed behind a later one.
            return Ok(());
        }

        if self.number <= last.number {
            return Err(Rollback::Started {
                known: last.number,
                found: self.number,
            });
        }

        if self.recorded < last.recorded {
            return Err(Rollback::Recorded {
                known: last.recorded,
                found: self.recorded,
            });
        }

        Ok(())
    }
}

/// The number of records ever fsynced to this directory's files of Raft terms and votes. Peers use it to detect a disk
/// rollback. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Recorded(Arc<AtomicU64>);

impl Recorded {
    /// Adds records that a shard has fsynced.
    pub fn raise(&self, by: u64) {
        self.0.fetch_add(by, Ordering::Relaxed);
    }

    /// Returns the total of all shards.
    #[must_use]
    pub fn sum(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_accepted_unless_a_count_went_back() {
        let start = |number, boot, recorded| StartStamp {
            number,
            boot: BootId(boot),
            recorded,
        };
        let last = start(5, 0xb5, 800);
        assert_eq!(start(6, 0xb6, 800).follows(&last), Ok(()));
        assert_eq!(start(9, 0xb6, 900).follows(&last), Ok(()));
        assert_eq!(
            start(5, 0xb5, 700).follows(&last),
            Ok(()),
            "the same process, heard late"
        );

        let started = |found| Err(Rollback::Started { known: 5, found });
        assert_eq!(
            start(5, 0xb6, 900).follows(&last),
            started(5),
            "two processes, one start"
        );
        assert_eq!(start(4, 0xb4, 900).follows(&last), started(4));

        let recorded = Err(Rollback::Recorded {
            known: 800,
            found: 799,
        });
        assert_eq!(start(6, 0xb6, 799).follows(&last), recorded);
    }
}
