//! Maps the errors of the shards and the controller to Kafka error codes.

use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::protocol::StrBytes;
use raftline_services::cluster::{Reason, Refused, TopicError};
use raftline_services::partitions::Busy;
use raftline_shard::types::{DeleteError, FetchError, ProduceError};

/// The error code that means success.
pub(crate) const OK: i16 = ErrorCode::None.code();

/// A Kafka error code and its message.
pub(crate) type KafkaError = (ErrorCode, String);

/// Returns the code for a failed produce. All codes are retriable, except those that concern the batch itself.
pub(crate) fn produce(found: &ProduceError) -> ErrorCode {
    match found {
        // Kafka has no code for an unknown outcome. An idempotent producer can safely retry all of these.
        ProduceError::UnknownGroup
        | ProduceError::NotLeader { .. }
        | ProduceError::LeadershipLost { .. }
        | ProduceError::Stopping => ErrorCode::NotLeaderOrFollower,
        ProduceError::TimedOut => ErrorCode::RequestTimedOut,
        ProduceError::Busy
        | ProduceError::TooManyProducers
        | ProduceError::StaleMetadata
        | ProduceError::Unverified
        | ProduceError::ReadOnly => ErrorCode::NotEnoughReplicas,
        ProduceError::TransactionState => ErrorCode::InvalidTxnState,
        ProduceError::DiskFull { .. } => ErrorCode::KafkaStorageError,
        ProduceError::TooLarge { .. } => ErrorCode::MessageTooLarge,
        ProduceError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        ProduceError::ProducerFenced { .. } => ErrorCode::InvalidProducerEpoch,
        // Kafka's protocol has no conditional append.
        ProduceError::UnexpectedOffset { .. } => ErrorCode::InvalidRequest,
    }
}

/// Returns the code for a failed fetch. It must be one of the few that consumers accept in a Fetch response.
pub(crate) fn fetch(found: &FetchError) -> ErrorCode {
    match found {
        FetchError::UnknownGroup | FetchError::NotLeader { .. } => ErrorCode::NotLeaderOrFollower,
        FetchError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        FetchError::NotYet => ErrorCode::OffsetNotAvailable,
        FetchError::UnknownTerm { .. } => ErrorCode::UnknownLeaderEpoch,
        FetchError::Busy => ErrorCode::ReplicaNotAvailable,
        FetchError::Storage(_) => ErrorCode::KafkaStorageError,
    }
}

/// Returns the code for a request that the shard was too busy to accept. The request had no effect, and every client
/// retries after this code.
pub(crate) fn overloaded(_: Busy) -> ErrorCode {
    ErrorCode::NotLeaderOrFollower
}

/// Returns the code for a failed DeleteRecords. All codes are retriable, except those that concern the request itself.
pub(crate) fn deletion(found: &DeleteError) -> ErrorCode {
    match found {
        DeleteError::UnknownGroup
        | DeleteError::NotLeader { .. }
        | DeleteError::LeadershipLost { .. }
        | DeleteError::Stopping => ErrorCode::NotLeaderOrFollower,
        DeleteError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        DeleteError::CompactedOnly => ErrorCode::PolicyViolation,
        DeleteError::TimedOut => ErrorCode::RequestTimedOut,
        DeleteError::Busy | DeleteError::StaleMetadata => ErrorCode::NotEnoughReplicas,
    }
}

/// Returns the code for a controller command that failed.
pub(crate) const fn controller_code(found: Reason) -> ErrorCode {
    match found {
        Reason::NotLeader | Reason::Busy => ErrorCode::NotController,
        Reason::OutcomeUnknown => ErrorCode::RequestTimedOut,
        Reason::TopicExists => ErrorCode::TopicAlreadyExists,
        Reason::UnknownTopic => ErrorCode::UnknownTopicOrPartition,
        Reason::InvalidTopicName | Reason::InternalTopic => ErrorCode::InvalidTopicException,
        Reason::InvalidPartitions => ErrorCode::InvalidPartitions,
        Reason::InvalidReplication => ErrorCode::InvalidReplicationFactor,
        Reason::InvalidConfig => ErrorCode::InvalidConfig,
        // Kafka's protocol changes no schemas.
        Reason::InvalidRequest
        | Reason::SchemasChanged
        | Reason::SchemaReferenced
        | Reason::UnknownReference
        | Reason::SchemaIdTaken => ErrorCode::InvalidRequest,
        Reason::NothingMoves => ErrorCode::NoReassignmentInProgress,
        Reason::LimitExceeded => ErrorCode::PolicyViolation,
    }
}

