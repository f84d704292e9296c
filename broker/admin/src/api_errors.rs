//! Converts the broker's typed errors into gRPC errors: a code for programs, and a message that gives the outcome, the
//! cause and the next step.

pub mod groups;

use raftline_coordinators::transactions::types::TransactionError;
use raftline_proto::api::{self, Error, ErrorCode};
use raftline_proto::batch::BatchError;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::management;
use raftline_proto::queues;
use raftline_services::admission::logins::LoginError;
use raftline_services::admission::permissions::Denial;
use raftline_services::broker::Broker;
use raftline_services::cluster::{Reason, Refused, TopicError};
use raftline_services::partitions::{NotHosted, ReadOnlyTopic};
use raftline_services::request::RequestContext;
use raftline_shard::image::TopicImage;
use raftline_shard::types::{ControllerError, DisplayName, FetchError, ProduceError};
use std::fmt;
use std::sync::Arc;

/// Starts the last sentence of an error after which a change may have taken effect. The Rust client states that in
/// its own words, so it cuts the message at this text.
pub const OUTCOME_UNKNOWN: &str = raftline_proto::released_texts::OUTCOME_UNKNOWN;

/// A topic name and partition index from a request. Displays as `topic/partition`.
#[derive(Clone, Copy, Debug)]
pub struct PartitionName<'a> {
    pub topic: &'a str,
    pub partition: u32,
}

impl fmt::Display for PartitionName<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", display_name(self.topic), self.partition)
    }
}

/// Escapes and shortens a name from a client, for use in a message.
pub fn display_name(name: &str) -> String {
    DisplayName(name).to_string()
}

/// A reply message that has an `error` field.
pub trait ErrorReply {
    fn refused(error: Error) -> Self;
    fn is_refusal(&self) -> bool;
}

/// A marker on a response whose gRPC status is OK, but whose reply message has its `error` field set.
#[derive(Clone)]
pub struct HasError;

macro_rules! refusable {
    ($package:ident: $($reply:ident)+) => {
        $(impl ErrorReply for $package::$reply {
            #[allow(clippy::needless_update, reason = "some replies have nothing but an error")]
            fn refused(error: Error) -> Self {
                Self { error: Some(error), ..Self::default() }
            }

            fn is_refusal(&self) -> bool {
                self.error.is_some()
            }
        })+
    };
}

refusable! {
    api: AdminReply CheckSchemaReply CommitOffsetsReply ConsumerGroupHeartbeatReply CreateTopicReply DeleteOffsetsReply
    DeleteRecordsReply DeleteSchemaReply DescribeConsumerGroupReply DescribeProducersReply DescribeSubjectReply
    DescribeTopicReply DescribeTransactionReply FetchOffsetsReply FinalizeUpgradeReply GetSchemaReply HoldHeartbeatReply
    InitProducerReply ListAclsReply ListConsumerGroupsReply ListOffsetReply ListQuotasReply ListSubjectsReply
    ListTableBindingsReply ListTransactionsReply ListUsersReply LogLevelReply ProduceAtReply RegisterSchemaReply
    TestAclReply TraceProduceReply TransactionReply
}
refusable!(management: ChangesReply CheckTimestampReply DescribeLagReply);
refusable!(queues: DescribeGroupConfigsReply DescribeShareGroupReply ListShareGroupsReply ShareGroupHeartbeatReply);

/// Converts an ACL denial to the value for a reply's `error` field.
pub fn not_authorized(Denial(why): Denial) -> Error {
    error(ErrorCode::NotAuthorized, why)
}

/// Converts an ACL denial to a gRPC status, which fails the whole call.
pub fn denial_status(Denial(why): Denial) -> tonic::Status {
    tonic::Status::permission_denied(why)
}

/// Converts a failed login to a gRPC status, which fails the whole call.
pub fn login_status(found: LoginError) -> tonic::Status {
    match found {
        LoginError::WrongPassword | LoginError::Refused(_) => {
            tonic::Status::unauthenticated(found.to_string())
        }
        LoginError::Unavailable => tonic::Status::unavailable(found.to_string()),
    }
}

