//! Gaps in a producer's sequence that this broker has made itself.
//!
//! A batch is refused for the moment, as in a hand-over, and those behind it on the connection are out of order. Told so, librdkafka begins a
//! new epoch, and sends all that is unacknowledged under new numbers, for all its partitions: what was committed of that is there twice.
//! So they are refused as the first one was.

use raftline_kafka::error::ErrorCode;
use raftline_proto::ids::TopicId;
use raftline_shard::limits::{BATCHES_REMEMBERED, CLUSTER_PARTITIONS_MAX};
use std::collections::HashMap;

/// The partitions whose last batch on one connection was refused for the moment: why, and how many more may have been on their way.
#[derive(Debug, Default)]
pub(super) struct OwnGaps(HashMap<(TopicId, i32), (ErrorCode, usize)>);

impl OwnGaps {
    /// What the client is told in the place of `error`. To be asked for each answer, in their order.
    pub(super) fn told(&mut self, partition: (TopicId, i32), error: ErrorCode) -> ErrorCode {
        let (told, behind) = match (error, self.0.remove(&partition)) {
            (ErrorCode::OutOfOrderSequenceNumber, Some((first, behind @ 1..))) => (first, behind - 1),
            _ if PASSING.contains(&error) => (error, BATCHES_REMEMBERED),
            _ => return error,
        };
        if self.0.len() >= CLUSTER_PARTITIONS_MAX {
            self.0.clear();
        }
        self.0.insert(partition, (told, behind));
        told
    }
}

const PASSING: [ErrorCode; 4] = [
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::LeaderNotAvailable,
    ErrorCode::NotEnoughReplicas,
    ErrorCode::KafkaStorageError,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_behind_a_refused_one_share_its_refusal_and_other_gaps_are_told() {
        let (mut gaps, partition, gap) =
            (OwnGaps::default(), (TopicId(1), 0), ErrorCode::OutOfOrderSequenceNumber);
        for refusal in PASSING {
            assert_eq!(gaps.told(partition, refusal), refusal);
            assert_eq!(gaps.told((TopicId(1), 1), gap), gap, "of another partition");
            for _ in 0..BATCHES_REMEMBERED {
                assert_eq!(gaps.told(partition, gap), refusal);
            }
            assert_eq!(gaps.told(partition, gap), gap, "no producer has so many on their way");
            gaps.told(partition, refusal);
            gaps.told(partition, ErrorCode::None);
            assert_eq!(gaps.told(partition, gap), gap, "after the retry was taken");
        }
    }
}
