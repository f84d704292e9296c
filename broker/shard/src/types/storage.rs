//! The data types that a shard and its executor exchange in events and effects.

use super::ApplyError;
#[cfg(doc)]
use super::Effect;
use super::condition::Condition;
use alloc::vec::Vec;
use core::fmt;
use raftline_proto::command::TrimReason;
use raftline_proto::ids::{EntryId, HardState, Index, Membership, Offset};
use raftline_proto::time::Timestamp;
use raftline_raft::types::{Alarm, LogStart};

/// The storage settings of a group's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The size at which a segment is sealed.
    pub segment_bytes: u64,
    /// The time limit of a segment, in milliseconds. A segment is sealed before appending a batch that is newer than
    /// the segment's first batch by more than this.
    pub segment_ms: i64,
    /// Whether the broker compares the header of each produced batch with its records.
    pub checks_headers: bool,
}

/// The state that [`Effect::Open`] recovered from disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenedGroup {
    /// The saved term and vote.
    pub hard_state: HardState,
    /// An index known to be committed; zero if unknown.
    pub commit_hint: Index,
    pub start: LogStart,
    /// The membership in force at `start`, or `None` if it is the group's initial one.
    pub start_membership: Option<Membership>,
    /// The log's last entry, or `start.previous` if the log is empty.
    pub last: EntryId,
    /// Whether an incomplete write, left by a crash, followed the last entry and was truncated.
    pub torn: bool,
    /// The first entry of each term in the log.
    pub term_starts: Vec<EntryId>,
}

/// The records that a compaction keeps (docs/decisions/0007). It keeps everything above `through`. At or below
/// `through`, it keeps each key's last record, unless that is a tombstone below `tombstones_before`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionRule {
    /// The last entry that is compacted.
    pub through: Index,
    /// Tombstones below this offset are removed too.
    pub tombstones_before: Offset,
}

/// The part of a log that is beyond its retention limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiredPrefix {
    /// The records below this offset have expired.
    pub below: Offset,
    pub reason: TrimReason,
}

/// The bounds for removing segments from the start of a log. Such segments hold only deleted records, or entries that a
/// snapshot has replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    /// All records below this offset are deleted.
    pub below: Offset,
    pub reason: RemovalReason,
    /// Entries at or above this committed index are kept.
    pub up_to: Index,
    /// The index of the last snapshot of the idempotent producers' state. Entries from this index on are kept. `None`
    /// if there is no producer state.
    pub kept_from: Option<Index>,
}

/// The reason why a log no longer needs its first segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalReason {
    /// Their records were deleted, as far as it is known for this reason.
    Deleted(TrimReason),
    /// The bucket has their records.
    Uploaded,
    /// A snapshot of the metadata has replaced their entries.
    Snapshot,
}

/// The sizes of a log's compacted and uncompacted parts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionFacts {
    /// The size of the compacted part.
    pub clean_bytes: u64,
    /// The size of the uncompacted part.
    pub dirty_bytes: u64,
    /// The timestamp of the first uncompacted batch.
    pub dirty_since: Option<Timestamp>,
}

/// Whether the disk has enough free space for writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskSpace {
    /// Free disk space is above the amount that the broker is configured to keep free.
    Enough,
    /// Free disk space is below the amount that the broker is configured to keep free. Produce requests are rejected,
    /// and everything else continues. Group coordinators may still write until half of that amount is used. They write
    /// little, and consumers could otherwise neither join groups nor commit offsets.
    Low {
        free_bytes: u64,
        /// The free disk space, in bytes, that the broker requires to accept records.
        reserve_bytes: u64,
    },
}

impl DiskSpace {
    /// Returns the disk space status that applies to group coordinators. Unlike producers, they may use half of the
    /// space that the broker is configured to keep free.
    #[must_use]
    pub const fn for_group_coordinators(self) -> Self {
        match self {
            Self::Low {
                free_bytes,
                reserve_bytes,
            } if free_bytes >= reserve_bytes / 2 => Self::Enough,
            Self::Low { .. } | Self::Enough => self,
        }
    }
}

/// A change in a peer's liveness or health, detected through heartbeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LivenessChange {
    /// The peer and this broker each receive the other's heartbeats.
    Up,
    /// The peer sends no heartbeats, does not receive this broker's heartbeats, or is no longer running.
    Down,
    /// The peer restarted or reconnected.
    Reset,
    /// The peer's reported health changed.
    Condition(Condition),
}