/// Returns the error that ends a stream whose login has expired. The request had no effect, and clients retry after a
/// new login.
pub fn login_expired() -> Error {
    error(
        ErrorCode::Busy,
        format!("{LOGIN_EXPIRED}. The code BUSY only tells clients to retry"),
    )
}

/// The message that ends a stream whose login has expired.
pub const LOGIN_EXPIRED: &str = "this stream's login has expired, so the request was not processed. \
    Log in again, and retry on a new stream";

/// Builds an error that has only a code and a message.
pub fn error(code: ErrorCode, message: impl Into<String>) -> Error {
    Error {
        code: code.into(),
        message: message.into(),
        ..Error::default()
    }
}

/// Returns the error for a topic that does not exist.
pub fn unknown_topic(name: &str) -> Error {
    controller_error(ControllerError::UnknownTopic {
        name: name.to_owned(),
    })
}

/// Returns the error for a topic that was neither found nor created.
pub fn no_topic(name: &str, why: TopicError) -> Error {
    match why {
        TopicError::Unknown => unknown_topic(name),
        TopicError::MetadataStale => error(
            ErrorCode::NotCoordinator,
            format!(
                "this broker's metadata is not current, so it cannot confirm whether topic `{}` exists: \
                 try again, or use another broker",
                display_name(name)
            ),
        ),
        TopicError::Denied => error(
            ErrorCode::UnknownTopicOrPartition,
            format!(
                "there is no topic `{}`, and you lack permission to create it",
                display_name(name)
            ),
        ),
        TopicError::Refused(refused) => rejection(refused),
    }
}

/// Returns the error for a request that an internal topic does not allow.
pub fn internal_topic(name: &str, reason: &'static str) -> Error {
    controller_error(ControllerError::InternalTopic {
        name: name.to_owned(),
        reason,
    })
}

/// Builds the error for a write to an internal topic or a table. Both have the same error code.
pub fn read_only(found: ReadOnlyTopic) -> Error {
    Error {
        message: found.to_string(),
        ..internal_topic("", "")
    }
}

/// Returns the error for a partition beyond the topic's `partitions`.
pub fn unknown_partition(place: PartitionName<'_>, partitions: usize) -> Error {
    error(
        ErrorCode::UnknownTopicOrPartition,
        format!(
            "topic `{}` has no partition {}: it has {partitions}, numbered from 0",
            display_name(place.topic),
            place.partition
        ),
    )
}

/// Returns the error that sends a client to the leader of `what`, if one is known.
pub fn not_leader(what: impl fmt::Display, leader: Option<NodeId>) -> Error {
    let message = match leader {
        Some(leader) => {
            format!(
                "{what} is led by broker {leader}, not by this broker: send the request to the leader"
            )
        }
        None => format!("{what} has no known leader at the moment. Try again shortly"),
    };

    let leader_node = leader.map(|node| node.0);
    Error {
        leader_node,
        ..error(ErrorCode::NotLeader, message)
    }
}

/// Returns the error for a request that an overloaded broker did not process.
pub fn busy() -> Error {
    controller_error(ControllerError::Busy)
}

/// Returns the error of a leader that has had no current metadata since its start.
pub fn stale_metadata() -> Error {
    error(
        ErrorCode::Busy,
        "the request was not processed, because the leader has not received current metadata since its \
         start. If this persists, run `raftline cluster health`",
    )
}

/// Returns the error for a request that a stopping broker did not process.
pub fn stopping() -> Error {
    error(
        ErrorCode::Stopping,
        "the broker is stopping and did not process the request: refresh the metadata and try the new leader",
    )
}

/// Returns the error for a request that the admission hook denied. A program that embeds the broker can install such a
/// hook to vet requests.
pub fn denied(context: &RequestContext) -> Error {
    error(
        ErrorCode::NotAuthorized,
        format!(
            "{} is not authorized to call {}. The application that embeds this broker denied the request, \
             so changing ACLs will not help. Ask the broker's administrator",
            context.principal, context.api
        ),
    )
}

