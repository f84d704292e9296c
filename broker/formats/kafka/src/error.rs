//! The Kafka error codes that the broker uses.

use core::fmt;

/// Whether resending the same request can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// The error is transient, or a metadata refresh resolves it.
    Allowed,
    /// The unchanged request will never succeed.
    Useless,
}

macro_rules! error_codes {
    ($($(#[doc = $doc:literal])+ $variant:ident = $code:literal, $name:literal, $retry:ident;)+) => {
        /// An error code of the Kafka protocol. Clients handle only a fixed set of codes for each API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ErrorCode {
            $($(#[doc = $doc])+ $variant = $code,)+
        }

        impl ErrorCode {
            /// Every variant, in ascending order of its code.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// Returns Kafka's name for the error, as it appears in client logs.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Returns whether clients retry automatically.
            #[must_use]
            pub const fn retry(self) -> Retry {
                match self {
                    $(Self::$variant => Retry::$retry,)+
                }
            }
        }
    };
}

error_codes! {
    /// An unexpected error. Never return it for Produce: it breaks idempotent Java producers (KAFKA-14034).
    UnknownServerError = -1, "UNKNOWN_SERVER_ERROR", Useless;
    /// Success.
    None = 0, "NONE", Useless;
    /// The offset is before the start or after the end of the log.
    OffsetOutOfRange = 1, "OFFSET_OUT_OF_RANGE", Useless;
    /// The batch's checksum does not match its bytes.
    CorruptMessage = 2, "CORRUPT_MESSAGE", Allowed;
    /// The topic or the partition does not exist.
    UnknownTopicOrPartition = 3, "UNKNOWN_TOPIC_OR_PARTITION", Allowed;
    /// The partition currently has no leader.
    LeaderNotAvailable = 5, "LEADER_NOT_AVAILABLE", Allowed;
    /// Another broker leads the partition.
    NotLeaderOrFollower = 6, "NOT_LEADER_OR_FOLLOWER", Allowed;
    /// The request's timeout expired. Never returned for Fetch.
    RequestTimedOut = 7, "REQUEST_TIMED_OUT", Allowed;
    /// This broker has no available replica of the partition.
    ReplicaNotAvailable = 9, "REPLICA_NOT_AVAILABLE", Allowed;
    /// The batch exceeds the topic's `max.message.bytes`. The Java client splits it and retries.
    MessageTooLarge = 10, "MESSAGE_TOO_LARGE", Useless;
    /// The metadata committed with an offset is too long.
    OffsetMetadataTooLarge = 12, "OFFSET_METADATA_TOO_LARGE", Useless;
    /// The connection was lost. Clients generate this error locally.
    NetworkException = 13, "NETWORK_EXCEPTION", Allowed;
    /// The group coordinator is still loading its state.
    CoordinatorLoadInProgress = 14, "COORDINATOR_LOAD_IN_PROGRESS", Allowed;
    /// The group currently has no coordinator.
    CoordinatorNotAvailable = 15, "COORDINATOR_NOT_AVAILABLE", Allowed;
    /// Another broker coordinates the group.
    NotCoordinator = 16, "NOT_COORDINATOR", Allowed;
    /// The topic name is invalid.
    InvalidTopicException = 17, "INVALID_TOPIC_EXCEPTION", Useless;
    /// The batch is larger than a segment.
    RecordListTooLarge = 18, "RECORD_LIST_TOO_LARGE", Useless;
    /// Too few replicas are in sync to append.
    NotEnoughReplicas = 19, "NOT_ENOUGH_REPLICAS", Allowed;
    /// The batch was appended, but too few replicas have it.
    NotEnoughReplicasAfterAppend = 20, "NOT_ENOUGH_REPLICAS_AFTER_APPEND", Allowed;
    /// `acks` is not -1, 0 or 1.
    InvalidRequiredAcks = 21, "INVALID_REQUIRED_ACKS", Useless;
    /// The member's generation is not the group's current one.
    IllegalGeneration = 22, "ILLEGAL_GENERATION", Useless;
    /// The member has no protocol in common with its group.
    InconsistentGroupProtocol = 23, "INCONSISTENT_GROUP_PROTOCOL", Useless;
    /// The group id is invalid.
    InvalidGroupId = 24, "INVALID_GROUP_ID", Useless;
    /// The group has no such member.
    UnknownMemberId = 25, "UNKNOWN_MEMBER_ID", Useless;
    /// The session timeout is outside the configured range.
    InvalidSessionTimeout = 26, "INVALID_SESSION_TIMEOUT", Useless;
    /// The group is rebalancing, and the member must rejoin.
    RebalanceInProgress = 27, "REBALANCE_IN_PROGRESS", Useless;
    /// The principal lacks a permission on the topic.
    TopicAuthorizationFailed = 29, "TOPIC_AUTHORIZATION_FAILED", Useless;
    /// The principal lacks a permission on the group.
    GroupAuthorizationFailed = 30, "GROUP_AUTHORIZATION_FAILED", Useless;
    /// The principal lacks a permission on the cluster.
    ClusterAuthorizationFailed = 31, "CLUSTER_AUTHORIZATION_FAILED", Useless;
    /// A record's timestamp is outside the range that the topic accepts.
    InvalidTimestamp = 32, "INVALID_TIMESTAMP", Useless;
    /// The SASL mechanism is not enabled.
    UnsupportedSaslMechanism = 33, "UNSUPPORTED_SASL_MECHANISM", Useless;
    /// The request is invalid at this stage of authentication.
    IllegalSaslState = 34, "ILLEGAL_SASL_STATE", Useless;
    /// The broker does not support this version of the API.
    UnsupportedVersion = 35, "UNSUPPORTED_VERSION", Useless;
    /// A topic with this name already exists.
    TopicAlreadyExists = 36, "TOPIC_ALREADY_EXISTS", Useless;
    /// The partition count is invalid.
    InvalidPartitions = 37, "INVALID_PARTITIONS", Useless;
    /// The replication factor is invalid, for example above the number of brokers.
    InvalidReplicationFactor = 38, "INVALID_REPLICATION_FACTOR", Useless;
    /// The requested assignment of replicas to brokers is invalid.
    InvalidReplicaAssignment = 39, "INVALID_REPLICA_ASSIGNMENT", Useless;
    /// The config key is unknown, or its value is invalid.
    InvalidConfig = 40, "INVALID_CONFIG", Useless;
    /// Another broker is the controller.
    NotController = 41, "NOT_CONTROLLER", Allowed;
    /// The request is well-formed but semantically invalid.
    InvalidRequest = 42, "INVALID_REQUEST", Useless;
    /// The batch uses a feature that its format or this broker does not support.
    UnsupportedForMessageFormat = 43, "UNSUPPORTED_FOR_MESSAGE_FORMAT", Useless;
    /// The request violates a configured policy.
    PolicyViolation = 44, "POLICY_VIOLATION", Useless;
    /// Batches of an idempotent producer are missing before this one.
    OutOfOrderSequenceNumber = 45, "OUT_OF_ORDER_SEQUENCE_NUMBER", Useless;
    /// The batch is a duplicate, and its original offset is no longer known.
    DuplicateSequenceNumber = 46, "DUPLICATE_SEQUENCE_NUMBER", Useless;
    /// A newer instance of the producer has started.
    InvalidProducerEpoch = 47, "INVALID_PRODUCER_EPOCH", Useless;
    /// The operation is invalid in the transaction's current state.
    InvalidTxnState = 48, "INVALID_TXN_STATE", Useless;
    /// The producer id does not belong to the transactional id.
    InvalidProducerIdMapping = 49, "INVALID_PRODUCER_ID_MAPPING", Useless;
    /// The transaction timeout exceeds the configured maximum.
    InvalidTransactionTimeout = 50, "INVALID_TRANSACTION_TIMEOUT", Useless;
    /// The producer's previous transaction is still completing.
    ConcurrentTransactions = 51, "CONCURRENT_TRANSACTIONS", Allowed;
    /// The principal lacks a permission on the transactional id.
    TransactionalIdAuthorizationFailed = 53, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", Useless;
    /// Authorisation is disabled, so ACLs cannot be managed.
    SecurityDisabled = 54, "SECURITY_DISABLED", Useless;
    /// The operation was skipped because another part of the request failed.
    OperationNotAttempted = 55, "OPERATION_NOT_ATTEMPTED", Useless;
    /// A disk operation failed.
    KafkaStorageError = 56, "KAFKA_STORAGE_ERROR", Allowed;
    /// The log directory does not exist.
    LogDirNotFound = 57, "LOG_DIR_NOT_FOUND", Useless;
    /// The credentials were not accepted.
    SaslAuthenticationFailed = 58, "SASL_AUTHENTICATION_FAILED", Useless;
    /// The partition no longer has state for the producer.
    UnknownProducerId = 59, "UNKNOWN_PRODUCER_ID", Useless;
    /// The group still has members.
    NonEmptyGroup = 68, "NON_EMPTY_GROUP", Useless;
    /// The group does not exist.
    GroupIdNotFound = 69, "GROUP_ID_NOT_FOUND", Useless;
    /// The fetch session does not exist. The client must start a new one.
    FetchSessionIdNotFound = 70, "FETCH_SESSION_ID_NOT_FOUND", Allowed;
    /// The fetch session has a different epoch. The client must start a new session.
    InvalidFetchSessionEpoch = 71, "INVALID_FETCH_SESSION_EPOCH", Allowed;
    /// The partition's leader has no listener of that name.
    ListenerNotFound = 72, "LISTENER_NOT_FOUND", Allowed;
    /// Topic deletion is disabled.
    TopicDeletionDisabled = 73, "TOPIC_DELETION_DISABLED", Useless;
    /// The client's leader epoch is older than the broker's.
    FencedLeaderEpoch = 74, "FENCED_LEADER_EPOCH", Allowed;
    /// The client's leader epoch is newer than the broker's.
    UnknownLeaderEpoch = 75, "UNKNOWN_LEADER_EPOCH", Allowed;
    /// The codec is unknown, or not allowed in this version of Produce.
    UnsupportedCompressionType = 76, "UNSUPPORTED_COMPRESSION_TYPE", Useless;
    /// The new leader's high watermark has not caught up yet.
    OffsetNotAvailable = 78, "OFFSET_NOT_AVAILABLE", Allowed;
    /// The member must join again with the member id from this response.
    MemberIdRequired = 79, "MEMBER_ID_REQUIRED", Useless;
    /// The preferred replica is unable to lead.
    PreferredLeaderNotAvailable = 80, "PREFERRED_LEADER_NOT_AVAILABLE", Allowed;
    /// The group has the maximum number of members.
    GroupMaxSizeReached = 81, "GROUP_MAX_SIZE_REACHED", Useless;
    /// Another member has taken over the instance id.
    FencedInstanceId = 82, "FENCED_INSTANCE_ID", Useless;
    /// No live replica could lead without losing records.
    EligibleLeadersNotAvailable = 83, "ELIGIBLE_LEADERS_NOT_AVAILABLE", Allowed;
    /// The preferred replica is already the leader.
    ElectionNotNeeded = 84, "ELECTION_NOT_NEEDED", Allowed;
    /// The partition's replicas are not being moved.
    NoReassignmentInProgress = 85, "NO_REASSIGNMENT_IN_PROGRESS", Useless;
    /// The offset cannot be deleted, because the group subscribes to the topic.
    GroupSubscribedToTopic = 86, "GROUP_SUBSCRIBED_TO_TOPIC", Useless;
    /// A record or its batch failed validation.
    InvalidRecord = 87, "INVALID_RECORD", Useless;
    /// An open transaction has a pending commit for the offset.
    UnstableOffsetCommit = 88, "UNSTABLE_OFFSET_COMMIT", Allowed;
    /// A quota is exceeded. The client may retry after the throttle time.
    ThrottlingQuotaExceeded = 89, "THROTTLING_QUOTA_EXCEEDED", Allowed;
    /// A newer instance of the producer has started.
    ProducerFenced = 90, "PRODUCER_FENCED", Useless;
    /// The resource does not exist.
    ResourceNotFound = 91, "RESOURCE_NOT_FOUND", Useless;
    /// The request names the same resource twice.
    DuplicateResource = 92, "DUPLICATE_RESOURCE", Useless;
    /// The SCRAM credential is invalid.
    UnacceptableCredential = 93, "UNACCEPTABLE_CREDENTIAL", Useless;
    /// A feature cannot be changed to the requested level.
    InvalidUpdateVersion = 95, "INVALID_UPDATE_VERSION", Useless;
    /// This broker does not know the topic id.
    UnknownTopicId = 100, "UNKNOWN_TOPIC_ID", Allowed;
    /// The broker id is not registered.
    BrokerIdNotRegistered = 102, "BROKER_ID_NOT_REGISTERED", Useless;
    /// The topic id in the request differs from the log's.
    InconsistentTopicId = 103, "INCONSISTENT_TOPIC_ID", Allowed;
    /// The transactional id does not exist.
    TransactionalIdNotFound = 105, "TRANSACTIONAL_ID_NOT_FOUND", Useless;
    /// The fetch session mixes topic ids and names. The client must start a new session.
    FetchSessionTopicIdError = 106, "FETCH_SESSION_TOPIC_ID_ERROR", Allowed;
    /// The member's epoch is fenced (KIP-848), and the member must rejoin.
    FencedMemberEpoch = 110, "FENCED_MEMBER_EPOCH", Useless;
    /// Another member still holds the instance id.
    UnreleasedInstanceId = 111, "UNRELEASED_INSTANCE_ID", Useless;
    /// The broker does not provide the requested assignor.
    UnsupportedAssignor = 112, "UNSUPPORTED_ASSIGNOR", Useless;
    /// The member's epoch is stale. The member must retry after its next heartbeat.
    StaleMemberEpoch = 113, "STALE_MEMBER_EPOCH", Useless;
    /// The request asked a controller for broker endpoints, or the reverse.
    MismatchedEndpointType = 114, "MISMATCHED_ENDPOINT_TYPE", Useless;
    /// The endpoint type is unknown.
    UnsupportedEndpointType = 115, "UNSUPPORTED_ENDPOINT_TYPE", Useless;
    /// The transaction must be aborted, after which the producer may continue.
    TransactionAbortable = 120, "TRANSACTION_ABORTABLE", Useless;
    /// The consumer does not hold the lock of a record that it acknowledges.
    InvalidRecordState = 121, "INVALID_RECORD_STATE", Useless;
    /// The share session has ended.
    ShareSessionNotFound = 122, "SHARE_SESSION_NOT_FOUND", Allowed;
    /// The request's number within its share session is wrong.
    InvalidShareSessionEpoch = 123, "INVALID_SHARE_SESSION_EPOCH", Allowed;
    /// The subscription's regular expression is invalid.
    InvalidRegularExpression = 128, "INVALID_REGULAR_EXPRESSION", Useless;
    /// The client's metadata is stale. It must reconnect to its bootstrap servers.
    RebootstrapRequired = 129, "REBOOTSTRAP_REQUIRED", Useless;
    /// The broker has too many share sessions.
    ShareSessionLimitReached = 133, "SHARE_SESSION_LIMIT_REACHED", Allowed;
}

impl ErrorCode {
    /// Returns the number that identifies the error on the wire.
    #[must_use]
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Returns the error with this number, or `None` if the broker never uses it.
    #[must_use]
    pub fn from_code(code: i16) -> Option<Self> {
        Self::ALL
            .binary_search_by_key(&code, |error| error.code())
            .ok()
            .map(|at| Self::ALL[at])
    }

    /// Returns whether a partition in a Fetch response may carry this error. The Java consumer throws an
    /// `IllegalStateException` on any other code.
    #[must_use]
    pub fn fetch_allowed(self) -> bool {
        FETCH_ALLOWED.contains(&self)
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({})", self.name(), self.code())
    }
}

/// The partition errors that the Java consumer can handle.
const FETCH_ALLOWED: [ErrorCode; 14] = [
    ErrorCode::None,
    ErrorCode::OffsetOutOfRange,
    ErrorCode::CorruptMessage,
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::ReplicaNotAvailable,
    ErrorCode::TopicAuthorizationFailed,
    ErrorCode::KafkaStorageError,
    ErrorCode::FencedLeaderEpoch,
    ErrorCode::UnknownLeaderEpoch,
    ErrorCode::OffsetNotAvailable,
    ErrorCode::UnknownTopicId,
    ErrorCode::InconsistentTopicId,
    ErrorCode::UnknownServerError,
];

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::ResponseError;

    /// Converts `NotLeaderOrFollower` to `NOT_LEADER_OR_FOLLOWER`.
    fn screaming(name: &str) -> String {
        let mut screaming = String::new();
        for letter in name.chars() {
            if letter.is_uppercase() && !screaming.is_empty() {
                screaming.push('_');
            }
            screaming.push(letter.to_ascii_uppercase());
        }
        screaming
    }

    #[test]
    fn codes_names_and_retriability_match_kafka() {
        for error in ErrorCode::ALL
            .iter()
            .filter(|error| **error != ErrorCode::None)
        {
            let theirs = ResponseError::try_from_code(error.code()).expect("a code of Kafka's");
            // All clients retry this error, although the crate's table marks it as not retriable.
            let retriable = theirs.is_retriable() || *error == ErrorCode::ConcurrentTransactions;
            assert_eq!(error.retry() == Retry::Allowed, retriable, "{error}");
            assert_eq!(error.name(), screaming(&format!("{error:?}")));
            let known: String = format!("{theirs:?}").to_uppercase();
            assert_eq!(error.name().replace('_', ""), known);
        }
    }

    #[test]
    fn from_code_finds_every_error() {
        assert!(ErrorCode::ALL.is_sorted(), "lookups use binary search");
        for code in i16::MIN..=i16::MAX {
            let found = ErrorCode::from_code(code);
            assert_eq!(
                found,
                ErrorCode::ALL
                    .iter()
                    .copied()
                    .find(|error| error.code() == code)
            );
        }
    }

    #[test]
    fn request_timed_out_is_not_allowed_in_fetch() {
        assert!(!ErrorCode::RequestTimedOut.fetch_allowed());
        assert!(ErrorCode::None.fetch_allowed());
    }
}
