//! What the shards and the coordinator refuse, in Kafka's codes.

use crate::services::cluster::{NoTopic, Reason, Refused};
use crate::services::partitions::Busy;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::protocol::StrBytes;
use raftline_shard::types::{DeleteError, FetchError, ProduceError};

/// The code of no error.
pub(super) const OK: i16 = ErrorCode::None.code();

/// What a client is told instead of an answer, with its text for people.
pub(super) type Refusal = (ErrorCode, String);

/// What clients with a transactional id are told.
pub(super) const NO_TRANSACTIONS: &str = "transactions are not served yet: produce without transactional.id";

/// The code for a refused produce. Each may be tried again by the client but for those about the batch itself.
pub(super) fn produce(found: &ProduceError) -> ErrorCode {
    match found {
        // With an idempotent producer both are safe to repeat; that of an unknown outcome has no code of its own.
        ProduceError::UnknownGroup
        | ProduceError::NotLeader { .. }
        | ProduceError::LeadershipLost { .. }
        | ProduceError::Stopping => ErrorCode::NotLeaderOrFollower,
        ProduceError::TimedOut => ErrorCode::RequestTimedOut,
        ProduceError::Busy => ErrorCode::NotEnoughReplicas,
        ProduceError::DiskFull { .. } => ErrorCode::KafkaStorageError,
        ProduceError::TooLarge { .. } => ErrorCode::MessageTooLarge,
        ProduceError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        ProduceError::ProducerFenced { .. } => ErrorCode::InvalidProducerEpoch,
    }
}

/// The code for a refused fetch: of the closed set that its clients know.
pub(super) fn fetch(found: &FetchError) -> ErrorCode {
    match found {
        FetchError::UnknownGroup | FetchError::NotLeader { .. } => ErrorCode::NotLeaderOrFollower,
        FetchError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        FetchError::NotYet => ErrorCode::OffsetNotAvailable,
        FetchError::UnknownTerm { .. } => ErrorCode::UnknownLeaderEpoch,
        FetchError::Busy => ErrorCode::ReplicaNotAvailable,
        FetchError::Storage(_) => ErrorCode::KafkaStorageError,
    }
}

/// The code for a question that the shard had no room for: nothing was done, and every client asks again.
pub(super) fn overloaded(_: Busy) -> ErrorCode {
    ErrorCode::NotLeaderOrFollower
}

/// The code for records that were not deleted. Each may be asked for again but for those about the request itself.
pub(super) fn deletion(found: &DeleteError) -> ErrorCode {
    match found {
        DeleteError::UnknownGroup
        | DeleteError::NotLeader { .. }
        | DeleteError::LeadershipLost { .. }
        | DeleteError::Stopping => ErrorCode::NotLeaderOrFollower,
        DeleteError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        DeleteError::CompactedOnly => ErrorCode::PolicyViolation,
        DeleteError::TimedOut => ErrorCode::RequestTimedOut,
        DeleteError::Busy => ErrorCode::NotEnoughReplicas,
    }
}

/// The code for what the cluster did not decide as it was asked.
pub(super) const fn undecided(found: Reason) -> ErrorCode {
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

/// The same with its text.
pub(super) fn refused(found: Refused) -> Refusal {
    (undecided(found.reason), found.text)
}

/// The code and the message of a result.
pub(super) fn outcome(done: Result<(), Refusal>) -> (i16, Option<StrBytes>) {
    match done {
        Ok(()) => (OK, None),
        Err((error, why)) => (error.code(), Some(StrBytes::from_string(why))),
    }
}

pub(super) fn invalid(why: impl Into<String>) -> Refusal {
    (ErrorCode::InvalidRequest, why.into())
}

/// The same of partitions whose replicas a client has places for: what is wrong with them has a code of its own.
pub(super) fn placement(found: Refused, has_places: bool) -> Refusal {
    match found.reason {
        Reason::InvalidRequest if has_places => (ErrorCode::InvalidReplicaAssignment, found.text),
        _ => refused(found),
    }
}

/// Why there is no topic to tell of; a client asks again where there may be one.
pub(super) fn no_topic(why: NoTopic) -> Refusal {
    match why {
        NoTopic::Unknown => (
            ErrorCode::UnknownTopicOrPartition,
            "the topic does not exist: create it, or check its name".to_owned(),
        ),
        NoTopic::PerhapsThere => {
            let text = "this broker's metadata is not current: try again, or use another broker".to_owned();
            (ErrorCode::LeaderNotAvailable, text)
        }
        NoTopic::Denied => (
            ErrorCode::TopicAuthorizationFailed,
            "the topic does not exist, and you lack permission to create it".to_owned(),
        ),
        NoTopic::Refused(found) => refused(found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_kafka::error::Retry;
    use raftline_proto::ids::{Offset, Term};

    #[test]
    fn no_refused_produce_is_an_unknown_error() {
        let refusals = [
            (ProduceError::UnknownGroup, 6),
            (ProduceError::NotLeader { leader: None, term: Term(1) }, 6),
            (ProduceError::LeadershipLost { leader: None }, 6),
            (ProduceError::Stopping, 6),
            (ProduceError::TimedOut, 7),
            (ProduceError::Busy, 19),
            (ProduceError::DiskFull { free_bytes: 0, reserve_bytes: 1 }, 56),
        ];
        for (refusal, code) in refusals {
            let error = produce(&refusal);
            assert_eq!((error.code(), error.retry()), (code, Retry::Allowed), "{refusal:?}");
        }
        let finals = [
            (ProduceError::TooLarge { batch_bytes: 2, bytes_max: 1 }, 10),
            (ProduceError::OutOfOrderSequence { expected: 1, found: 2 }, 45),
            (ProduceError::ProducerFenced { current: 1, found: 0 }, 47),
        ];
        for (refusal, code) in finals {
            assert_eq!(produce(&refusal).code(), code);
        }
    }

    #[test]
    fn a_refused_fetch_has_a_code_that_consumers_know() {
        let out_of_range = FetchError::OffsetOutOfRange {
            asked: Offset(9),
            start_offset: Offset(0),
            high_watermark: Offset(3),
        };
        for refusal in [
            FetchError::UnknownGroup,
            FetchError::NotLeader { leader: None, term: Term(1) },
            out_of_range,
            FetchError::NotYet,
            FetchError::UnknownTerm { asked: Term(2), term: Term(1) },
            FetchError::Busy,
            FetchError::Storage("damaged".into()),
        ] {
            assert!(fetch(&refusal).fetch_allowed(), "{refusal:?}");
        }
    }
}