/// Logs a result of the wrong kind, and returns the error that asks for a bug report.
pub fn unexpected(found: &impl fmt::Debug) -> Error {
    tracing::debug!(?found, "a request produced the wrong kind of result");
    let text = "internal error: the request produced the wrong kind of result. This is a bug in \
        Raftline. Please report it with `raftline debug bundle`";
    error(ErrorCode::StorageError, text.to_owned())
}

/// Converts the rejection of an invalid batch.
pub fn batch(place: PartitionName<'_>, found: &BatchError) -> Error {
    let code = match found {
        BatchError::Crc { .. } => ErrorCode::CorruptBatch,
        BatchError::TooLarge { .. } => ErrorCode::BatchTooLarge,
        _ => ErrorCode::InvalidBatch,
    };

    let message = match found {
        BatchError::Crc { stored, computed } => format!(
            "the batch for {place} was rejected, because its checksum is wrong ({stored:08x} in its header, \
             {computed:08x} computed). It may have been corrupted in transit, so send it again"
        ),
        _ => format!("the batch for {place} was rejected: {found}"),
    };
    error(code, message)
}

/// Converts a partition's rejection of a batch.
pub fn produce(place: PartitionName<'_>, found: &ProduceError) -> Error {
    match found {
        ProduceError::UnknownGroup => not_leader(place, None),
        ProduceError::NotLeader { leader, .. } => not_leader(place, *leader),
        ProduceError::LeadershipLost { leader } => {
            let message = format!(
                "the leader of {place} lost its leadership before a majority of the replicas confirmed the \
                 batch. {OUTCOME_UNKNOWN}: only an idempotent producer can resend the batch without \
                 risking duplicates"
            );
            let leader_node = leader.map(|node| node.0);

            Error {
                leader_node,
                ..error(ErrorCode::LeadershipLost, message)
            }
        }
        ProduceError::TimedOut => error(
            ErrorCode::TimedOut,
            format!(
                "no majority of the replicas of {place} answered in time. {OUTCOME_UNKNOWN}: only an \
                 idempotent producer can resend the batch without risking duplicates"
            ),
        ),
        ProduceError::Busy | ProduceError::Unverified | ProduceError::ReadOnly => busy(),
        ProduceError::TooManyProducers => error(
            ErrorCode::Busy,
            format!(
                "nothing was appended, because {place} or its leader has too many producers that wrote in the last \
                 15 minutes. Retry later, and reuse producers"
            ),
        ),
        ProduceError::StaleMetadata => stale_metadata(),
        ProduceError::TransactionState => error(
            ErrorCode::InvalidTransactionState,
            format!(
                "the producer has an open transaction in {place}, so its batches must be transactional"
            ),
        ),
        ProduceError::DiskFull {
            free_bytes,
            reserve_bytes,
        } => error(
            ErrorCode::DiskFull,
            format!(
                "the leader's disk is almost full ({free_bytes} bytes free, {reserve_bytes} must stay \
                 free), so {place} accepts no writes. Free disk space, for example by lowering retention, \
                 then try again"
            ),
        ),
        ProduceError::TooLarge {
            batch_bytes,
            bytes_max,
        } => error(
            ErrorCode::BatchTooLarge,
            format!(
                "a batch of {batch_bytes} bytes exceeds the limit of {bytes_max} for {place}. Send smaller \
                 batches, or raise the topic's max.message.bytes"
            ),
        ),
        ProduceError::OutOfOrderSequence { expected, found } if found > expected => error(
            ErrorCode::OutOfOrderSequence,
            format!(
                "the batch is out of order: {place} expected sequence {expected} of this producer and got \
                 {found}. Send the missing batches first, or continue with a new producer id"
            ),
        ),
        ProduceError::OutOfOrderSequence { expected, found } => error(
            ErrorCode::OutOfOrderSequence,
            format!(
                "the batch is out of order: {place} expected sequence {expected} of this producer and got \
                 {found}. If the batch is a retry, drop it: an earlier attempt was probably stored. If its \
                 records are new, send them with sequence {expected}"
            ),
        ),
        ProduceError::ProducerFenced { current, found } => error(
            ErrorCode::ProducerFenced,
            format!(
                "the producer is fenced: a newer instance of it took over. The batch has producer epoch \
                 {found}, but {place} has already seen epoch {current}"
            ),
        ),
        ProduceError::UnexpectedOffset { expected, next } => Error {
            next_offset: Some(next.0),
            ..error(
                ErrorCode::UnexpectedOffset,
                format!(
                    "the batch was not appended, because the next offset of {place} is {next}, not {expected}: \
                     read the newer records, then try again"
                ),
            )
        },
        ProduceError::Stopping => stopping(),
    }
}