/// Converts a controller error to a code and a message.
pub(crate) fn controller_error(found: Refused) -> KafkaError {
    (controller_code(found.reason), found.text)
}

/// Converts a result to the error code and message of a response.
pub(crate) fn outcome(done: Result<(), KafkaError>) -> (i16, Option<StrBytes>) {
    match done {
        Ok(()) => (OK, None),
        Err((error, why)) => (error.code(), Some(StrBytes::from_string(why))),
    }
}

pub(crate) fn invalid(why: impl Into<String>) -> KafkaError {
    (ErrorCode::InvalidRequest, why.into())
}

/// Converts a controller error to a Kafka error code and message. If the request assigned replicas to brokers
/// explicitly (`has_places`), an invalid assignment gets its own error code.
pub(crate) fn placement(found: Refused, has_places: bool) -> KafkaError {
    match found.reason {
        Reason::InvalidRequest if has_places => (ErrorCode::InvalidReplicaAssignment, found.text),
        _ => controller_error(found),
    }
}

/// Converts a failed topic lookup to a Kafka error. The code is retriable if the topic may exist although this broker
/// does not know it yet.
pub(crate) fn no_topic(why: TopicError) -> KafkaError {
    match why {
        TopicError::Unknown => (
            ErrorCode::UnknownTopicOrPartition,
            "the topic does not exist: create it, or check its name".to_owned(),
        ),
        TopicError::MetadataStale => {
            let text = "this broker's metadata is not current: try again, or use another broker"
                .to_owned();
            (ErrorCode::LeaderNotAvailable, text)
        }
        TopicError::Denied => (
            ErrorCode::TopicAuthorizationFailed,
            "the topic does not exist, and you lack permission to create it".to_owned(),
        ),
        TopicError::Refused(found) => controller_error(found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_kafka::error::Retry;
    use raftline_proto::ids::{Offset, Term};

    #[test]
    fn produce_errors_map_to_specific_codes() {
        let refusals = [
            (ProduceError::UnknownGroup, 6),
            (
                ProduceError::NotLeader {
                    leader: None,
                    term: Term(1),
                },
                6,
            ),
            (ProduceError::LeadershipLost { leader: None }, 6),
            (ProduceError::Stopping, 6),
            (ProduceError::TimedOut, 7),
            (ProduceError::Busy, 19),
            (ProduceError::TooManyProducers, 19),
            (ProduceError::StaleMetadata, 19),
            (
                ProduceError::DiskFull {
                    free_bytes: 0,
                    reserve_bytes: 1,
                },
                56,
            ),
        ];

        for (refusal, code) in refusals {
            let error = produce(&refusal);
            assert_eq!(
                (error.code(), error.retry()),
                (code, Retry::Allowed),
                "{refusal:?}"
            );
        }

        let finals = [
            (
                ProduceError::TooLarge {
                    batch_bytes: 2,
                    bytes_max: 1,
                },
                10,
            ),
            (
                ProduceError::OutOfOrderSequence {
                    expected: 1,
                    found: 2,
                },
                45,
            ),
            (
                ProduceError::ProducerFenced {
                    current: 1,
                    found: 0,
                },
                47,
            ),
        ];

        for (refusal, code) in finals {
            assert_eq!(produce(&refusal).code(), code);
        }
    }

    #[test]
    fn fetch_errors_map_to_codes_that_consumers_accept() {
        let out_of_range = FetchError::OffsetOutOfRange {
            asked: Offset(9),
            start_offset: Offset(0),
            high_watermark: Offset(3),
        };

        for refusal in [
            FetchError::UnknownGroup,
            FetchError::NotLeader {
                leader: None,
                term: Term(1),
            },
            out_of_range,
            FetchError::NotYet,
            FetchError::UnknownTerm {
                asked: Term(2),
                term: Term(1),
            },
            FetchError::Busy,
            FetchError::Storage("damaged".into()),
        ] {
            assert!(fetch(&refusal).fetch_allowed(), "{refusal:?}");
        }
    }
}