/// A condition that indicates a bug, or a faulty peer or disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardAlarm {
    /// An alarm that Raft raised.
    Raft(Alarm),
    /// An entry's base offset is not the offset at which the previous entry ends.
    OffsetGap {
        entry: EntryId,
        expected: Offset,
        /// The entry's actual base offset.
        found: Offset,
    },
    /// A committed metadata record is invalid. Every replica skips it.
    RecordIgnored {
        /// The entry that holds the record.
        entry: EntryId,
        reason: ApplyError,
    },
    /// Another broken invariant, described by the text.
    Unexpected(&'static str),
}

impl ShardAlarm {
    /// All values that [`kind`](Self::kind) can return.
    pub const KINDS: [&str; 4] = ["raft", "offset_gap", "record_ignored", "unexpected"];

    /// Returns a short, fixed label for this alarm's variant.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Raft(_) => "raft",
            Self::OffsetGap { .. } => "offset_gap",
            Self::RecordIgnored { .. } => "record_ignored",
            Self::Unexpected(_) => "unexpected",
        }
    }
}

/// Formats the alarm for operators, with the problem and the next step.
impl fmt::Display for ShardAlarm {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raft(alarm) => alarm.fmt(formatter),
            Self::OffsetGap {
                entry,
                expected,
                found,
            } => write!(
                formatter,
                "log entry {} of term {} begins at offset {found}, but the previous entry ends at offset \
                 {expected}. Consumers may see wrong offsets there. Check the disk, keep the partition's \
                 files, and report it with `raftline debug bundle`",
                entry.index, entry.term
            ),
            Self::RecordIgnored { entry, reason } if *reason == ApplyError::NewerFeatureLevel => {
                write!(
                    formatter,
                    "this broker skipped a metadata change in log entry {} of term {}, because {reason}",
                    entry.index, entry.term
                )
            }
            Self::RecordIgnored { entry, reason } => write!(
                formatter,
                "all brokers skipped an invalid metadata change. This is a bug in Raftline: keep this \
                 broker's data directory, and report the bug with `raftline debug bundle`. Detail: in log \
                 entry {} of term {}, {reason}",
                entry.index, entry.term
            ),
            Self::Unexpected(what) => {
                write!(
                    formatter,
                    "{what}. This is a bug in Raftline: keep the data directory, and report \
                    it with `raftline debug bundle`"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;
    use raftline_proto::ids::{NodeId, Term};

    #[test]
    fn alarms_are_displayed_as_plain_sentences() {
        let entry = |index| EntryId {
            term: Term(3),
            index: Index(index),
        };
        let raft = [
            Alarm::TwoLeaders {
                term: Term(3),
                known: NodeId(1),
                other: NodeId(2),
            },
            Alarm::TruncateCommitted {
                from: Index(4),
                commit: Index(9),
            },
            Alarm::MatchPastEnd {
                node: NodeId(2),
                claimed: Index(9),
                last: Index(4),
            },
            Alarm::Lost {
                leader: NodeId(2),
                vouched: entry(9),
                last: entry(4),
            },
            Alarm::Torn {
                leader: NodeId(2),
                vouched: entry(9),
                last: entry(4),
            },
            Alarm::NoTermLeft { term: Term(3) },
            Alarm::MalformedAppend {
                from: NodeId(2),
                entry: entry(9),
            },
        ];

        let own = [
            ShardAlarm::OffsetGap {
                entry: entry(9),
                expected: Offset(4),
                found: Offset(5),
            },
            ShardAlarm::RecordIgnored {
                entry: entry(9),
                reason: ApplyError::Invalid("the topic is there"),
            },
            ShardAlarm::Unexpected("an entry of another group"),
        ];

        for alarm in raft.map(ShardAlarm::Raft).into_iter().chain(own) {
            let text = alarm.to_string();
            assert!(
                !text.contains(['{', '(']) || text.contains("(the topic"),
                "no Rust: {text}"
            );
            assert!(
                text.contains(" is ")
                    || text.contains("Check the disk")
                    || text.contains("see that"),
                "{text}"
            );
        }

        let lost = ShardAlarm::Raft(Alarm::Lost {
            leader: NodeId(2),
            vouched: entry(9),
            last: entry(4),
        });
        assert!(
            lost.to_string()
                .contains("the disk lost acknowledged entries"),
            "{lost}"
        );
    }
}