/// Converts a partition's rejection of a read.
pub fn fetch(place: PartitionName<'_>, found: &FetchError) -> Error {
    match found {
        FetchError::UnknownGroup => not_leader(place, None),
        FetchError::NotLeader { leader, .. } => not_leader(place, *leader),
        FetchError::OffsetOutOfRange {
            asked,
            start_offset,
            high_watermark,
        } => Error {
            start_offset: Some(start_offset.0),
            high_watermark: Some(high_watermark.0),
            ..error(
                ErrorCode::OffsetOutOfRange,
                format!(
                    "offset out of range: {place} has log start offset {start_offset} and high watermark \
                     {high_watermark}, so offset {asked} cannot be read"
                ),
            )
        },
        FetchError::NotYet => error(
            ErrorCode::Busy,
            format!(
                "{place} has a new leader that does not know its high watermark yet: try again"
            ),
        ),
        FetchError::UnknownTerm { asked, term } => error(
            ErrorCode::InvalidRequest,
            format!(
                "the request names leader epoch {asked}, but this broker knows {place} only up to epoch \
                 {term}. The broker may be behind, or the topic was recreated. Refresh the metadata and \
                 try again"
            ),
        ),
        FetchError::Busy => busy(),
        FetchError::Storage(reason) => error(
            ErrorCode::StorageError,
            format!("cannot read {place} on this broker: {reason}"),
        ),
    }
}

/// Converts a transaction coordinator's error for the transactional id `id`.
pub fn transaction(id: &str, found: TransactionError) -> Error {
    let id = display_name(id);
    let message = match found {
        TransactionError::UnknownId => {
            format!("transactional id `{id}` does not exist: see `raftline transaction list`")
        }
        _ => format!("transactional id `{id}`: {found}"),
    };
    error(transaction_code(found), message)
}

/// Returns the API's code for a transaction coordinator's error.
pub const fn transaction_code(found: TransactionError) -> ErrorCode {
    match found {
        // A coordinator may have appended the request's record before it lost its leadership.
        TransactionError::Loading
        | TransactionError::Unavailable
        | TransactionError::NotCoordinator => ErrorCode::TimedOut,
        TransactionError::Concurrent => ErrorCode::Busy,
        TransactionError::InvalidId | TransactionError::InvalidTimeout => ErrorCode::InvalidRequest,
        TransactionError::OverLimit => ErrorCode::LimitExceeded,
        TransactionError::InvalidState => ErrorCode::InvalidTransactionState,
        TransactionError::WrongProducerId => ErrorCode::UnknownProducerId,
        TransactionError::Fenced => ErrorCode::ProducerFenced,
        TransactionError::UnknownId => ErrorCode::TransactionNotFound,
    }
}

/// Returns a topic, or the error for a request that names it.
pub fn find_topic(broker: &Broker, name: &str) -> Result<Arc<TopicImage>, Error> {
    broker.cluster.find(name).map_err(|why| no_topic(name, why))
}

/// Returns the Raft group of a partition, or an error if this broker has no replica of it.
pub fn find_group(broker: &Broker, place: PartitionName<'_>) -> Result<GroupId, Error> {
    find_topic(broker, place.topic).and_then(|topic| hosted_group(broker, &topic, place))
}

