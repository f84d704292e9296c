//! A client that periodically deletes a partition's oldest records.

use std::time::Duration;

use raftline_executor::payload::OutReply;
use raftline_proto::ids::{GroupId, NodeId, Offset};
use raftline_shard::types::{DeleteError, DeleteUpTo, Reply};

use super::{Call, ClientEnv, ClientOutput, Request};

/// A client that advances the start offset of one partition.
#[derive(Debug)]
pub struct RecordDeleter {
    group: GroupId,
    pause: Duration,
    leader: Option<NodeId>,
    next_tag: u64,
    /// The highest start offset reported so far.
    start: Offset,
}

impl RecordDeleter {
    /// Creates a client that sends a deletion every `pause` on average.
    #[must_use]
    pub fn new(group: GroupId, pause: Duration) -> Self {
        Self {
            group,
            pause,
            leader: None,
            next_tag: 0,
            start: Offset::ZERO,
        }
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if around.faults_ended {
            return;
        }

        let up_to = match around.rng.between(0, 3) {
            0 => DeleteUpTo::HighWatermark,
            _ => DeleteUpTo::Offset(self.start + around.rng.between(0, 80)),
        };
        self.next_tag += 1;

        let to = around.node_or_any(self.leader);
        let ask = Request::Delete {
            group: self.group,
            up_to,
        };
        output.calls.push(Call {
            tag: self.next_tag,
            to,
            ask,
        });

        output.wake_at(around.now + around.rng.around(self.pause));
    }

    pub(super) fn on_response(&mut self, reply: Option<OutReply>) {
        self.leader = match reply {
            Some(OutReply::Shard(Reply::RecordsDeleted(Ok(start)))) => {
                self.start = self.start.max(start);
                self.leader
            }
            Some(OutReply::Shard(Reply::RecordsDeleted(Err(error)))) => match error {
                DeleteError::NotLeader { leader, .. } | DeleteError::LeadershipLost { leader } => {
                    leader
                }
                DeleteError::OffsetOutOfRange { .. } => self.leader,
                DeleteError::UnknownGroup
                | DeleteError::CompactedOnly
                | DeleteError::TimedOut
                | DeleteError::Busy
                | DeleteError::StaleMetadata
                | DeleteError::Stopping => None,
            },
            _ => None,
        };
    }
}
