//! Hides gaps in a producer's sequence that this broker caused itself.
//!
//! When a batch fails with a transient error, for example during a leadership transfer, the batches pipelined behind it
//! are out of order. On `OUT_OF_ORDER_SEQUENCE_NUMBER`, librdkafka starts a new epoch and resends every unacknowledged
//! batch, for all partitions, with new sequence numbers. That duplicates any of those batches that had committed. So
//! the pipelined batches get the first batch's transient error instead.
//!
//! A partition lets an unknown producer start at any sequence, because it may have forgotten the producer. If a new
//! producer's first batch fails, the next one would be accepted, and the first could never be stored. So the connection
//! also notes which producers are new.

use raftline_kafka::error::ErrorCode;
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::{ProducerId, TopicId};
use raftline_shard::limits::{BATCHES_REMEMBERED, CLUSTER_PARTITIONS_MAX};
use raftline_shard::types::Precondition;
use std::collections::HashMap;

/// The state of one connection's sequences, by topic and partition.
#[derive(Debug, Default)]
pub(crate) struct SequenceGaps {
    /// The transient error of the last batch, and the number of batches that may still be pipelined behind it.
    failures: HashMap<(TopicId, i32), (ErrorCode, usize)>,
    /// The id of the producer that has sent sequence 0, until a batch succeeds.
    new_producers: HashMap<(TopicId, i32), ProducerId>,
}

impl SequenceGaps {
    /// Returns the precondition for a batch. Must be called for every batch of a producer, valid or not, in order.
    pub(crate) fn precondition(
        &mut self,
        partition: (TopicId, i32),
        producer: ProducerBatch,
    ) -> Precondition {
        if producer.base_sequence == 0 {
            if self.new_producers.len() >= CLUSTER_PARTITIONS_MAX {
                self.new_producers.clear();
            }
            self.new_producers.insert(partition, producer.id);
        }

        if self.new_producers.get(&partition) == Some(&producer.id) {
            Precondition::NewProducer
        } else {
            Precondition::None
        }
    }

    /// Returns the error code to send for a batch that ended with `error`. An out-of-order error that follows a
    /// transient error is replaced by that transient error. Must be called for every produce result, in order.
    pub(crate) fn error_to_report(
        &mut self,
        partition: (TopicId, i32),
        error: ErrorCode,
    ) -> ErrorCode {
        if error == ErrorCode::None && !self.new_producers.is_empty() {
            self.new_producers.remove(&partition);
        }
        if error == ErrorCode::None && self.failures.is_empty() {
            return error;
        }

        let (told, behind) = match (error, self.failures.remove(&partition)) {
            (ErrorCode::OutOfOrderSequenceNumber, Some((first, behind @ 1..))) => {
                (first, behind - 1)
            }
            _ if TRANSIENT_ERRORS.contains(&error) => (error, BATCHES_REMEMBERED),
            _ => return error,
        };

        if self.failures.len() >= CLUSTER_PARTITIONS_MAX {
            self.failures.clear();
        }
        self.failures.insert(partition, (told, behind));
        told
    }
}

const TRANSIENT_ERRORS: [ErrorCode; 4] = [
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::LeaderNotAvailable,
    ErrorCode::NotEnoughReplicas,
    ErrorCode::KafkaStorageError,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipelined_batches_share_a_transient_error_and_real_gaps_are_reported() {
        let mut gaps = SequenceGaps::default();
        let partition = (TopicId(1), 0);
        let gap = ErrorCode::OutOfOrderSequenceNumber;
        for refusal in TRANSIENT_ERRORS {
            assert_eq!(gaps.error_to_report(partition, refusal), refusal);
            assert_eq!(
                gaps.error_to_report((TopicId(1), 1), gap),
                gap,
                "of another partition"
            );

            for _ in 0..BATCHES_REMEMBERED {
                assert_eq!(gaps.error_to_report(partition, gap), refusal);
            }

            assert_eq!(
                gaps.error_to_report(partition, gap),
                gap,
                "no producer pipelines this many batches"
            );

            gaps.error_to_report(partition, refusal);
            gaps.error_to_report(partition, ErrorCode::None);
            assert_eq!(
                gaps.error_to_report(partition, gap),
                gap,
                "after the retry succeeded"
            );
        }
    }
}