/// Returns the Raft group of a partition of `topic`, or an error if this broker has no replica of that partition.
pub fn hosted_group(
    broker: &Broker,
    topic: &TopicImage,
    place: PartitionName<'_>,
) -> Result<GroupId, Error> {
    match broker.partitions.find(topic, place.partition) {
        Ok(record) => Ok(record.group),
        Err(NotHosted::Unknown) => Err(unknown_partition(place, topic.partitions.len())),
        Err(NotHosted::Elsewhere(record)) => {
            Err(not_leader(place, record.replicas.first().copied()))
        }
    }
}

/// Converts a rejection by the controller or a group coordinator.
pub fn rejection(found: Refused) -> Error {
    let code = match found.reason {
        Reason::NotLeader => ErrorCode::NotCoordinator,
        Reason::OutcomeUnknown => ErrorCode::TimedOut,
        Reason::Busy => ErrorCode::Busy,
        Reason::TopicExists => ErrorCode::TopicExists,
        Reason::UnknownTopic => ErrorCode::UnknownTopicOrPartition,
        Reason::InvalidTopicName => ErrorCode::InvalidTopicName,
        Reason::InternalTopic => ErrorCode::InternalTopic,
        Reason::InvalidPartitions => ErrorCode::InvalidPartitions,
        Reason::InvalidReplication => ErrorCode::InvalidReplication,
        Reason::InvalidConfig => ErrorCode::InvalidConfig,
        // The gRPC API reports schema errors through `schemas.rs`, so they need no code of their own here.
        Reason::InvalidRequest
        | Reason::SchemasChanged
        | Reason::SchemaReferenced
        | Reason::UnknownReference
        | Reason::NothingMoves
        | Reason::SchemaIdTaken => ErrorCode::InvalidRequest,
        Reason::LimitExceeded => ErrorCode::LimitExceeded,
    };

    Error {
        leader_node: found.leader.map(|node| node.0),
        ..error(code, found.text)
    }
}

fn controller_error(found: ControllerError) -> Error {
    rejection(found.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::{Offset, Term};

    const PLACE: PartitionName<'_> = PartitionName {
        topic: "orders",
        partition: 3,
    };

    #[test]
    fn errors_carry_the_leader_and_the_valid_offset_range() {
        let found = produce(
            PLACE,
            &ProduceError::NotLeader {
                leader: Some(NodeId(2)),
                term: Term(5),
            },
        );
        assert_eq!(
            (found.code(), found.leader_node),
            (ErrorCode::NotLeader, Some(2))
        );
        assert!(
            found.message.contains("orders/3 is led by broker 2"),
            "{}",
            found.message
        );

        let range = FetchError::OffsetOutOfRange {
            asked: Offset(9),
            start_offset: Offset(1),
            high_watermark: Offset(5),
        };
        let found = fetch(PLACE, &range);
        assert_eq!(
            (found.start_offset, found.high_watermark),
            (Some(1), Some(5))
        );
        assert!(
            found.message.contains("offset 9 cannot be read"),
            "{}",
            found.message
        );
    }

    #[test]
    fn client_supplied_names_are_escaped_and_shortened() {
        let found = unknown_topic("\u{1b}[31m/../\n");
        assert!(
            !found.message.contains('\u{1b}') && !found.message.contains('\n'),
            "{}",
            found.message
        );
        let found = unknown_topic(&"x".repeat(100_000));
        assert!(found.message.len() < 300);
    }

    #[test]
    fn error_messages_give_a_next_step() {
        let texts = [
            controller_error(ControllerError::InvalidPartitions {
                asked: 0,
                min: 1,
                max: 10,
            })
            .message,
            controller_error(ControllerError::InvalidReplication {
                asked: 5,
                brokers: 3,
                machine: None,
            })
            .message,
            produce(
                PLACE,
                &ProduceError::DiskFull {
                    free_bytes: 1,
                    reserve_bytes: 2,
                },
            )
            .message,
            produce(
                PLACE,
                &ProduceError::TooLarge {
                    batch_bytes: 9,
                    bytes_max: 5,
                },
            )
            .message,
        ];

        for text in texts {
            assert!(
                [
                    "must be from",
                    "Ask for at most",
                    "Free disk space",
                    "raise"
                ]
                .iter()
                .any(|step| text.contains(step)),
                "{text}"
            );
        }
    }
}
